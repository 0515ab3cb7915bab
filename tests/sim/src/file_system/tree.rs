//! The names of a simulated file system, and what a power cut leaves of them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Component, Path};
use std::sync::{Arc, Mutex};

use super::content::Content;
use super::lock;
use crate::disk::DiskFate;
use crate::random::Random;

const ROOT: usize = 0;

#[derive(Clone)]
pub(super) enum Inode {
    File(Arc<Mutex<Content>>),
    Folder(usize),
}

/// The number of a folder, and a name in it.
pub(super) type Place<'a> = (usize, &'a str);

pub(super) struct Tree {
    folders: Vec<Names>,
    /// The oldest first. A power cut keeps or loses the edits of one call together.
    unsynced: Vec<Vec<Edit>>,
    files_created: u64,
}

#[derive(Default)]
struct Names {
    present: BTreeMap<String, Inode>,
    durable: BTreeMap<String, Inode>,
}

struct Edit {
    folder: usize,
    name: String,
    before: Option<Inode>,
    after: Option<Inode>,
}

impl PartialEq for Inode {
    fn eq(&self, other: &Inode) -> bool {
        match (self, other) {
            (Inode::File(own), Inode::File(other)) => Arc::ptr_eq(own, other),
            (Inode::Folder(own), Inode::Folder(other)) => own == other,
            _ => false,
        }
    }
}

impl Tree {
    pub fn new() -> Tree {
        Tree {
            folders: vec![Names::default()],
            unsynced: Vec::new(),
            files_created: 0,
        }
    }

    /// A relative path begins at the root.
    pub fn find(&self, path: &Path) -> io::Result<Inode> {
        let mut names = path
            .components()
            .filter(|part| !matches!(part, Component::RootDir | Component::CurDir));
        names.try_fold(Inode::Folder(ROOT), |inode, name| {
            let Inode::Folder(folder) = inode else {
                return Err(ErrorKind::NotADirectory.into());
            };
            let found = self.get((folder, &name.as_os_str().to_string_lossy()));
            found.cloned().ok_or(ErrorKind::NotFound.into())
        })
    }

    pub fn folder(&self, path: &Path) -> io::Result<usize> {
        match self.find(path)? {
            Inode::Folder(folder) => Ok(folder),
            Inode::File(_) => Err(ErrorKind::NotADirectory.into()),
        }
    }

    pub fn file(&self, path: &Path) -> io::Result<Arc<Mutex<Content>>> {
        match self.find(path)? {
            Inode::File(content) => Ok(content),
            Inode::Folder(_) => Err(ErrorKind::IsADirectory.into()),
        }
    }

    pub fn place<'a>(&self, path: &'a Path) -> io::Result<Place<'a>> {
        let name = path.file_name().and_then(|name| name.to_str());
        let (parent, name) = path.parent().zip(name).ok_or(ErrorKind::InvalidInput)?;
        Ok((self.folder(parent)?, name))
    }

    pub fn free_place<'a>(&self, path: &'a Path) -> io::Result<Place<'a>> {
        let place = self.place(path)?;
        self.get(place)
            .map_or(Ok(place), |_| Err(ErrorKind::AlreadyExists.into()))
    }

    pub fn get(&self, (folder, name): Place<'_>) -> Option<&Inode> {
        self.folders[folder].present.get(name)
    }

    pub fn list(&self, folder: usize) -> Vec<String> {
        self.folders[folder].present.keys().cloned().collect()
    }

    pub fn links(&self, inode: &Inode) -> u64 {
        let all = self.folders.iter().flat_map(|names| names.present.values());
        all.filter(|other| *other == inode).count() as u64
    }

    pub fn written_bytes(&self) -> u64 {
        let all = self.folders.iter().flat_map(|names| names.present.values());
        let bytes = all.map(|inode| match inode {
            Inode::File(content) => lock(content).written_bytes() as u64,
            Inode::Folder(_) => 0,
        });
        bytes.sum()
    }

    /// A file with several names counts once, and one without a name is free.
    pub fn allocated_bytes(&self, block_bytes: u64) -> u64 {
        let all = self.folders.iter().flat_map(|names| names.present.values());
        let files = all.filter_map(|inode| match inode {
            Inode::File(content) => {
                let content = lock(content);
                Some((content.inode, content.len as u64))
            }
            Inode::Folder(_) => None,
        });
        let lengths = BTreeMap::from_iter(files).into_values();
        lengths.map(|len| len.next_multiple_of(block_bytes)).sum()
    }

    pub fn new_file(&mut self) -> Inode {
        self.files_created += 1;
        Inode::File(Arc::new(Mutex::new(Content::new(self.files_created))))
    }

    pub fn new_folder(&mut self) -> Inode {
        self.folders.push(Names::default());
        Inode::Folder(self.folders.len() - 1)
    }

    /// Sets or removes names, in one step.
    pub fn edit<const N: usize>(&mut self, edits: [(Place<'_>, Option<Inode>); N]) {
        let edits = edits.map(|((folder, name), after)| Edit {
            folder,
            name: name.to_owned(),
            before: set(&mut self.folders[folder].present, name, after.clone()),
            after,
        });
        self.unsynced.push(edits.into());
    }

    pub fn sync(&mut self, folder: usize) {
        self.unsynced.retain_mut(|edits| {
            for edit in edits.extract_if(.., |edit| edit.folder == folder) {
                set(&mut self.folders[folder].durable, &edit.name, edit.after);
            }
            !edits.is_empty()
        });
    }

    pub fn cut_power(&mut self, fate: DiskFate, random: &mut Random) {
        for edits in std::mem::take(&mut self.unsynced) {
            // A change reaches the disk only after the earlier ones to the same names.
            let is_next = |edit: &Edit| {
                self.folders[edit.folder].durable.get(&edit.name) == edit.before.as_ref()
            };
            if fate == DiskFate::Torn && edits.iter().all(is_next) && random.chance(500) {
                for edit in edits {
                    set(
                        &mut self.folders[edit.folder].durable,
                        &edit.name,
                        edit.after,
                    );
                }
            }
        }
        let (mut reached, mut files, mut open) =
            (BTreeSet::from([ROOT]), BTreeSet::new(), vec![ROOT]);
        while let Some(folder) = open.pop() {
            for inode in self.folders[folder].durable.values() {
                match inode {
                    Inode::Folder(inner) => open.extend(reached.insert(*inner).then_some(*inner)),
                    Inode::File(content) => {
                        let mut content = lock(content);
                        if files.insert(content.inode) {
                            content.cut_power(fate, random);
                        }
                    }
                }
            }
        }
        for (folder, names) in self.folders.iter_mut().enumerate() {
            if !reached.contains(&folder) {
                names.durable.clear();
            }
            names.present.clone_from(&names.durable);
        }
    }
}

/// Returns what had the name before.
fn set(names: &mut BTreeMap<String, Inode>, name: &str, inode: Option<Inode>) -> Option<Inode> {
    match inode {
        Some(inode) => names.insert(name.to_owned(), inode),
        None => names.remove(name),
    }
}
