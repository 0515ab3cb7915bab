//! A block before the order, and the signatures of the learners that accept it.
//!
//! PrepareProposal and ProcessProposal run before the order, and each learner signs what its
//! application accepts. After the order, learners check only the signatures and the height. So they
//! all execute the same blocks, whatever these two calls answer.

use std::sync::Arc;

use prost::Message;
use prost::bytes::Bytes;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, Identity, NodeId, Party, Scope, Signable, Signature, Signed};
use twostep_engine::__private::Rule;
use twostep_engine::configuration::Configuration;
use twostep_engine::types::ClientId;

/// No transaction that a person writes begins with it.
pub const PREFIX: &[u8] = b"\xff\x00twostep proposal\x00\xff";
/// The reply to a proposal that became a block.
pub const TAKEN: &[u8] = &[1];

#[derive(Clone, PartialEq, Message)]
pub struct Proposal {
    /// The digest of `genesis.json`. Empty without that file.
    #[prost(bytes = "bytes", tag = "1")]
    pub genesis: Bytes,
    #[prost(int64, tag = "2")]
    pub height: i64,
    /// Nanoseconds since 1970.
    #[prost(uint64, tag = "3")]
    pub time: u64,
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub txs: Vec<Bytes>,
    /// One for each transaction, or none.
    #[prost(message, repeated, tag = "5")]
    pub origins: Vec<Origin>,
    /// None if a gateway makes the block.
    #[prost(message, optional, tag = "6")]
    pub making: Option<Making>,
}

/// What a node adds to a block that it makes.
#[derive(Clone, PartialEq, Message)]
pub struct Making {
    /// The outcome of the block before, or of InitChain.
    #[prost(bytes = "bytes", tag = "1")]
    pub last_outcome: Bytes,
    #[prost(uint32, tag = "2")]
    pub maker: u32,
    /// The node that should make the next block.
    #[prost(uint32, tag = "3")]
    pub next_maker: u32,
    /// Whether the transactions exceed a batch. Followers then get them with the next block.
    #[prost(bool, tag = "4")]
    pub is_large: bool,
    /// The number of transactions in the large block before it, if there is one.
    #[prost(uint32, tag = "5")]
    pub owed: u32,
}

impl Proposal {
    /// That of its block, if a node makes it.
    pub fn hash(&self) -> [u8; 32] {
        blake3::derive_key("twostep block", &self.encode_to_vec())
    }

    pub fn is_large(&self) -> bool {
        self.making.as_ref().is_some_and(|one| one.is_large)
    }

    /// Like release 0.2.0, it skips the field `making`, whatever that holds.
    pub fn of_gateway(mut encoded: Bytes) -> Option<Proposal> {
        let mut proposal = Proposal::default();
        while !encoded.is_empty() {
            let ((tag, kind), context) = (decode_key(&mut encoded).ok()?, DecodeContext::default());
            match tag {
                ..=5 => proposal.merge_field(tag, kind, &mut encoded, context),
                _ => skip_field(kind, tag, &mut encoded, context),
            }
            .ok()?;
        }
        Some(proposal)
    }
}

/// What a client sent for one transaction of a block.
#[derive(Clone, PartialEq, Message)]
pub struct Origin {
    /// Tells equal transactions apart. With `genesis.json` it is 0: they are duplicates.
    #[prost(uint64, tag = "1")]
    pub nonce: u64,
    /// Only in blocks of releases 0.2.0 and 0.3.0: the hash of the entry whose place this transaction took.
    #[prost(bytes = "bytes", tag = "2")]
    pub original: Bytes,
}

impl Origin {
    pub fn original(&self) -> Option<[u8; 32]> {
        self.original[..].try_into().ok()
    }
}

/// A learner's signature of an encoded proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acceptance {
    pub node: u16,
    signature: Bytes,
}

/// A gateway's block with f+1 signatures, as one operation.
#[derive(Debug, Serialize, Deserialize)]
pub struct SignedProposal {
    pub proposal: Bytes,
    pub acceptances: Vec<Acceptance>,
}

#[derive(Clone, Copy)]
struct Accepted([u8; 32]);

impl Signable for Accepted {
    const CONTEXT: Context = Context::Block;

    fn write_signable(&self, out: &mut Vec<u8>) {
        out.extend(self.0);
    }
}

/// The learners of one epoch.
#[derive(Debug)]
pub struct Signers {
    pub configuration: Configuration,
    scope: Scope,
    clients: Vec<(ClientId, Arc<NodeId>)>,
}

impl Signers {
    pub fn of(configuration: &Configuration) -> Signers {
        let client = |node| {
            Some((
                configuration.member(node)?.public.client_id(),
                Arc::new(node),
            ))
        };
        Signers {
            clients: configuration.nodes().iter().filter_map(client).collect(),
            configuration: configuration.clone(),
            scope: configuration.scope(),
        }
    }

    /// The node whose keys this client has.
    pub fn member_of(&self, client: ClientId) -> Option<&Arc<NodeId>> {
        let mut members = self.clients.iter();
        members.find(|one| one.0 == client).map(|one| &one.1)
    }

    pub fn has_makers(&self) -> bool {
        Rule::AbciMakers.holds_in(self.configuration.version())
    }

    pub fn has_deliveries(&self) -> bool {
        Rule::AbciDeliveries.holds_in(self.configuration.version())
    }

