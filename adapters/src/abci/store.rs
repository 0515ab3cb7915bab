//! The blocks of one learner and the newest snapshot of its application, in a database.

use std::io;
use std::path::Path;

use prost::Message;
use prost::bytes::Bytes;
use redb::{
    BackendError, Builder, Database, Error, OwnedAccessGuard, ReadTransaction, ReadableDatabase,
    ReadableTable, StorageBackend, TableDefinition, WriteTransaction,
};
use tendermint_proto::v0_38::abci::{ResponseFinalizeBlock, Snapshot};
use twostep_engine::__private::{Access, NEWER_FILE, open_file};
use twostep_engine::disk::folder::File;

use super::block::Block;

pub type Table = TableDefinition<'static, i64, &'static [u8]>;

/// By height.
pub const BLOCKS: Table = Table::new("blocks");
/// By height. Blocks that came in a snapshot have none.
pub const RESPONSES: Table = Table::new("responses");
/// The chunks by their index, and the `Snapshot` itself under [`DESCRIPTION`].
pub const SNAPSHOT: Table = Table::new("snapshot");
pub const DESCRIPTION: i64 = -1;
/// The heights at which the application may have committed another block than the store has now.
pub const REPLACED: Table = Table::new("replaced");
/// The height of the last block that the application did not take at once, with its decree.
pub const HALTED: Table = Table::new("halted");

const CACHE_BYTES: usize = 16 << 20;

/// With the first height of the chain.
pub struct BlockStore(Database, i64);

/// Without `syncs` a database survives the end of the process, but no power cut.
pub fn open_database(path: &Path, syncs: bool) -> Result<Database, Error> {
    let file = open_file(path, Access::WriteOrCreate)?;
    let opened = Builder::new()
        .set_cache_size(CACHE_BYTES)
        .create_with_backend(Backend { file, syncs });
    opened.map_err(|error| match error.into() {
        // The database also calls a file of a newer format corrupted.
        Error::Corrupted(why) if why.contains("format version") => {
            Error::Io(io::Error::other(format!("{why}: {NEWER_FILE}")))
        }
        error => error,
    })
}

impl BlockStore {
    pub fn open(path: &Path, syncs: bool, first_height: i64) -> Result<BlockStore, Error> {
        let store = BlockStore(open_database(path, syncs)?, first_height);
        let writer = store.write()?;
        for table in [BLOCKS, RESPONSES, SNAPSHOT, REPLACED, HALTED] {
            writer.0.open_table(table)?;
        }
        writer.commit()?;
        Ok(store)
    }

    pub fn read(&self) -> Result<Reader, Error> {
        Ok(Reader(self.0.begin_read()?, self.1))
    }

    pub fn write(&self) -> Result<Writer, Error> {
        Ok(Writer(self.0.begin_write()?))
    }

    pub fn keep(&self, block: &Block, response: &[u8]) -> Result<(), Error> {
        let (writer, height) = (self.write()?, block.header.height);
        writer.put(BLOCKS, height, &block.encode_to_vec())?;
        writer.put(RESPONSES, height, response)?;
        writer.commit()
    }
}

/// The store as it was at one moment.
pub struct Reader(ReadTransaction, i64);

