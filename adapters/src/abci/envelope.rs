//! A block that a node has made, as operations of the order. Followers get only its transactions.
//!
//! ```text
//! usual    a batch          envelope | an empty operation for each owed transaction | the transactions
//! large    one operation    envelope, which holds the transactions
//! ```
//!
//! Each operation that followers get needs a request of its own, and a batch must fit into one
//! request. So the transactions of a large block are *owed*: they take the empty places in the next batch.

use prost::Message;
use prost::bytes::Bytes;
use serde::{Deserialize, Serialize};
use twostep_crypto::{Identity, NodeId};
use twostep_engine::__private::BatchHead;

use super::proposal::{Acceptance, Making, Origin, PREFIX, Proposal, Signers};

/// What an envelope takes beside origins and signatures, and what it takes for each signature. Upper bounds.
const HEAD_BYTES: usize = 256;
const SIGNATURE_BYTES: usize = 72;
/// What an origin takes without the hash of an original, at most.
const ORIGIN_BYTES: usize = 13;
const ORIGINAL_BYTES: usize = 34;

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
    let envelope = postcard::to_extend(&envelope, PREFIX.to_vec()).expect("memory takes it");
    let places = (0..owed).map(|_| Bytes::new());
    let all = [envelope.into()].into_iter().chain(places);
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
    let txs = rest.get(making.owed as usize..)?;
    if !making.is_large {
        proposal.txs = txs.iter().map(|tx| Bytes::copy_from_slice(tx)).collect();
    } else if !txs.is_empty() {
        return None;
    }
    let hash = proposal.hash();
    let is_valid = |one: &Approval| one.is_of(signers, NodeId(one.acceptance.node), &hash);
    let is_signed = suffice(signers, &approvals)
        && approvals.is_sorted_by(|one, next| one.acceptance.node < next.acceptance.node)
        && approvals.iter().all(is_valid);
    is_signed.then_some(proposal)
}

/// What a batch can hold beside its envelope.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    bytes: usize,
    places: usize,
    /// What a transaction takes beside its bytes.
    each: usize,
}

impl Room {
    pub fn of(signers: &Signers, owed: u32) -> Room {
        let configuration = &signers.configuration;
        let envelope = HEAD_BYTES + SIGNATURE_BYTES * configuration.learners().len();
        let taken = BatchHead::BYTES_MAX + envelope + BatchHead::MEMBER_BYTES * (1 + owed as usize);
        let bytes = (configuration.limits().request_bytes_max as usize).saturating_sub(taken);
        let places = (BatchHead::MEMBERS_MAX - 1).saturating_sub(owed as usize);
        Room {
            bytes,
            places: places.min(bytes / BatchHead::MEMBER_BYTES),
            each: BatchHead::MEMBER_BYTES + ORIGIN_BYTES,
        }
    }

    fn for_origins(self, origins: &[Origin]) -> Room {
        let is_rewritten = origins.iter().any(|one| !one.original.is_empty());
        Room {
            each: self.each + usize::from(is_rewritten) * ORIGINAL_BYTES,
            ..self
        }
    }

    /// How many of the first transactions fit.
    pub fn fitting<'a>(self, txs: impl IntoIterator<Item = &'a Bytes>) -> usize {
        let mut bytes = 0;
        let fits = |tx: &&Bytes| {
            bytes += tx.len() + self.each;
            bytes <= self.bytes
        };
        txs.into_iter().take(self.places).take_while(fits).count()
    }

    /// The most transactions of a large block.
    pub fn places(self) -> usize {
        self.places
    }

    /// Whether this proposal can be ordered, and followers can get its transactions.
    pub fn takes(self, proposal: &Proposal) -> bool {
        let (txs, making) = (&proposal.txs, proposal.making.clone().unwrap_or_default());
        if making.is_large {
            return making.owed == 0 && txs.len() <= self.places;
        }
        self.for_origins(&proposal.origins).fitting(txs) == txs.len()
    }

    /// Makes a proposal that exceeds the batch a large one, and drops what even that cannot have.
    pub fn trim(self, proposal: &mut Proposal) {
        let mut count = self.for_origins(&proposal.origins).fitting(&proposal.txs);
        if let Some(making) = proposal.making.as_mut().filter(|making| making.owed == 0)
            && count < proposal.txs.len()
        {
            (making.is_large, count) = (true, self.places);
        }
        proposal.txs.truncate(count);
        proposal.origins.truncate(count);
    }
}

#[cfg(test)]
mod tests {
    use super::super::proposal::tests::{nodes, signers};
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
        for proposal in [proposal(txs.clone(), false, 2), proposal(txs, true, 0)] {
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

    #[test]
    fn what_has_room_fits_a_request() {
        let signers = signers(0);
        let all = [0, 1, 2, 3].map(|node| (node, true));
        for (length, owed) in [(1, 1), (1, 9000), (250, 100), (130_000, 1)] {
            let (txs, room) = (
                vec![Bytes::from(vec![7; length]); 20_000],
                Room::of(&signers, owed),
            );
            let origin = Origin {
                nonce: u64::MAX,
                original: vec![1; 32].into(),
            };
            let mut proposal = Proposal {
                origins: vec![origin; txs.len()],
                ..proposal(txs, false, owed)
            };
            assert!(!room.takes(&proposal));
            room.trim(&mut proposal);
            assert!(room.takes(&proposal) && !proposal.txs.is_empty());
            let operations = approved(&proposal, &all);
            let members = operations
                .iter()
                .map(|one| one.len() + BatchHead::MEMBER_BYTES);
            assert!(BatchHead::BYTES_MAX + members.sum::<usize>() <= 256 << 10);
            assert!(operations.len() <= BatchHead::MEMBERS_MAX);
        }
    }
}
