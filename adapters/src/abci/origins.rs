//! Says which entry of the mempool each transaction of a proposal stands for.

use std::collections::{HashMap, HashSet};

use prost::bytes::Bytes;

use super::block::{Block, Header, TxKey, tx_hash};
use super::mempool::{Entry, Mempool};
use super::proposal::{Origin, Proposal};

/// PrepareProposal got the first `offered` entries. An unknown transaction is a rewritten one if the
/// number has stayed, and the entry in its place is gone. Returns how many stand for an entry.
pub fn name(mempool: &mut Mempool, proposal: &mut Proposal, offered: usize) -> usize {
    let txs = &proposal.txs;
    let mut nonces: HashMap<&[u8], Vec<u64>> = HashMap::new();
    for entry in mempool.waiting().iter().rev() {
        nonces.entry(&entry.tx).or_default().push(entry.key.1);
    }
    let kept: HashSet<&[u8]> = txs.iter().map(|tx| &tx[..]).collect();
    let (mut origins, mut rewritten, mut named) = (Vec::new(), HashMap::new(), 0);
    for (place, tx) in txs.iter().enumerate() {
        let is_replaced = |entry: &&Entry| txs.len() == offered && !kept.contains(&entry.tx[..]);
        let origin = if let Some(nonce) = nonces.get_mut(&tx[..]).and_then(Vec::pop) {
            Some(Origin {
                nonce,
                original: Bytes::new(),
            })
        } else if let Some(entry) = mempool.waiting().get(place).filter(is_replaced)
            && !mempool.is_committed(&(tx_hash(tx), 0))
        {
            rewritten.insert(entry.key, tx_hash(tx));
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
    if !rewritten.is_empty() {
        mempool.retain_from(0, |entry| {
            entry.rewritten = rewritten.get(&entry.key).copied();
            true
        });
    }
    if origins.iter().any(|origin| *origin != Origin::default()) {
        proposal.origins = origins;
    }
    named
}

/// Checks the proposal of another learner. Returns the gas of the transactions that wait here.
///
/// With `genesis.json` a proposer may add transactions, as in CometBFT. Without it only clients may:
/// such an application need not check who signed them.
pub fn check(mempool: &Mempool, proposal: &Proposal, has_file: bool) -> Result<i64, &'static str> {
    let Proposal { txs, origins, .. } = proposal;
    if ![0, txs.len()].contains(&origins.len())
        || origins
            .iter()
            .any(|one| ![0, 32].contains(&one.original.len()))
    {
        return Err("the proposal is malformed");
    }
    let mut waiting: HashMap<TxKey, &Entry> = mempool
        .waiting()
        .iter()
        .map(|entry| (entry.key, entry))
        .collect();
    let (block, mut gas) = (
        Block::proposed(&Header::default(), proposal.clone(), 0),
        0_i64,
    );
    for (place, tx) in txs.iter().enumerate() {
        let (key, hash) = (block.key(place), tx_hash(tx));
        let fits = |entry: &&Entry| {
            key.0 == hash || entry.rewritten.is_some_and(|own| has_file || own == hash)
        };
        match waiting.remove(&key).filter(fits) {
            Some(entry) => gas = gas.saturating_add(entry.gas),
            None if has_file && key == (hash, 0) => {}
            None => {
                return Err("the proposal has transactions that the other learners did not get");
            }
        }
    }
    Ok(gas)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    /// The mempool has these transactions, and the application makes `chosen` of the first one.
    fn prepared(waiting: &[&'static str], chosen: &[&'static str]) -> (Mempool, Proposal) {
        let mut mempool = Mempool::default();
        for tx in waiting {
            mempool.admit(
                (tx_hash(tx.as_bytes()), 0),
                &Bytes::from(*tx),
                (99, 0),
                Instant::now(),
            );
        }
        let mut proposal = Proposal {
            txs: chosen.iter().copied().map(Bytes::from).collect(),
            ..Proposal::default()
        };
        name(&mut mempool, &mut proposal, 1);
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
        let ((rewrites, _), (keeps, _)) = (prepared(&["a"], &["A"]), prepared(&["a"], &["a"]));
        let (replacing, adding) = (
            prepared(&["a"], &["forged"]).1,
            prepared(&["a"], &["a", "a"]).1,
        );
        for has_file in [false, true] {
            assert!(check(&keeps, &replacing, has_file).is_err());
            assert_eq!(check(&rewrites, &replacing, has_file).is_ok(), has_file);
            assert_eq!(check(&keeps, &adding, has_file).is_ok(), has_file);
        }
    }
}
