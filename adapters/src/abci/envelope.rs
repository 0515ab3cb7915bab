//! A block that a node has made, as operations of the order. Followers get only its transactions.
//!
//! ```text
//! usual    a batch          envelope | an empty operation for each owed transaction | the transactions
//! large    one operation    envelope, which holds the transactions
//! delivery a batch          a mark | empty operations
//! ```
//!
//! Each operation that followers get needs a request of its own, and a batch must fit into one
//! request. So the transactions of a large block are *owed*: they take the empty places in the next batches.
//! A large block has no such places. So deliveries precede it if transactions are owed, from protocol version 4 on.

use prost::Message;
use prost::bytes::Bytes;
use serde::{Deserialize, Serialize};
use twostep_crypto::{Identity, NodeId};

use super::proposal::{Acceptance, Making, PREFIX, Proposal, Signers};

/// The first operation of a delivery.
pub const DELIVERY: &[u8] = b"\xff\x00twostep delivery\x00\xff";

/// A learner has the results that a block names, and its application accepts the block.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Approval {
    acceptance: Acceptance,
    /// It also knows that the maker has forged no transaction.
    pub vouches: bool,
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    proposal: Bytes,
    approvals: Vec<Approval>,
}

fn statement(hash: &[u8], vouches: bool) -> Vec<u8> {
    [PREFIX, hash, &[vouches.into()]].concat()
}

impl Approval {
    pub fn new(
        signers: &Signers,
        identity: &Identity,
        (hash, vouches): (&[u8], bool),
    ) -> Option<Approval> {
        Some(Approval {
            acceptance: signers.sign(identity, &statement(hash, vouches))?,
            vouches,
        })
    }

    pub fn is_of(&self, signers: &Signers, node: NodeId, hash: &[u8]) -> bool {
        signers.verifies(node, &self.acceptance, &statement(hash, self.vouches))
    }
}

/// Whether a block may be made: a quorum approves it, and a correct learner vouches.
pub fn suffice(signers: &Signers, approvals: &[Approval]) -> bool {
    let quorums = signers.configuration.quorums();
    let vouchers = approvals.iter().filter(|one| one.vouches).count();
    approvals.len() >= quorums.checkpoint && vouchers >= quorums.reply
}

pub fn operations(mut proposal: Proposal, mut approvals: Vec<Approval>) -> Vec<Bytes> {
    let Making { is_large, owed, .. } = proposal.making.clone().unwrap_or_default();
    let txs = proposal
        .txs
        .split_off(if is_large { proposal.txs.len() } else { 0 });
    approvals.sort_by_key(|one| one.acceptance.node);
    let envelope = Envelope {
        proposal: proposal.encode_to_vec().into(),
        approvals,
    };
    let mut encoded = PREFIX.to_vec();
    postcard::to_extend(&envelope, &mut encoded).expect("memory takes it");
    let places = (0..if is_large { 0 } else { owed }).map(|_| Bytes::new());
    let all = [encoded.into()].into_iter().chain(places);
    all.chain(txs).collect()
}

/// The proposal in the operations of one call, if its approvals suffice.
pub fn open(signers: &Signers, operations: &[&[u8]]) -> Option<Proposal> {
    let (first, rest) = operations.split_first()?;
    let Envelope {
        proposal,
        approvals,
    } = postcard::from_bytes(first.strip_prefix(PREFIX)?).ok()?;
    let mut proposal = Proposal::decode(proposal).ok()?;
    let making = proposal.making.as_ref()?;
    if !making.is_large {
        let txs = rest.get(making.owed as usize..)?;
        proposal.txs = txs.iter().map(|tx| Bytes::copy_from_slice(tx)).collect();
    } else if !rest.is_empty() {
        return None;
    }
    let hash = proposal.hash();
    let is_valid = |one: &Approval| one.is_of(signers, NodeId(one.acceptance.node), &hash);
    let is_signed = suffice(signers, &approvals)
        && approvals.is_sorted_by(|one, next| one.acceptance.node < next.acceptance.node)
        && approvals.iter().all(is_valid);
    is_signed.then_some(proposal)
}

