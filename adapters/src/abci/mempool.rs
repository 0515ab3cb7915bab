//! The transactions that one learner's application has accepted, in the order of their arrival.
//!
//! As in CometBFT, a transaction stays until a block has it or CheckTx refuses it. Its bytes may come
//! again after a refusal, and after it has failed in a block.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use prost::bytes::Bytes;

use super::block::{TxKey, key_of};
use super::consensus::tx_bytes;
use super::proposal::Origin;

/// As in CometBFT.
pub const TX_BYTES_MAX: usize = 1 << 20;
const TXS_MAX: usize = 20_000;
const BYTES_MAX: usize = 64 << 20;
/// The mempool remembers this number of committed transactions, and refuses their duplicates.
pub const COMMITTED_MAX: usize = 100_000;
/// How long a maker skips a transaction that too few learners hold. The time doubles with each skip.
const SKIP_MIN: Duration = Duration::from_secs(2);
const SKIP_DOUBLINGS_MAX: u32 = 12;

/// CometBFT's words, which clients look for.
pub const DUPLICATE: &str = "tx already exists in cache";

#[derive(Debug)]
pub struct Entry {
    pub key: TxKey,
    pub tx: Bytes,
    /// None until CheckTx has accepted it.
    pub gas: Option<i64>,
    pub since: Instant,
    skipped_until: Option<Instant>,
    skips: u32,
}

