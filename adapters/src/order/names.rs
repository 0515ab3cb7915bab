//! The members and labels of clients, for streams with details. No stream waits for their renewal.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};
use twostep_engine::__private::members::Names;
use twostep_engine::client::SessionPool;

/// While streams use them, they are read again this often.
const KEPT_FOR: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(super) struct NameCache {
    sessions: Arc<SessionPool>,
    /// When the last read ended. It is locked during a read.
    read_at: Arc<Mutex<Option<Instant>>>,
    names: watch::Sender<Arc<Names>>,
}

impl NameCache {
    pub fn new(sessions: Arc<SessionPool>) -> NameCache {
        NameCache {
            sessions,
            read_at: Arc::default(),
            names: watch::Sender::default(),
        }
    }

    /// Waits until the names are recent, or the cluster has failed to tell them.
    pub async fn renew(&self) {
        self.renew_in_background();
        drop(self.read_at.lock().await);
    }

    pub fn get(&self) -> Arc<Names> {
        self.renew_in_background();
        Arc::clone(&self.names.borrow())
    }

    fn renew_in_background(&self) {
        let unlocked = Arc::clone(&self.read_at).try_lock_owned().ok();
        let Some(mut read_at) = unlocked.filter(|at| at.is_none_or(|at| at.elapsed() >= KEPT_FOR))
        else {
            return;
        };
        let (sessions, names) = (Arc::clone(&self.sessions), self.names.clone());
        tokio::spawn(async move {
            if let Ok(Ok(read)) = timeout(ANSWER_WITHIN, Names::read(&sessions)).await {
                names.send_replace(Arc::new(read));
            }
            *read_at = Some(Instant::now());
        });
    }
}
