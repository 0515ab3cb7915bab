//! Finds transactions and blocks by their events.
//!
//! The index says which blocks have a *term*: the name of an attribute, or a name with its value. A
//! search reads those blocks and applies the query. The file follows the block store, and a node
//! makes it anew if it is missing or damaged.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use hex::encode_upper as hex;
use redb::{Database, Error, ReadOnlyTable, ReadableDatabase, TableDefinition};
use tendermint_proto::v0_38::abci::{Event, ResponseFinalizeBlock};
use tracing::warn;
use twostep_engine::__private::{metadata, remove_file, rename};

use super::block::{Block, tx_hash};
use super::direct::{Found, Search};
use super::locks::lock;
use super::query::{Attributes, Condition, Filter, attributes};
use super::store::{BLOCKS, BlockStore, Reader, open_database};

const TERMS: TableDefinition<'_, (u64, i64), ()> = TableDefinition::new("terms");
/// The oldest height with terms, the newest one, and the [`mark`] of its block.
const EXTENT: TableDefinition<'_, (), (i64, i64, &[u8])> = TableDefinition::new("extent");
/// The index adds blocks to one write until it holds this number of terms.
const STEP_TERMS: usize = 50_000;
const SEARCH_WITHIN: Duration = Duration::from_secs(5);
/// These attributes need no term, and no block.
const HEIGHTS: [&str; 2] = ["tx.height", "block.height"];

#[derive(Debug)]
pub struct Index {
    database: Database,
    writing: Mutex<()>,
    /// An index that was set aside. It goes once this one has all blocks.
    damaged: Mutex<Option<PathBuf>>,
}

/// The database also calls a file of a newer format corrupted.
fn is_damage(error: &Error) -> bool {
    match error {
        Error::Corrupted(why) => !why.contains("format version"),
        Error::Io(why) => matches!(
            why.kind(),
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof
        ),
        _ => false,
    }
}

/// Differs if the store has replaced the block, or its results.
fn mark(block: &Block) -> Vec<u8> {
    match block.header.making {
        Some(_) => block.outcome().to_vec(),
        None => block.header.hash.to_vec(),
    }
}

impl Index {
    pub fn open(path: &Path, syncs: bool) -> Result<Index, Error> {
        let damaged = path.with_added_extension("damaged");
        let database = match open_database(path, syncs) {
            Err(error) if is_damage(&error) => {
                warn!("{}: {error}; the node makes it anew", path.display());
                rename(path, &damaged)?;
                open_database(path, syncs)
            }
            opened => opened,
        }?;
        let writer = database.begin_write()?;
        writer.open_table(TERMS)?;
        writer.open_table(EXTENT)?;
        writer.commit()?;
        Ok(Index {
            database,
            writing: Mutex::new(()),
            damaged: Mutex::new(metadata(&damaged).is_ok().then_some(damaged)),
        })
    }

    /// Takes some more blocks. Returns whether it has all up to this height.
    pub fn step(&self, store: &BlockStore, height: i64) -> Result<bool, Error> {
        let is_complete = self.add_blocks(store, height)?;
        if let Some(damaged) = lock(&self.damaged).take_if(|_| is_complete) {
            // The next start finds a file that stays.
            let _ = remove_file(&damaged);
        }
        Ok(is_complete)
    }

    fn add_blocks(&self, store: &BlockStore, height: i64) -> Result<bool, Error> {
        let (_writing, store) = (lock(&self.writing), store.read()?);
        let Some(first) = store.first_key(BLOCKS)? else {
            return Ok(true);
        };
        let extent = self.database.begin_read()?.open_table(EXTENT)?.get(())?;
        let (mut oldest, mut newest, hash) = extent
            .as_ref()
            .map_or((first, 0, &[][..]), redb::AccessGuard::value);
        if store
            .block(newest)?
            .is_none_or(|block| mark(&block) != hash)
        {
            // The store has dropped or replaced that block.
            newest = first - 1;
        }
        let (mut terms, mut last) = (Vec::new(), None);
        if newest < height && store.get(BLOCKS, newest + 1)?.is_none() {
            newest = store
                .key_after(BLOCKS, newest)?
                .map_or(height, |next| next - 1);
        }
        while newest < height
            && terms.len() < STEP_TERMS
            && let Some((block, response)) = store.results(newest + 1)?
        {
            newest += 1;
            terms.extend(
                terms_of(&block, &response)
                    .into_iter()
                    .map(|term| (term, newest)),
            );
            last = Some(mark(&block));
        }
        let Some(hash) = last else { return Ok(true) };
        terms.sort_unstable();
        let writer = self.database.begin_write()?;
        let mut table = writer.open_table(TERMS)?;
        if first - oldest > newest - first {
            table.retain(|(_, height), ()| height >= first)?;
            oldest = first;
        }
        for term in terms {
            table.insert(term, ())?;
        }
        drop(table);
        writer
            .open_table(EXTENT)?
            .insert((), (oldest, newest, &hash[..]))?;
        writer.commit()?;
        Ok(newest >= height)
    }

