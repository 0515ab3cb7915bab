//! The snapshot store of a node with a disk.
//!
//! | file | content |
//! |---|---|
//! | `snapshot-D.part` | the chunks of an incomplete snapshot, each at its place |
//! | `snapshot-D.chunks` | the chunks of a sealed snapshot |
//! | `snapshot-D.manifest` | the digests of the chunks |
//! | `snapshot-D.certificate` | the certificate, written when a transfer begins and when it is sealed |
//! | `snapshot-D.*.damaged` | a damaged snapshot, until one that is as new is sealed |
//!
//! Sealing syncs the files, renames them, and syncs the folder, so a power cut leaves a whole
//! snapshot or none. [`crate::execution::snapshot::SnapshotManager`] checks the chunks against the
//! manifest, the manifest against the certificate, and the certificate by its signatures. So damage
//! makes a snapshot useless, never wrong.
//!
//! *Cost.* One write for each chunk, and two files and four syncs for each snapshot, all on the
//! thread of the snapshot manager.

use std::fmt::{self, Debug};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tracing::warn;
use twostep_net::pool::Body;

use crate::disk::aside::{self, naming};
use crate::disk::file_system::{self, Source};
use crate::disk::folder::{File, Folder};
use crate::execution::snapshot::{Store, StoredSnapshot};
use crate::execution::state_machine::ChunkSource;
use crate::types::Decree;

/// The largest manifest or certificate. Bytes.
const HEAD_BYTES_MAX: u64 = 1 << 26;

/// Snapshots in a folder, which may hold other files, too.
#[derive(Debug)]
pub struct FolderStore {
    folder: Arc<dyn Folder>,
    chunk_bytes: usize,
    /// The chunk file that was used last.
    open: Option<(Decree, Box<dyn File>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    Part,
    Chunks,
    Manifest,
    Certificate,
}

impl FileKind {
    const ALL: [(FileKind, &str); 4] = [
        (FileKind::Part, "part"),
        (FileKind::Chunks, "chunks"),
        (FileKind::Manifest, "manifest"),
        (FileKind::Certificate, "certificate"),
    ];

    pub fn name(self, decree: Decree) -> String {
        let (_, ending) = FileKind::ALL[self as usize];
        // The fixed width sorts the names by decree.
        format!("snapshot-{:020}.{ending}", decree.0)
    }

    /// The decree and the kind of the file with this name.
    fn of(name: &str) -> Option<(Decree, FileKind)> {
        let (decree, ending) = name.strip_prefix("snapshot-")?.split_once('.')?;
        let (kind, _) = FileKind::ALL
            .into_iter()
            .find(|(_, known)| *known == ending)?;
        Some((Decree(decree.parse().ok()?), kind))
    }
}

impl FolderStore {
    /// Uses `folder` for the snapshots of a cluster with chunks of this length.
    pub fn new(folder: Arc<dyn Folder>, chunk_bytes: usize) -> FolderStore {
        FolderStore {
            folder,
            chunk_bytes,
            open: None,
        }
    }

    /// The decrees of the sealed snapshots, ascending. Unlike [`Store::stored`], this removes nothing.
    pub(crate) fn sealed(&self) -> io::Result<Vec<Decree>> {
        let names = self.folder.list()?;
        let files = names.iter().filter_map(|name| FileKind::of(name));
        let sealed = files.filter(|(_, kind)| *kind == FileKind::Chunks);
        Ok(sealed.map(|(decree, _)| decree).collect())
    }

    pub(crate) fn newest_sealed(&self) -> io::Result<StoredSnapshot> {
        let decree = self.sealed()?.pop().ok_or(io::ErrorKind::NotFound)?;
        Ok(StoredSnapshot {
            decree,
            certificate: self.read(decree, FileKind::Certificate)?,
            sealed: true,
        })
    }

    /// At most `bytes_max` of a file of a sealed snapshot.
    pub(crate) fn read_sealed(
        &self,
        decree: Decree,
        kind: FileKind,
        (offset, bytes_max): (u64, usize),
    ) -> io::Result<Vec<u8>> {
        self.read_piece(Source::Cache, decree, kind, offset, bytes_max)
    }

    pub(crate) fn read_piece(
        &self,
        source: Source,
        decree: Decree,
        kind: FileKind,
        offset: u64,
        bytes_max: usize,
    ) -> io::Result<Vec<u8>> {
        let file = self.folder.open(&kind.name(decree))?;
        let left = usize::try_from(file.size()?.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(bytes_max)];
        source.read_at(&*file, &mut bytes, offset)?;
        Ok(bytes)
    }