/// Batches with a place for each owed transaction, and at most `places_max` in each.
pub fn deliveries(owed: u32, places_max: usize) -> impl Iterator<Item = Vec<Bytes>> {
    let (owed, places_max) = (owed as usize, places_max.max(1));
    (0..owed).step_by(places_max).map(move |first| {
        let mut operations = vec![Bytes::new(); 1 + places_max.min(owed - first)];
        operations[0] = Bytes::from_static(DELIVERY);
        operations
    })
}

#[cfg(test)]
mod tests {
    use twostep_engine::__private::BatchHead;

    use super::super::proposal::Origin;
    use super::super::proposal::tests::{nodes, signers};
    use super::super::room::Room;
    use super::*;

    fn proposal(txs: Vec<Bytes>, is_large: bool, owed: u32) -> Proposal {
        Proposal {
            genesis: vec![1; 32].into(),
            height: i64::MAX,
            time: u64::MAX,
            txs,
            origins: Vec::new(),
            making: Some(Making {
                last_outcome: vec![1; 32].into(),
                is_large,
                owed,
                ..Making::default()
            }),
        }
    }

    fn approved(proposal: &Proposal, by: &[(usize, bool)]) -> Vec<Bytes> {
        let (nodes, signers, hash) = (nodes(), signers(0), proposal.hash());
        let approve = |(node, vouches): &(usize, bool)| {
            Approval::new(&signers, &nodes[*node], (&hash, *vouches)).unwrap()
        };
        operations(proposal.clone(), by.iter().map(approve).collect())
    }

    fn opened(operations: &[Bytes]) -> Option<Proposal> {
        let operations = Vec::from_iter(operations.iter().map(|one| &one[..]));
        open(&signers(0), &operations)
    }

    #[test]
    fn a_block_needs_three_of_four_learners_and_two_that_vouch() {
        let txs = vec![Bytes::from("a"), Bytes::from("b")];
        for proposal in [proposal(txs.clone(), false, 2), proposal(txs, true, 2)] {
            let sound = approved(&proposal, &[(3, true), (0, false), (1, true)]);
            assert_eq!(opened(&sound).as_ref(), Some(&proposal));
            for by in [
                &[(0, true), (1, true)][..],
                &[(0, true), (1, true), (1, true)],
                &[(0, true), (1, false), (2, false), (3, false)],
            ] {
                assert_eq!(opened(&approved(&proposal, by)), None);
            }
            assert_eq!(opened(&sound[..sound.len() - 1]), None);
            assert_eq!(opened(&[&sound[..], &["c".into()]].concat()), None);
        }
    }

    fn is_a_batch(operations: &[Bytes]) -> bool {
        let members = operations
            .iter()
            .map(|one| one.len() + BatchHead::MEMBER_BYTES);
        BatchHead::BYTES_MAX + members.sum::<usize>() <= 256 << 10
            && operations.len() <= BatchHead::MEMBERS_MAX
    }

    #[test]
    fn what_has_room_fits_a_request() {
        let all = [0, 1, 2, 3].map(|node| (node, true));
        for (length, owed) in [(1, 1), (1, 9000), (250, 100), (130_000, 1)] {
            let mut txs = vec![Bytes::from(vec![7; length]); 20_000];
            let (room, counts) = (Room::of(&signers(0), owed), Vec::from_iter(1..txs.len()));
            txs.truncate(counts.partition_point(|count| room.fits(&txs[..*count])));
            let origin = Origin {
                nonce: u64::MAX,
                original: Bytes::new(),
            };
            let proposal = Proposal {
                origins: vec![origin; txs.len()],
                ..proposal(txs, false, owed)
            };
            assert!(room.takes(&proposal) && !proposal.txs.is_empty());
            assert!(is_a_batch(&approved(&proposal, &all)));
        }
    }

    #[test]
    fn deliveries_fit_requests_and_have_a_place_for_each_owed_transaction() {
        for owed in [0, 1, 9999, 10_000, 25_000] {
            let all = Vec::from_iter(deliveries(owed, Room::of(&signers(0), 0).places()));
            assert!(all.iter().all(|one| is_a_batch(one) && one[0] == DELIVERY));
            assert_eq!(all.concat().len() - all.len(), owed as usize);
        }
    }
}