    pub fn node_of(&self, identity: &Identity) -> Option<NodeId> {
        let has_it = |node: &NodeId| {
            self.configuration
                .member(*node)
                .is_some_and(|one| one.public == identity.public())
        };
        self.configuration.learners().iter().find(has_it)
    }

    /// The keys that follow these, if a learner of this epoch has them.
    pub fn renewed(&self, identity: &Identity) -> Option<Arc<Identity>> {
        let renewed = identity.renewed();
        self.node_of(&renewed).map(|_| Arc::new(renewed))
    }

    pub fn sign(&self, identity: &Identity, proposal: &[u8]) -> Option<Acceptance> {
        let (node, content) = (
            self.node_of(identity)?,
            Accepted(blake3::hash(proposal).into()),
        );
        let signed = identity
            .signing()
            .sign(&self.scope, Party::Node(node), content);
        Some(Acceptance {
            node: node.0,
            signature: Bytes::copy_from_slice(&signed.signed().signature.0),
        })
    }

    /// Whether this learner made the signature.
    pub fn verifies(&self, node: NodeId, acceptance: &Acceptance, proposal: &[u8]) -> bool {
        node.0 == acceptance.node
            && self.is_valid(acceptance, Accepted(blake3::hash(proposal).into()))
    }

    fn is_valid(&self, acceptance: &Acceptance, content: Accepted) -> bool {
        let node = NodeId(acceptance.node);
        let learner = self
            .configuration
            .member(node)
            .filter(|member| member.roles.learner);
        learner
            .zip(acceptance.signature[..].try_into().ok())
            .is_some_and(|(learner, signature)| {
                let signed = Signed {
                    signer: Party::Node(node),
                    content,
                    signature: Signature(signature),
                };
                signed.check(&self.scope, &learner.public.sign).is_ok()
            })
    }

    /// The proposal, if exactly a quorum of learners has signed it, in the order of their numbers.
    pub fn open(&self, operation: &[u8]) -> Option<Proposal> {
        let signed: SignedProposal = postcard::from_bytes(operation.strip_prefix(PREFIX)?).ok()?;
        let (all, content) = (
            &signed.acceptances,
            Accepted(blake3::hash(&signed.proposal).into()),
        );
        let is_signed = all.len() == self.configuration.quorums().reply
            && all.is_sorted_by(|one, next| one.node < next.node)
            && all.iter().all(|one| self.is_valid(one, content));
        Proposal::of_gateway(signed.proposal).filter(|_| is_signed)
    }
}

impl SignedProposal {
    pub fn into_operation(mut self) -> Vec<u8> {
        self.acceptances.sort_by_key(|one| one.node);
        let mut operation = PREFIX.to_vec();
        postcard::to_extend(&self, &mut operation).expect("memory takes any proposal");
        operation
    }
}

pub fn is_proposal(operation: &[u8]) -> bool {
    operation.starts_with(PREFIX)
}

#[cfg(test)]
pub mod tests {
    use twostep_engine::configuration::{Admission, Limits, Member, Roles};
    use twostep_engine::quorum::FaultModel;

    use super::*;

    pub fn nodes() -> [Identity; 4] {
        [1, 2, 3, 4].map(|seed| Identity::from_seed([seed; 32]))
    }

    pub fn signers(nonce: u8) -> Signers {
        let members = nodes().map(|one| Member {
            roles: Roles::ALL,
            public: one.public(),
        });
        let (model, limits, admission) = (FaultModel::Lean, Limits::default(), Admission::Signed);
        Signers::of(
            &Configuration::new(model, 1, members.into(), limits, admission, [nonce; 16]).unwrap(),
        )
    }

    #[test]
    fn the_proposal_of_a_gateway_may_have_any_further_field() {
        let proposal = Proposal {
            height: 7,
            txs: vec!["tx".into()],
            ..Proposal::default()
        };
        for rest in [&[][..], &[0x30, 1], &[0x32, 2, 0x10, 1], &[0x32, 1, 0xff]] {
            let encoded = [&proposal.encode_to_vec(), rest].concat();
            assert_eq!(Proposal::of_gateway(encoded.into()), Some(proposal.clone()));
        }
    }

    #[test]
    fn a_block_needs_two_learners_of_its_cluster_and_no_other_bytes() {
        let nodes = nodes();
        let (own, proposal) = (
            signers(0),
            Proposal {
                height: 7,
                txs: vec!["tx".into()],
                ..Proposal::default()
            },
        );
        let operation = |by: &[usize]| {
            let proposal = Bytes::from(proposal.encode_to_vec());
            let acceptances = by
                .iter()
                .map(|node| own.sign(&nodes[*node], &proposal).unwrap())
                .collect();
            SignedProposal {
                proposal,
                acceptances,
            }
            .into_operation()
        };
        let sound = operation(&[3, 1]);
        assert_eq!(own.open(&sound).as_ref(), Some(&proposal));
        assert_eq!(signers(1).open(&sound), None);
        assert!(
            [&[][..], &[1], &[1, 1]]
                .iter()
                .all(|by| own.open(&operation(by)).is_none())
        );
        for place in 0..sound.len() {
            let mut altered = sound.clone();
            altered[place] ^= 1;
            assert!(
                own.open(&altered).is_none() && own.open(&sound[..place]).is_none(),
                "{place}"
            );
        }
    }
}