impl Entry {
    pub fn is_skipped(&self) -> bool {
        self.skipped_until.is_some()
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Admission {
    New,
    /// Its block has come before it.
    Overtaken,
    Refused(String),
}

#[derive(Debug)]
struct Committed {
    /// 0 once it was submitted here.
    height: i64,
    has_failed: bool,
}

#[derive(Debug, Default)]
pub struct Mempool {
    entries: VecDeque<Entry>,
    keys: HashSet<TxKey>,
    bytes: usize,
    committed: HashMap<TxKey, Committed>,
    oldest_first: VecDeque<TxKey>,
    /// The transactions of the block between FinalizeBlock and Commit. The Cosmos SDK's CheckTx sees its changes.
    pub finalizing: Vec<TxKey>,
    /// It does not know the transactions up to this height.
    horizon: i64,
    /// When CheckTx last accepted a new transaction.
    pub grown_at: Option<Instant>,
    /// No skip ends before this time. None if no entry is skipped.
    skip_ends_at: Option<Instant>,
}

impl Mempool {
    /// With those that CheckTx has yet to judge. They are the last ones.
    pub fn entries(&self) -> &VecDeque<Entry> {
        &self.entries
    }

    pub fn waiting(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().take_while(|entry| entry.gas.is_some())
    }

    /// The entries that this learner offers to its application.
    pub fn offered(&self) -> impl Iterator<Item = &Entry> {
        self.waiting().filter(|entry| !entry.is_skipped())
    }

    /// When the oldest of these came.
    pub fn waits_since(&self) -> Option<Instant> {
        self.offered().next().map(|entry| entry.since)
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Those of a block's transactions. Mostly they are the first entries, which saves hashing them again.
    pub fn keys_of(&self, txs: &[Bytes], origins: &[Origin]) -> Vec<TxKey> {
        let mut entries = self.entries.iter().peekable();
        let key = |(place, tx): (usize, &Bytes)| {
            let origin = origins.get(place);
            let is_same = |entry: &&Entry| {
                entry.tx == tx && origin.is_none_or(|origin| origin.original.is_empty())
            };
            match entries.next_if(is_same) {
                Some(entry) => (entry.key.0, origin.map_or(0, |origin| origin.nonce)),
                None => key_of(tx, origin),
            }
        };
        txs.iter().enumerate().map(key).collect()
    }

    /// Adds a new transaction. The caller removes it again if CheckTx refuses it. Its sender knew the
    /// blocks up to `floor`.
    pub fn admit(
        &mut self,
        key: TxKey,
        tx: &Bytes,
        (bytes_max, floor): (usize, i64),
        now: Instant,
    ) -> Admission {
        let mut is_known = self.keys.contains(&key);
        if let Some(committed) = self.committed.get_mut(&key) {
            if std::mem::take(&mut committed.height) > floor {
                return Admission::Overtaken;
            }
            is_known |= !committed.has_failed;
        }
        if self.is_full_for(tx) && self.skip_ends_at.take().is_some() {
            self.retain_from(0, |entry| !entry.is_skipped());
        }
        let (count, bytes, length) = (self.entries.len(), self.bytes, tx.len());
        // Any other refusal tells the gateway that this learner does not hold the transaction.
        Admission::Refused(if is_known {
            DUPLICATE.to_owned()
        } else if self.is_full_for(tx) {
            format!(
                "mempool is full: number of txs {count} (max: {TXS_MAX}), total txs bytes {bytes} (max: {BYTES_MAX})"
            )
        } else if length > TX_BYTES_MAX || tx_bytes(tx) > bytes_max {
            format!(
                "Tx too large. Max size is {}, but got {length}",
                bytes_max.min(TX_BYTES_MAX)
            )
        } else if floor < self.horizon {
            "the gateway lags behind the nodes; send the transaction again".to_owned()
        } else {
            self.keys.insert(key);
            self.bytes += length;
            self.entries.push_back(Entry {
                key,
                tx: tx.clone(),
                gas: None,
                since: now,
                skipped_until: None,
                skips: 0,
            });
            return Admission::New;
        })
    }

    /// Lets `stays` judge and change the entries from this place on, in their order.
    pub fn retain_from(&mut self, place: usize, mut stays: impl FnMut(&mut Entry) -> bool) {
        for mut entry in self.entries.split_off(place) {
            if stays(&mut entry) {
                self.entries.push_back(entry);
            } else {
                self.keys.remove(&entry.key);
                self.bytes -= entry.tx.len();
            }
        }
    }

    fn is_full_for(&self, tx: &[u8]) -> bool {
        self.entries.len() == TXS_MAX || self.bytes + tx.len() > BYTES_MAX
    }

    /// Stops offering an entry for a while. It keeps its place, unless the mempool fills meanwhile.
    pub fn skip(&mut self, key: TxKey, now: Instant) {
        if let Some(entry) = self.entries.iter_mut().find(|one| one.key == key) {
            let until = now + SKIP_MIN * (1 << entry.skips);
            entry.skips = SKIP_DOUBLINGS_MAX.min(entry.skips + 1);
            entry.skipped_until = Some(until);
            self.skip_ends_at = Some(self.skip_ends_at.map_or(until, |at| at.min(until)));
        }
    }

    pub fn end_skips(&mut self, now: Instant) {
        if self.skip_ends_at.is_some_and(|at| at <= now) {
            for entry in &mut self.entries {
                entry.skipped_until.take_if(|until| *until <= now);
            }
            self.skip_ends_at = self
                .entries
                .iter()
                .filter_map(|one| one.skipped_until)
                .min();
        }
    }

    /// A block has been executed anew. Each of its transactions comes with whether it failed now.
    pub fn on_revised(&mut self, txs: impl Iterator<Item = (TxKey, bool)>) {
        for (key, has_failed) in txs {
            if let Some(committed) = self.committed.get_mut(&key) {
                committed.has_failed = has_failed;
            }
        }
    }

    pub fn clear(&mut self) {
        self.retain_from(0, |_| false);
    }

    /// The blocks up to this height are unknown. Any transaction that is older than them may be in one.
    pub fn forget_up_to(&mut self, height: i64) {
        self.clear();
        self.horizon = height;
    }

    /// The block of this height has these transactions, each with whether it failed.
    pub fn on_block(&mut self, height: i64, txs: impl Iterator<Item = (TxKey, bool)>) {
        for (key, mut has_failed) in txs {
            let height = if self.keys.remove(&key) { 0 } else { height };
            has_failed &= self.committed.get(&key).is_none_or(|one| one.has_failed);
            let committed = Committed { height, has_failed };
            if self.committed.insert(key, committed).is_none() {
                self.oldest_first.push_back(key);
            }
        }
        let excess = self.oldest_first.len().saturating_sub(COMMITTED_MAX);
        for key in self.oldest_first.drain(..excess) {
            self.committed.remove(&key);
        }
        self.entries.retain(|entry| self.keys.contains(&entry.key));
        self.bytes = self.entries.iter().map(|entry| entry.tx.len()).sum();
    }

    /// The first transactions, as far as they fit into a block.
    pub fn reap(&self, bytes_max: usize, gas_max: i64) -> Vec<Bytes> {
        let (mut bytes, mut gas) = (0, 0_i64);
        let fits = |entry: &&Entry| {
            bytes += tx_bytes(&entry.tx);
            gas = gas.saturating_add(entry.gas.unwrap_or(0));
            bytes <= bytes_max && gas <= gas_max
        };
        let fitting = self.offered().take_while(fits);
        fitting.map(|entry| entry.tx.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: u8) -> TxKey {
        ([name; 32], 0)
    }

    fn admit(mempool: &mut Mempool, name: u8) -> Admission {
        mempool.admit(key(name), &vec![name; 98].into(), (1000, 1), Instant::now())
    }

    #[test]
    fn a_transaction_comes_once_unless_it_has_failed() {
        let (mut mempool, duplicate) =
            (Mempool::default(), Admission::Refused(DUPLICATE.to_owned()));
        assert!((1..=3).all(|name| admit(&mut mempool, name) == Admission::New));
        assert_eq!(admit(&mut mempool, 1), duplicate);
        mempool.on_block(1, [(key(5), false)].into_iter());
        mempool.on_block(2, [(key(1), false), (key(4), false)].into_iter());
        mempool.on_block(3, [(key(2), true), (key(6), true)].into_iter());
        assert_eq!((mempool.entries().len(), mempool.bytes), (1, 98));
        assert_eq!(admit(&mut mempool, 1), duplicate);
        assert_eq!(admit(&mut mempool, 2), Admission::New);
        assert_eq!(admit(&mut mempool, 4), Admission::Overtaken);
        assert_eq!(admit(&mut mempool, 4), duplicate);
        assert_eq!(admit(&mut mempool, 6), Admission::Overtaken);
        assert_eq!(admit(&mut mempool, 6), Admission::New);
        assert_eq!(
            admit(&mut mempool, 5),
            duplicate,
            "its sender knew the block"
        );
        mempool.on_block(4, [(key(2), false)].into_iter());
        assert_eq!(admit(&mut mempool, 2), duplicate, "it has succeeded now");
        mempool.on_revised([(key(2), true)].into_iter());
        assert_eq!(admit(&mut mempool, 2), Admission::New);
    }

    #[test]
    fn a_skipped_transaction_keeps_its_place_unless_the_mempool_fills() {
        let (mut mempool, now) = (Mempool::default(), Instant::now());
        assert!((1..=2).all(|name| admit(&mut mempool, name) == Admission::New));
        mempool.retain_from(0, |entry| entry.gas.replace(0).is_none());
        let offered = |mempool: &Mempool| Vec::from_iter(mempool.offered().map(|one| one.tx[0]));
        for expected in [&[1, 2][..], &[2]] {
            mempool.skip(key(1), now);
            assert_eq!(offered(&mempool), [2]);
            mempool.end_skips(now + SKIP_MIN);
            assert_eq!(offered(&mempool), expected);
        }
        let mut add = |nonce| mempool.admit(([9; 32], nonce), &"x".into(), (9, 1), now);
        assert!((1..TXS_MAX as u64).all(|nonce| add(nonce) == Admission::New));
        assert!(matches!(add(0), Admission::Refused(why) if why.contains("full")));
        assert_eq!(
            admit(&mut mempool, 2),
            Admission::Refused(DUPLICATE.to_owned())
        );
    }

    #[test]
    fn nothing_waits_that_a_block_before_a_snapshot_may_have() {
        let mut mempool = Mempool::default();
        assert_eq!(admit(&mut mempool, 1), Admission::New);
        mempool.forget_up_to(2);
        assert!(matches!(admit(&mut mempool, 2), Admission::Refused(_)));
        assert!(mempool.entries().is_empty());
    }

    #[test]
    fn a_block_keeps_to_bytes_and_gas_and_has_only_checked_transactions() {
        let mut mempool = Mempool::default();
        assert!((1..=5).all(|name| admit(&mut mempool, name) == Admission::New));
        assert!(mempool.reap(999, 99).is_empty());
        mempool.retain_from(0, |entry| {
            entry.gas = Some(10);
            true
        });
        assert_eq!(mempool.reap(300, 99).len(), 3);
        assert_eq!(mempool.reap(999, 29).len(), 2);
    }
}
