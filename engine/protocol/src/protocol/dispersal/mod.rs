//! Brings bodies to all nodes in shards, while the links of the leader are full.
//!
//! A leader that sends each body to n − 1 others needs n − 1 times the bandwidth of its clients. So
//! when its links are full, it cuts the body up, and each acceptor passes one shard on:
//!
//! ```text
//!  leader              acceptor 1           acceptor 2 …         the others
//!    ├── ProposeShard ────►│                    │                    │
//!    ├── ProposeShard ─────┼───────────────────►│                    │
//!    ├── ProposeShard (without a shard) ────────┼───────────────────►│
//!                          ├────── Shard ──────►┼───────────────────►│
//!                          │◄───── Shard ───────┼───────────────────►│  they vote
//! ```
//!
//! The shards are those of an erasure code: f of them may be missing (`erasure_code.rs`). So acceptors
//! that are down, slow or lie delay nothing, and nobody has to ask.
//!
//! | event | rule |
//! |---|---|
//! | a leader's links are full, shards save a third of its bytes or more, and they help (`benefit.rs`) | send shards in place of the body |
//! | a body is large, and there are many nodes in one region | the same |
//! | the leader of this regency proposes a shard, for the first time | pass it on |
//! | enough shards that fit the leader's root are here (`merkle.rs`) | make the body whole, and treat the proposal like any other |
//! | not enough come | nothing: the leader repeats the whole proposal when votes are late |
//!
//! With six nodes, each uplink carries 1 to 1.25 copies of a body in place of five. That costs one more
//! delay, less than the queues of full links. A lying leader makes others send at most one window of
//! shards, as it could by proposing.

pub(super) mod benefit;
mod early_shards;
mod erasure_code;
mod incoming;
mod merkle;

use twostep_crypto::Context;
use twostep_net::pool::Body;

use self::early_shards::EarlyShards;
use self::erasure_code::ErasureCode;
use self::incoming::Incoming;
pub(crate) use self::incoming::Outline;
pub use self::merkle::path_bytes;
use super::vote::{Proposal, ReceivedProposal, Vote};
use super::window::Window;
use crate::__private::Rule;
use crate::configuration::Configuration;
use crate::machine::Refusal;
use crate::message::Message;
use crate::protocol::SubProtocols;
use crate::protocol::in_flight::{LARGE_BYTES, Payload};
use crate::protocol::turn::Turn;
use crate::types::{Decree, Digest, NodeId, NodeSet, Party, Regency};

/// A node may have early shards of as many bytes as this number of the largest bodies.
const EARLY_BODIES: usize = 16;
/// A leader skips the trial if its region has [`SHARDS_MANY`] other acceptors, and its copies of one
/// body would have [`FLOOD_BYTES`]. Those take a millisecond at 1 Gbit/s, more than the fifth delay.
const SHARDS_MANY: usize = 24;
const FLOOD_BYTES: usize = 128 << 10;
const DIGEST_BYTES: usize = size_of::<Digest>();
/// The other fields of a `ProposeShard`, and the frame around it, about.
const HEADER_BYTES: usize = 100;

pub(crate) struct Dispersal {
    incoming: Window<Option<Incoming>>,
    early: EarlyShards,
}

impl Dispersal {
    pub fn new(configuration: &Configuration) -> Dispersal {
        let limits = configuration.limits();
        Dispersal {
            incoming: Window::empty(Decree::NONE, limits.window),
            early: EarlyShards::new(EARLY_BODIES * limits.body_bytes_max as usize),
        }
    }

    pub fn advance(&mut self, low: Decree) {
        self.incoming.advance(low);
        self.early.advance(low);
    }
}

/// Whether shards come with Merkle paths. Programs of protocol version 1 know none.
fn has_paths(configuration: &Configuration) -> bool {
    Rule::MerklePaths.holds_in(configuration.version())
}

/// Whether shards save a third of what the leader sends, or more.
fn saves(code: ErasureCode, body_bytes: usize, configuration: &Configuration) -> bool {
    let proof = if has_paths(configuration) {
        DIGEST_BYTES + path_bytes(code.len())
    } else {
        code.len() * DIGEST_BYTES
    };
    let message = HEADER_BYTES + proof + code.shard_bytes(body_bytes);
    message * 3 <= (HEADER_BYTES + body_bytes) * 2
}

impl SubProtocols {
    /// As leader: sends a proposal for the first time.
    pub(super) fn send_proposal(&mut self, proposal: &Proposal, turn: &mut Turn<'_>) {
        let (member, body) = (turn.member, proposal.batch.body());
        let holders = self.ordering.holders(proposal.decree, member);
        if !holders.is_empty() {
            turn.send(holders, &proposal.without_body());
            turn.repeat_proposal(receivers(turn).minus(holders), proposal);
            return;
        }
        let code = ErasureCode::new(member, member.me).filter(|code| {
            member.tuning.sends_shards && saves(*code, body.len(), &member.configuration)
        });
        let proposer = self.ordering.proposer.as_mut();
        let code = code.filter(|code| {
            let floods = code.len() >= SHARDS_MANY
                && code.len() * body.len() >= FLOOD_BYTES
                && !self.round_trips.is_spread();
            proposer.is_some_and(|proposer| {
                floods && proposer.is_new(proposal.decree)
                    || proposer.sends_shards(proposal.decree, turn.now)
            })
        });
        match code {
            Some(code) => disperse(proposal, code, turn),
            None => turn.send(receivers(turn), &proposal.message()),
        }
        if body.len() >= LARGE_BYTES {
            // It needs no ping of its own, because most proposals are never repeated.
            let (others, payload) = (member.others(), Payload::proposal(proposal.vote()));
            turn.peers.in_flight.on_sent(others, payload, turn.now);
        }
    }

