//! Executes a decree before it is decided, on state that can be undone.
//! [`crate::protocol::ordering::tentative`] says when, and what for.
//!
//! | event | the executor |
//! |---|---|
//! | [`Question::Tentative`](crate::machine::Question::Tentative) for the next decree | sets a savepoint, executes the operations, and keeps the replies |
//! | the same value is decided | keeps the state and the replies, and enters them into the session table |
//! | another value is decided, a snapshot is installed, or somebody reads the state | rolls back |
//!
//! The session table follows decided decrees only, so the answer to a retry has no tentative reply.
//! In return, the executor must know in advance that the table lets it execute each request. It
//! leaves all other decrees until they are decided: those that open or close sessions, repeat a
//! request, or have long replies.

use std::collections::BTreeMap;

use super::requests::run;
use super::{Duplicates, Executor};
use crate::execution::session::SessionVerdict;
use crate::execution::state_machine::StateMachine;
use crate::machine::{Input, Replies};
use crate::message::batch::{Batch, RequestKind};
use crate::message::wire::reply_bytes_max;
use crate::message::{Outcome, Reply, TENTATIVE_BYTES_MAX};
use crate::types::{Decree, Seq, SessionId, Value};

/// The next decree, which is executed and not yet decided.
#[derive(Debug)]
pub(super) struct Tentative {
    value: Value,
    replies: Replies,
}

impl<S: StateMachine> Executor<S> {
    /// Executes the next decree before it is decided, if it can.
    pub(super) fn execute_tentatively(&mut self, decree: Decree, batch: &Batch) {
        self.undo_tentative();
        if decree != self.executed.next() || !self.will_execute_all(decree, batch) {
            return;
        }
        let Some(undo) = self.machine.undo() else {
            return;
        };
        undo.savepoint();
        let time = self.next_time(batch);
        self.machine.begin(time);
        let mut replies = Replies::default();
        replies.begin(self.replies_bytes_max);
        let bytes_max = TENTATIVE_BYTES_MAX.min(self.decree_reply_bytes_max);
        let mut fits = true;
        for bundle in batch.bundles() {
            for request in bundle.requests() {
                let context = self.context(bundle.client, &request, decree, time);
                let (machine, reply) = (&mut self.machine, &mut self.reply);
                self.caller = Some(bundle.client);
                let outcome = run(machine, &context, &request, reply);
                self.caller = None;
                let reply = Reply {
                    session: request.session,
                    seq: request.seq,
                    decree,
                    outcome,
                };
                fits &= matches!(outcome, Outcome::Executed(_))
                    && replies.bytes().len() + reply_bytes_max(&reply) <= bytes_max;
                if fits {
                    replies.push(bundle.client, &reply);
                }
            }
        }
        let value = batch.value();
        self.tentative = Some(Tentative { value, replies });
        if !fits {
            self.undo_tentative();
        }
    }

    pub(super) fn tentative_replies(&self) -> Option<Input<'_>> {
        let executed = self.tentative.as_ref()?;
        Some(Input::Tentative {
            decree: self.executed.next(),
            replies: &executed.replies,
        })
    }

    /// The next decree is decided. Returns whether it was executed already. If so, its replies count
    /// from now on; otherwise the state is that after the last decided decree.
    pub(super) fn keep_tentative(&mut self, batch: &Batch) -> bool {
        let executed = self.tentative.take_if(|one| one.value == batch.value());
        let Some(Tentative { replies, .. }) = executed else {
            self.undo_tentative();
            return false;
        };
        if let Some(undo) = self.machine.undo() {
            undo.release();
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

    pub(super) fn undo_tentative(&mut self) {
        if self.tentative.take().is_some()
            && let Some(undo) = self.machine.undo()
        {
            undo.roll_back();
        }
    }

    /// Whether the session table will let each request of the next decree execute. It will if all of them
    /// are new operations, their numbers rise within each session, and no session expires when the decree
    /// begins.
    fn will_execute_all(&self, decree: Decree, batch: &Batch) -> bool {
        let mut last: BTreeMap<SessionId, Seq> = BTreeMap::new();
        let mut bundles = batch.bundles();
        let all_new = bundles.all(|bundle| {
            !self.clients().is_read_only(bundle.client)
                && bundle.may_run_at(self.next_time(batch))
                && bundle.requests().all(|request| {
                    let (session, seq) = (request.session, request.seq);
                    request.kind == RequestKind::Operation
                        && !self.sessions.settled(bundle.client, session, seq)
                        && last.insert(session, seq).is_none_or(|before| before < seq)
                })
        });
        all_new
            && !last.is_empty()
            && self.sessions.expired(decree).is_none()
            && self.duplicates == Duplicates::Suppressed
    }
}
