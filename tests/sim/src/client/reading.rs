//! Reads of a simulated client that nobody orders.

use twostep_engine::client::{CallRefused, Freshness, SessionHandle, call_history};
use twostep_engine::types::{Decree, Seq, SessionId, Time};

use super::recording::Intent;
use super::{Call, ClientAction, SimClient};
use crate::workload::{self, SHARED_COUNTER};

#[derive(Debug)]
pub(super) struct Read {
    session: SessionHandle,
    id: SessionId,
    fresh: bool,
    is_store: bool,
    called: Time,
    question: Vec<u8>,
}

/// The decree of the state, and the reply.
pub(super) type Answer = (Decree, Option<Vec<u8>>);

impl SimClient {
    /// Reads a counter that a session increments.
    pub(super) fn read(&mut self, session: SessionHandle, now: Time) {
        let counter = if self.reader.chance(500) {
            SHARED_COUNTER
        } else {
            self.sessions[&session].counter
        };
        let of_store = self.store.draw_question(self.load.mix.store_per_mille);
        let (fresh, is_store) = (self.reader.chance(500), of_store.is_some());
        let question = of_store.unwrap_or_else(|| workload::get(counter));
        let freshness = if fresh {
            Freshness::Fresh
        } else {
            Freshness::Stale
        };
        self.token += 1;
        match self.core.read(&question, freshness, self.token, now) {
            // Calls go on while reads wait for a learner that is down, so reads may pile up.
            Err(CallRefused::WouldBlock) => return,
            begun => begun.expect("the question is short"),
        }
        let read = Read {
            session,
            id: self.sessions[&session].id.expect("only open sessions read"),
            fresh,
            is_store,
            called: now,
            question,
        };
        self.reads.insert(self.token, read);
    }

    /// Takes the answer to a read. Without one, the cluster has to order the question, if the session
    /// still has room.
    pub(super) fn handle_answer(&mut self, token: u64, answer: Option<Answer>, now: Time) {
        let read = self.reads.remove(&token).expect("a read ends once");
        let (id, is_open) = (read.id, self.sessions.contains_key(&read.session));
        self.answered[usize::from(answer.is_none())] += 1;
        if is_open && self.busy && self.reader.chance(self.load.read_per_mille) {
            self.read(read.session, now);
        }
        if let Some((decree, reply)) = answer {
            self.fx.actions.push(ClientAction::Read(decree));
            self.record(
                read.is_store,
                call_history::Call {
                    invoked: read.called.0,
                    answered: Some(now.0),
                    session: id,
                    seq: Seq(0),
                    operation: read.question,
                    end: call_history::End::Read {
                        fresh: read.fresh,
                        decree,
                        reply,
                    },
                },
            );
        } else if self.orders_questions
            && self
                .sessions
                .get(&read.session)
                .is_some_and(|one| !one.is_spent)
            && let Ok(seq) = self.core.ask(read.session, &read.question, token, now)
        {
            let session = self.sessions.get_mut(&read.session);
            session.expect("it takes calls").on_call(token);
            let call = Call {
                intent: Intent::Nothing,
                counter: None,
                is_store: read.is_store,
                called: read.called,
                session: id,
                seq,
                operation: read.question,
            };
            self.calls.insert(token, call);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use twostep_engine::protocol::reads::QUERIES_MAX;
    use twostep_engine::quorum::FaultModel;
    use twostep_net::pool::Pool;

    use super::*;
    use crate::scenario::Scenario;
    use crate::testing::{UNIT_NS, session, six_nodes};
    use crate::topology::Topology;

    #[test]
    fn a_read_that_finds_no_room_is_skipped() {
        let scenario = Scenario::unit(FaultModel::Fab, 1, Topology::Shared, UNIT_NS);
        let cluster = Arc::new(six_nodes(scenario.limits));
        let mut client = SimClient::new(&cluster, scenario.clients, 0, None, &Pool::default(), 1);
        client.turn(Time(1), cluster.nodes());
        let (handle, open) = client.sessions.iter_mut().next().unwrap();
        open.id = Some(session(1, 0));
        let handle = *handle;
        for _ in 0..=QUERIES_MAX {
            client.read(handle, Time(1));
        }
        assert_eq!(client.reads.len(), QUERIES_MAX);
    }
}
