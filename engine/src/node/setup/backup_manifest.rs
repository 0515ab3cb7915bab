//! The list of all files in a backup. It finds corruption and loss, but no forgery.
//!
//! ```text
//! twostep backup 1
//! CHECKSUM NAME          for each file; XXH3 with 128 bits
//! CHECKSUM               of all lines above
//! ```
//!
//! Backups of releases before 0.4.0 have none. A comment in `cluster.toml` tells the others apart, so
//! that a lost manifest is noticed.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::disk::aside::naming;
use crate::disk::file_system::{self, Access};
use crate::disk::folder::DiskFolder;
use crate::disk::newer;
use crate::node::setup::cluster::CLUSTER_FILE;
use crate::node::setup::file::FileError;

const MANIFEST_FILE: &str = "manifest";
const FORMAT: &str = "twostep backup 1\n";
const MARK: &str = "# The file `manifest` lists the files of this backup.\n";
const PIECE_BYTES: usize = 1 << 20;
/// A smaller file is cheap to copy, and its copies do not rot together.
const LINKED_BYTES_MIN: u64 = 16 << 20;

/// The checksums of files that were just written or read, so that nobody need read them again.
pub(crate) type Checksums = BTreeMap<PathBuf, u128>;

/// The checksums of the files, by their paths within the backup.
pub(crate) struct Manifest(BTreeMap<String, u128>);

impl Manifest {
    /// Writes the manifest, and then the cluster file. So an interrupted copy is no backup.
    pub fn seal(folder: &Path, cluster_text: &str, known: &Checksums) -> io::Result<()> {
        let cluster_text = format!("{cluster_text}{MARK}");
        let sum = xxh3_128(cluster_text.as_bytes());
        let mut text = format!("{FORMAT}{sum:032x} {CLUSTER_FILE}\n");
        for name in files_in(folder)? {
            let sum = checksum(&folder.join(&name), known)?;
            let _ = writeln!(text, "{sum:032x} {name}");
        }
        let _ = writeln!(text, "{:032x}", xxh3_128(text.as_bytes()));
        file_system::replace_shared(folder, MANIFEST_FILE, text.as_bytes())?;
        file_system::replace_shared(folder, CLUSTER_FILE, cluster_text.as_bytes())
    }

    /// None if the backup never had one.
    pub fn load(folder: &Path) -> Result<Option<Manifest>, FileError> {
        let path = folder.join(MANIFEST_FILE);
        let is_promised = || {
            let text = file_system::read(&folder.join(CLUSTER_FILE)).unwrap_or_default();
            String::from_utf8_lossy(&text).contains(MARK.trim_end())
        };
        match file_system::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !is_promised() => Ok(None),
            Err(error) => Err(unusable(&path, &error)),
            Ok(bytes) if newer::has_newer_magic(&bytes, FORMAT.as_bytes()) => {
                Err(FileError::whole(&path, newer::NEWER_FILE))
            }
            Ok(bytes) => Manifest::parse(&bytes)
                .map(Some)
                .ok_or_else(|| changed(&path)),
        }
    }

    fn parse(bytes: &[u8]) -> Option<Manifest> {
        let (lines, sum) = bytes.split_last_chunk::<33>()?;
        if format!("{:032x}\n", xxh3_128(lines)).as_bytes() != sum {
            return None;
        }
        let lines = str::from_utf8(lines).ok()?.strip_prefix(FORMAT)?.lines();
        let files = lines.map(|line| {
            let (sum, name) = line.split_once(' ')?;
            let is_inside = name.split('/').all(|part| !matches!(part, "" | ".."));
            is_inside.then_some((name.to_owned(), u128::from_str_radix(sum, 16).ok()?))
        });
        files.collect::<Option<_>>().map(Manifest)
    }

    pub fn checksums(&self) -> &BTreeMap<String, u128> {
        &self.0
    }

    /// Whether it has this file, or a file in this folder.
    pub fn lists(&self, name: &str) -> bool {
        self.0.keys().any(|file| Path::new(file).starts_with(name))
    }

    /// Reads the files, and yields an error for each one that is missing or changed.
    pub fn faults(&self, folder: &Path) -> impl Iterator<Item = FileError> {
        static NONE: Checksums = Checksums::new();
        self.faults_among(folder, |_| true, &NONE)
    }

    /// The same for the paths that `is_checked` chooses. It reads no file whose checksum is `known`.
    pub fn faults_among(
        &self,
        folder: &Path,
        is_checked: impl Fn(&Path) -> bool,
        known: &Checksums,
    ) -> impl Iterator<Item = FileError> {
        self.0.iter().filter_map(move |(name, expected)| {
            let path = Some(folder.join(name)).filter(|path| is_checked(path))?;
            match checksum(&path, known) {
                Ok(found) => (found != *expected).then(|| changed(&path)),
                Err(error) => Some(unusable(&path, &error)),
            }
        })
    }

    /// An error for a listed file that is absent. It reads none.
    pub fn missing_file(&self, folder: &Path) -> Option<FileError> {
        let mut paths = self.0.keys().map(|name| folder.join(name));
        paths.find_map(|path| Some(unusable(&path, &file_system::metadata(&path).err()?)))
    }
}

