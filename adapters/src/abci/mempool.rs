//! The transactions that one learner's application has accepted, in the order of their arrival.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use prost::bytes::Bytes;

use super::block::{TxHash, TxKey};
use super::consensus::tx_bytes;

/// As in CometBFT.
pub const TX_BYTES_MAX: usize = 1 << 20;
const TXS_MAX: usize = 20_000;
const BYTES_MAX: usize = 64 << 20;
/// The mempool remembers this number of committed transactions, and refuses their duplicates.
pub const COMMITTED_MAX: usize = 100_000;
/// A transaction that no block takes goes after this time.
const WAIT_MAX: Duration = Duration::from_mins(10);
/// What a transaction takes in a proposal beside its bytes, at most.
const ENTRY_BYTES: usize = 20;

/// CometBFT's words, which clients look for.
pub const DUPLICATE: &str = "tx already exists in cache";

#[derive(Debug)]
pub struct Entry {
    pub key: TxKey,
    pub tx: Bytes,
    pub gas: i64,
    /// What PrepareProposal has put in its place.
    pub rewritten: Option<TxHash>,
    since: Instant,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Admission {
    New,
    /// Its block has come before it.
    Overtaken,
    Refused(String),
}

#[derive(Debug, Default)]
pub struct Mempool {
    waiting: VecDeque<Entry>,
    keys: HashSet<TxKey>,
    bytes: usize,
    /// The height of each. 0 once it was submitted here.
    committed: HashMap<TxKey, i64>,
    oldest_first: VecDeque<TxKey>,
    /// Whether a Commit has reset the state that CheckTx uses.
    pub needs_recheck: bool,
}

impl Mempool {
    pub fn waiting(&self) -> &VecDeque<Entry> {
        &self.waiting
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_committed(&self, key: &TxKey) -> bool {
        self.committed.contains_key(key)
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
        let height = self.committed.get_mut(&key).map(std::mem::take);
        if height.is_some_and(|height| height > floor) {
            return Admission::Overtaken;
        }
        let (count, bytes, length) = (self.waiting.len(), self.bytes, tx.len());
        Admission::Refused(if height.is_some() || self.keys.contains(&key) {
            DUPLICATE.to_owned()
        } else if length > TX_BYTES_MAX || tx_bytes(tx) > bytes_max {
            format!(
                "Tx too large. Max size is {}, but got {length}",
                bytes_max.min(TX_BYTES_MAX)
            )
        } else if count == TXS_MAX || bytes + length > BYTES_MAX {
            format!(
                "mempool is full: it holds at most {TXS_MAX} transactions and {BYTES_MAX} bytes"
            )
        } else {
            self.keys.insert(key);
            self.bytes += length;
            self.waiting.push_back(Entry {
                key,
                tx: tx.clone(),
                gas: 0,
                rewritten: None,
                since: now,
            });
            return Admission::New;
        })
    }

    /// Lets `stays` judge and change the entries from this place on, in their order.
    pub fn retain_from(&mut self, place: usize, mut stays: impl FnMut(&mut Entry) -> bool) {
        for mut entry in self.waiting.split_off(place) {
            if stays(&mut entry) {
                self.waiting.push_back(entry);
            } else {
                self.keys.remove(&entry.key);
                self.bytes -= entry.tx.len();
            }
        }
    }

    pub fn clear(&mut self) {
        self.retain_from(0, |_| false);
    }

    pub fn expire(&mut self, now: Instant) {
        let is_young = |entry: &Entry| now < entry.since + WAIT_MAX;
        if !self.waiting.front().is_none_or(is_young) {
            self.retain_from(0, |entry| is_young(entry));
        }
    }

    /// The block of this height has these transactions. Those of a skipped one may come again.
    pub fn on_block(&mut self, height: i64, keys: impl Iterator<Item = TxKey>, is_skipped: bool) {
        for key in keys {
            let was_submitted = self.keys.remove(&key);
            if !is_skipped && !self.is_committed(&key) {
                self.committed
                    .insert(key, if was_submitted { 0 } else { height });
                self.oldest_first.push_back(key);
            }
        }
        let excess = self.oldest_first.len().saturating_sub(COMMITTED_MAX);
        for key in self.oldest_first.drain(..excess) {
            self.committed.remove(&key);
        }
        self.waiting.retain(|entry| self.keys.contains(&entry.key));
        self.bytes = self.waiting.iter().map(|entry| entry.tx.len()).sum();
        self.needs_recheck = true;
    }

    /// How many of the first transactions fit into a block. More than one also fit into `request_bytes`.
    pub fn fitting(&self, (bytes_max, gas_max): (usize, i64), request_bytes: usize) -> usize {
        let (mut count, mut bytes, mut gas) = (0, 0, 0_i64);
        for entry in &self.waiting {
            (bytes, gas) = (bytes + tx_bytes(&entry.tx), gas.saturating_add(entry.gas));
            if bytes > bytes_max
                || gas > gas_max
                || count > 0 && bytes + count * ENTRY_BYTES > request_bytes
            {
                break;
            }
            count += 1;
        }
        count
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
    fn a_transaction_comes_once_unless_its_block_was_skipped() {
        let (mut mempool, duplicate) =
            (Mempool::default(), Admission::Refused(DUPLICATE.to_owned()));
        assert!((1..=3).all(|name| admit(&mut mempool, name) == Admission::New));
        assert_eq!(admit(&mut mempool, 1), duplicate);
        mempool.on_block(1, [key(5)].into_iter(), false);
        mempool.on_block(2, [key(1), key(4)].into_iter(), false);
        mempool.on_block(3, [key(2)].into_iter(), true);
        assert_eq!((mempool.waiting().len(), mempool.bytes()), (1, 98));
        assert_eq!(admit(&mut mempool, 1), duplicate);
        assert_eq!(admit(&mut mempool, 2), Admission::New);
        assert_eq!(admit(&mut mempool, 4), Admission::Overtaken);
        assert_eq!(admit(&mut mempool, 4), duplicate);
        assert_eq!(
            admit(&mut mempool, 5),
            duplicate,
            "its sender knew the block"
        );
        mempool.expire(Instant::now() + WAIT_MAX);
        assert_eq!(
            (mempool.bytes(), admit(&mut mempool, 3)),
            (0, Admission::New)
        );
    }

    #[test]
    fn a_block_keeps_to_bytes_and_gas() {
        let mut mempool = Mempool::default();
        assert!((1..=5).all(|name| admit(&mut mempool, name) == Admission::New));
        mempool.retain_from(0, |entry| {
            entry.gas = 10;
            true
        });
        assert_eq!(mempool.fitting((300, 99), 9999), 3);
        assert_eq!(mempool.fitting((999, 29), 9999), 2);
        assert_eq!(mempool.fitting((999, 99), 1), 1);
    }
}
