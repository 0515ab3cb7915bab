//! The keys under which clients have appended operations. This is replicated state, so a repeat
//! appends nothing, whichever process of the client sends it.
//!
//! A key *lives* for a day of agreed time, or until its client has appended 250,000 later ones. If
//! all clients together have too many, the one with the most loses its oldest.
//!
//! A message can be under way for longer than that. So from protocol version 4 on, each client has
//! a *horizon*: a decree by which the lives of all its forgotten keys had ended. An append that may
//! have been sent before the horizon is refused (protocol.md section 14). The table keeps keys
//! beyond their lives, by an hour or by a quarter more keys, so that the horizon stays behind the
//! appends in flight.
//!
//! ```text
//! image   for each page:    MARK | client [16] | entries | offsets  one frame, in postcard's format
//!         for each horizon: MARK | client [16] | no entries | decree
//! ```
//!
//! A page has offsets only if one of its appends has one. Clients of earlier releases ignore them.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use twostep_protocol::__private::Rule;

use crate::serialization::malformed_frame;
use crate::types::{ClientId, Decree, Timestamp};

const LIFETIME: Duration = Duration::from_secs(24 * 3600);
const GRACE: Duration = Duration::from_secs(3600);
/// The longest reply that learners keep for a repeat. Bytes.
pub(super) const REPLY_BYTES_MAX: usize = 256;
/// Images share whole pages, and keys go a page at a time.
const PAGE_KEYS: usize = 256;
/// No client has this id, so a frame of an open transaction never begins with it.
pub(super) const MARK: [u8; 16] = [0xff; 16];

pub type Key = [u8; 16];
type Page = Arc<Vec<Entry>>;

/// How many keys live. All learners must have the same limits, and only tests choose others.
#[derive(Clone, Copy, Debug)]
pub struct KeyLimits {
    client_keys: usize,
    all_keys: usize,
    page_keys: usize,
}

impl KeyLimits {
    /// The limits that the manual states.
    pub const STATED: KeyLimits = KeyLimits {
        client_keys: 250_000,
        all_keys: 1_000_000,
        page_keys: PAGE_KEYS,
    };

    /// A key lives until its client has appended this many later ones.
    pub const fn small(client_keys: usize) -> KeyLimits {
        KeyLimits {
            client_keys,
            page_keys: 2,
            ..KeyLimits::STATED
        }
    }

    fn with_grace(self) -> KeyLimits {
        KeyLimits {
            client_keys: self.client_keys + self.client_keys.div_ceil(4),
            all_keys: self.all_keys + self.all_keys.div_ceil(4),
            ..self
        }
    }
}

/// Keys of any clients that the table may get next, and the agreed times of the first and the last.
#[derive(Clone, Copy, Debug)]
pub(super) struct NewKeys {
    pub count: usize,
    pub since: Timestamp,
    pub until: Timestamp,
}

/// One frame of an image.
#[derive(Debug)]
pub(super) enum KeyFrame {
    Page(ClientId, Page),
    Horizon(ClientId, Decree),
}

impl KeyFrame {
    pub(super) fn write(&self, frame: &mut Vec<u8>) -> io::Result<()> {
        let no_entries: &[Entry] = &[];
        let written = match self {
            KeyFrame::Page(client, page) if page.iter().any(|it| it.offset().is_some()) => {
                let offsets = Vec::from_iter(page.iter().map(Entry::offset));
                postcard::to_extend(&(MARK, client.0, page, offsets), frame)
            }
            KeyFrame::Page(client, page) => postcard::to_extend(&(MARK, client.0, page), frame),
            KeyFrame::Horizon(client, decree) => {
                postcard::to_extend(&(MARK, client.0, no_entries, decree.0), frame)
            }
        };
        written.map_err(io::Error::other)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub key: Key,
    /// The XXH3 of the operation. Only its own client could make two of them collide.
    pub operation: u128,
    pub decree: u64,
    pub index: u32,
    pub time: u64,
    pub reply: Option<Box<[u8]>>,
    /// One more than the offset, so that an entry does not grow.
    #[serde(skip)]
    pub offset_end: Option<NonZeroU64>,
}

impl Entry {
    pub fn offset(&self) -> Option<u64> {
        self.offset_end.map(|end| end.get() - 1)
    }