    /// Searches the blocks up to this height. None if that takes too long.
    ///
    /// Of transactions with one hash only the [winner](Places::winner) counts, if the search names the
    /// hash or if hashes are meant to be unique.
    pub fn search(
        &self,
        store: &BlockStore,
        (search, filter): (&Search, &Filter),
        (height, is_unique): (i64, bool),
    ) -> Result<Option<Found>, Error> {
        let deadline = Instant::now() + SEARCH_WITHIN;
        while !self.step(store, height)? {
            if Instant::now() > deadline {
                return Ok(None);
            }
        }
        let (of_height, mut others): (Vec<&Condition>, Vec<_>) = filter
            .0
            .iter()
            .partition(|one| HEIGHTS.contains(&&*one.name));
        others.sort_by_key(|one| (!one.name.ends_with(".hash"), one.text().is_none()));
        let terms = others
            .iter()
            .map(|one| term(search.of_blocks, &one.name, one.text()));
        let terms: Vec<u64> = terms.chain([any(search.of_blocks)]).collect();
        let (table, store) = (
            self.database.begin_read()?.open_table(TERMS)?,
            store.read()?,
        );
        let (mut heights, mut found) = (
            table.range((terms[0], 0)..=(terms[0], height))?,
            Found::default(),
        );
        let places = Places {
            table: &table,
            store: &store,
            height,
        };
        let has_winners = is_unique || filter.0.iter().any(|one| one.name == "tx.hash");
        let rivals = has_winners.then_some(&places);
        while let Some(next) = if search.is_descending {
            heights.next_back()
        } else {
            heights.next()
        } {
            let height = next?.0.value().1;
            let mut may_match = of_height.iter().all(|one| one.holds(&height.to_string()));
            for term in &terms[1..] {
                may_match = may_match && table.get((*term, height))?.is_some();
            }
            if may_match {
                add_matches((&store, rivals), height, (search, filter), &mut found)?;
            }
            if Instant::now() > deadline {
                return Ok(None);
            }
        }
        Ok(Some(found))
    }
}

/// Where transactions are, up to a height.
struct Places<'a> {
    table: &'a ReadOnlyTable<(u64, i64), ()>,
    store: &'a Reader,
    height: i64,
}

impl Places<'_> {
    /// The newest success of a transaction, or else its newest failure. `known` is a block that has it.
    fn winner(&self, tx: &[u8], known: &Block) -> Result<Option<(i64, usize)>, Error> {
        let (term, mut all) = (term(false, "tx.hash", Some(&hex(tx_hash(tx)))), Vec::new());
        for entry in self.table.range((term, 0)..=(term, self.height))? {
            let height = entry?.0.value().1;
            let other = (height != known.header.height).then(|| self.store.block(height));
            let other = other.transpose()?.map(Option::unwrap_or_default);
            let block = other.as_ref().unwrap_or(known);
            let each = block.txs.iter().zip(&block.results).enumerate();
            let same = each.filter(|(_, (one, _))| *one == tx);
            all.extend(same.map(|(place, (_, result))| (result.code == 0, height, place)));
        }
        Ok(all
            .into_iter()
            .max()
            .map(|(_, height, place)| (height, place)))
    }
}

