//! Tentative execution, in modes L and F: a client has its answer after three message delays
//! instead of four. The source is appendix B.1 of "Fast Byzantine Paxos".
//!
//! ```text
//! client ─► leader ─(Propose)─► acceptors ─(Tentative: a vote and replies)─────────► client
//!                                   └──────(Accepted)─► learners ─(Replies)─► client
//! ```
//!
//! | event | rule |
//! |---|---|
//! | this node's vote (r, d, v) is durable, and it has executed all decrees below d | the host executes d on state that can be undone |
//! | the host has the replies | send `Tentative(r, d, v, replies)` to the clients of the batch |
//! | the vote of an acceptor that is no learner is durable | send `Tentative(r, d, v)` without replies |
//! | a client has n − f equal votes, and f+1 equal replies with them | its calls in d end with these replies |
//!
//! *Why the client may believe it.* It counts votes as a learner does: n − f equal ones decide d, now
//! and for ever. One of the f+1 learners is correct. It executed the decided decrees below d, then
//! v, so the replies are those that each learner will compute.
//!
//! *Where we deviate.* In the paper each learner executes what the leader sends. Here only one that
//! has voted does, so no state machine sees a request that no client made.
//!
//! *What does not change.* Learners decide, execute and reply as always. If a client lacks some
//! `Tentative`, it waits for `Replies`. Acknowledgements, checkpoints, snapshots and the session
//! table follow decided decrees only. The journal has no tentative state, so a restart loses it.
//!
//! *Cost.* One more message to each client of a decree, from each node. Under load, throughput counts
//! more. So a node does nothing of this for more than 32 requests. On a LAN, where a delay costs as
//! little as a message, it does so only for a lone bundle.

use crate::machine::{Question, Replies, To};
use crate::message::batch::Batch;
use crate::message::{Message, ReplyEntries};
use crate::protocol::ordering::Ordering;
use crate::protocol::turn::Turn;
use crate::protocol::vote::Vote;
use crate::types::Decree;

/// The most requests of a decree that is executed tentatively.
const REQUESTS_MAX: usize = 32;

impl Ordering {
    /// Lets the host execute the next decree, if this node has voted for it. Does so once for each
    /// decree.
    pub fn execute_tentatively(&mut self, turn: &mut Turn<'_>) {
        if !turn.member.executes_tentatively() {
            return;
        }
        let decree = self.execution.executed.next();
        let asked = self.tentative.is_some_and(|vote| vote.decree >= decree);
        if asked || self.learned() >= decree {
            return;
        }
        let acceptor = self.acceptor.as_ref();
        if let Some(acceptor) = acceptor.filter(|acceptor| acceptor.has_sent(decree))
            && let Some(vote) = acceptor.vote_for(decree)
            && let Some(batch) = acceptor.body(decree, vote.value)
        {
            self.tentative = Some(vote);
            if self.pays_off(decree, batch) {
                let batch = batch.clone();
                turn.ask(Question::Tentative { decree, batch });
            }
        }
    }

    /// An acceptor that executes nothing sends its vote to the clients of the batch.
    pub(super) fn show_vote(&self, vote: Vote, turn: &mut Turn<'_>) {
        if self.learner.is_some() || !turn.member.answers_tentatively() {
            return;
        }
        let acceptor = self.acceptor.as_ref();
        let batch = acceptor.and_then(|acceptor| acceptor.body(vote.decree, vote.value));
        let batch = batch.filter(|batch| self.pays_off(vote.decree, batch));
        let mut last = None;
        for bundle in batch.into_iter().flat_map(Batch::bundles) {
            if last.replace(bundle.client) != Some(bundle.client) {
                let message = message(vote, ReplyEntries::new(&[]));
                turn.fx.send(To::Client(bundle.client), &message);
            }
        }
    }

    fn pays_off(&self, decree: Decree, batch: &Batch) -> bool {
        let requests: usize = batch.bundles().map(|bundle| bundle.count).sum();
        let is_lone = batch.len() == 1 && self.own_votes().decree == decree;
        (1..=REQUESTS_MAX).contains(&requests) && (is_lone || !self.is_near)
    }

    /// The host executed a decree that this node has voted for.
    pub fn on_tentative(&self, decree: Decree, replies: &Replies, turn: &mut Turn<'_>) {
        let vote = self.tentative.filter(|vote| vote.decree == decree);
        let Some(vote) = vote.filter(|_| self.execution.diverged.is_none()) else {
            return;
        };
        for (client, entries) in replies.groups() {
            turn.fx.send(To::Client(client), &message(vote, entries));
        }
    }
}

fn message(vote: Vote, entries: ReplyEntries<'_>) -> Message<'_> {
    Message::Tentative {
        regency: vote.regency,
        decree: vote.decree,
        value: vote.value,
        entries,
    }
}
