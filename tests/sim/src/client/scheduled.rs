//! Calls that the world gives a client at times of its choice, as the users of a gateway do. Each waits
//! for a session. The first session carries the commits, and each other one carries one append.

use std::collections::{BTreeMap, VecDeque};

use twostep_engine::__private::retention::RetentionAnswer;
use twostep_engine::client::SessionHandle;
use twostep_engine::client::call_history::End;
use twostep_engine::types::Time;

use super::producing::bulk::Bulk;
use super::record_user::Encoding;
use super::recording::{Appended, Intent};
use super::{Call, SimClient, new_core};
use crate::scenario::ClientLoad;

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Append {
        key: Option<[u8; 16]>,
        operation: Vec<u8>,
        /// Whether an earlier call has appended it.
        is_repeat: bool,
    },
    Commit {
        consumer: usize,
        bytes: Vec<u8>,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct ScheduledCall {
    pub request: Request,
    pub since: Time,
}

#[derive(Debug, Default)]
pub(crate) struct ScheduledCalls {
    appends: VecDeque<ScheduledCall>,
    commits: VecDeque<ScheduledCall>,
    /// By token.
    open: BTreeMap<u64, ScheduledCall>,
    /// The calls that did not succeed, with their ends.
    pub failed: Vec<(ScheduledCall, End)>,
    /// When the newest call began that has appended something.
    pub appended_since: Time,
    pub bulk: Option<Bulk>,
    needs_turn: bool,
}

impl ScheduledCall {
    pub fn is_repeat(&self) -> bool {
        matches!(self.request, Request::Append { is_repeat, .. } if is_repeat)
    }
}

impl ScheduledCalls {
    pub fn push(&mut self, call: ScheduledCall) {
        match call.request {
            Request::Append { .. } => self.appends.push_back(call),
            Request::Commit { .. } => self.commits.push_back(call),
        }
    }

    pub fn unanswered(&self) -> impl Iterator<Item = &ScheduledCall> {
        let waiting = self.appends.iter().chain(&self.commits);
        waiting.chain(self.open.values())
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let bulk = self.bulk.as_ref().and_then(Bulk::deadline);
        self.needs_turn.then_some(Time(0)).or(bulk)
    }

    /// A session may have room now.
    pub(super) fn wake(&mut self) {
        self.needs_turn |= !self.appends.is_empty() || !self.commits.is_empty();
    }

    /// Returns true if the call was a commit.
    pub(super) fn on_end(&mut self, token: u64, end: &End) -> bool {
        let Some(call) = self.open.remove(&token) else {
            return false;
        };
        self.wake();
        let is_commit = matches!(call.request, Request::Commit { .. });
        let has_succeeded = match end {
            End::Committed { reply, .. } if is_commit => {
                reply.as_deref().and_then(RetentionAnswer::parse) == Some(RetentionAnswer::Done)
            }
            End::Committed { .. } => true,
            _ => false,
        };
        if !has_succeeded {
            self.failed.push((call, end.clone()));
        } else if !is_commit && !call.is_repeat() {
            self.appended_since = self.appended_since.max(call.since);
        }
        is_commit
    }
}

impl SimClient {
    /// Gives the client a named producer with a session of its own, before its first turn.
    pub(crate) fn add_bulk_producer(&mut self) {
        let load = ClientLoad {
            sessions: self.load.sessions + 1,
            ..self.load
        };
        let (cluster, seed) = (&self.fx.configuration, self.random.word());
        self.core = new_core(cluster, &load, self.place, &self.identity, seed);
        for node in cluster.nodes().iter() {
            self.core.link_up(node);
        }
        self.scheduled.bulk = Some(Bulk::new(self.id(), self.place));
    }

    pub(crate) fn retransmitted_bundles(&self) -> u64 {
        self.core.counters().retries
    }

    pub(super) fn send_scheduled(&mut self, handles: &[SessionHandle], now: Time) {
        self.scheduled.needs_turn = false;
        if let Some(bulk) = &mut self.scheduled.bulk {
            bulk.turn(&mut self.core, &mut self.fx, now);
        }
        let Some((first, others)) = handles.split_first() else {
            return;
        };
        while !self.scheduled.commits.is_empty() && self.can_call(*first, &self.sessions[first]) {
            let call = self.scheduled.commits.pop_front().expect("one waits");
            self.send_scheduled_call(*first, call, now);
        }
        for handle in others {
            let session = &self.sessions[handle];
            if !self.scheduled.appends.is_empty()
                && session.in_flight == 0
                && self.can_call(*handle, session)
            {
                let call = self.scheduled.appends.pop_front().expect("one waits");
                self.send_scheduled_call(*handle, call, now);
            }
        }
    }

    pub(super) fn end_bulk_calls(&mut self, now: Time) {
        if let Some(bulk) = &mut self.scheduled.bulk {
            for (token, outcome) in self.fx.produced.drain(..) {
                bulk.on_outcome(token, &outcome, now);
            }
            self.fx.actions.append(&mut bulk.records.actions);
        }
    }

    pub(super) fn end_commit(&mut self, handle: SessionHandle) {
        if let Some(session) = self.sessions.get_mut(&handle) {
            session.in_flight -= 1;
        }
    }

    fn send_scheduled_call(&mut self, handle: SessionHandle, call: ScheduledCall, now: Time) {
        self.token += 1;
        let session = self.sessions.get_mut(&handle).expect("it is open");
        session.on_call(self.token);
        let session = session.id.expect("only open sessions take calls");
        match &call.request {
            Request::Commit { bytes, .. } => {
                let called = self.core.administer(handle, bytes, self.token, now);
                called.expect("there is room");
            }
            Request::Append { key, operation, .. } => {
                let append = Appended::One {
                    key: *key,
                    operation: operation.clone(),
                };
                let operation = append.to_bytes(Encoding::Bare);
                let called = self.core.send_part(handle, &operation, self.token, now);
                self.on_called(Call {
                    intent: Intent::Append(append, Encoding::Bare),
                    is_store: true,
                    counter: None,
                    called: now,
                    session,
                    seq: called.expect("there is room"),
                    operation,
                });
            }
        }
        self.scheduled.open.insert(self.token, call);
    }
}
