//! Finds transactions and blocks by their events.
//!
//! The index says which blocks have a *term*: the name of an attribute, or a name with its value. A
//! search reads those blocks and applies the query. The file follows the block store, and a node
//! makes it anew if it is missing or damaged. The newest terms are only in memory: a write changes a page
//! for almost each term, unless it has many.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use redb::{Database, Error, ReadableDatabase, ReadableTable, TableDefinition};
use tendermint_proto::v0_38::abci::ResponseFinalizeBlock;
use tracing::warn;
use twostep_engine::__private::{metadata, remove_file, rename};

use super::block::{Block, hex, tx_hash};
use super::direct::{Found, Search};
use super::locks::lock;
use super::query::{Attributes, Condition, Filter, attributes};
use super::response::{self, Attribute};
use super::store::{BLOCKS, BlockStore, RESPONSES, Reader, open_database};

const TERMS: TableDefinition<'_, (u64, i64), ()> = TableDefinition::new("terms");
/// The oldest height with terms, the newest one, and the [`mark`] of its block.
const EXTENT: TableDefinition<'_, (), (i64, i64, &[u8])> = TableDefinition::new("extent");
/// The terms go into the file once there are this many.
const WRITE_TERMS: usize = 100_000;
/// It remembers the last value of this many names in a block.
const NAMES_MAX: usize = 64;
const SEARCH_WITHIN: Duration = Duration::from_secs(5);
/// These attributes need no term, and no block.
const HEIGHTS: [&str; 2] = ["tx.height", "block.height"];

#[derive(Debug)]
pub struct Index {
    database: Database,
    newest: Mutex<Newest>,
    /// An index that was set aside. It goes once this one has all blocks.
    damaged: Mutex<Option<PathBuf>>,
}

/// The blocks after those in the file.
#[derive(Debug, Default)]
struct Newest {
    terms: BTreeSet<(u64, i64)>,
    /// The height of the last one, and its [`mark`].
    last: Option<(i64, Vec<u8>)>,
}