    pub fn set_offset(&mut self, offset: Option<u64>) {
        self.offset_end = offset.and_then(|it| NonZeroU64::new(it.wrapping_add(1)));
    }

    fn is_older(&self, than: Duration, now: Timestamp) -> bool {
        Timestamp(self.time) + than < now
    }
}

#[derive(Debug, Default)]
pub struct AppendKeys {
    clients: BTreeMap<ClientId, ClientKeys>,
    /// At most one for each client that is not revoked, or that still had keys then.
    horizons: BTreeMap<ClientId, Decree>,
    len: usize,
}

#[derive(Debug, Default)]
struct ClientKeys {
    /// None is empty, and all but the last one are full.
    pages: VecDeque<Page>,
    /// The page of each key, counted from the first one ever, times [`PAGE_KEYS`], plus its place there.
    /// Its order does not depend on the hashes.
    places: IndexMap<Key, usize>,
    dropped_pages: usize,
}

impl ClientKeys {
    fn place(&self, key: &Key) -> Option<(usize, usize)> {
        let place = self.places.get(key)?;
        Some((place / PAGE_KEYS - self.dropped_pages, place % PAGE_KEYS))
    }

    fn place_if_newest(&self, key: &Key) -> Option<(usize, usize)> {
        let page = self.pages.back()?;
        (page.last()?.key == *key).then(|| (self.pages.len() - 1, page.len() - 1))
    }

    fn push(&mut self, entry: Entry, page_keys: usize) {
        let number = self.dropped_pages + self.pages.len();
        match self.pages.back_mut().filter(|page| page.len() < page_keys) {
            Some(page) => {
                self.places
                    .insert(entry.key, (number - 1) * PAGE_KEYS + page.len());
                Arc::make_mut(page).push(entry);
            }
            None => self.push_page(vec![entry]),
        }
    }

    fn push_page(&mut self, page: Vec<Entry>) {
        let first = (self.dropped_pages + self.pages.len()) * PAGE_KEYS;
        self.places
            .extend(page.iter().map(|entry| entry.key).zip(first..));
        self.pages.push_back(Arc::new(page));
    }

    /// Whether all keys of the oldest page are a day old.
    fn has_lived(&self, now: Timestamp) -> bool {
        self.pages[0]
            .last()
            .is_some_and(|last| last.is_older(LIFETIME, now))
    }

    /// The grace begins with a key, since only the decree of a key can be the horizon. Otherwise the
    /// first append after a quiet day would close all other sessions.
    fn has_had_grace(&self, now: Timestamp) -> bool {
        self.end_by_age()
            .is_some_and(|end| end.is_older(GRACE, now))
    }

    /// A key that was appended when all keys of the oldest page were a day old.
    fn end_by_age(&self) -> Option<&Entry> {
        let oldest = self.pages[0].last()?;
        let mut ends = self.pages.iter().filter_map(|page| page.last());
        ends.find(|end| oldest.is_older(LIFETIME, Timestamp(end.time)))
    }

    /// A key with which all keys of the oldest page had `later_keys` behind them.
    fn end_by_count(&self, later_keys: usize) -> Option<&Entry> {
        let page_keys = self.pages[0].len();
        let place = page_keys - 1 + later_keys;
        self.pages.get(place / page_keys)?.get(place % page_keys)
    }
}

impl AppendKeys {
    pub fn get(&self, client: ClientId, key: &Key) -> Option<&Entry> {
        let keys = self.clients.get(&client)?;
        let (page, place) = keys.place(key)?;
        Some(&keys.pages[page][place])
    }

    /// Each key of this client that the table has forgotten had lived its time by this decree.
    pub fn horizon(&self, client: ClientId) -> Decree {
        self.horizons.get(&client).copied().unwrap_or(Decree::NONE)
    }

    /// The client has no session any more, so none of its earlier appends can run.
    pub fn drop_horizon(&mut self, client: ClientId) {
        self.horizons.remove(&client);
    }

    /// Whether the last of these keys, which is of `client`, may move a horizon if the others move none.
    pub(super) fn may_move_horizon(
        &self,
        client: ClientId,
        new: NewKeys,
        limits: KeyLimits,
        version: u32,
    ) -> bool {
        let kept = limits.with_grace();
        let own = self.clients.get(&client);
        let own_keys = own.map_or(0, |keys| keys.places.len());
        Rule::KeyHorizon.holds_in(version)
            && (self.len + new.count > kept.all_keys
                || own_keys + new.count > kept.client_keys + kept.page_keys
                || new.since + GRACE < new.until
                || own
                    .is_some_and(|keys| keys.has_lived(new.until) && keys.has_had_grace(new.until)))
    }

