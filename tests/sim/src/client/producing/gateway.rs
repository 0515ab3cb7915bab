//! Carries single requests about names to the cluster, as a gateway does.

use std::collections::{BTreeMap, VecDeque};

use twostep_engine::__private::producers::{ProducerAnswer, ProducerRequest};
use twostep_engine::client::{ClientCore, ClientEffects, Freshness, SessionHandle};
use twostep_engine::types::Time;

use super::outcome::{FIRST_TOKEN, Outcome};
use super::records::{Recorded, Records};
use super::streaming;

const REQUESTS_MAX: usize = 4;
/// The token with which it opens its session. Those of its requests follow.
const SESSION_TOKEN: u64 = FIRST_TOKEN + streaming::TOKENS;

#[derive(Debug, Default)]
pub(super) struct Gateway {
    session: Session,
    waiting: VecDeque<Request>,
    in_flight: BTreeMap<u64, Request>,
    tries: u64,
    needs_turn: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Session {
    #[default]
    Absent,
    Opening,
    Open(SessionHandle),
    /// A call has failed, so the session takes no more.
    Spent(SessionHandle),
}

#[derive(Debug)]
pub(super) struct Request {
    pub recorded: Recorded,
    pub body: Body,
}

#[derive(Debug)]
pub(super) enum Body {
    Append(Vec<u8>),
    Ordered(ProducerRequest<'static>),
    Read(ProducerRequest<'static>),
}

impl Gateway {
    pub fn unresolved(&self) -> usize {
        self.waiting.len() + self.in_flight.len()
    }

    pub fn has_room(&self) -> bool {
        self.unresolved() < REQUESTS_MAX
    }

    pub fn deadline(&self) -> Option<Time> {
        self.needs_turn.then_some(Time(0))
    }

    pub fn submit(&mut self, request: Request) {
        self.waiting.push_back(request);
    }

    /// Gives its session away, if that is open.
    pub fn take_session(&mut self) -> Option<SessionHandle> {
        match std::mem::take(&mut self.session) {
            Session::Open(session) => Some(session),
            _ => None,
        }
    }

    pub fn turn(&mut self, core: &mut ClientCore, fx: &mut dyn ClientEffects, now: Time) {
        self.needs_turn = false;
        while !self.waiting.is_empty() {
            match self.session {
                Session::Absent => {
                    core.open_session(SESSION_TOKEN, now)
                        .expect("the core has room for this session");
                    self.session = Session::Opening;
                }
                Session::Open(session) if core.room(session) > 0 => {
                    self.send_next(core, session, now);
                }
                Session::Open(session) | Session::Spent(session) if self.in_flight.is_empty() => {
                    core.close_session(session, fx);
                    self.session = Session::Absent;
                }
                _ => return,
            }
        }
    }

    /// Returns the call that ends with this outcome.
    pub fn on_outcome(
        &mut self,
        token: u64,
        outcome: &Outcome,
        records: &mut Records,
    ) -> Option<Recorded> {
        self.needs_turn = true;
        match (outcome, self.session) {
            (Outcome::Opened(session, result), _) => {
                self.session = result.map_or(Session::Absent, |_| Session::Open(*session));
                return None;
            }
            (Outcome::Failed(_), Session::Open(session)) => self.session = Session::Spent(session),
            _ => {}
        }
        let mut request = self.in_flight.remove(&token).expect("a try ends once");
        if let Outcome::Committed { decree, .. } = outcome {
            records.on_committed(request.recorded, *decree);
        }
        match (outcome, &mut request.body) {
            (Outcome::Read(None), Body::Read(question)) => request.body = Body::Ordered(*question),
            (
                Outcome::Committed { decree, .. },
                Body::Ordered(
                    ProducerRequest::Open { seen, .. } | ProducerRequest::Delete { seen, .. },
                ),
            ) if outcome.answer() == Some(ProducerAnswer::Outdated) => *seen = decree.0,
            _ => return Some(request.recorded),
        }
        self.waiting.push_front(request);
        None
    }

    fn send_next(&mut self, core: &mut ClientCore, session: SessionHandle, now: Time) {
        let request = self.waiting.pop_front().expect("a request waits");
        self.tries += 1;
        let token = SESSION_TOKEN + self.tries;
        let call = match &request.body {
            Body::Read(question)
                if core
                    .read(&question.to_question(), Freshness::Fresh, token, now)
                    .is_ok() =>
            {
                None
            }
            Body::Read(ordered) | Body::Ordered(ordered) => Some(ordered.to_bytes()),
            Body::Append(call) => Some(call.clone()),
        };
        if let Some(call) = call {
            core.administer(session, &call, token, now)
                .expect("there is room");
        }
        self.in_flight.insert(token, request);
    }
}
