//! The block store as the state in a snapshot of the cluster.
//!
//! ```text
//! image    the application's snapshot, if there is one | the blocks from its height on
//! record   kind u8 | key i64 | length u64 | bytes               little endian; each begins a chunk
//! ```
//!
//! An image has only certified results, so a node's last block lacks them. If followers have got owed
//! transactions in deliveries, an empty record comes first, whose key is their number.

use std::io::{self, Cursor};
use std::ops::{Range, RangeInclusive};

use prost::Message;
use twostep_engine::execution::state_machine::{ChunkSource, SnapshotReader};

use super::block::{Block, Header};
use super::store::{BLOCKS, BlockStore, DESCRIPTION, Reader, SNAPSHOT};

/// The kinds of records.
const CHUNK: u8 = 0;
const BLOCK: u8 = 1;
const DELIVERED: u8 = 2;

pub struct Image {
    store: Reader,
    snapshot: Range<i64>,
    heights: RangeInclusive<i64>,
    certified: i64,
    record: Cursor<Vec<u8>>,
}

impl Image {
    pub fn new(store: Reader, latest: &Header, delivered: usize) -> Result<Image, redb::Error> {
        let (certified, height) = (latest.certified_height(), latest.snapshot_height());
        Ok(Image {
            snapshot: store
                .snapshot(height)?
                .map_or(0..0, |snapshot| DESCRIPTION..snapshot.chunks.into()),
            heights: store.earliest(height)?..=latest.height,
            certified,
            record: match delivered {
                0 => Cursor::default(),
                _ => record(DELIVERED, (delivered as u64).cast_signed(), &[]),
            },
            store,
        })
    }
}

impl SnapshotReader for Image {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        while !self.record.next(chunk)? {
            let (kind, table, key) = match self.snapshot.next() {
                Some(key) => (CHUNK, SNAPSHOT, key),
                None if let Some(height) = self.heights.next() => (BLOCK, BLOCKS, height),
                None => return Ok(false),
            };
            let stored = self.store.get(table, key).map_err(io::Error::other)?;
            let stored = stored.ok_or_else(|| io::Error::other(format!("{table} lacks {key}")))?;
            let pending = (kind == BLOCK && key > self.certified)
                .then(|| Block::decode(stored.value()))
                .transpose()?
                .map(|block| block.without_results().encode_to_vec());
            let bytes = pending.as_deref().unwrap_or(stored.value());
            self.record = record(kind, key, bytes);
        }
        Ok(true)
    }
}

fn record(kind: u8, key: i64, bytes: &[u8]) -> Cursor<Vec<u8>> {
    let (key, length) = (key.to_le_bytes(), (bytes.len() as u64).to_le_bytes());
    Cursor::new([&[kind][..], &key, &length, bytes].concat())
}

/// What a failed store gives.
pub struct NoImage;

impl SnapshotReader for NoImage {
    fn next(&mut self, _: &mut Vec<u8>) -> io::Result<bool> {
        Err(io::Error::other("the block store has failed"))
    }
}

/// Adds an image to the store. Returns its last block as the store has it, and the number of delivered transactions.
/// Later blocks stay: the application may have them.
/// The outer error is one of the store, the inner one of the image.
pub fn restore(
    store: &BlockStore,
    chunks: &mut dyn ChunkSource,
) -> Result<io::Result<(Block, usize)>, redb::Error> {
    let (writer, mut last, mut delivered) = (store.write()?, Vec::new(), 0);
    writer.clear(SNAPSHOT)?;
    loop {
        match next_record(chunks) {
            Ok(Some((BLOCK, height, bytes))) => {
                writer.put_block(height, &bytes)?;
                last = bytes;
            }
            Ok(Some((DELIVERED, count, _))) => delivered = count.try_into().unwrap_or(0),
            Ok(Some((_, key, bytes))) => writer.put(SNAPSHOT, key, &bytes)?,
            Ok(None) => break,
            Err(error) => return Ok(Err(error)),
        }
    }
    let last = match Block::decode(&last[..]) {
        Ok(last) => last,
        Err(error) => return Ok(Err(io::Error::other(error))),
    };
    writer.commit()?;
    let stored = store.read()?.block(last.header.height)?;
    Ok(Ok((stored.unwrap_or(last), delivered)))
}

fn next_record(chunks: &mut dyn ChunkSource) -> io::Result<Option<(u8, i64, Vec<u8>)>> {
    let broken = || io::Error::other("this is not a snapshot of an ABCI application");
    let mut chunk = Vec::new();
    if !chunks.next(&mut chunk)? {
        return Ok(None);
    }
    let [kind @ CHUNK..=DELIVERED, ref rest @ ..] = chunk[..] else {
        return Err(broken());
    };
    let (key, rest) = rest.split_first_chunk().ok_or_else(broken)?;
    let (length, rest) = rest.split_first_chunk().ok_or_else(broken)?;
    let (key, length, mut bytes) = (
        i64::from_le_bytes(*key),
        u64::from_le_bytes(*length),
        rest.to_vec(),
    );
    while (bytes.len() as u64) < length {
        chunks.next(&mut chunk)?.then_some(()).ok_or_else(broken)?;
        bytes.append(&mut chunk);
    }
    Ok(Some((kind, key, bytes)))
}
