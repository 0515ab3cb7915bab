//! The folders of all nodes of a cluster, copied at two moments.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use twostep_engine::client::{Client, Session};
use twostep_engine::configuration::Limits;
use twostep_engine::node::NodeOptions;
use twostep_engine::node::durable::{JOURNAL_FOLDER, SNAPSHOTS_FOLDER};
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::{KeyValue, Operation};

use crate::cluster::Cluster;

const VALUE_BYTES: usize = 60_000;

/// Two copies of all nodes' folders, an older one and the newest one. In between other nodes led,
/// and the journals went on to other segments.
pub struct Copies {
    pub older: Vec<PathBuf>,
    pub newest: Vec<PathBuf>,
    pub folder: tempfile::TempDir,
}

impl Copies {
    pub fn make(mode: FaultModel) -> Copies {
        let options = NodeOptions {
            t0_ms: 50,
            journal_segment_bytes: 1 << 20,
            ..NodeOptions::default()
        };
        let limits = Limits {
            window: 16,
            checkpoint_every: 4,
            snapshot_every: 8,
            body_bytes_max: 128 << 10,
            request_bytes_max: 64 << 10,
            ..Limits::default()
        };
        let mut cluster = Cluster::start_as(mode, options, limits, KeyValue::new);
        // Syncs are fast in memory.
        let folder = tempfile::tempdir_in("/dev/shm")
            .or_else(|_| tempfile::tempdir())
            .unwrap();
        let nodes = cluster.node_folders();
        let mut copy_all = |name: &str, leader: usize| -> Vec<PathBuf> {
            cluster.start_stopped();
            put(&cluster, 10);
            cluster.stop(leader);
            put(&cluster, 23);
            (0..nodes.len()).for_each(|node| cluster.stop(node));
            let copies = nodes.iter().map(|node| {
                let to = folder.path().join(name).join(node.file_name().unwrap());
                copy(node, &to);
                to
            });
            copies.collect()
        };
        Copies {
            older: copy_all("older", 0),
            newest: copy_all("newest", 1),
            folder,
        }
    }

    /// All files of a node, and the folders of files that depend on each other.
    pub fn places(&self, node: usize) -> Vec<PathBuf> {
        let mut places = BTreeSet::new();
        for folder in [&self.older[node], &self.newest[node]] {
            let parts = ["", JOURNAL_FOLDER, SNAPSHOTS_FOLDER];
            for entry in parts.map(|part| fs::read_dir(folder.join(part)).unwrap()) {
                let paths = entry.map(|entry| entry.unwrap().path());
                places.extend(paths.map(|path| path.strip_prefix(folder).unwrap().to_owned()));
            }
        }
        places.into_iter().collect()
    }
}

/// Writes different values, one by one.
fn put(cluster: &Cluster, count: u8) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    runtime.block_on(async {
        let client = cluster.client().options().unwrap();
        let client = Client::connect(client).await.unwrap();
        let session: Session = client.session().await.unwrap();
        for number in 0..count {
            let (key, value) = (b"key", &[number; VALUE_BYTES]);
            let mut operation = Vec::new();
            Operation::Put { key, value }.encode(&mut operation);
            session.call(operation).await.unwrap();
        }
    });
}

pub fn copy(from: &Path, to: &Path) {
    if from.is_file() {
        fs::create_dir_all(to.parent().expect("a file is in a folder")).unwrap();
        fs::copy(from, to).unwrap();
    } else if from.is_dir() {
        fs::create_dir_all(to).unwrap();
        for entry in fs::read_dir(from).unwrap() {
            let entry = entry.unwrap();
            copy(&entry.path(), &to.join(entry.file_name()));
        }
    }
}

pub fn remove(path: &Path) {
    if path.is_dir() {
        fs::remove_dir_all(path).unwrap();
    } else if path.exists() {
        fs::remove_file(path).unwrap();
    }
}
