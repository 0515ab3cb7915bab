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
//! | the oldest tentative value is decided | enters its replies into the session table. If it was the last one, releases the savepoint |
//! | another value is decided, a snapshot is installed, or somebody reads the state | rolls back, and executes the decided decrees of the chain again |
//!
//! So a state machine needs only one savepoint, and executes no decree more than twice. A chain ends
//! where a snapshot may be due, and at [`DECREES_MAX`] or [`BYTES_MAX`]. The next one begins once all of
//! it is decided.
//!
//! The session table follows decided decrees only, so the answer to a retry has no tentative reply.
//! In return, the executor must know in advance that the table lets it execute each request. It
//! leaves all other decrees until they are decided: those that open or close sessions, repeat a
//! request, or have long replies.

use std::collections::BTreeMap;

use super::requests::run;
use super::{Duplicates, Executor, time_after};
use crate::execution::session::SessionVerdict;
use crate::execution::state_machine::{StateMachine, Undo};
use crate::machine::{Input, Replies};
use crate::message::batch::{Batch, RequestKind};
use crate::message::wire::reply_bytes_max;
use crate::message::{Outcome, Reply, TENTATIVE_BYTES_MAX};
use crate::types::{ClientId, Decree, Seq, SessionId, Timestamp};

/// A chain with this many decrees, or bytes of bodies, grows no more.
const DECREES_MAX: usize = 128;
const BYTES_MAX: usize = 4 << 20;

/// What the state machine has executed since its savepoint. Empty if it has none.
#[derive(Debug, Default)]
pub(super) struct Chain {
    links: Vec<Link>,
    /// How many of them are decided. The last one is not.
    decided: usize,
    bytes: usize,
    /// The highest number of each session in them.
    highest: BTreeMap<SessionId, Seq>,
}

#[derive(Debug)]
struct Link {
    decree: Decree,
    time: Timestamp,
    batch: Batch,
    replies: Replies,
}

impl Chain {
    /// Whether the state is that after the last decided decree.
    pub fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    fn clear(&mut self) {
        self.links.clear();
        self.highest.clear();
        (self.decided, self.bytes) = (0, 0);
    }
}

impl<S: StateMachine> Executor<S> {
    /// Executes a decree before it is decided, if it can.
    pub(super) fn execute_tentatively(&mut self, decree: Decree, batch: &Batch) {
        if decree == self.executed.next() {
            self.undo_tentative();
        }
        let last = self.chain.links.last();
        let (last, time) = last.map_or((self.executed, self.time), |it| (it.decree, it.time));
        let time = time_after(time, batch);
        if decree != last.next()
            || self.is_chain_complete()
            || !self.will_execute_all(decree, time, batch)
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
        self.run_operations((decree, time), batch, |client, reply| {
            fits &= matches!(reply.outcome, Outcome::Executed(_))
                && replies.bytes().len() + reply_bytes_max(reply) <= bytes_max;
            if fits {
                replies.push(client, reply);
            }
        });
        self.chain.bytes += batch.body().len();
        self.chain.links.push(Link {
            decree,
            time,
            batch: batch.clone(),
            replies,
        });
        if !fits {
            self.undo_tentative();
        }
    }

    /// Lets the state machine execute a whole batch, without the session table.
    fn run_operations(
        &mut self,
        (decree, time): (Decree, Timestamp),
        batch: &Batch,
        mut on_reply: impl FnMut(ClientId, &Reply<'_>),
    ) {
        self.machine.begin(time);
        for bundle in batch.bundles() {
            for request in bundle.requests() {
                let context = self.context(bundle.client, &request, decree, time);
                self.caller = Some(bundle.client);
                let outcome = run(&mut self.machine, &context, &request, &mut self.reply);
                self.caller = None;
                let reply = Reply {
                    session: request.session,
                    seq: request.seq,
                    decree,
                    outcome,
                };
                on_reply(bundle.client, &reply);
            }
        }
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

    /// The next decree is decided. Returns whether it was executed already. If so, its replies count
    /// from now on; otherwise the state is that after the last decided decree.
    pub(super) fn keep_tentative(&mut self, batch: &Batch) -> bool {
        let oldest = self.chain.links.get_mut(self.chain.decided);
        let Some(oldest) = oldest.filter(|link| link.batch.value() == batch.value()) else {
            self.undo_tentative();
            return false;
        };
        let replies = std::mem::take(&mut oldest.replies);
        self.chain.decided += 1;
        if self.chain.decided == self.chain.links.len() {
            self.chain.clear();
            self.machine.undo().into_iter().for_each(Undo::release);
        }
        let decree = self.executed.next();
        let groups = replies.groups();
        let mut entries = groups.flat_map(|(_, entries)| entries.iter()).flatten();
        for bundle in batch.bundles() {
            for (request, is_first) in bundle.marked_requests() {
                let (session, seq) = (request.session, request.seq);
                let operation = self.sessions.fingerprint(bundle.client, &request, is_first);
                let verdict = self.sessions.judge(bundle.client, session, seq, operation);
                let (SessionVerdict::Execute(ticket), Some(reply)) = (verdict, entries.next())
                else {
                    unreachable!("the session table lets all of its requests execute");
                };
                let Outcome::Executed(reply) = reply.outcome else {
                    unreachable!("all of its requests were executed");
                };
                self.sessions.record(ticket, decree, operation, Some(reply));
                self.operations += 1;
            }
        }
        drop(entries);
        self.replies = replies;
        true
    }

    /// Returns to the state after the last decided decree.
    pub(super) fn undo_tentative(&mut self) {
        if !self.chain.is_empty() {
            self.machine.undo().into_iter().for_each(Undo::roll_back);
            let links = std::mem::take(&mut self.chain.links);
            for link in &links[..self.chain.decided] {
                self.run_operations((link.decree, link.time), &link.batch, |_, _| {});
            }
        }
        self.chain.clear();
    }

    /// Whether the session table will let each request of the next decree execute. It will if all of them
    /// are new operations, their numbers rise within each session along the chain, and no session expires
    /// until the decree begins.
    fn will_execute_all(&mut self, decree: Decree, time: Timestamp, batch: &Batch) -> bool {
        let (highest, clients) = (&mut self.chain.highest, self.registry.clients());
        let all_new = batch.bundles().all(|bundle| {
            !clients.is_read_only(bundle.client)
                && bundle.may_run_at(time)
                && bundle.requests().all(|request| {
                    let (session, seq) = (request.session, request.seq);
                    let is_new = request.kind == RequestKind::Operation
                        && !self.sessions.settled(bundle.client, session, seq)
                        && highest.get(&session).is_none_or(|before| *before < seq);
                    if is_new {
                        highest.insert(session, seq);
                    }
                    is_new
                })
        });
        all_new
            && batch.bundles().any(|bundle| bundle.count > 0)
            && self.sessions.expired(decree).is_none()
            && self.duplicates == Duplicates::Suppressed
    }
}
