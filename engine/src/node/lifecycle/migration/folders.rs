//! Finds the folders of the old nodes and clients.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use twostep_crypto::{Epoch, Identity, PublicIdentity, Scope};

use super::journal::Journal;
use crate::node::lifecycle::durable::JOURNAL_FOLDER;
use crate::node::setup::cluster::{CLUSTER_FILE, IDENTITY_FILE};
use crate::node::setup::config::CONFIG_FILE;
use crate::node::setup::file;
use crate::node::setup::folder::LOCK_FILE;
use crate::node::setup::format::Format2Cluster;
use crate::quorum::FaultModel;

const WIRE_VERSION: u16 = 2;

pub struct OldFolders {
    pub cluster: Format2Cluster,
    pub scope: Scope,
    /// Those of nodes.
    pub paths: Vec<PathBuf>,
    /// The sound ones, by node.
    pub journals: BTreeMap<u16, Journal>,
    /// With their private keys, if their folders are there.
    pub clients: Vec<(PublicIdentity, Option<Identity>)>,
    /// Whether the nodes ran with `session_table = false`.
    pub executes_duplicates: bool,
    /// No node starts while these are open.
    _locks: Vec<File>,
}

impl OldFolders {
    /// The error says what is wrong with `old`, and what to do.
    pub fn open(old: &Path, warn: &mut dyn FnMut(String)) -> Result<OldFolders, String> {
        let entries = fs::read_dir(old).map_err(|error| format!("cannot read it: {error}"))?;
        let mut all: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        all.sort();
        let (mut paths, mut files, mut keys) = (Vec::new(), Vec::new(), Vec::new());
        for path in all {
            let is_node = path.join(CONFIG_FILE).exists() || path.join(JOURNAL_FOLDER).exists();
            let text = file::read(&path.join(CLUSTER_FILE)).unwrap_or_default();
            match Format2Cluster::parse(&text) {
                Some(file) if is_node => {
                    paths.push(path);
                    files.push(file);
                }
                None if is_node => warn(format!(
                    "{} is left out: it has no valid {CLUSTER_FILE} of format 2",
                    path.display()
                )),
                _ if path.join(IDENTITY_FILE).exists() => {
                    match Identity::load(&path.join(IDENTITY_FILE)) {
                        Ok(identity) => keys.push(identity),
                        Err(error) => warn(format!("a client is left out: {error}")),
                    }
                }
                _ => {}
            }
        }
        let Some(first) = files.first() else {
            return Err(
                "expected one directory for each node of format 2 in it. If this is the directory \
                 of one node, name the directory above. Newer formats need no migration"
                    .to_owned(),
            );
        };
        if let Some(other) = files.iter().position(|file| file.id() != first.id()) {
            let (one, other) = (paths[0].display(), paths[other].display());
            return Err(format!(
                "{one} and {other} belong to different clusters; leave only those of one"
            ));
        }
        let locks = paths.iter().filter_map(|path| lock(path).transpose());
        let locks = locks.collect::<Result<_, _>>()?;
        let scope = Scope::with_version(WIRE_VERSION, first.id(), Epoch(0));
        let mut journals = BTreeMap::new();
        for path in &paths {
            match Journal::read(&path.join(JOURNAL_FOLDER), &scope) {
                Ok((node, _)) if journals.contains_key(&node) => {
                    return Err(format!(
                        "two directories belong to node {node}; leave only the newer one"
                    ));
                }
                Ok((node, journal)) => drop(journals.insert(node, journal)),
                Err(error) => warn(format!(
                    "the journal of {} is left out: {error}",
                    path.display()
                )),
            }
        }
        let enough = witnesses(first);
        let with_keys = |public| {
            let place = keys.iter().position(|keys| keys.public() == public);
            (public, place.map(|place| keys.swap_remove(place)))
        };
        Ok(OldFolders {
            scope,
            journals,
            clients: clients(&files, enough).into_iter().map(with_keys).collect(),
            executes_duplicates: paths
                .iter()
                .filter(|path| has_no_session_table(path))
                .count()
                >= enough,
            cluster: files.swap_remove(0),
            paths,
            _locks: locks,
        })
    }
}

/// So many nodes include one that tells the truth.
pub fn witnesses(cluster: &Format2Cluster) -> usize {
    match cluster.mode {
        FaultModel::Crash => 1,
        _ => cluster.f + 1,
    }
}

/// The clients that `enough` files list. Each node had a list of its own.
fn clients(files: &[Format2Cluster], enough: usize) -> Vec<PublicIdentity> {
    let mut listed_by: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    let mut clients = Vec::new();
    for (place, file) in files.iter().enumerate() {
        for public in &file.clients {
            let places = listed_by.entry(public.to_bytes()).or_default();
            if !places.contains(&place) {
                places.push(place);
                clients.extend((places.len() == enough).then_some(*public));
            }
        }
    }
    clients
}

fn lock(folder: &Path) -> Result<Option<File>, String> {
    let Ok(file) = File::open(folder.join(LOCK_FILE)) else {
        return Ok(None);
    };
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(format!(
            "the node of {} runs; stop all nodes first",
            folder.display()
        )),
        _ => Ok(Some(file)),
    }
}

fn has_no_session_table(folder: &Path) -> bool {
    let text = file::read(&folder.join(CONFIG_FILE)).unwrap_or_default();
    let table: toml::Table = text.parse().unwrap_or_default();
    table.get("session_table").and_then(toml::Value::as_bool) == Some(false)
}
