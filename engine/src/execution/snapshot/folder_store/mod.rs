//! The snapshot store of a node with a disk.
//!
//! | file | content |
//! |---|---|
//! | `snapshot-D.part` | the chunks of an incomplete snapshot, each at its place |
//! | `snapshot-D.chunks` | the chunks of a sealed snapshot |
//! | `snapshot-D.manifest` | the digests of the chunks |
//! | `snapshot-D.certificate` | the certificate, written when a transfer begins and when it is sealed |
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
use std::sync::Arc;

use twostep_net::pool::Body;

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
enum FileKind {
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

    fn name(self, decree: Decree) -> String {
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

    /// Unlike [`Store::stored`], this removes nothing.
    pub(crate) fn newest_sealed(&self) -> io::Result<StoredSnapshot> {
        let names = self.folder.list()?;
        let files = names.iter().filter_map(|name| FileKind::of(name));
        let sealed = files.filter(|(_, kind)| *kind == FileKind::Chunks);
        let decree = sealed
            .map(|(decree, _)| decree)
            .max()
            .ok_or(io::ErrorKind::NotFound)?;
        Ok(StoredSnapshot {
            decree,
            certificate: self.read(decree, FileKind::Certificate)?,
            sealed: true,
        })
    }

    /// At most `bytes_max` of the manifest of a sealed snapshot, or of its chunks.
    pub(crate) fn read_sealed(
        &self,
        decree: Decree,
        is_manifest: bool,
        offset: u64,
        bytes_max: usize,
    ) -> io::Result<Vec<u8>> {
        let kind = if is_manifest {
            FileKind::Manifest
        } else {
            FileKind::Chunks
        };
        let file = self.folder.open(&kind.name(decree))?;
        let left = usize::try_from(file.size()?.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(bytes_max)];
        file.read_at(&mut bytes, offset)?;
        Ok(bytes)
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
        match self.folder.open(&FileKind::Chunks.name(decree)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.folder.open(&FileKind::Part.name(decree))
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
        let file = self.folder.open(&kind.name(decree))?;
        let size = file.size()?;
        if size > HEAD_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut bytes = vec![0; usize::try_from(size).map_err(io::Error::other)?];
        file.read_at(&mut bytes, 0)?;
        Ok(bytes)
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
        let bytes = read_chunk(file, u64::from(chunk), chunk_bytes)?;
        Ok(Body::from_vec(bytes))
    }

    fn begin(&mut self, decree: Decree, certificate: &[u8]) -> io::Result<()> {
        self.write(decree, FileKind::Certificate, certificate)?;
        self.folder.sync()
    }

    fn seal(&mut self, decree: Decree, certificate: &[u8]) -> io::Result<()> {
        self.chunks(decree)?.sync()?;
        self.write(decree, FileKind::Certificate, certificate)?;
        let (part, chunks) = (FileKind::Part.name(decree), FileKind::Chunks.name(decree));
        // The file has its name already if the snapshot was sealed before.
        match self.folder.rename(&part, &chunks) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.folder.sync()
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
            file: self.folder.open(&FileKind::Chunks.name(decree))?,
            chunk_bytes: self.chunk_bytes,
            next: 0,
        }))
    }

    fn stored(&mut self) -> Vec<StoredSnapshot> {
        let names = self.folder.list().unwrap_or_default();
        let files: Vec<(Decree, FileKind)> =
            names.iter().filter_map(|name| FileKind::of(name)).collect();
        let mut decrees: Vec<Decree> = files.iter().map(|(decree, _)| *decree).collect();
        decrees.sort_unstable();
        decrees.dedup();
        let mut stored = Vec::new();
        for decree in decrees {
            match self.read(decree, FileKind::Certificate) {
                Ok(certificate) => stored.push(StoredSnapshot {
                    decree,
                    certificate,
                    sealed: files.contains(&(decree, FileKind::Chunks)),
                }),
                // The learner will make an image of a later decree.
                Err(_) => self.remove(decree),
            }
        }
        stored
    }
}

/// The chunks of a sealed file in order.
struct FileChunks {
    file: Box<dyn File>,
    chunk_bytes: usize,
    next: u64,
}

impl ChunkSource for FileChunks {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.clear();
        if self.next * self.chunk_bytes as u64 >= self.file.size()? {
            return Ok(false);
        }
        *chunk = read_chunk(&*self.file, self.next, self.chunk_bytes)?;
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
