//! Executes decrees before they are decided, on state that can be undone.
//! [`crate::protocol::ordering::tentative`] says when, and what for.
//!
//! ```text
//! savepoint ─► decided ─► decided ─► tentative ─► tentative      a chain
//! ```
//!
//! | event | the executor |
//! |---|---|
//! | [`Question::Tentative`](crate::machine::Question::Tentative) for the decree after the chain | executes the operations, and keeps the replies. A new chain begins with a savepoint |
//! | the oldest tentative value is decided | takes the decree through the tables, with the kept replies. If it was the last one, releases the savepoint |
//! | another value is decided, a snapshot is installed, or somebody reads the state | rolls back, and executes the decided decrees of the chain again |
//!
//! So a state machine needs only one savepoint, and executes no decree more than twice. A chain
//! ends where a snapshot may be due, and at [`DECREES_MAX`] or [`BYTES_MAX`]. The next chain begins
//! once the whole previous chain is decided.
//!
//! The tables of sessions, keys and producers follow decided decrees only, so the answer to a retry
//! has no tentative reply. In return, the executor must know in advance that they admit each call
//! (`forecast.rs`). It leaves all other decrees until they are decided: those that open or close
//! sessions or names, repeat a request, have a refused append, or have long replies. Only running a
//! compressed batch shows whether it is malformed, so that rolls the chain back.
//!
//! A consumer's commit changes no call and no note. It runs only after the decision, and is answered then.

use std::sync::Arc;

use super::forecast::Forecast;
use super::kept_replies::KeptReplies;
use super::ordered_append::calls_of;
use super::requests::run;
use super::{Executor, time_after};
use crate::execution::state_machine::{StateMachine, Undo};
use crate::machine::{Input, Replies};
use crate::message::batch::Batch;
use crate::message::wire::reply_bytes_max;
use crate::message::{Outcome, Reply, TENTATIVE_BYTES_MAX};
use crate::types::{ClientId, Decree, Timestamp};

/// The bounds of a chain, which limit the work of a rollback.
const DECREES_MAX: usize = 128;
const BYTES_MAX: usize = 4 << 20;

/// The decrees that the state machine has executed since its savepoint. Empty without a savepoint.
#[derive(Debug, Default)]
pub(super) struct Chain {
    links: Vec<Link>,
    /// The number of decided links. The last link is always undecided.
    decided: usize,
    bytes: usize,
}

#[derive(Debug)]
struct Link {
    decree: Decree,
    time: Timestamp,
    batch: Batch,
    /// What clients get, and what the state machine has said.
    replies: Replies,
    kept: KeptReplies,
    /// The offset after its last operation.
    next_offset: u64,
}

impl Chain {
    /// Whether the state reflects only decided decrees.
    pub fn is_empty(&self) -> bool {
        self.links.is_empty()
    }
}

impl<S: StateMachine> Executor<S> {
    /// Executes a decree before it is decided, if it can.
    pub(super) fn execute_tentatively(&mut self, decree: Decree, batch: &Batch) {
        if decree == self.executed.next() {
            self.undo_tentative();
        }
        let last = self.chain.links.last();
        let offset = last.map_or(self.offsets.next, |it| it.next_offset);
        let (last, time) = last.map_or((self.executed, self.time), |it| (it.decree, it.time));
        let time = time_after(time, batch);
        if decree != last.next()
            || self.is_chain_complete()
            || !self.will_execute_all(decree, time, batch, self.chain.bytes)
        {
            return;
        }
        let Some(undo) = self.machine.undo() else {
            return;
        };
        if self.chain.is_empty() {
            undo.savepoint();
        }
        let mut replies = Replies::default();
        replies.begin(self.replies_bytes_max);
        let bytes_max = TENTATIVE_BYTES_MAX.min(self.decree_reply_bytes_max);
        let mut fits = true;
        let mut kept = KeptReplies::default();
        let members = Arc::clone(self.registry.members());
        let next_offset = self.run_calls(decree, time, batch, offset, |client, reply, own| {
            fits &= matches!(reply.outcome, Outcome::Executed(_))
                && replies.bytes().len() + reply_bytes_max(reply) <= bytes_max;
            if fits {
                replies.push(members.keys.keys_of(client), reply);
                kept.push(own);
            }
        });
        self.chain.bytes += batch.body().len();
        self.chain.links.push(Link {
            decree,
            time,
            batch: batch.clone(),
            replies,
            kept,
            next_offset: next_offset.unwrap_or(offset),
        });
        if !fits || next_offset.is_none() {
            return self.undo_tentative();
        }
        let length = self.body_length.of(batch);
        self.recent.add_tentative((decree, time), (batch, length));
    }

