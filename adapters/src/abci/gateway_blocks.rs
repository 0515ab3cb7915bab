//! A learner's part in protocol version 2, where gateways make the blocks. `rpc/blocks.rs` has theirs.

use std::time::Instant;

use prost::Message;
use prost::bytes::Bytes;

use super::direct::Prepared;
use super::locks::lock;
use super::proposal::{Acceptance, Proposal};
use super::proposing::{Attempt, Draft, Proposer};

const REJECTED: &str = "ProcessProposal rejects the block, or it exceeds max_tx_bytes";

/// Proposes the next block, and signs it.
pub fn prepare(proposer: &mut Proposer<'_>, time: u64, even_empty: bool) -> Attempt<Prepared> {
    let shared = proposer.shared;
    shared.checker.lock().recheck(&shared.mempool)?;
    let last = shared.latest();
    let is_due = even_empty
        || shared.waits_since().is_some()
        || shared
            .empty_block_at()
            .is_some_and(|at| at <= Instant::now());
    if !is_due || last.is_genesis() && time < last.time {
        return Ok(Ok(Prepared::idle(last.height)));
    }
    let empty = proposer.empty(time);
    if let Err(why) = proposer.check_place(&empty) {
        return Ok(Err(why));
    }
    let Draft {
        proposal, taken, ..
    } = match proposer.choose(&empty, usize::MAX, usize::MAX)? {
        Ok(draft) => draft,
        Err(why) => return Ok(Err(why)),
    };
    let encoded = Bytes::from(proposal.encode_to_vec());
    Ok(
        accept(proposer, &proposal, &encoded)?.map(|acceptance| Prepared {
            height: last.height,
            proposal: Some((encoded, acceptance)),
            leaves_some: taken < lock(&shared.mempool).entries().len(),
            takes_some: taken > 0,
        }),
    )
}

/// Signs the proposal of another learner, who may lie.
pub fn process(proposer: &mut Proposer<'_>, encoded: &Bytes) -> Attempt<Acceptance> {
    let Some(proposal) = Proposal::of_gateway(encoded.clone()) else {
        return Ok(Err("the proposal is malformed".to_owned()));
    };
    if let Err(why) = proposer.check_place(&proposal) {
        return Ok(Err(why));
    }
    let why = match proposer.vouches(&proposal, usize::MAX)? {
        Some(true) => return accept(proposer, &proposal, encoded),
        Some(false) => "the proposal has transactions that the other learners did not get",
        None => "the proposal is malformed",
    };
    Ok(Err(why.to_owned()))
}

fn accept(proposer: &mut Proposer<'_>, proposal: &Proposal, encoded: &[u8]) -> Attempt<Acceptance> {
    if proposer.process(proposal)?.is_none() {
        return Ok(Err(REJECTED.to_owned()));
    }
    let signer = proposer.shared.signers().zip(proposer.shared.me());
    let acceptance = signer.and_then(|(signers, (_, identity))| signers.sign(&identity, encoded));
    Ok(acceptance.ok_or_else(|| "the node is no learner of its epoch".to_owned()))
}