fn is_damage(error: &Error) -> bool {
    match error {
        Error::Corrupted(_) => true,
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
                warn!("{}: {error}; the node rebuilds it", path.display());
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
            newest: Mutex::default(),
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
        let (mut added, store) = (lock(&self.newest), store.read()?);
        let Some(first) = store.first_key(BLOCKS)? else {
            return Ok(true);
        };
        let extent = self
            .database
            .begin_read()?
            .open_table(EXTENT)?
            .get_owned(())?;
        let (mut oldest, written, written_mark) = extent
            .as_ref()
            .map_or((first, 0, &[][..]), redb::OwnedAccessGuard::value);
        // The store may have dropped or replaced the last block of each.
        let is_kept = |height, known: &[u8]| {
            Ok::<_, Error>(store.block(height)?.is_some_and(|it| mark(&it) == known))
        };
        let mut newest = match &added.last {
            Some((last, known)) if is_kept(*last, known)? => *last,
            _ => {
                *added = Newest::default();
                if is_kept(written, written_mark)? {
                    written
                } else {
                    first - 1
                }
            }
        };
        while newest < height && added.terms.len() < WRITE_TERMS {
            let next = store
                .key_after(BLOCKS, newest)?
                .filter(|next| *next <= height);
            let Some(block) = next.map(|next| store.block(next)).transpose()?.flatten() else {
                return Ok(true);
            };
            newest = block.header.height;
            let response = store.get(RESPONSES, newest)?;
            let terms = terms_of(&block, response.as_ref().map_or(&[], |it| it.value()));
            added
                .terms
                .extend(terms.into_iter().map(|term| (term, newest)));
            added.last = Some((newest, mark(&block)));
        }
        let Some((_, last)) = added
            .last
            .as_ref()
            .filter(|_| added.terms.len() >= WRITE_TERMS)
        else {
            return Ok(true);
        };
        let writer = self.database.begin_write()?;
        let mut table = writer.open_table(TERMS)?;
        if first - oldest > newest - first {
            table.retain(|(_, height), ()| height >= first)?;
            oldest = first;
        }
        for term in &added.terms {
            table.insert(term, ())?;
        }
        drop(table);
        writer
            .open_table(EXTENT)?
            .insert((), (oldest, newest, &last[..]))?;
        writer.commit()?;
        *added = Newest::default();
        Ok(newest >= height)
    }

    /// The heights up to this one that have a term, in the direction of a search.
    fn heights(
        &self,
        term: u64,
        (height, is_descending): (i64, bool),
    ) -> Result<Box<dyn Iterator<Item = Result<i64, Error>>>, Error> {
        let (added, range) = (lock(&self.newest), (term, 0)..=(term, height));
        let table = self.database.begin_read()?.open_table(TERMS)?;
        let new = Vec::from_iter(added.terms.range(range.clone()).map(|(_, height)| *height));
        // After a replaced block, the file may still have some of these heights.
        let end = new.first().map_or(height, |first| first - 1);
        let old = table.range_owned((term, 0)..=(term, end.max(0)))?;
        let all = old
            .map(|entry| Ok(entry?.0.value().1))
            .chain(new.into_iter().map(Ok));
        Ok(if is_descending {
            Box::new(all.rev())
        } else {
            Box::new(all)
        })
    }

    fn has(&self, term: u64, height: i64) -> Result<bool, Error> {
        let added = lock(&self.newest);
        let table = self.database.begin_read()?.open_table(TERMS)?;
        Ok(added.terms.contains(&(term, height)) || table.get((term, height))?.is_some())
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
        let (store, mut found) = (store.read()?, Found::default());
        let places = Places {
            index: self,
            store: &store,
            height,
        };
        let has_winners = is_unique || filter.0.iter().any(|one| one.name == "tx.hash");
        let rivals = has_winners.then_some(&places);
        for height in self.heights(terms[0], (height, search.is_descending))? {
            let height = height?;
            let mut may_match = of_height.iter().all(|one| one.holds(&height.to_string()));
            for term in &terms[1..] {
                may_match = may_match && self.has(*term, height)?;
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
    index: &'a Index,
    store: &'a Reader,
    height: i64,
}

impl Places<'_> {
    /// The newest success of a transaction, or else its newest failure. `known` is a block that has it.
    fn winner(&self, tx: &[u8], known: &Block) -> Result<Option<(i64, usize)>, Error> {
        let (term, mut all) = (term(false, "tx.hash", Some(&hex(tx_hash(tx)))), Vec::new());
        for height in self.index.heights(term, (self.height, false))? {
            let height = height?;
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

fn terms_of(block: &Block, response: &[u8]) -> Vec<u64> {
    let own = |of_blocks, name, hash: &[u8]| term(of_blocks, name, Some(&hex(hash)));
    let hashes = (0..block.txs.len()).flat_map(|place| block.tx_hashes(place));
    let mut terms = Vec::from_iter(hashes.map(|hash| own(false, "tx.hash", &hash)));
    terms.extend((!block.txs.is_empty()).then(|| any(false)));
    terms.extend([own(true, "block.hash", &block.header.hash), any(true)]);
    // Most attributes repeat the value that their name had last.
    let mut last: Vec<Attribute<'_>> = Vec::new();
    for new @ (of_blocks, [kind, key, value]) in response::attributes(response) {
        let has_name = |one: &&mut Attribute<'_>| one.0 == of_blocks && one.1[..2] == [kind, key];
        let name = [kind, b".", key];
        match last.iter_mut().find(has_name) {
            Some(known) if *known == new => continue,
            Some(known) => *known = new,
            None => {
                terms.push(term_of(of_blocks, &name, None));
                last.truncate(NAMES_MAX - 1);
                last.push(new);
            }
        }
        terms.push(term_of(of_blocks, &name, Some(value)));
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

fn term(of_blocks: bool, name: &str, value: Option<&str>) -> u64 {
    term_of(of_blocks, &[name.as_bytes()], value.map(str::as_bytes))
}

/// Equal terms of different attributes only cost a look at a block.
fn term_of(of_blocks: bool, name: &[&[u8]], value: Option<&[u8]>) -> u64 {
    let mut bytes = Vec::with_capacity(512);
    bytes.extend([u8::from(of_blocks), u8::from(value.is_some())]);
    for part in name.iter().chain(&[b"=", value.unwrap_or_default()]) {
        bytes.extend_from_slice(part);
    }
    bytes.make_ascii_uppercase();
    u64::from_le_bytes(
        *blake3::hash(&bytes)
            .as_bytes()
            .first_chunk()
            .expect("it has 32 bytes"),
    )
}