    /// Writes sound bytes over damaged ones, durably. If there are fewer than `bytes_max`, the file ends with them.
    pub(crate) fn mend(
        &self,
        decree: Decree,
        kind: FileKind,
        (offset, bytes_max): (u64, usize),
        bytes: &[u8],
    ) -> io::Result<()> {
        if kind != FileKind::Chunks {
            return file_system::replace(&*self.folder, &kind.name(decree), bytes);
        }
        let file = self.open_file(decree, kind)?;
        match file.write_at(bytes, offset) {
            // The system reads a page before it overwrites a part of it.
            Err(error) if aside::is_read_error(&error) && bytes.len() < bytes_max => {
                file.set_len(offset)?;
                file.write_at(bytes, offset)?;
            }
            written => written?,
        }
        if bytes.len() < bytes_max {
            file.set_len(offset + bytes.len() as u64)?;
        }
        file.sync()
    }

    /// The file that names a snapshot in messages.
    pub(crate) fn path_of(folder: &dyn Folder, decree: Decree) -> PathBuf {
        folder.path().join(FileKind::Chunks.name(decree))
    }

    fn open_file(&self, decree: Decree, kind: FileKind) -> io::Result<Box<dyn File>> {
        let name = kind.name(decree);
        let path = self.folder.path().join(&name);
        self.folder.open(&name).map_err(naming(&path))
    }

    /// Removes the damaged snapshots that this sealed one replaces.
    fn remove_damaged(&self, sealed: Decree) {
        for name in self.folder.list().unwrap_or_default() {
            let damaged = aside::former_name(&name).and_then(FileKind::of);
            if damaged.is_some_and(|(decree, _)| decree <= sealed) {
                // The next seal finds a file that stays.
                let _ = self.folder.remove(&name);
            }
        }
    }

    /// The chunk file, sealed or not. Creates it if there is none.
    fn chunks(&mut self, decree: Decree) -> io::Result<&dyn File> {
        let known = self.open.take().filter(|(open, _)| *open == decree);
        let file = match known {
            Some((_, file)) => file,
            None => match self.open_chunks(decree) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.folder.create(&FileKind::Part.name(decree))?
                }
                opened => opened?,
            },
        };
        let (_, file) = self.open.insert((decree, file));
        Ok(&**file)
    }

    fn open_chunks(&self, decree: Decree) -> io::Result<Box<dyn File>> {
        match self.open_file(decree, FileKind::Chunks) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.open_file(decree, FileKind::Part)
            }
            opened => opened,
        }
    }

    /// Replaces a small file and makes its bytes durable.
    fn write(&self, decree: Decree, kind: FileKind, bytes: &[u8]) -> io::Result<()> {
        let name = kind.name(decree);
        self.folder.remove_if_present(&name)?;
        let file = self.folder.create(&name)?;
        file.write_at(bytes, 0)?;
        file.sync()
    }

    fn read(&self, decree: Decree, kind: FileKind) -> io::Result<Vec<u8>> {
        let file = self.open_file(decree, kind)?;
        let read = || {
            let size = file.size()?;
            if size > HEAD_BYTES_MAX {
                return Err(io::ErrorKind::InvalidData.into());
            }
            let mut bytes = vec![0; usize::try_from(size).map_err(io::Error::other)?];
            file.read_at(&mut bytes, 0).map(|()| bytes)
        };
        read().map_err(naming(&self.folder.path().join(kind.name(decree))))
    }
}

impl Store for FolderStore {
    fn put(&mut self, decree: Decree, place: u32, piece: Body) -> io::Result<()> {
        let Some(chunk) = place.checked_sub(1) else {
            return self.write(decree, FileKind::Manifest, &piece);
        };
        let offset = u64::from(chunk) * self.chunk_bytes as u64;
        self.chunks(decree)?.write_uncached(&piece, offset)
    }

    fn get(&mut self, decree: Decree, place: u32) -> io::Result<Body> {
        let Some(chunk) = place.checked_sub(1) else {
            return Ok(Body::from_vec(self.read(decree, FileKind::Manifest)?));
        };
        let chunk_bytes = self.chunk_bytes;
        let file = self.chunks(decree)?;
        let bytes = read_chunk(file, u64::from(chunk), chunk_bytes);
        let bytes =
            bytes.map_err(|why| naming(&FolderStore::path_of(&*self.folder, decree))(why))?;
        Ok(Body::from_vec(bytes))
    }

