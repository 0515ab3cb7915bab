//! Changes of a node's files, and what a node does about them.

use std::fs;
use std::path::{Path, PathBuf};

use twostep_engine::message::SeenVotes;
use twostep_engine::node::cluster::{CLUSTER_FILE, IDENTITY_FILE};
use twostep_engine::node::config::CONFIG_FILE;
use twostep_engine::node::durable::JOURNAL_FOLDER;

use super::copies::{Copies, copy, remove};
use super::start::{Start, start};

/// What happens to a file or folder.
#[derive(Clone, Copy, Debug)]
pub enum Change {
    /// One bit differs, at this part of its content. Per mille.
    Flip(usize),
    /// It has no content.
    Empty,
    /// It has as many zeros as it had bytes.
    Zeros,
    Removed,
    /// It and all files after it in its folder are missing.
    Cut,
    /// The file of an earlier copy.
    Older,
    /// The file of another node.
    Foreign,
    /// It changes places with the next file.
    Swap,
}

pub const CHANGES: [Change; 10] = [
    Change::Flip(0),
    Change::Flip(500),
    Change::Flip(999),
    Change::Empty,
    Change::Zeros,
    Change::Removed,
    Change::Cut,
    Change::Older,
    Change::Foreign,
    Change::Swap,
];

/// A node whose folder is changed.
pub struct Case<'a> {
    copies: &'a Copies,
    node: usize,
    folder: tempfile::TempDir,
}

impl Case<'_> {
    pub fn new(copies: &Copies, node: usize) -> Case<'_> {
        let folder = tempfile::tempdir_in(copies.folder.path()).unwrap();
        copy(&copies.newest[node], folder.path());
        Case {
            copies,
            node,
            folder,
        }
    }

    pub fn change(&self, places: &[PathBuf], place: usize, change: Change) {
        let path = self.folder.path().join(&places[place]);
        let replace = |from: &Path| {
            remove(&path);
            copy(&from.join(&places[place]), &path);
        };
        match change {
            Change::Flip(part) if path.is_file() => {
                let mut bytes = fs::read(&path).unwrap();
                // Zeros follow what was written to a segment.
                if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
                    bytes[last * part / 999] ^= 1;
                    fs::write(&path, bytes).unwrap();
                }
            }
            Change::Empty if path.is_file() => fs::write(&path, "").unwrap(),
            Change::Zeros if path.is_file() => {
                let length = fs::metadata(&path).unwrap().len();
                fs::write(&path, vec![0; usize::try_from(length).unwrap()]).unwrap();
            }
            Change::Swap if path.is_file() => {
                let other = self.folder.path().join(&places[(place + 1) % places.len()]);
                if other.is_file() {
                    let between = self.folder.path().join("between");
                    fs::rename(&path, &between).unwrap();
                    fs::rename(&other, &path).unwrap();
                    fs::rename(&between, &other).unwrap();
                }
            }
            Change::Removed => remove(&path),
            Change::Cut => {
                let later = places[place..].iter();
                let later = later.filter(|later| later.parent() == places[place].parent());
                later.for_each(|later| remove(&self.folder.path().join(later)));
            }
            Change::Older => replace(&self.copies.older[self.node]),
            Change::Foreign => {
                replace(&self.copies.newest[(self.node + 1) % self.copies.newest.len()]);
            }
            Change::Flip(_) | Change::Empty | Change::Zeros | Change::Swap => {}
        }
    }

    /// Starts the node, and does what its errors advise.
    pub fn start(&self, seen: SeenVotes) -> Result<Start, String> {
        let mut refusals = Vec::new();
        while refusals.len() < 5 {
            match start(self.folder.path(), seen) {
                Ok(start) => return Ok(start),
                Err(error) if self.follow(&error) => refusals.push(error),
                Err(error) => return Err(format!("no advice: {error}")),
            }
        }
        Err(format!("the advice does not help: {refusals:?}"))
    }

    /// Does what an error advises. False if it advises nothing.
    fn follow(&self, error: &str) -> bool {
        let folder = self.folder.path();
        let removals = [
            ("move the directory", JOURNAL_FOLDER),
            ("move these snapshots away", "snapshots"),
            ("or remove it: a good start", "state-machine.toml"),
        ];
        if let Some((_, name)) = removals.iter().find(|(advice, _)| error.contains(advice)) {
            remove(&folder.join(name));
            return true;
        }
        let files = [CONFIG_FILE, CLUSTER_FILE, IDENTITY_FILE];
        let named = files.map(|file| (file, error.contains(&*folder.join(file).to_string_lossy())));
        for (file, _) in named.iter().filter(|(_, named)| *named) {
            remove(&folder.join(file));
            copy(
                &self.copies.newest[self.node].join(file),
                &folder.join(file),
            );
        }
        named.iter().any(|(_, named)| *named)
    }
}