    /// The leader proposes a body. Each acceptor gets one shard of it, and passes that on.
    pub(super) fn on_propose_shard(
        &mut self,
        from: NodeId,
        outline: Outline,
        shard: &[u8],
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let (member, vote) = (turn.member, outline.vote);
        if member.configuration.leader(vote.regency) != from {
            return Err(Refusal::NotLeader);
        }
        self.enter_if_trusted(from, vote.regency, turn);
        self.ordering.note_proposed(from, vote, shard.len(), member);
        if vote.regency > self.ordering.regency {
            // The answer brings this node to the new regency, and then the leader repeats it.
            self.ordering.answer_with_status(from, turn);
            return Ok(());
        }
        if let Some(why) = self.ordering.refuses(vote) {
            return self.on_refused(vote.regency, why, turn);
        }
        if !self.dispersal.incoming.contains(vote.decree) {
            self.ordering.answer_outside(from, vote.decree, turn);
            return Ok(());
        }
        let code = ErasureCode::new(member, from).ok_or(Refusal::WrongShard)?;
        let body_bytes_max = member.configuration.limits().body_bytes_max as usize;
        let fits = outline.body_bytes <= body_bytes_max;
        let expected = Incoming::new(outline, code).filter(|_| fits);
        let expected = expected.ok_or(Refusal::WrongShard)?;
        let Dispersal { incoming, early } = &mut self.dispersal;
        let slot = incoming.get_mut(vote.decree).expect("it is open");
        if slot
            .as_ref()
            .is_some_and(|known| known.vote.regency == vote.regency)
        {
            return Ok(());
        }
        let incoming = slot.insert(expected);
        for node in code.nodes().iter() {
            if let Some((regency, shard)) = early.take(vote.decree, node)
                && regency == vote.regency
            {
                incoming.add(node, &shard, &member.scope);
            }
        }
        if code.place(member.me).is_some() {
            if !incoming.add(member.me, shard, &member.scope) {
                return Err(Refusal::WrongShard);
            }
            let message = Message::Shard {
                regency: vote.regency,
                decree: vote.decree,
                shard,
            };
            turn.send(receivers(turn).minus(NodeSet::one(from)), &message);
        }
        self.propose_if_whole(from, vote.decree, turn);
        Ok(())
    }

    /// An acceptor passes its shard on.
    pub(super) fn on_shard(
        &mut self,
        from: NodeId,
        (regency, decree): (Regency, Decree),
        shard: &[u8],
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let member = turn.member;
        let leader = member.configuration.leader(regency);
        let code = ErasureCode::new(member, leader).ok_or(Refusal::WrongShard)?;
        if code.place(from).is_none() {
            return Err(Refusal::Role);
        }
        let Dispersal { incoming, early } = &mut self.dispersal;
        let Some(slot) = incoming
            .get_mut(decree)
            .filter(|_| regency == self.ordering.regency)
        else {
            return Ok(());
        };
        match slot {
            Some(incoming) if incoming.vote.regency == regency => {
                if !incoming.add(from, shard, &member.scope) {
                    return Err(Refusal::WrongShard);
                }
                self.propose_if_whole(leader, decree, turn);
            }
            _ => early.add(regency, decree, from, shard),
        }
        Ok(())
    }

    /// Treats a proposal like any other, once its body is whole.
    fn propose_if_whole(&mut self, leader: NodeId, decree: Decree, turn: &mut Turn<'_>) {
        let incoming = self.dispersal.incoming.entry_mut(decree);
        let whole = incoming.and_then(|incoming| {
            let body = incoming.take_body()?;
            Some((incoming.vote, incoming.seal, body))
        });
        let Some((vote, seal, body)) = whole else {
            return;
        };
        if self.ordering.body(decree, vote.value).is_some() {
            return;
        }
        let proposal = ReceivedProposal {
            vote,
            seal: seal.map(Box::new),
            body: Body::from_vec(body),
            checked: None,
        };
        if let Err(why) = self.on_propose(leader, proposal, turn) {
            // The leader made this body. Another node only sent the last shard.
            self.refuse(Party::Node(leader), why, turn);
        }
    }
}

/// Sends each acceptor its shard, and all others what they need to check the shards.
fn disperse(proposal: &Proposal, code: ErasureCode, turn: &mut Turn<'_>) {
    let (
        Vote {
            regency,
            decree,
            value,
        },
        body,
    ) = (proposal.vote(), proposal.batch.body());
    let mut shards = code.split(body);
    let scope = &turn.member.scope;
    let digests = shards
        .iter()
        .map(|shard| scope.digest(Context::Shard, shard));
    let mut digests: Vec<Digest> = digests.collect();
    if has_paths(&turn.member.configuration) {
        let (root, paths) = merkle::build(scope, digests);
        for (shard, path) in shards.iter_mut().zip(paths) {
            shard.splice(..0, path);
        }
        digests = vec![root];
    }
    let message = |shard| Message::ProposeShard {
        regency,
        decree,
        value,
        seal: proposal.seal,
        body_bytes: u32::try_from(body.len()).expect("within the limits"),
        digests: digests.clone(),
        shard,
    };
    for (node, shard) in code.nodes().iter().zip(&shards) {
        turn.send_to(node, &message(shard));
    }
    let others = receivers(turn).minus(code.nodes());
    turn.send(others, &message(&[]));
}

/// Who needs each body.
fn receivers(turn: &Turn<'_>) -> NodeSet {
    turn.member.acceptors().union(turn.member.learners())
}

#[cfg(test)]
mod tests;