fn changed(path: &Path) -> FileError {
    FileError::whole(path, "this file of the backup is corrupt, or was changed")
}

fn unusable(path: &Path, error: &io::Error) -> FileError {
    match error.kind() {
        io::ErrorKind::NotFound => FileError::whole(path, "the backup lacks this file"),
        _ => FileError::whole(path, format!("cannot read it: {error}")),
    }
}

fn files_in(folder: &Path) -> io::Result<Vec<String>> {
    let mut files = Vec::new();
    for name in file_system::list(folder)? {
        let path = folder.join(&name);
        if file_system::is_folder(&path) {
            files.extend(files_in(&path)?.iter().map(|file| format!("{name}/{file}")));
        } else {
            files.push(name);
        }
    }
    Ok(files)
}

fn checksum(path: &Path, known: &Checksums) -> io::Result<u128> {
    if let Some(sum) = known.get(path) {
        return Ok(*sum);
    }
    let mut hasher = Xxh3::new();
    read_pieces(path, |piece, _| {
        hasher.update(piece);
        Ok(())
    })?;
    Ok(hasher.digest128())
}

/// Copies the file or folder `name` into the folder `to`, durably, if `from` has it.
pub(crate) fn copy_if_present(from: &Path, to: &Path, name: &str) -> io::Result<()> {
    let (source, target) = (from.join(name), to.join(name));
    if file_system::is_folder(&source) {
        DiskFolder::create(&target)?;
        for inner in file_system::list(&source)? {
            copy_if_present(&source, &target, &inner)?;
        }
    } else if file_system::try_exists(&source)? {
        let copy = file_system::open(&target, Access::CreateNew)?;
        read_pieces(&source, |piece, at| copy.write_at(piece, at)).map_err(naming(&source))?;
        copy.sync()?;
    }
    file_system::sync_folder(to)
}

/// Gives the new folder `to` all files of the backup `from`, durably. It links the parts of the order and
/// other large files, unless they are on another file system.
pub fn share_backup(from: &Path, to: &Path) -> io::Result<()> {
    DiskFolder::create(to)?;
    let mut names = file_system::list(from)?;
    // An interrupted copy is no backup.
    names.sort_by_key(|name| name == CLUSTER_FILE);
    for name in names {
        let source = from.join(&name);
        if file_system::is_folder(&source) {
            share_backup(&source, &to.join(&name))?;
        } else if !is_bulk(&source) || file_system::link(&source, &to.join(&name)).is_err() {
            copy_if_present(from, to, &name)?;
        }
    }
    file_system::sync_folder(to)
}

fn is_bulk(path: &Path) -> bool {
    let is_part = path
        .extension()
        .is_some_and(|it| it == "notes" || it == "bodies");
    is_part || file_system::metadata(path).is_ok_and(|it| it.bytes >= LINKED_BYTES_MIN)
}

fn read_pieces(path: &Path, mut take: impl FnMut(&[u8], u64) -> io::Result<()>) -> io::Result<()> {
    let (file, mut piece) = (file_system::open(path, Access::Read)?, Vec::new());
    let size = file.size()?;
    for offset in (0..size).step_by(PIECE_BYTES) {
        let left = usize::try_from(size - offset).unwrap_or(usize::MAX);
        piece.resize(left.min(PIECE_BYTES), 0);
        file.read_at(&mut piece, offset)?;
        take(&piece, offset)?;
    }
    Ok(())
}
