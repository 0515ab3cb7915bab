//! What a host does with messages and new links, before its turn ends.

use std::time::{Duration, Instant};

use tracing::debug;
use twostep_net::pool::Body;

use super::client_pauses::{AuthCheck, cost};
use super::effects::Sink;
use super::gating::NOTICE;
use super::ports::Links;
use super::replica_host::Host;
use crate::machine::{Asker, Input, Refusal, To};
use crate::message::{Message, wire};
use crate::node::observe::refused_time::Begun;
use crate::order::messages::is_about_order;
use crate::platform;
use crate::protocol::client_auth::prechecked::Prechecked;
use crate::types::{ClientId, NodeSet, Party, Time};

/// The minimum interval between two transmissions of missed births to one party.
const BIRTHS_EVERY: Duration = Duration::from_millis(100);
/// The node remembers this many parties that got births.
const BIRTH_RECIPIENTS_MAX: usize = 1024;

/// What the host measures while it handles one message.
struct Measured {
    refused_before: u64,
    begun: Begun,
    handling: Option<Instant>,
}

impl Host {
    pub fn on_link_up(&mut self, links: &mut impl Links, now: Time, party: Party) {
        self.step(links, now, Input::Link(party));
        if let Party::Client(client) = party
            && let Some(left) = self.pauses.left(client, now)
        {
            links.pause(client, left);
        }
    }

    /// Handles a raw message that arrived on the link `asker`.
    pub fn on_message(
        &mut self,
        links: &mut impl Links,
        now: Time,
        from: Party,
        asker: Asker,
        bytes: &[u8],
    ) {
        if let Some(node) = from.node().filter(|_| is_about_order(bytes)) {
            let taken = match bytes.strip_prefix(&NOTICE) {
                Some(notice) => self.on_notice(node, notice),
                None => self.outbox.order.on_peer_message(node, bytes),
            };
            if taken.is_none() {
                self.outbox.refuse("wire");
            }
            return;
        }
        self.outbox.asker = asker;
        let (epoch, bytes) = wire::split_epoch(bytes);
        if epoch != wire::short(self.epoch()) && !wire::shows_birth(bytes) {
            return self.on_other_epoch(links, now, from, epoch);
        }
        if let Some(node) = from.node()
            && wire::is_newer(epoch, self.epoch())
        {
            self.step(links, now, Input::Ahead(node));
        }
        let spent = |node| {
            (self.machine.replica()).is_some_and(|replica| replica.has_spent_checks(node, now))
        };
        let costly = wire::shows_signatures(bytes);
        let unread = costly && from.node().is_some_and(spent);
        let measured = self.begin_message(costly && !unread);
        if unread {
            self.outbox.refuse(Refusal::Share.name());
        } else {
            // The message borrows `bytes` and takes its body from the pool; both outlive the step.
            let pool = self.pool.clone();
            match wire::decode(bytes, &pool, &self.bounds) {
                Ok(message) => self.step(links, now, Input::Message { from, message }),
                Err(why) => {
                    debug!("{from} sent a malformed message: {why}");
                    self.outbox.refuse("wire");
                    self.outbox.refused_client = Some(AuthCheck::Skipped);
                }
            }
        }
        self.end_message(&measured, || wire::carries_requests(bytes));
        if let Party::Client(client) = from {
            self.record_waste(client, bytes.len(), wire::is_retry(bytes));
        }
        self.pause_clients(links, now);
    }

    /// Like [`on_message`](Self::on_message), but shares the message's buffer instead of copying
    /// its bundle or body.
    pub(crate) fn on_large_message(
        &mut self,
        links: &mut impl Links,
        now: Time,
        from: Party,
        asker: Asker,
        message: &Body,
    ) {
        self.outbox.asker = asker;
        let configuration = &self.identification.cluster.configuration;
        match Prechecked::share(configuration, &self.bounds, from, message) {
            Some(shared) => self.on_prechecked(links, now, shared),
            None => self.on_message(links, now, from, asker, message),
        }
    }

    /// Handles a message that a lane has checked.
    pub(crate) fn on_prechecked(&mut self, links: &mut impl Links, now: Time, message: Prechecked) {
        let submitted = message.submitted();
        let measured = self.begin_message(false);
        let outbox = &mut self.outbox;
        let machine = self.machine.real().expect("only sockets check ahead");
        machine.take_prechecked(now, message, &mut Sink { now, links, outbox });
        self.settle(links, now);
        self.end_message(&measured, || true);
        if let Some((client, bytes, retry)) = submitted {
            self.record_waste(client, bytes, retry);
        }
        self.pause_clients(links, now);
    }

    /// Handles a message of another epoch. A sender that is behind gets the births that it missed.
    pub(crate) fn on_other_epoch(
        &mut self,
        links: &mut impl Links,
        now: Time,
        from: Party,
        epoch: u16,
    ) {
        let behind = wire::short(self.epoch()).wrapping_sub(epoch) % (1 << 15);
        let recent = |at: &Time| now.since(*at) < BIRTHS_EVERY;
        if behind >= 1 << 14 || self.births_sent_at.get(&from).is_some_and(recent) {
            return;
        }
        if self.births_sent_at.len() >= BIRTH_RECIPIENTS_MAX {
            self.births_sent_at.clear();
        }
        self.births_sent_at.insert(from, now);
        let to = match from {
            Party::Node(node) => To::Nodes(NodeSet::one(node)),
            Party::Client(client) => To::Client(client),
        };
        let since = self.epoch().0.saturating_sub(u32::from(behind));
        for birth in self.epochs.since(since) {
            links.send(to, &Message::Birth(Box::new(birth.clone())));
        }
    }

    /// Records the time that the current message of a client has wasted, if it was refused or a
    /// retry.
    fn record_waste(&mut self, client: ClientId, bytes: usize, retry: bool) {
        let check = if retry {
            Some(AuthCheck::Done)
        } else {
            self.outbox.refused_client
        };
        if let Some(check) = check {
            self.outbox.wasted.push((client, cost(bytes, check)));
        }
    }

    /// Pauses the clients that have wasted too much.
    pub(super) fn pause_clients(&mut self, links: &mut impl Links, now: Time) {
        while let Some((client, cost)) = self.outbox.wasted.pop() {
            if let Some(time) = self.pauses.charge(client, cost, now) {
                links.pause(client, time);
            }
        }
    }

    fn begin_message(&mut self, costly: bool) -> Measured {
        self.outbox.refused_client = None;
        Measured {
            refused_before: self.outbox.refused,
            begun: self.refused.begin(costly),
            handling: self.outbox.stages.is_sampling().then(platform::now),
        }
    }

    fn end_message(&mut self, measured: &Measured, carries_requests: impl FnOnce() -> bool) {
        if self.outbox.refused > measured.refused_before {
            self.refused.end(measured.begun);
        }
        if let Some(handling) = measured.handling {
            let took = platform::since(handling);
            self.outbox.stages.handled(took, carries_requests());
        }
    }
}
