//! The keys under which clients have appended operations. This is replicated state, so a repeat
//! appends nothing, whichever process of the client sends it.
//!
//! A key lasts for a day of agreed time, unless its client appends [`CLIENT_KEYS_MAX`] later ones. If
//! all clients together have more than [`KEYS_MAX`], the one with the most loses its oldest.
//!
//! ```text
//! image   for each page: MARK | client [16] | entries            one frame, in postcard's format
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::{ClientId, Timestamp};

const KEPT_FOR: Duration = Duration::from_secs(24 * 3600);
pub const CLIENT_KEYS_MAX: usize = 250_000;
pub const KEYS_MAX: usize = 1_000_000;
/// The longest reply that learners keep for a repeat. Bytes.
const REPLY_BYTES_MAX: usize = 256;
/// Images share whole pages, and keys go a page at a time.
const PAGE_KEYS: usize = 256;
/// No client has this id, so a frame of an open transaction never begins with it.
pub(super) const MARK: [u8; 16] = [0xff; 16];

pub type Key = [u8; 16];
pub(super) type Page = Arc<Vec<Entry>>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub key: Key,
    /// The XXH3 of the operation. Only its own client could make two of them collide.
    pub operation: u128,
    pub decree: u64,
    pub index: u32,
    pub time: u64,
    pub reply: Option<Box<[u8]>>,
}

#[derive(Debug, Default)]
pub struct AppendKeys {
    clients: BTreeMap<ClientId, ClientKeys>,
    len: usize,
}

#[derive(Debug, Default)]
struct ClientKeys {
    /// All but the last one are full.
    pages: VecDeque<Page>,
    /// The place of each key, counted from the first one that was ever added.
    places: BTreeMap<Key, usize>,
    dropped: usize,
}

impl ClientKeys {
    fn place(&self, key: &Key) -> Option<(usize, usize)> {
        let place = self.places.get(key)? - self.dropped;
        Some((place / PAGE_KEYS, place % PAGE_KEYS))
    }

    fn push(&mut self, entry: Entry) {
        self.places
            .insert(entry.key, self.dropped + self.places.len());
        match self.pages.back_mut().filter(|page| page.len() < PAGE_KEYS) {
            Some(page) => Arc::make_mut(page).push(entry),
            None => self.pages.push_back(Arc::new(vec![entry])),
        }
    }
}

impl AppendKeys {
    pub fn get(&self, client: ClientId, key: &Key) -> Option<&Entry> {
        let keys = self.clients.get(&client)?;
        let (page, place) = keys.place(key)?;
        Some(&keys.pages[page][place])
    }

    /// Adds a key that the client does not have.
    pub fn add(&mut self, client: ClientId, entry: Entry) {
        let now = Timestamp(entry.time);
        while let Some(keys) = self.clients.get(&client)
            && let Some(last) = keys.pages[0].last()
            && (keys.places.len() >= CLIENT_KEYS_MAX + PAGE_KEYS
                || Timestamp(last.time) + KEPT_FOR < now)
        {
            self.drop_page(client);
        }
        if self.len >= KEYS_MAX
            && let Some((largest, _)) = self
                .clients
                .iter()
                .max_by_key(|(_, keys)| keys.places.len())
        {
            self.drop_page(*largest);
        }
        self.clients.entry(client).or_default().push(entry);
        self.len += 1;
    }

    pub fn set_reply(&mut self, client: ClientId, key: &Key, reply: &[u8]) {
        if reply.len() <= REPLY_BYTES_MAX
            && let Some(keys) = self.clients.get_mut(&client)
            && let Some((page, place)) = keys.place(key)
        {
            Arc::make_mut(&mut keys.pages[page])[place].reply = Some(reply.into());
        }
    }

    fn drop_page(&mut self, client: ClientId) {
        let Some(keys) = self.clients.get_mut(&client) else {
            return;
        };
        for entry in keys.pages.pop_front().unwrap_or_default().iter() {
            keys.places.remove(&entry.key);
            (keys.dropped, self.len) = (keys.dropped + 1, self.len - 1);
        }
        if keys.pages.is_empty() {
            self.clients.remove(&client);
        }
    }

