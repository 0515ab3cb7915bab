//! Says which entry of the mempool each transaction of a proposal stands for.

use std::collections::{HashMap, HashSet};

use prost::bytes::Bytes;

use super::block::{TxKey, tx_hash};
use super::mempool::{Entry, Mempool};
use super::proposal::{Origin, Proposal};

/// PrepareProposal got the first `offered` entries. An unknown transaction is a rewritten one if the
/// number has stayed, and the entry in its place is gone. Returns how many stand for an entry.
pub fn name(mempool: &Mempool, proposal: &mut Proposal, offered: usize) -> usize {
    let txs = &proposal.txs;
    let mut nonces: HashMap<&[u8], Vec<u64>> = HashMap::new();
    for entry in mempool.entries().iter().rev() {
        nonces.entry(&entry.tx).or_default().push(entry.key.1);
    }
    let kept: HashSet<&[u8]> = txs.iter().map(|tx| &tx[..]).collect();
    let (mut origins, mut named) = (Vec::new(), 0);
    for (place, tx) in txs.iter().enumerate() {
        let is_replaced = |entry: &&Entry| txs.len() == offered && !kept.contains(&entry.tx[..]);
        let origin = if let Some(nonce) = nonces.get_mut(&tx[..]).and_then(Vec::pop) {
            Some(Origin {
                nonce,
                original: Bytes::new(),
            })
        } else if let Some(entry) = mempool.entries().get(place).filter(is_replaced)
            && !mempool.is_committed(&(tx_hash(tx), 0))
        {
            Some(Origin {
                nonce: entry.key.1,
                original: Bytes::copy_from_slice(&entry.key.0),
            })
        } else {
            None
        };
        named += usize::from(origin.is_some());
        origins.push(origin.unwrap_or_default());
    }
    if origins.iter().any(|origin| *origin != Origin::default()) {
        proposal.origins = origins;
    }
    named
}

/// What the proposal of another learner has to do with this mempool.
#[derive(Debug, Default)]
pub struct Claims {
    /// The entries that it names, in its order, and their gas.
    pub held: Vec<Bytes>,
    pub gas: i64,
    /// The entries that it says were rewritten.
    replaced: Vec<Bytes>,
    /// Its transactions that are rewritten or added.
    made: Vec<Bytes>,
    /// Whether it names an entry that this mempool lacks.
    pub is_lacking: bool,
}

impl Claims {
    /// None if the proposal is malformed.
    ///
    /// With `genesis.json` a proposer may add transactions, as in CometBFT. Without it only clients and
    /// the applications may: such an application need not check who signed them.
    pub fn of(mempool: &Mempool, proposal: &Proposal, has_genesis_file: bool) -> Option<Claims> {
        let Proposal { txs, origins, .. } = proposal;
        let is_sound = |one: &Origin| [0, 32].contains(&one.original.len());
        if ![0, txs.len()].contains(&origins.len()) || !origins.iter().all(is_sound) {
            return None;
        }
        let entries = mempool.entries().iter();
        let mut waiting: HashMap<TxKey, &Entry> = entries.map(|one| (one.key, one)).collect();
        let mut claims = Claims::default();
        for ((place, tx), key) in txs.iter().enumerate().zip(mempool.keys_of(txs, origins)) {
            let origin = origins.get(place);
            let Some(entry) = waiting.remove(&key) else {
                let is_added = origin.is_none_or(|origin| *origin == Origin::default());
                claims.is_lacking |= !is_added;
                claims.made.extend((!has_genesis_file).then(|| tx.clone()));
                continue;
            };
            claims.held.push(entry.tx.clone());
            claims.gas = claims.gas.saturating_add(entry.gas.unwrap_or(0));
            if entry.tx != tx {
                claims.replaced.push(entry.tx.clone());
                claims.made.extend((!has_genesis_file).then(|| tx.clone()));
            }
        }
        Some(claims)
    }

    /// Whether only this learner's own PrepareProposal can show that the proposer has forged nothing.
    pub fn need_comparing(&self) -> bool {
        !self.replaced.is_empty() || !self.made.is_empty()
    }

    /// `own` is what this learner's application makes of the held entries.
    pub fn agree_with(&self, own: &[Bytes]) -> bool {
        let mut counts: HashMap<&Bytes, usize> = HashMap::new();
        own.iter()
            .for_each(|tx| *counts.entry(tx).or_default() += 1);
        let is_kept = self.replaced.iter().any(|tx| counts.contains_key(tx));
        let mut take = |tx| {
            let count = counts.get_mut(tx).filter(|count| **count > 0);
            count.map(|count| *count -= 1).is_some()
        };
        // A copy of a held entry is an addition only beyond the held ones.
        self.held.iter().for_each(|tx| _ = take(tx));
        !is_kept && self.made.iter().all(take)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn txs(all: &[&'static str]) -> Vec<Bytes> {
        all.iter().copied().map(Bytes::from).collect()
    }

    /// The mempool has these transactions, and the application makes `chosen` of the first one.
    fn prepared(waiting: &[&'static str], chosen: &[&'static str]) -> (Mempool, Proposal) {
        let mut mempool = Mempool::default();
        for tx in txs(waiting) {
            mempool.admit((tx_hash(&tx), 0), &tx, (99, 0), Instant::now());
        }
        let mut proposal = Proposal {
            txs: txs(chosen),
            ..Proposal::default()
        };
        name(&mempool, &mut proposal, 1);
        (mempool, proposal)
    }

    #[test]
    fn only_an_unknown_transaction_in_the_place_of_an_entry_is_a_rewritten_one() {
        let origins = |chosen| prepared(&["low", "high"], chosen).1.origins;
        assert_eq!(origins(&["LOW"])[0].original, tx_hash(b"low")[..]);
        assert_eq!(origins(&["high"]), []);
        assert_eq!(origins(&["added", "low"]), []);
    }

    #[test]
    fn a_liar_replaces_nothing_and_adds_only_with_a_genesis_file() {
        for has_file in [false, true] {
            let vouches = |chosen, own| {
                let (mempool, proposal) = prepared(&["a"], chosen);
                let claims = Claims::of(&mempool, &proposal, has_file).unwrap();
                !claims.is_lacking && claims.agree_with(&txs(own))
            };
            assert!(!vouches(&["forged"], &["a"]));
            assert!(vouches(&["A"], &["A"]) && vouches(&["a", "b"], &["a", "b"]));
            assert_eq!(vouches(&["forged"], &["A"]), has_file);
            assert_eq!(vouches(&["a", "a"], &["a"]), has_file);
        }
        let (lacking, replacing) = (prepared(&[], &[]).0, prepared(&["a"], &["A"]).1);
        assert!(Claims::of(&lacking, &replacing, true).unwrap().is_lacking);
    }
}
