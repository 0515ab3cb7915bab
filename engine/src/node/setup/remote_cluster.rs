//! Learns a running cluster from the address of one of its nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, slice};

use thiserror::Error;
use twostep_crypto::Identity;
use twostep_net::__private::race;
use twostep_net::{Address, Transport};

use super::client_folder::{ClientFolder, ClientFolderError};
use super::cluster::{CLUSTER_FILE, ClusterFile, IDENTITY_FILE};
use super::epochs::present_keys;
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
    /// No node may run in this folder meanwhile.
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
    #[expect(clippy::disallowed_methods, reason = "simulated clients have no files")]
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

    /// The cluster file that the node showed, if the folder has none. Anybody may have answered, so compare
    /// the id of the cluster before you keep it. The id does not cover addresses, transport and switches.
    pub fn unproved_file(&self) -> Option<&ClusterFile> {
        self.first.as_ref()
    }

    /// Writes it into the folder.
    pub fn keep(self) -> Result<(), ClientFolderError> {
        if let Some(first) = &self.first {
            folder::write_atomically(&self.folder, CLUSTER_FILE, first.text().as_bytes())?;
        }
        let mut files = ClientFolder::load(&self.folder)?;
        let keys = Arc::clone(&files.identity);
        let is_member = |epoch: &ClusterFile| present_keys(&epoch.configuration, &keys).is_some();
        let has_disk =
            (self.first.is_none() && is_member(&files.cluster)) || folder::never_ran(&self.folder);
        for birth in &self.news.births {
            let clients = Arc::clone(files.cluster.configuration.clients());
            let next = files.cluster.succeed(birth, clients);
            // Such a node enters its epochs itself. A birth without a journal would mean a lost disk.
            if has_disk && next.is_ok_and(|next| is_member(&next)) {
                break;
            }
            files.follow(slice::from_ref(birth))?;
        }
        Ok(())
    }
}

/// Only the cluster file says which transport a node uses, so this tries both.
fn fetch_file(address: &Address) -> io::Result<ClusterFile> {
    let address = address.clone();
    let read = move |transport| read_page(&address, transport, CLUSTER_FILE_PAGE, &[]);
    let page = race(vec![Transport::Tcp, Transport::Udp], read);
    let page = page.map_err(|mut errors| errors.swap_remove(0))?;
    ClusterFile::parse(
        Path::new("its cluster file"),
        &String::from_utf8_lossy(&page),
    )
    .map_err(io::Error::other)
}