    /// Lets the state machine execute a whole batch, without the tables. Returns the offset after it, or
    /// None after it has stopped at an append with a flaw. `on_reply` gets each answer, and the part of
    /// it that the state machine has made.
    fn run_calls(
        &mut self,
        decree: Decree,
        time: Timestamp,
        batch: &Batch,
        mut offset: u64,
        mut on_reply: impl FnMut(ClientId, &Reply<'_>, &[u8]),
    ) -> Option<u64> {
        self.machine.begin(time);
        let mut answer = Vec::new();
        let version = self.version;
        for call in calls_of(batch, version).filter(|call| !call.is_commit(version)) {
            let context = self.context(call.client, &call.request, decree, time);
            let (outcome, own) = if let Some(append) = &call.append {
                if self.flaw(call.client, append).is_some() {
                    return None;
                }
                self.run_append(&context, append);
                let details = self.details(Some(offset));
                append.write_answer(&context, details, &self.reply, &mut answer);
                offset += u64::from(append.count());
                // The tables keep a reply even if it is too long for the answer.
                let own = append.reply_in(&answer);
                if append.has_reply() == own.is_some() && answer.len() <= self.reply_bytes_max {
                    (Outcome::Executed(&answer), own)
                } else {
                    (Outcome::ExecutedReplyGone, None)
                }
            } else {
                offset += 1;
                self.caller = Some(call.client);
                match run(
                    &mut self.machine,
                    None,
                    &context,
                    &call.request,
                    &mut self.reply,
                ) {
                    Outcome::Executed(own) => (Outcome::Executed(own), Some(own)),
                    gone => (gone, None),
                }
            };
            self.caller = None;
            on_reply(
                call.client,
                &Reply {
                    session: context.session,
                    seq: context.seq,
                    decree,
                    outcome,
                },
                own.unwrap_or_default(),
            );
        }
        Some(offset)
    }

    fn is_chain_complete(&self) -> bool {
        let Chain { links, bytes, .. } = &self.chain;
        let may_be_imaged = |last: &Link| self.schedule.may_be_due(last.decree);
        links.len() == DECREES_MAX || *bytes >= BYTES_MAX || links.last().is_some_and(may_be_imaged)
    }

    /// The replies to this decree, if it is the last one of the chain.
    pub(super) fn tentative_replies(&self, decree: Decree) -> Option<Input<'_>> {
        let last = self.chain.links.last().filter(|it| it.decree == decree)?;
        let replies = &last.replies;
        Some(Input::Tentative { decree, replies })
    }

    /// Handles the decision of the next decree. If this batch was executed tentatively, returns the
    /// replies of the state machine. Otherwise, rolls back to the last decided decree.
    pub(super) fn keep_tentative(&mut self, batch: &Batch) -> Option<KeptReplies> {
        let oldest = self.chain.links.get_mut(self.chain.decided);
        let Some(oldest) = oldest.filter(|link| link.batch.value() == batch.value()) else {
            self.undo_tentative();
            return None;
        };
        oldest.replies = Replies::default();
        let kept = std::mem::take(&mut oldest.kept);
        self.chain.decided += 1;
        if self.chain.decided == self.chain.links.len() {
            self.end_chain();
            self.machine.undo().into_iter().for_each(Undo::release);
        }
        Some(kept)
    }

    /// Returns to the state after the last decided decree.
    pub(super) fn undo_tentative(&mut self) {
        if !self.chain.is_empty() {
            self.machine.undo().into_iter().for_each(Undo::roll_back);
            let links = std::mem::take(&mut self.chain.links);
            for link in &links[..self.chain.decided] {
                self.run_calls(link.decree, link.time, &link.batch, 0, |_, _, _| {});
            }
        }
        self.end_chain();
    }

    fn end_chain(&mut self) {
        self.chain.links.clear();
        self.chain.decided = 0;
        self.chain.bytes = 0;
        self.forecast = Forecast::default();
    }
}
