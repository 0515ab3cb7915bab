//! Learns a running cluster from the address of one of its nodes.

use std::path::{Path, PathBuf};
use std::{fs, io};

use thiserror::Error;
use twostep_crypto::Identity;
use twostep_net::{Address, Transport};

use super::client_folder::{ClientFolder, ClientFolderError, cannot_write};
use super::cluster::{CLUSTER_FILE, ClusterFile, IDENTITY_FILE};
use super::folder::{self, FolderLock};
use crate::configuration::Configuration;
use crate::discovery::News;
use crate::discovery::pages::{CLUSTER_FILE_PAGE, read_page};

/// What a node has shown, and a folder does not know yet.
pub struct RemoteCluster {
    folder: PathBuf,
    /// The cluster file, if the folder has none.
    first: Option<ClusterFile>,
    news: News,
    /// A node that runs keeps its births itself.
    _lock: FolderLock,
}

/// Why a folder cannot learn its cluster.
#[derive(Debug, Error)]
pub enum FetchError {
    /// The node did not answer, or could not prove its answer.
    #[error(
        "{0}: {1}; expected a running node of the cluster there, so try the address of another one"
    )]
    Node(Address, io::Error),
    /// The folder has no keys, is in use, or cannot be read.
    #[error(transparent)]
    Folder(#[from] ClientFolderError),
}

impl RemoteCluster {
    /// Asks the node at `address` for what `folder` lacks. This blocks for some seconds at most,
    /// for each epoch.
    pub fn fetch(folder: &Path, address: &Address) -> Result<RemoteCluster, FetchError> {
        Identity::load(&folder.join(IDENTITY_FILE)).map_err(ClientFolderError::from)?;
        let lock = folder::lock(folder).map_err(ClientFolderError::from)?;
        let failed = |error| FetchError::Node(address.clone(), error);
        let is_new = !folder.join(CLUSTER_FILE).exists();
        let known = if is_new {
            fetch_file(address).map_err(failed)?
        } else {
            ClientFolder::load(folder)?.cluster
        };
        let news = News::ask(address, known.carrier.transport, &known.configuration);
        Ok(RemoteCluster {
            folder: folder.to_owned(),
            first: is_new.then_some(known),
            news: news.map_err(failed)?,
            _lock: lock,
        })
    }

    /// The present epoch.
    pub fn configuration(&self) -> &Configuration {
        &self.news.configuration
    }

    /// Whether keys that the folder knew have proved it. Otherwise anybody may have answered:
    /// compare the id of the cluster before you keep it.
    pub fn is_proved(&self) -> bool {
        self.first.is_none()
    }

    /// Writes it into the folder.
    pub fn keep(self) -> Result<(), ClientFolderError> {
        if let Some(first) = &self.first {
            fs::write(self.folder.join(CLUSTER_FILE), first.text())
                .map_err(cannot_write(&self.folder))?;
        }
        ClientFolder::load(&self.folder)?.follow(&self.news.births)
    }
}

/// Only the cluster file says which transport a node uses, so this tries both.
fn fetch_file(address: &Address) -> io::Result<ClusterFile> {
    let read = |transport| read_page(address, transport, CLUSTER_FILE_PAGE, &[]);
    let page = read(Transport::Tcp).or_else(|error| read(Transport::Udp).map_err(|_| error))?;
    ClusterFile::parse(
        Path::new("its cluster file"),
        &String::from_utf8_lossy(&page),
    )
    .map_err(io::Error::other)
}
