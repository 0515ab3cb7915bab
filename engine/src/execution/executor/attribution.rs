//! Says for whom each request of a bundle counts (`engine/docs/gate.md`, "Usage").
//!
//! It reads the tables as they are before the bundle. So a lookup and the execution agree on what counts
//! against the leader, and whatever the requests of one bundle do to each other counts for their client.
//!
//! *Cost.* One more search in the session table for each call, and in the keys or producers for each append.

use std::ops::RangeInclusive;

use twostep_protocol::__private::Waste;

use super::Executor;
use super::ordered_append::{Guard, Marked, OrderedAppend, marked_requests};
use super::senders::Sent;
use crate::execution::meter::{Shares, weight};
use crate::execution::producers::wire::Generation;
use crate::execution::retention::weight::annex_bytes;
use crate::execution::state_machine::StateMachine;
use crate::message::batch::{Request, RequestKind};
use crate::types::{ClientId, Decree, Timestamp};

/// Beyond this many producers in one bundle, only the table says which sequence is next.
const PRODUCERS_MAX: usize = 32;

/// The next sequences of the producers that earlier appends of the bundle have advanced.
type Sequences = arrayvec::ArrayVec<(Generation, u64), PRODUCERS_MAX>;

impl<S: StateMachine> Executor<S> {
    /// The bundle runs at `time`, in one of `decrees`.
    pub(super) fn shares_of(
        &self,
        sent: &Sent<'_>,
        decrees: RangeInclusive<Decree>,
        time: Timestamp,
    ) -> Shares {
        let (first, last) = decrees.into_inner();
        let bundle = &sent.own;
        let client = bundle.client;
        let has_room = sent.is_named_right && self.room_to_append(client) > 0;
        let may_run = bundle.may_run_at(time);
        let mut shares = Shares::default();
        let mut sequences = Sequences::new();
        let mut requests = marked_requests(bundle);
        let mut next = requests.next();
        while let Some(Marked { request, .. }) = std::mem::replace(&mut next, requests.next()) {
            let append = OrderedAppend::read(&request, (0, self.version), &mut next, &mut requests);
            let (operations, head) = match &append {
                Some(append) => weights_of(&request, append),
                None => (weight(request.operation), 0),
            };
            let is_new = may_run && self.runs_first(client, &request, first);
            shares.has_new_request |= is_new;
            let waste = match &append {
                _ if !is_new || last > first && self.lapses_by(client, &request, last) => {
                    Some(Waste::Replayed)
                }
                Some(append) => {
                    let may_run = has_room && self.obvious_flaw(client, append).is_none();
                    self.waste_of(client, append, may_run, &mut sequences)
                }
                None => match request.kind {
                    RequestKind::Operation | RequestKind::Part if !has_room => Some(Waste::Refused),
                    RequestKind::Operation => (request.operation.len()
                        > self.operation_bytes_max(client))
                    .then_some(Waste::Refused),
                    RequestKind::Part => Some(Waste::Parts),
                    _ => Some(Waste::Control),
                },
            };
            match waste {
                Some(waste) => shares.wasted[waste] += operations + head,
                None => {
                    shares.appended += operations;
                    shares.heads += head;
                }
            }
        }
        shares
    }

    /// How many bytes a client may still append.
    pub(super) fn room_to_append(&self, client: ClientId) -> u64 {
        if self.registry.roster().is_read_only(client) {
            return 0;
        }
        self.quota_room(client).unwrap_or(u64::MAX)
    }

    /// Whether this is the first execution of a request.
    fn runs_first(&self, client: ClientId, request: &Request<'_>, decree: Decree) -> bool {
        let Request { session, seq, .. } = *request;
        match request.kind {
            RequestKind::Open => {
                let settled = self
                    .sessions
                    .settled_open(client, seq, session.decree, decree);
                settled.is_none() && session.decree < decree && self.registry.may_open(client)
            }
            RequestKind::Close => self.sessions.is_open(client, session),
            _ => self.is_new(client, request),
        }
    }

    /// Whether a new request is too old in a later decree.
    fn lapses_by(&self, client: ClientId, request: &Request<'_>, decree: Decree) -> bool {
        match request.kind {
            RequestKind::Open => !self.runs_first(client, request, decree),
            _ => self.sessions.expires_by(client, request.session, decree),
        }
    }

    /// None if an append that is new for its session will run.
    fn waste_of(
        &self,
        client: ClientId,
        append: &OrderedAppend<'_>,
        may_run: bool,
        sequences: &mut Sequences,
    ) -> Option<Waste> {
        let is_taken = match &append.guard {
            Guard::None => false,
            Guard::Key(key) => self.transactions.keys.get(client, key).is_some(),
            Guard::Name(head) => {
                let Some(stored) = self.transactions.producers.next(client, head) else {
                    return Some(Waste::Refused);
                };
                let place = sequences.iter().position(|it| it.0 == head.generation);
                let next = place.map_or(stored, |place| sequences[place].1);
                // Without room, or with a flaw, the learners refuse it whatever its place.
                if head.sequence > next && may_run {
                    return Some(Waste::Replayed);
                }
                let after = next + u64::from(append.count()) * u64::from(head.sequence == next);
                match place {
                    Some(place) => sequences[place].1 = after,
                    None => drop(sequences.try_push((head.generation, after))),
                }
                head.sequence < next
            }
        };
        (is_taken || !may_run).then_some(Waste::Refused)
    }
}

/// The weight of an append's operations, and that of the rest of its requests.
fn weights_of(request: &Request<'_>, append: &OrderedAppend<'_>) -> (u64, u64) {
    let head = weight(request.operation) * u64::from(append.has_head());
    let annex = append.annex_request.map_or(0, weight);
    let counted = append.annex.as_ref().map_or(0, annex_bytes);
    (append.counted_bytes(), head + annex - counted)
}
