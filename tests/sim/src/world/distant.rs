//! A client that is far from all nodes, and a follower that begins there.
//!
//! A follower begins with a read. It has made no call that could have measured the round trip, and
//! the cluster never orders its question. So it must wait long enough, or take a late answer.

use std::sync::Arc;

use twostep_engine::__private::order::read_persistently;
use twostep_engine::client::{
    CallOutcome, ClientCore, ClientEffects, ClientSetup, Freshness, OpenError, ReadOutcome,
    SessionHandle,
};
use twostep_engine::message::{Message, wire};
use twostep_engine::types::{NodeSet, SessionId};
use twostep_net::pool::Pool;

use super::World;
use super::queue::ScheduledEvent;
use crate::byzantine::clients::ClientMessage;
use crate::checkers::Violation;
use crate::network::End;
use crate::random::Random;
use crate::scale_model::ClientPart;
use crate::workload::{self, SHARED_COUNTER};

/// A follower must begin within this many times `retry_max`.
const ATTEMPTS_MAX: u32 = 4;

struct Follower {
    pool: Pool,
    sent: Vec<ClientMessage>,
    has_begun: bool,
    has_failed: bool,
}

impl World<'_> {
    pub(super) fn draw_distance(&mut self, seed: u64) {
        let random = &mut Random::fork(seed, "distance");
        self.network.distant = self.scenario.draw_distant_client(random);
    }

    /// Runs a follower with the identity and the links of the distant client, which must be idle.
    /// Returns false if the follower gets no answer in time.
    pub(crate) fn distant_follower_begins(&mut self) -> Result<bool, Violation> {
        let epoch = self.configuration.epoch().0 as usize;
        let is_known = |place: &usize| {
            let client = &self.clients[*place];
            !client.revoked && client.epoch() == epoch
        };
        let place = self.network.distant.map(|(place, _)| place);
        let Some(place) = place.filter(is_known) else {
            return Ok(true);
        };
        self.reached.note("distant follower");
        let mut core = self.follower_core(place);
        let mut follower = Follower {
            pool: self.pool.clone(),
            sent: Vec::new(),
            has_begun: false,
            has_failed: false,
        };
        let until = self.now + self.scenario.clients.retry_max * ATTEMPTS_MAX;
        while !follower.has_begun && self.now <= until {
            if core.unresolved() == 0 {
                let question = workload::get(SHARED_COUNTER);
                let read = if follower.has_failed {
                    read_persistently(&mut core, &question, Freshness::Stale, self.now)
                } else {
                    core.read(&question, Freshness::Stale, 0, self.now)
                };
                read.expect("the question is short");
            }
            core.flush(self.now, &mut follower);
            for ClientMessage { to, bytes, .. } in follower.sent.drain(..) {
                for node in to.iter().map(End::Node) {
                    self.send(End::Client(place), node, &bytes, ClientPart::All);
                }
            }
            match core.deadline() {
                Some(due) if self.next_at().is_none_or(|at| at > due) => self.advance(due),
                _ => self.step_beside(place, &mut core, &mut follower)?,
            }
        }
        Ok(follower.has_begun)
    }

    fn follower_core(&self, place: usize) -> ClientCore {
        let load = self.scenario.clients;
        let identity = self.clients[place].identity();
        let setup = ClientSetup::new(Arc::clone(&self.configuration), identity, self.now.0);
        let mut setup = setup.expect("the simulator's keys are sound");
        (setup.tuning.retry, setup.tuning.retry_max) = (load.retry, load.retry_max);
        let mut core = ClientCore::new(setup);
        let learners = self.live_learners().union(self.byzantine);
        learners.iter().for_each(|node| core.link_up(node));
        core
    }

    /// Handles the next event. The follower gets the answers that arrive at `place`.
    fn step_beside(
        &mut self,
        place: usize,
        core: &mut ClientCore,
        follower: &mut Follower,
    ) -> Result<(), Violation> {
        let (at, event) = self.queue.pop().expect("an event is due");
        if at > self.now {
            self.ticks_at_once = 0;
        }
        self.advance(at);
        if let ScheduledEvent::Message {
            from: End::Node(from),
            to,
            bytes,
            ..
        } = &event
            && *to == End::Client(place)
            && let Ok(answer @ Message::Answer { .. }) =
                wire::decode(bytes, &self.pool, &self.bounds)
        {
            core.on_message(at, *from, &answer, follower);
            return Ok(());
        }
        self.handle(event)
            .map_err(|finding| self.violation(finding))
    }
}

impl ClientEffects for Follower {
    fn send(&mut self, to: NodeSet, message: &Message<'_>) {
        self.sent.push(ClientMessage::new(to, message, &self.pool));
    }

    fn opened(&mut self, _: SessionHandle, _: u64, _: Result<SessionId, OpenError>) {
        unreachable!("a follower has no session");
    }

    fn done(&mut self, _: SessionHandle, _: u64, _: CallOutcome<'_>) {
        unreachable!("a follower makes no calls");
    }

    fn answered(&mut self, _: u64, outcome: ReadOutcome<'_>) {
        self.has_failed = outcome == ReadOutcome::Unanswered;
        self.has_begun |= !self.has_failed;
    }
}
