//! Tentative execution, in modes `lean` and `fab`: a client has its answer after three message
//! delays instead of four. The source is appendix B.1 of "Fast Byzantine Paxos".
//!
//! ```text
//! client ─► leader ─(Propose)─► acceptors ─(Tentative: a vote and replies)─────────► client
//!                                   └──────(Accepted)─► learners ─(Replies)─► client
//! ```
//!
//! | event | rule |
//! |---|---|
//! | this node's vote (r, d, v) is durable, and it has executed each decree below d: the decided value, or its own vote of regency r | the host executes d on state that can be undone |
//! | the host has the replies | send `Tentative(r, d, chain, replies)` to the clients of the batch. `chain` names v and the values before it (`vote_chain.rs`) |
//! | the same | the host sends followers (r, d, chain) with the note of d |
//! | the vote of an acceptor that is not a learner is durable, and so are its votes of regency r before it | send `Tentative(r, d, chain)` without replies |
//! | a client has n − f equal (r, d, chain), and f+1 equal replies with them | its calls in d end with these replies |
//!
//! *Why the client may believe it.* Take any decree of the chain. Either a correct sender knows that
//! its value is decided, or all n − f senders vote for that value in regency r, which decides it. One of
//! the f+1 learners is correct. It executed exactly these values, so the replies are those that each
//! learner will compute. `tests/tests/model/tentative.rs` searches the rule.
//!
//! *Where we deviate.* In the paper each learner executes what the leader sends. Here only one that
//! has voted does, so no state machine sees a request that no client made.
//!
//! *What does not change.* Learners decide, execute and reply as always. If a client lacks some
//! `Tentative`, it waits for `Replies`. Acknowledgements, checkpoints, snapshots and the session
//! table follow decided decrees only. The journal has no tentative state, so a restart loses it.
//!
//! *Cost.* One more message to each client of a decree, from each node. Under load, throughput counts
//! more. So a node does nothing of this for more than 32 calls, or 1,024 requests with the members
//! of batches. On a LAN, where a delay costs as little as a message, it does so only for a lone bundle
//! of up to 32 requests. Among adjacent nodes it never does.

use crate::machine::{Question, Replies, To};
use crate::message::batch::{Batch, RequestKind};
use crate::message::{Message, ReplyEntries};
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::acceptor::Acceptor;
use crate::protocol::turn::Turn;
use crate::protocol::vote::Vote;
use crate::types::Decree;

/// The most calls of a decree that is executed tentatively, and the most requests.
const CALLS_MAX: usize = 32;
const REQUESTS_MAX: usize = 1024;

/// What a learner has executed tentatively. It tries each decree once.
#[derive(Debug, Default)]
pub(super) struct TentativeProgress {
    /// The newest decree that it has tried.
    tried: Decree,
    /// The newest vote that the host was asked to execute, with its chain in place of the value.
    asked: Option<Vote>,
    /// The same for the newest one that the host has executed.
    answered: Option<Vote>,
}

impl Ordering {
    /// Lets the host execute the next decree, if this node has voted for it.
    pub fn execute_tentatively(&mut self, turn: &mut Turn<'_>) {
        if !turn.member.executes_tentatively() {
            return;
        }
        let executed = self.execution.executed;
        let answered = self.tentative.answered.map(|vote| vote.decree);
        let decree = executed.max(answered.unwrap_or(Decree::NONE)).next();
        let inherited = self.inherited();
        let is_covered = self.vote_chain.before(decree, inherited) <= executed;
        if self.tentative.tried.max(self.learned()) >= decree || !is_covered {
            return;
        }
        let acceptor = self.acceptor.as_ref();
        if let Some(acceptor) = acceptor.filter(|acceptor| acceptor.has_sent(decree))
            && let Some(vote) = acceptor.vote_for(decree)
            && let Some(batch) = acceptor.body(decree, vote.value)
        {
            self.tentative.tried = decree;
            if self.pays_off(decree, batch)
                && let Some(chained) = self.vote_chain.extend(vote, inherited, &turn.member.scope)
            {
                self.tentative.asked = Some(chained);
                let batch = batch.clone();
                turn.ask(Question::Tentative { decree, batch });
            }
        }
    }

    /// An acceptor that executes nothing sends its vote to the clients of the batch.
    pub(super) fn show_vote(&mut self, vote: Vote, turn: &mut Turn<'_>) {
        if self.learner.is_some() || !turn.member.answers_tentatively() {
            return;
        }
        let Some(chained) = self
            .vote_chain
            .extend(vote, self.inherited(), &turn.member.scope)
        else {
            return;
        };
        let acceptor = self.acceptor.as_ref();
        let batch = acceptor.and_then(|acceptor| acceptor.body(vote.decree, vote.value));
        let batch = batch.filter(|batch| self.pays_off(vote.decree, batch));
        let mut last = None;
        for bundle in batch.into_iter().flat_map(Batch::bundles) {
            if last.replace(bundle.client) != Some(bundle.client) {
                let message = message(chained, ReplyEntries::new(&[]));
                turn.fx.send(To::Client(bundle.client), &message);
            }
        }
    }

    fn inherited(&self) -> Decree {
        self.acceptor
            .as_ref()
            .map_or(Decree::NONE, Acceptor::plan_top)
    }

    fn pays_off(&self, decree: Decree, batch: &Batch) -> bool {
        let requests: usize = batch.bundles().map(|bundle| bundle.by_keys().count).sum();
        let is_lone = batch.len() == 1 && self.own_votes().decree == decree;
        if self.is_near {
            self.adjacent.is_empty() && is_lone && (1..=CALLS_MAX).contains(&requests)
        } else {
            (1..=REQUESTS_MAX).contains(&requests) && calls(batch) <= CALLS_MAX
        }
    }

    /// The vote of the newest tentative answer, with its chain in place of the value.
    pub fn answered_vote(&self) -> Option<Vote> {
        self.tentative.answered
    }

    /// The host executed a decree that this node has voted for.
    pub fn on_tentative(&mut self, decree: Decree, replies: &Replies, turn: &mut Turn<'_>) {
        let chained = self.tentative.asked.filter(|vote| vote.decree == decree);
        let Some(chained) = chained.filter(|_| self.execution.diverged.is_none()) else {
            return;
        };
        for (client, entries) in replies.groups() {
            let message = message(chained, entries);
            self.routes.send((client, entries), &message, turn);
        }
        self.tentative.answered = Some(chained);
        // The next decree may have its vote already.
        turn.agenda.learn = true;
    }
}

/// The calls that would get tentative replies. The members of an append share its session and seq. A
/// request of the kind `Admin` without members, such as a commit, is answered only after the decision.
fn calls(batch: &Batch) -> usize {
    let mut last = None;
    let mut last_admin = None;
    let requests = batch
        .bundles()
        .flat_map(|bundle| bundle.by_keys().requests())
        .filter(|request| {
            let name = Some((request.session, request.seq));
            request.kind != RequestKind::Admin || std::mem::replace(&mut last_admin, name) == name
        });
    let names = requests.map(|request| (request.session, request.seq));
    names
        .filter(|name| last.replace(*name) != Some(*name))
        .count()
}

fn message(vote: Vote, entries: ReplyEntries<'_>) -> Message<'_> {
    Message::Tentative {
        regency: vote.regency,
        decree: vote.decree,
        value: vote.value,
        entries,
    }
}
