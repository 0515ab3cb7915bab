//! The folder of a client, as `twostep testnet` writes it: its identity and the cluster file.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use thiserror::Error;
use twostep_crypto::{Identity, KeyError, WeakKey};
use twostep_protocol::certificates::prove_birth;

use super::cluster::{CLUSTER_FILE, ClusterFile, IDENTITY_FILE, JOURNAL_FOLDER};
use super::epochs::Epochs;
use super::file::FileError;
use super::folder::FolderError;
use crate::client::{ClientOptions, ClientSetup};
use crate::configuration::Configuration;
use crate::message::Birth;

/// The content of a client's folder.
pub struct ClientFolder {
    /// The cluster in the newest epoch that the folder knows.
    pub cluster: ClusterFile,
    /// The client's keys.
    pub identity: Arc<Identity>,
    pub(crate) epochs: Epochs,
}

/// Why a client's folder cannot be used.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum ClientFolderError {
    #[error(transparent)]
    Cluster(#[from] FileError),
    #[error(transparent)]
    Identity(#[from] KeyError),
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(
        "{0}: no cluster.toml in it; expected a client directory, such as client-0 in the \
         directory that `twostep testnet` wrote. A directory that `twostep keygen` made gets the \
         file from `twostep join`"
    )]
    NoClient(PathBuf),
    #[error("{0}: already has keys; choose another directory")]
    HasKeys(PathBuf),
    #[error("{path}: {source}", path = .path.display())]
    Weak { path: PathBuf, source: WeakKey },
}

impl ClientFolder {
    /// Reads the folder.
    #[expect(clippy::disallowed_methods, reason = "simulated clients have no files")]
    pub fn load(folder: &Path) -> Result<ClientFolder, ClientFolderError> {
        let path = folder.join(CLUSTER_FILE);
        if !path.exists() && !path.is_symlink() {
            return Err(ClientFolderError::NoClient(folder.to_owned()));
        }
        let identity = Arc::new(Identity::load(&folder.join(IDENTITY_FILE))?);
        ClientFolder::new(folder, ClusterFile::load(&path)?, identity)
    }

    /// Makes the folder of a new client or node, with new keys. It knows what the folder of `known` knows, which is the
    /// cluster file of any node or client.
    ///
    /// # Errors
    /// If the folder has keys already, or cannot be written.
    #[expect(clippy::disallowed_methods, reason = "simulated clients have no files")]
    pub fn create(folder: &Path, known: &Path) -> Result<ClientFolder, ClientFolderError> {
        let first = ClusterFile::load(known)?;
        let text = first.text();
        let beside = known.parent().unwrap_or(Path::new(""));
        let (before, _) = Epochs::load(beside, first)?;
        let identity = ClientFolder::create_keys(folder)?;
        fs::write(folder.join(CLUSTER_FILE), text).map_err(cannot_write(folder))?;
        let first = ClusterFile::load(&folder.join(CLUSTER_FILE))?;
        let mut created = ClientFolder::new(folder, first, Arc::new(identity))?;
        created.follow(before.since(0))?;
        Ok(created)
    }

    /// Makes a folder with new keys, which belong to no cluster yet.
    ///
    /// # Errors
    /// If the folder has keys already, or cannot be written.
    #[expect(clippy::disallowed_methods, reason = "simulated clients have no files")]
    pub fn create_keys(folder: &Path) -> Result<Identity, ClientFolderError> {
        let path = folder.join(IDENTITY_FILE);
        if path.exists() {
            return Err(ClientFolderError::HasKeys(folder.to_owned()));
        }
        if folder.join(JOURNAL_FOLDER).exists() {
            let what = "a node has already run in this directory; put its keys back, or choose \
                 another directory";
            return Err(FileError::whole(folder, what).into());
        }
        fs::create_dir_all(folder).map_err(cannot_write(folder))?;
        let identity = Identity::generate()?;
        identity.save(&path)?;
        Ok(identity)
    }

    /// The cluster file says how the cluster began.
    pub(crate) fn new(
        folder: &Path,
        cluster: ClusterFile,
        identity: Arc<Identity>,
    ) -> Result<ClientFolder, ClientFolderError> {
        let (epochs, mut clusters) = Epochs::load(folder, cluster)?;
        Ok(ClientFolder {
            cluster: clusters.pop().expect("there is the first epoch"),
            identity,
            epochs,
        })
    }

    /// Keeps the births that a client of this folder has seen, so that the next one knows the present nodes.
    pub fn follow(&mut self, births: &[Birth]) -> Result<(), ClientFolderError> {
        let known = self.cluster.configuration.epoch();
        for birth in births.iter().filter(|birth| birth.epoch >= known) {
            let clients = Arc::clone(self.cluster.configuration.clients());
            let next = self.cluster.succeed(birth, clients);
            let next = next.map_err(|why| FileError::whole(&self.cluster.path, why))?;
            self.epochs.add_concurrently(birth.clone())?;
            self.cluster = next;
        }
        Ok(())
    }

    /// How the epochs before [`cluster`](Self::cluster) ended, from the first one on.
    pub fn births(&self) -> &[Birth] {
        self.epochs.since(0)
    }

    /// All epochs from the first one on: those that the folder knows, and those of `later` births.
    pub(crate) fn epochs_with(
        &self,
        later: &[Birth],
    ) -> Result<Vec<Arc<Configuration>>, ClientFolderError> {
        let mut epochs = vec![ClusterFile::load(&self.cluster.path)?.configuration];
        for birth in self.births().iter().chain(later) {
            epochs.extend(prove_birth(&epochs[epochs.len() - 1], birth).map(Arc::new));
        }
        Ok(epochs)
    }

    /// The options for [`Client::connect`](crate::client::Client::connect), with default time-outs.
    pub fn options(&self) -> Result<ClientOptions, ClientFolderError> {
        let configuration = Arc::clone(&self.cluster.configuration);
        // The client's loop adds randomness, so the seed may be the same at every start.
        let setup = ClientSetup::new(configuration, Arc::clone(&self.identity), 0);
        let setup = setup.map_err(|source| ClientFolderError::Weak {
            path: self.cluster.path.clone(),
            source,
        })?;
        let mut options = ClientOptions::new(setup, self.cluster.nodes());
        let clients = self.cluster.configuration.clients();
        let entry = clients.get(self.identity.public().client_id());
        options.setup.tuning.trusted = entry.is_some_and(|entry| entry.trusted);
        options.setup.tuning.read_lease = self.cluster.read_lease;
        options.tuning.carrier = self.cluster.carrier;
        Ok(options)
    }
}

pub(crate) fn cannot_write(folder: &Path) -> impl FnOnce(io::Error) -> FolderError {
    let path = folder.to_owned();
    move |source| FolderError::Io {
        path,
        doing: "write",
        source,
    }
}