impl Reader {
    pub fn get(
        &self,
        table: Table,
        key: i64,
    ) -> Result<Option<OwnedAccessGuard<&'static [u8]>>, Error> {
        Ok(self.0.open_table(table)?.get_owned(key)?)
    }

    pub fn first_key(&self, table: Table) -> Result<Option<i64>, Error> {
        Ok(self
            .0
            .open_table(table)?
            .first()?
            .map(|(key, _)| key.value()))
    }

    pub fn block(&self, height: i64) -> Result<Option<Block>, Error> {
        self.decoded(BLOCKS, height)
    }

    pub fn key_after(&self, table: Table, key: i64) -> Result<Option<i64>, Error> {
        let table = self.0.open_table(table)?;
        let next = table.range(key + 1..)?.next().transpose()?;
        Ok(next.map(|(key, _)| key.value()))
    }

    /// A block with its response, which is empty if the store lacks it.
    pub fn results(&self, height: i64) -> Result<Option<(Block, ResponseFinalizeBlock)>, Error> {
        let response = self.decoded(RESPONSES, height)?.unwrap_or_default();
        Ok(self.block(height)?.map(|block| (block, response)))
    }

    /// The decree of the block that waits for the application, if one does.
    pub fn halted_at(&self) -> Result<Option<u64>, Error> {
        let Some(height) = self.first_key(HALTED)? else {
            return Ok(None);
        };
        let waits = self.get(BLOCKS, height)?.is_none();
        Ok(self.decoded(HALTED, height)?.filter(|_| waits))
    }

    /// The snapshot, unless it is above this height.
    pub fn snapshot(&self, height: i64) -> Result<Option<Snapshot>, Error> {
        let snapshot = self.decoded::<Snapshot>(SNAPSHOT, DESCRIPTION)?;
        Ok(snapshot.filter(|snapshot| snapshot.height <= height.cast_unsigned()))
    }

    /// The first block that an image at this height needs. That of the snapshot gives its `app_hash`.
    pub fn earliest(&self, height: i64) -> Result<i64, Error> {
        Ok(self
            .snapshot(height)?
            .map_or(self.1, |snapshot| snapshot.height.cast_signed()))
    }

    fn decoded<T: Message + Default>(&self, table: Table, key: i64) -> Result<Option<T>, Error> {
        let decoded = self
            .get(table, key)?
            .map(|bytes| T::decode(Bytes::copy_from_slice(bytes.value())));
        decoded
            .transpose()
            .map_err(|error| Error::Corrupted(error.to_string()))
    }
}

/// Changes that count together, or not at all.
pub struct Writer(WriteTransaction);

impl Writer {
    pub fn put(&self, table: Table, key: i64, bytes: &[u8]) -> Result<(), Error> {
        self.0.open_table(table)?.insert(key, bytes)?;
        Ok(())
    }

    /// Takes a block of a snapshot. If the store has another block or other results at this height, this
    /// learner had diverged. All later blocks go then, too.
    pub fn put_block(&self, height: i64, bytes: &[u8]) -> Result<(), Error> {
        let table = self.0.open_table(BLOCKS)?;
        let known = table.get(height)?.map(|known| known.value().to_vec());
        drop(table);
        if let Some(known) = known {
            if known == bytes {
                return Ok(());
            }
            let [known, new] = [&known, bytes].map(|it| Block::decode(it).unwrap_or_default());
            let is_same = known.header.making.is_some() && known.header.hash == new.header.hash;
            if is_same && new.header.is_pending {
                return Ok(());
            }
            if !is_same || !known.header.is_pending && known.outcome() != new.outcome() {
                self.remove_blocks(height..i64::MAX)?;
                self.put(REPLACED, height, &[])?;
            }
        }
        self.put(BLOCKS, height, bytes)
    }

    pub fn remove_blocks(&self, heights: std::ops::Range<i64>) -> Result<(), Error> {
        for table in [BLOCKS, RESPONSES] {
            self.0
                .open_table(table)?
                .retain_in(heights.clone(), |_, _| false)?;
        }
        Ok(())
    }

    pub fn clear(&self, table: Table) -> Result<(), Error> {
        Ok(self.0.open_table(table)?.retain(|_, _| false)?)
    }

    pub fn commit(self) -> Result<(), Error> {
        Ok(self.0.commit()?)
    }
}

#[derive(Debug)]
struct Backend {
    file: Box<dyn File>,
    syncs: bool,
}

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.size()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if self.syncs {
            self.file.sync()?;
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.file.write_at(data, offset)?)
    }
}
