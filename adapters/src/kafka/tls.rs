//! The certificate and the key of the Kafka port.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tracing::{info, warn};

const READ_EVERY: Duration = Duration::from_secs(2);
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// It follows its files, so a renewed certificate needs no restart.
pub struct Tls {
    paths: [PathBuf; 2],
    contents: [Vec<u8>; 2],
    config: watch::Sender<Arc<ServerConfig>>,
}

impl Tls {
    /// Both files are in PEM format, and may be the same.
    ///
    /// # Errors
    /// Names the file that is unusable, and why.
    pub fn read(certificate: &Path, key: &Path) -> Result<Tls, String> {
        let paths = [certificate.to_owned(), key.to_owned()];
        let contents = read_both(&paths)?;
        Ok(Tls {
            config: watch::Sender::new(configure(&paths, &contents)?),
            paths,
            contents,
        })
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.config.borrow()))
    }

    /// Runs until it is dropped. Only what two reads in a row have found counts, because the two files
    /// do not change at once.
    pub(super) async fn follow(&self) {
        let mut last = Ok(self.contents.clone());
        let mut settled = last.clone();
        loop {
            tokio::time::sleep(READ_EVERY).await;
            let paths = self.paths.clone();
            let Ok(found) = tokio::task::spawn_blocking(move || read_both(&paths)).await else {
                return;
            };
            if found == last && found != settled {
                settled.clone_from(&found);
                match found.clone().and_then(|it| configure(&self.paths, &it)) {
                    Ok(config) => {
                        self.config.send_replace(config);
                        info!(
                            "new connections get the new certificate in {:?}",
                            self.paths[0]
                        );
                    }
                    Err(why) => warn!("the earlier certificate still holds: {why}"),
                }
            }
            last = found;
        }
    }
}

fn read_both([certificate, key]: &[PathBuf; 2]) -> Result<[Vec<u8>; 2], String> {
    let read = |path: &Path| match std::fs::read(path) {
        Ok(bytes) => Ok(bytes
            .strip_prefix(BYTE_ORDER_MARK)
            .unwrap_or(&bytes)
            .to_vec()),
        Err(error) => Err(format!("{}: {error}", path.display())),
    };
    Ok([read(certificate)?, read(key)?])
}

fn configure(paths: &[PathBuf; 2], contents: &[Vec<u8>; 2]) -> Result<Arc<ServerConfig>, String> {
    let [certificate_path, key_path] = paths.each_ref().map(|path| path.display());
    let chain =
        CertificateDer::pem_slice_iter(&contents[0]).collect::<Result<Vec<_>, pem::Error>>();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain =
        chain.ok_or_else(|| format!("{certificate_path}: expected certificates in PEM format"))?;
    let key = PrivateKeyDer::from_pem_slice(&contents[1]).map_err(|_| {
        format!("{key_path}: expected a private key in PEM format, without a passphrase")
    })?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.expect("the default provider has the default versions");
    let config = builder.with_no_client_auth().with_single_cert(chain, key);
    config.map(Arc::new).map_err(|error| {
        format!("cannot use the key in {key_path} with the first certificate in {certificate_path}: {error}")
    })
}