    /// Adds a key that the client does not have, by the rules of this protocol version.
    pub fn add(&mut self, client: ClientId, entry: Entry, limits: KeyLimits, version: u32) {
        let has_horizons = Rule::KeyHorizon.holds_in(version);
        let kept = if has_horizons {
            limits.with_grace()
        } else {
            limits
        };
        let now = Timestamp(entry.time);
        let is_too_old =
            |keys: &ClientKeys| keys.has_lived(now) && (!has_horizons || keys.has_had_grace(now));
        let forget = |table: &mut AppendKeys, client: ClientId, later_keys: usize| {
            if has_horizons {
                let keys = &table.clients[&client];
                let ends = [keys.end_by_count(later_keys), keys.end_by_age()];
                let end = ends.into_iter().flatten().map(|end| end.decree).min();
                let end = Decree(end.unwrap_or(entry.decree));
                table
                    .horizons
                    .insert(client, table.horizon(client).max(end));
            }
            table.drop_page(client);
        };
        while let Some(keys) = self.clients.get(&client)
            && (keys.places.len() >= kept.client_keys + kept.page_keys || is_too_old(keys))
        {
            forget(self, client, limits.client_keys);
        }
        if self.len >= kept.all_keys
            && let Some((largest, keys)) = self
                .clients
                .iter()
                .max_by_key(|(_, keys)| keys.places.len())
        {
            // The newest fifth of the keys that stay is their grace.
            let staying = keys.places.len() - keys.pages[0].len();
            let largest = *largest;
            forget(self, largest, staying - staying / 5);
        }
        self.clients
            .entry(client)
            .or_default()
            .push(entry, limits.page_keys);
        self.len += 1;
    }

    pub fn set_reply(&mut self, client: ClientId, key: &Key, reply: &[u8]) {
        if reply.len() <= REPLY_BYTES_MAX
            && let Some(keys) = self.clients.get_mut(&client)
            && let Some((page, place)) = keys.place_if_newest(key).or_else(|| keys.place(key))
        {
            Arc::make_mut(&mut keys.pages[page])[place].reply = Some(reply.into());
        }
    }

    fn drop_page(&mut self, client: ClientId) {
        let Some(keys) = self.clients.get_mut(&client) else {
            return;
        };
        for entry in keys.pages.pop_front().unwrap_or_default().iter() {
            keys.places.swap_remove(&entry.key);
            self.len -= 1;
        }
        keys.dropped_pages += 1;
        keys.places.shrink_to(4 * keys.places.len());
        if keys.pages.is_empty() {
            self.clients.remove(&client);
        }
    }

    pub(super) fn image(&self) -> VecDeque<KeyFrame> {
        let pages = self.clients.iter().flat_map(|(client, keys)| {
            keys.pages
                .iter()
                .map(|page| KeyFrame::Page(*client, Arc::clone(page)))
        });
        let horizons = self.horizons.iter();
        let horizons = horizons.map(|(client, decree)| KeyFrame::Horizon(*client, *decree));
        pages.chain(horizons).collect()
    }

    /// Takes what follows the mark in a frame.
    pub(super) fn feed(&mut self, frame: &[u8]) -> io::Result<()> {
        let ((client, mut page), rest): ((_, Vec<Entry>), _) =
            postcard::take_from_bytes(frame).map_err(malformed_frame)?;
        let client = ClientId(client);
        match page.len() {
            0 => {
                let horizon = postcard::from_bytes(rest).map_err(malformed_frame)?;
                self.horizons.insert(client, Decree(horizon));
            }
            1..=PAGE_KEYS => {
                if !rest.is_empty() {
                    let offsets: Vec<_> = postcard::from_bytes(rest).map_err(malformed_frame)?;
                    (page.iter_mut().zip(offsets)).for_each(|(it, offset)| it.set_offset(offset));
                }
                self.len += page.len();
                self.clients.entry(client).or_default().push_page(page);
            }
            _ => return Err(io::Error::other("a page has too many keys of appends")),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