    fn begin(&mut self, decree: Decree, certificate: &[u8]) -> io::Result<()> {
        self.write(decree, FileKind::Certificate, certificate)?;
        self.folder.sync()
    }

    fn seal(&mut self, decree: Decree, certificate: &[u8]) -> io::Result<()> {
        self.chunks(decree)?.sync()?;
        // A node that installs its own snapshot seals it again. A power cut must leave that one whole.
        if self.open_file(decree, FileKind::Chunks).is_err() {
            self.write(decree, FileKind::Certificate, certificate)?;
        }
        let (part, chunks) = (FileKind::Part.name(decree), FileKind::Chunks.name(decree));
        // The file has its name already if the snapshot was sealed before.
        match self.folder.rename(&part, &chunks) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.folder.sync()?;
        self.remove_damaged(decree);
        Ok(())
    }

    fn remove(&mut self, decree: Decree) {
        self.open.take_if(|(open, _)| *open == decree);
        for (kind, _) in FileKind::ALL {
            // A file that stays is overwritten, or removed by the next start.
            let _ = self.folder.remove(&kind.name(decree));
        }
    }

    fn source(&mut self, decree: Decree) -> io::Result<Box<dyn ChunkSource + Send>> {
        Ok(Box::new(FileChunks {
            file: self.open_file(decree, FileKind::Chunks)?,
            path: FolderStore::path_of(&*self.folder, decree),
            chunk_bytes: self.chunk_bytes,
            next: 0,
        }))
    }

    fn stored(&mut self) -> Vec<StoredSnapshot> {
        self.try_stored().unwrap_or_default()
    }

    fn try_stored(&mut self) -> io::Result<Vec<StoredSnapshot>> {
        let names = self.folder.list().map_err(naming(self.folder.path()))?;
        let files: Vec<(Decree, FileKind)> =
            names.iter().filter_map(|name| FileKind::of(name)).collect();
        let mut decrees: Vec<Decree> = files.iter().map(|(decree, _)| *decree).collect();
        decrees.sort_unstable();
        decrees.dedup();
        let mut stored = Vec::new();
        for decree in decrees {
            let sealed = files.contains(&(decree, FileKind::Chunks));
            let certificate = match self.read(decree, FileKind::Certificate) {
                Ok(certificate) => certificate,
                Err(error) if !aside::is_damage(&error) => return Err(error),
                Err(_) if sealed => Vec::new(),
                // An image that nobody certified. The learner makes it again.
                Err(_) => {
                    self.remove(decree);
                    continue;
                }
            };
            stored.push(StoredSnapshot {
                decree,
                certificate,
                sealed,
            });
        }
        Ok(stored)
    }

    fn set_aside(&mut self, decree: Decree) {
        self.open.take_if(|(open, _)| *open == decree);
        let path = FolderStore::path_of(&*self.folder, decree);
        let mut names = FileKind::ALL.iter().map(|(kind, _)| kind.name(decree));
        match names.try_for_each(|name| aside::set_aside(&*self.folder, &name)) {
            Ok(()) => warn!(
                "{}: this snapshot is damaged. Its files end with `.damaged`, and stay until the \
                 node has an intact one that is as new",
                path.display()
            ),
            Err(error) => warn!("cannot set a damaged snapshot aside: {error}"),
        }
    }
}

/// The chunks of a sealed file in order.
struct FileChunks {
    file: Box<dyn File>,
    path: PathBuf,
    chunk_bytes: usize,
    next: u64,
}

impl ChunkSource for FileChunks {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.clear();
        if self.next * self.chunk_bytes as u64 >= self.file.size().map_err(naming(&self.path))? {
            return Ok(false);
        }
        *chunk =
            read_chunk(&*self.file, self.next, self.chunk_bytes).map_err(naming(&self.path))?;
        self.next += 1;
        Ok(true)
    }
}

impl Debug for FileChunks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FileChunks at {}", self.next)
    }
}

/// Reads one chunk. The last one ends with the file.
fn read_chunk(file: &dyn File, chunk: u64, chunk_bytes: usize) -> io::Result<Vec<u8>> {
    let offset = chunk * chunk_bytes as u64;
    let left = file.size()?.checked_sub(offset).filter(|left| *left > 0);
    let left = usize::try_from(left.ok_or(io::ErrorKind::NotFound)?).unwrap_or(usize::MAX);
    let mut bytes = vec![0; left.min(chunk_bytes)];
    file.read_at(&mut bytes, offset)?;
    Ok(bytes)
}

#[cfg(test)]
pub(crate) mod tests;