    pub(super) fn image(&self) -> VecDeque<(ClientId, Page)> {
        let pages = self
            .clients
            .iter()
            .flat_map(|(client, keys)| keys.pages.iter().map(|page| (*client, Arc::clone(page))));
        pages.collect()
    }

    pub(super) fn write_frame(
        client: ClientId,
        page: &Page,
        frame: &mut Vec<u8>,
    ) -> io::Result<()> {
        let written = postcard::to_io(&(MARK, client.0, page), frame);
        written.map(drop).map_err(io::Error::other)
    }

    /// Takes what follows the mark in a frame.
    pub(super) fn feed(&mut self, frame: &[u8]) -> io::Result<()> {
        let (client, page): (_, Vec<Entry>) =
            postcard::from_bytes(frame).map_err(io::Error::other)?;
        for entry in page {
            self.clients
                .entry(ClientId(client))
                .or_default()
                .push(entry);
            self.len += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALICE: ClientId = ClientId([1; 16]);

    fn entry(number: usize, time: Timestamp) -> Entry {
        Entry {
            key: (number as u128).to_le_bytes(),
            operation: 0,
            decree: number as u64,
            index: 0,
            time: time.0,
            reply: None,
        }
    }

    fn decree(keys: &AppendKeys, number: usize) -> Option<u64> {
        let found = keys.get(ALICE, &(number as u128).to_le_bytes());
        found.map(|entry| entry.decree)
    }

    #[test]
    fn a_key_lasts_for_a_day() {
        let mut keys = AppendKeys::default();
        keys.add(ALICE, entry(0, Timestamp(0)));
        keys.add(ALICE, entry(1, Timestamp(0) + KEPT_FOR));
        assert_eq!(decree(&keys, 0), Some(0));
        keys.add(ALICE, entry(2, Timestamp(1) + 2 * KEPT_FOR));
        assert_eq!(
            [0, 1, 2].map(|key| decree(&keys, key)),
            [None, None, Some(2)]
        );
    }

    #[test]
    fn a_repeat_gets_a_reply_of_up_to_256_bytes() {
        let mut keys = AppendKeys::default();
        let kept = [256, 257].map(|bytes| {
            let entry = entry(bytes, Timestamp(1));
            let key = entry.key;
            keys.add(ALICE, entry);
            keys.set_reply(ALICE, &key, &vec![7; bytes]);
            keys.get(ALICE, &key).unwrap().reply.clone()
        });
        assert_eq!(kept, [Some(vec![7; 256].into()), None]);
    }

    #[test]
    #[ignore = "slow"]
    fn among_a_million_keys_the_client_with_the_most_loses_its_oldest() {
        let mut keys = AppendKeys::default();
        let clients = (1..).map(|id| ClientId([id; 16]));
        for (client, count) in clients.zip([240_000, 190_000, 190_000, 190_000, 190_000]) {
            (0..count).for_each(|number| keys.add(client, entry(number, Timestamp(1))));
        }
        assert_eq!(decree(&keys, 0), Some(0));
        keys.add(ClientId([6; 16]), entry(0, Timestamp(1)));
        assert_eq!(
            [0, PAGE_KEYS].map(|key| decree(&keys, key).is_some()),
            [false, true]
        );
        assert_eq!(keys.len, 1_000_000 - PAGE_KEYS + 1);
    }

    #[test]
    fn a_client_keeps_its_newest_keys_also_in_an_image() {
        let (mut keys, all) = (AppendKeys::default(), CLIENT_KEYS_MAX + 3 * PAGE_KEYS + 7);
        (0..all).for_each(|number| keys.add(ALICE, entry(number, Timestamp(1))));
        let mut copy = AppendKeys::default();
        for (client, page) in keys.image() {
            let mut frame = Vec::new();
            AppendKeys::write_frame(client, &page, &mut frame).unwrap();
            copy.feed(frame.strip_prefix(&MARK).unwrap()).unwrap();
        }
        for keys in [keys, copy] {
            assert!(keys.len <= CLIENT_KEYS_MAX + PAGE_KEYS && decree(&keys, 0).is_none());
            for number in [all - CLIENT_KEYS_MAX, all - 1] {
                assert_eq!(decree(&keys, number), Some(number as u64));
            }
        }
    }
}
