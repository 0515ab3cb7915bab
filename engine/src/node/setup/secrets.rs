//! The secrets that open a port now. They follow their file while the process runs.

use std::future::pending;
use std::time::Duration;
use std::{io, thread};

use tokio::sync::watch;
use tracing::{info, warn};
use twostep_crypto::{Context, Digest, digest_unscoped};

use super::secret_file::SecretFile;

/// It reads the file by its path, so it also notices that a link leads elsewhere.
const READ_EVERY: Duration = Duration::from_millis(250);

/// It compares digests, so its time tells nothing about a secret.
#[derive(Clone)]
pub struct Secrets(watch::Receiver<Vec<Digest>>);

/// A caller has shown a secret that held at that time.
#[derive(Clone)]
pub struct Admission {
    secrets: Secrets,
    shown: Digest,
}

impl Secrets {
    pub fn fixed(secret: &[u8]) -> Secrets {
        Secrets(watch::channel(vec![digest(secret)]).1)
    }

    /// Starts a thread, which ends with the last clone and the last admission.
    ///
    /// # Errors
    /// If there is no thread.
    pub fn following(file: SecretFile) -> io::Result<Secrets> {
        let (sender, receiver) = watch::channel(digests(&file));
        let thread = thread::Builder::new().name("secrets".to_owned());
        thread.spawn(move || follow(file, &sender))?;
        Ok(Secrets(receiver))
    }

    pub fn admit(&self, shown: &[u8]) -> Option<Admission> {
        let shown = digest(shown);
        let holds = self.0.borrow().contains(&shown);
        holds.then(|| Admission {
            secrets: self.clone(),
            shown,
        })
    }
}

impl Admission {
    pub fn is_withdrawn(&self) -> bool {
        !self.secrets.0.borrow().contains(&self.shown)
    }

    /// Waits until the secret no longer holds. Without an admission, that is never.
    pub async fn withdrawal(admission: Option<Admission>) {
        if let Some(Admission { mut secrets, shown }) = admission
            && secrets
                .0
                .wait_for(|all| !all.contains(&shown))
                .await
                .is_ok()
        {
            return;
        }
        pending::<()>().await;
    }
}

/// Only what two reads in a row have found counts, because a writer may be at work.
#[expect(clippy::disallowed_methods, reason = "the simulator has no such port")]
fn follow(mut present: SecretFile, secrets: &watch::Sender<Vec<Digest>>) {
    let mut last = Ok(present.clone());
    let mut settled = last.clone();
    while !secrets.is_closed() {
        thread::sleep(READ_EVERY);
        let found = present.read_again().map_err(|why| why.to_string());
        if found == last && found != settled {
            settled.clone_from(&found);
            match &found {
                Ok(next) => {
                    present.clone_from(next);
                    secrets.send_replace(digests(next));
                    let (path, count) = (next.path.display(), next.parts().count());
                    info!("read {path} again; secrets that are now valid: {count}");
                }
                Err(why) => warn!("the earlier secrets remain valid: {why}"),
            }
        }
        last = found;
    }
}

fn digests(file: &SecretFile) -> Vec<Digest> {
    Vec::from_iter(file.secrets.iter().map(|one| digest(one.as_bytes())))
}

fn digest(secret: &[u8]) -> Digest {
    digest_unscoped(Context::Client, secret)
}