fn add_matches(
    (store, rivals): (&Reader, Option<&Places<'_>>),
    height: i64,
    (search, filter): (&Search, &Filter),
    found: &mut Found,
) -> Result<(), Error> {
    let Some((block, response)) = store.results(height)? else {
        return Ok(());
    };
    let mut places: Vec<usize> = if search.of_blocks {
        Vec::from_iter(
            filter
                .selects(&block_attributes(&block, &response))
                .then_some(0),
        )
    } else {
        // Wallets ask for hashes all the time, and most transactions of a block have another one.
        let hash = filter.0.iter().find(|one| one.name == "tx.hash");
        let may_match = |place: &usize| {
            hash.is_none_or(|hash| block.tx_hashes(*place).any(|one| hash.holds(&hex(one))))
        };
        let matches = |place: &usize| filter.selects(&tx_attributes(&block, &response, *place));
        (0..block.txs.len())
            .filter(may_match)
            .filter(matches)
            .collect()
    };
    if search.is_descending {
        places.reverse();
    }
    for place in places {
        if let Some(rivals) = rivals.filter(|_| !search.of_blocks)
            && rivals.winner(&block.txs[place], &block)? != Some((height, place))
        {
            continue;
        }
        if found.total >= search.skip && found.places.len() < search.count {
            found.places.push((height, place));
        }
        found.total += 1;
    }
    Ok(())
}

pub fn block_attributes(block: &Block, response: &ResponseFinalizeBlock) -> Attributes {
    let own = [
        ("block.height", block.header.height.to_string()),
        ("block.hash", hex(&block.header.hash)),
    ];
    attributes(own, &response.events)
}

pub fn tx_attributes(block: &Block, response: &ResponseFinalizeBlock, place: usize) -> Attributes {
    let hashes = block.tx_hashes(place).map(|hash| ("tx.hash", hex(hash)));
    let events = response
        .tx_results
        .get(place)
        .map_or(&[][..], |result| &result.events);
    attributes(
        hashes.chain([("tx.height", block.header.height.to_string())]),
        events,
    )
}

fn terms_of(block: &Block, response: &ResponseFinalizeBlock) -> Vec<u64> {
    let mut named = vec![(true, ("block", "hash"), hex(&block.header.hash))];
    let hashes = (0..block.txs.len()).flat_map(|place| block.tx_hashes(place));
    named.extend(hashes.map(|hash| (false, ("tx", "hash"), hex(hash))));
    let of_txs = response
        .tx_results
        .iter()
        .flat_map(|result| &result.events)
        .map(|event| (false, event));
    let events = response
        .events
        .iter()
        .map(|event| (true, event))
        .chain(of_txs);
    let events = events.flat_map(|(of_blocks, event): (bool, &Event)| {
        event
            .attributes
            .iter()
            .map(move |one| (of_blocks, (&*event.r#type, &*one.key), &*one.value))
    });
    let mut all: Vec<_> = named
        .iter()
        .map(|(of_blocks, name, value)| (*of_blocks, *name, &**value))
        .chain(events)
        .collect();
    all.sort_unstable();
    all.dedup();
    let mut terms = Vec::new();
    for same in all.chunk_by(|one, next| (one.0, one.1) == (next.0, next.1)) {
        let (of_blocks, (kind, key), _) = same[0];
        let name = format!("{kind}.{key}");
        let values = same.iter().map(|(.., value)| Some(*value));
        terms.extend(
            values
                .chain([None])
                .map(|value| term(of_blocks, &name, value)),
        );
    }
    terms
}

/// The term of each block, or of each with a transaction.
fn any(of_blocks: bool) -> u64 {
    term(
        of_blocks,
        if of_blocks { "block.hash" } else { "tx.hash" },
        None,
    )
}

/// Equal terms of different attributes only cost a look at a block.
fn term(of_blocks: bool, name: &str, value: Option<&str>) -> u64 {
    let mut bytes = [
        &[u8::from(of_blocks), u8::from(value.is_some())],
        name.as_bytes(),
        b"=",
        value.unwrap_or_default().as_bytes(),
    ]
    .concat();
    bytes.make_ascii_uppercase();
    u64::from_le_bytes(
        *blake3::hash(&bytes)
            .as_bytes()
            .first_chunk()
            .expect("it has 32 bytes"),
    )
}
