//! Tentative execution, an option of mode L: a client has its answer after three message delays
//! instead of four.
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
//! | a client has n − f equal ones from acceptors | its calls in d end with these replies |
//!
//! *Why the client may believe it.* It counts votes as a learner does: n − f equal ones decide d, now
//! and for ever. Most of their senders are correct. They executed the decided decrees below d, then
//! v, so the replies are those that each learner will compute.
//!
//! *What does not change.* Learners decide, execute and reply as always. If a client lacks some
//! `Tentative`, it waits for `Replies`. Acknowledgements, checkpoints, snapshots and the session
//! table follow decided decrees only. The journal has no tentative state, so a restart loses it.
//!
//! *Cost.* One more message to each client of a decree, from each node. Under load, batches are large
//! and throughput counts more, so the node does nothing of this for more than 32 requests.

use crate::machine::{Question, Replies, To};
use crate::message::Message;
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
            let requests: usize = batch.bundles().map(|bundle| bundle.count).sum();
            if (1..=REQUESTS_MAX).contains(&requests) {
                let batch = batch.clone();
                turn.ask(Question::Tentative { decree, batch });
            }
        }
    }

    /// The host executed a decree that this node has voted for.
    pub fn on_tentative(&self, decree: Decree, replies: &Replies, turn: &mut Turn<'_>) {
        let vote = self.tentative.filter(|vote| vote.decree == decree);
        let Some(vote) = vote.filter(|_| self.execution.diverged.is_none()) else {
            return;
        };
        let Vote {
            regency,
            decree,
            value,
        } = vote;
        for (client, entries) in replies.groups() {
            let message = Message::Tentative {
                regency,
                decree,
                value,
                entries,
            };
            turn.fx.send(To::Client(client), &message);
        }
    }
}
