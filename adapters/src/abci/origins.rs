//! Says which entry of the mempool each transaction of a proposal stands for.

use std::collections::HashMap;

use prost::bytes::Bytes;

use super::block::TxKey;
use super::mempool::{Entry, Mempool};
use super::proposal::{Origin, Proposal};

/// Only equal bytes stand for an entry. Returns how many transactions do.
pub fn name(mempool: &Mempool, proposal: &mut Proposal) -> usize {
    let mut nonces: HashMap<&[u8], Vec<u64>> = HashMap::new();
    for entry in mempool
        .entries()
        .iter()
        .rev()
        .filter(|one| !one.is_skipped())
    {
        nonces.entry(&entry.tx).or_default().push(entry.key.1);
    }
    let nonce_of = |tx: &Bytes| nonces.get_mut(&tx[..])?.pop();
    let named = Vec::from_iter(proposal.txs.iter().map(nonce_of));
    if named.iter().flatten().any(|nonce| *nonce != 0) {
        let origin = |nonce: &Option<u64>| Origin {
            nonce: nonce.unwrap_or(0),
            original: Bytes::new(),
        };
        proposal.origins = named.iter().map(origin).collect();
    }
    named.iter().flatten().count()
}

/// What the proposal of another learner has to do with this mempool.
#[derive(Debug, Default)]
pub struct Claims {
    /// The entries that it names, in its order.
    pub held: Vec<Bytes>,
    /// What it adds, if only this learner's own PrepareProposal can show that this is not forged.
    pub added: Vec<Bytes>,
    /// Whether it names an entry that this mempool lacks, or says that other bytes stand for one.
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
            let Some(entry) = waiting.remove(&key).filter(|entry| entry.tx == tx) else {
                let is_added = origin.is_none_or(|origin| *origin == Origin::default());
                claims.is_lacking |= !is_added;
                claims.added.extend((!has_genesis_file).then(|| tx.clone()));
                continue;
            };
            claims.held.push(entry.tx.clone());
        }
        Some(claims)
    }

    /// Whether this learner's application, which has made `own` of the `offered` entries, adds the same.
    pub fn agree_with(&self, offered: &[Bytes], own: &[Bytes]) -> bool {
        let mut counts: HashMap<&Bytes, usize> = HashMap::new();
        own.iter()
            .for_each(|tx| *counts.entry(tx).or_default() += 1);
        let mut take = |tx| {
            let count = counts.get_mut(tx).filter(|count| **count > 0);
            count.map(|count| *count -= 1).is_some()
        };
        // A copy of an entry is an addition only beyond the offered ones.
        offered.iter().for_each(|tx| _ = take(tx));
        self.added.iter().all(take)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::abci::block::tx_hash;

    fn txs(all: &[&'static str]) -> Vec<Bytes> {
        all.iter().copied().map(Bytes::from).collect()
    }

    /// The mempool has "a", and the application makes `chosen` of it.
    fn prepared(chosen: &[&'static str]) -> (Mempool, Proposal) {
        let mut mempool = Mempool::default();
        mempool.admit((tx_hash(b"a"), 7), &"a".into(), (99, 0), Instant::now());
        let mut proposal = Proposal {
            txs: txs(chosen),
            ..Proposal::default()
        };
        name(&mempool, &mut proposal);
        (mempool, proposal)
    }

    #[test]
    fn other_bytes_never_stand_for_an_entry() {
        let (mempool, mut proposal) = prepared(&["added"]);
        assert_eq!(proposal.origins, []);
        proposal.origins.push(Origin {
            nonce: 7,
            original: Bytes::from_owner(tx_hash(b"a")),
        });
        assert!(Claims::of(&mempool, &proposal, true).unwrap().is_lacking);
    }

    #[test]
    fn a_liar_adds_only_with_a_genesis_file() {
        for has_file in [false, true] {
            let vouches = |chosen, own| {
                let (mempool, proposal) = prepared(chosen);
                let claims = Claims::of(&mempool, &proposal, has_file).unwrap();
                !claims.is_lacking && claims.agree_with(&txs(&["a"]), &txs(own))
            };
            assert!(vouches(&["A"], &["A"]) && vouches(&["a", "b"], &["a", "b"]));
            assert_eq!(vouches(&["forged"], &["A"]), has_file);
            assert_eq!(vouches(&["a", "a"], &["a"]), has_file);
        }
        let claims = Claims::of(&Mempool::default(), &prepared(&["a"]).1, false);
        assert!(claims.unwrap().is_lacking);
    }
}
