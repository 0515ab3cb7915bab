//! Collects the effects of a client's core, until the simulated client handles them.

use std::collections::BTreeMap;
use std::sync::Arc;

use twostep_engine::__private::producers::{ProducerAnswer, Refusal};
use twostep_engine::__private::quotas::QuotaWatch;
use twostep_engine::client::{
    CallOutcome, ClientEffects, OpenError, ReadOutcome, SessionHandle, call_history,
};
use twostep_engine::configuration::Configuration;
use twostep_engine::message::Message;
use twostep_engine::message::batch::Bundle;
use twostep_engine::types::{Decree, NodeId, NodeSet, SessionId};
use twostep_net::pool::Pool;

use super::ClientAction;
use super::numbers::OldNumbers;
use super::producing::outcome::{FIRST_TOKEN, Outcome};
use super::reading::Answer;
use crate::byzantine::clients::{ClientMessage, ClientSendHook};

#[derive(Debug)]
pub(super) struct Collector {
    pub pool: Pool,
    pub configuration: Arc<Configuration>,
    pub actions: Vec<ClientAction>,
    pub ends: Vec<(SessionHandle, End)>,
    pub answers: Vec<(u64, Option<Answer>)>,
    /// The outcomes for named producers, with their tokens.
    pub produced: Vec<(u64, Outcome)>,
    /// None unless the client asks about its quota.
    pub quota: Option<QuotaWatch>,
    /// The least decree of each read, for gullible clients.
    pub floors: BTreeMap<u64, Decree>,
    /// None unless it counts its reads from 1.
    pub old_numbers: Option<OldNumbers>,
    /// The strategy of a Byzantine client.
    pub hook: Option<ClientSendHook>,
    /// The leader, as far as the core knows.
    pub leader: NodeId,
}

#[derive(Debug)]
pub(super) enum End {
    Open(Option<SessionId>),
    Call { token: u64, end: call_history::End },
}

impl ClientEffects for Collector {
    fn send(&mut self, to: NodeSet, message: &Message<'_>) {
        // A claim has the number 0, and old clients make none.
        if self.old_numbers.is_some() && matches!(message, Message::Query { number: 0, .. }) {
            return;
        }
        let renumbered = self
            .old_numbers
            .as_mut()
            .and_then(|old| old.outgoing(message));
        let message = renumbered.as_ref().unwrap_or(message);
        if let Some(hook) = &mut self.hook {
            let messages = hook.alter(to, message, self.leader, &self.pool);
            self.actions
                .extend(messages.into_iter().map(ClientAction::Send));
            return;
        }
        if let Message::Query { number, floor, .. } = message {
            self.floors.insert(*number, *floor);
        }
        let mut sent = ClientMessage::new(to, message, &self.pool);
        match message {
            Message::Submit { bundle, .. } => {
                let (scope, limits) = (self.configuration.scope(), self.configuration.limits());
                let bundle = Bundle::parse(self.pool.copy(bundle), &scope, limits);
                sent.bundle = Some(bundle.expect("a client makes well-formed bundles"));
            }
            Message::BundleSignature { .. }
            | Message::Pong { .. }
            | Message::Query { .. }
            | Message::AskFrontier { .. } => {}
            _ => panic!("a client submits and signs bundles, reads, and answers pings"),
        }
        self.actions.push(ClientAction::Send(sent));
    }

    fn opened(&mut self, session: SessionHandle, token: u64, result: Result<SessionId, OpenError>) {
        if token >= FIRST_TOKEN {
            return self
                .produced
                .push((token, Outcome::Opened(session, result)));
        }
        self.ends.push((session, End::Open(result.ok())));
    }

    fn done(&mut self, session: SessionHandle, token: u64, outcome: CallOutcome<'_>) {
        if token >= FIRST_TOKEN {
            let outcome = Outcome::of_call(outcome);
            if let Some(watch) = &mut self.quota
                && outcome.answer() == Some(ProducerAnswer::Refused(Refusal::Quota))
            {
                watch.on_refused();
            }
            return self.produced.push((token, outcome));
        }
        let end = match outcome {
            CallOutcome::Committed { decree, reply } => call_history::End::Committed {
                decree,
                reply: reply.map(<[u8]>::to_vec),
            },
            CallOutcome::Unknown { .. } => call_history::End::Unknown,
            CallOutcome::Busy { .. } => call_history::End::Busy,
            CallOutcome::Rejected(why) => call_history::End::Rejected(why),
        };
        self.ends.push((session, End::Call { token, end }));
    }

    fn answered(&mut self, token: u64, outcome: ReadOutcome<'_>) {
        if let Some(watch) = self.quota.as_mut().filter(|_| token == QuotaWatch::TOKEN) {
            return watch.on_answer(outcome);
        }
        let answer = match outcome {
            ReadOutcome::Answered { decree, reply } => Some((decree, reply.map(<[u8]>::to_vec))),
            ReadOutcome::Unanswered => None,
        };
        if token >= FIRST_TOKEN {
            let reply = answer.and_then(|(_, reply)| reply);
            return self.produced.push((token, Outcome::Read(reply)));
        }
        self.answers.push((token, answer));
    }
}
