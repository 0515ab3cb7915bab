//! A lane: one loop with links of its own. It receives messages, makes the checks that need no
//! state, and sends the messages of the order loop.
//!
//! All proposals come over the one link to the leader. So its lane passes large ones to the other
//! lanes, in turn by decree, and checks one itself only if they all have work waiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tracing::{debug, info};
use twostep_net::__private::{LinkOrigin, refuse_unlisted, set_linked_elsewhere};
use twostep_net::pool::{Body, Pool};
use twostep_net::{Address, LinkDown, LinkId, Net, RemoteEnd, SendOutcome, Service, WakeUp, queue};
use twostep_protocol::__private::{check_together, collecting};

use super::chunk::Chunk;
use super::output::{Output, Route};
use crate::machine::To;
use crate::message::wire::{self, Bounds};
use crate::node::links::client_links::ClientLinks;
use crate::node::links::faults::set_fault;
use crate::node::links::line_limit::LineLimit;
use crate::node::links::link_change::{LinkChange, redial};
use crate::node::links::report::LinksReport;
use crate::node::observe::control::Fault;
use crate::node::observe::refused_time::thread_time;
use crate::node::order::OrderPort;
use crate::protocol::client_auth::prechecked::{Horizon, Precheck, Prechecked};
use crate::types::{ClientId, Decree, NodeId, NodeSet, Party, Regency};

#[derive(Debug)]
pub(super) enum LaneCommand {
    /// Send the messages that are for links of this lane.
    Output(Arc<Output>),
    /// Read nothing of a client for this long.
    Pause(ClientId, Duration),
    /// Close a link: the same node has one at another lane, which stays.
    Close(LinkId),
    /// End the links of the clients that are no longer listed.
    RefuseUnlisted,
    /// Whether another lane has a link to a node that this lane dials.
    LinkedElsewhere(NodeId, bool),
    /// Report what the links have done, for this round.
    Report(u64),
    Fault(Fault),
    Heal,
    /// Dial the nodes at these addresses.
    Redial(Vec<(NodeId, Address)>),
    /// Go on in the next epoch.
    Enter(Box<LaneEpoch>),
}

/// What a lane needs of the next epoch.
#[derive(Debug)]
pub(super) struct LaneEpoch {
    pub epoch: u16,
    pub precheck: Precheck,
    pub bounds: Bounds,
    pub pool: Pool,
    pub links: LinkChange,
}

/// How far the order has come, for all lanes to read. A lane may read the two numbers at different
/// moments; [`crate::protocol::client_auth::prechecked`] says why that does no harm.
#[derive(Debug, Default)]
pub(super) struct SharedHorizon {
    regency: AtomicU64,
    low: AtomicU64,
}

impl SharedHorizon {
    pub fn publish(&self, horizon: Horizon) {
        self.regency.store(horizon.regency.0, Ordering::Relaxed);
        self.low.store(horizon.low.0, Ordering::Relaxed);
    }

    fn get(&self) -> Horizon {
        Horizon {
            regency: Regency(self.regency.load(Ordering::Relaxed)),
            low: Decree(self.low.load(Ordering::Relaxed)),
        }
    }
}

/// A proposal that another lane has received, and this one shall check.
#[derive(Debug)]
pub(super) struct PassedProposal {
    from: Party,
    message: Body,
}

/// Serves the links of one lane.
pub(super) struct Lane {
    pub index: usize,
    /// The number of the present epoch in its messages.
    pub epoch: u16,
    pub precheck: Precheck,
    pub bounds: Bounds,
    pub pool: Pool,
    pub horizon: Arc<SharedHorizon>,
    pub to_order: queue::Sender<Chunk>,
    /// Chunks that the order loop gives back.
    pub spent: queue::Receiver<Chunk>,
    pub from_order: queue::Receiver<LaneCommand>,
    pub passed: queue::Receiver<PassedProposal>,
    /// The queues into the other lanes.
    pub others: Vec<queue::Sender<PassedProposal>>,
    pub waker: WakeUp,
    pub stopping: Arc<AtomicBool>,
    pub refusal_lines: LineLimit,
    pub followers: OrderPort,
    pub state: LaneState,
}

/// The part of a lane that starts empty.
#[derive(Default)]
pub(super) struct LaneState {
    chunk: Chunk,
    /// The nodes that it has a link to.
    nodes: NodeSet,
    clients: ClientLinks,
    /// The order loop had no room for the chunk: the lane reads nothing until it has.
    stalled: bool,
    stalls: u64,
    chunks: u64,
    prechecked: u64,
}

#[cfg(test)]
impl LaneState {
    /// How many messages the lane has checked.
    pub fn prechecked(&self) -> u64 {
        self.prechecked
    }
}

impl Lane {
    /// Checks a message and adds it to the chunk.
    pub fn take(&mut self, link: LinkId, from: Party, bytes: &[u8]) {
        let (epoch, message) = wire::split_epoch(bytes);
        let is_worth = wire::carries_requests(message) && epoch == self.epoch;
        let message = is_worth.then(|| wire::decode(message, &self.pool, &self.bounds).ok());
        let check = |message| self.precheck.check(self.horizon.get(), from, &message);
        let found = message.flatten().and_then(check);
        self.push(found, link, from, bytes);
    }

    /// The same for a message with a buffer of its own.
    fn take_large(&mut self, link: LinkId, from: Party, message: &Body) {
        let found = self
            .precheck
            .check_shared(self.horizon.get(), &self.bounds, from, message);
        self.push(found, link, from, message);
    }

    fn push(&mut self, found: Option<Prechecked>, link: LinkId, from: Party, bytes: &[u8]) {
        self.state.prechecked += u64::from(found.is_some());
        match found {
            Some(found) => self.state.chunk.push_prechecked(found),
            None => self.state.chunk.push_bytes(link, from, bytes),
        }
        if self.state.chunk.is_full() && !self.state.stalled {
            self.hand_over();
        }
    }

    /// Passes a proposal of this epoch to another lane. Returns false if none has room.
    fn pass_on(&self, from: Party, message: &Body) -> bool {
        let (epoch, bytes) = wire::split_epoch(message);
        let decree = wire::proposed_decree(bytes).filter(|_| epoch == self.epoch);
        let Some(decree) = decree.filter(|_| from.node().is_some()) else {
            return false;
        };
        let first = decree.0.checked_rem(self.others.len() as u64).unwrap_or(0);
        let (before, behind) = self
            .others
            .split_at(usize::try_from(first).expect("a lane"));
        behind.iter().chain(before).any(|lane| {
            let message = message.clone();
            lane.send(PassedProposal { from, message }).is_ok()
        })
    }

    /// Checks one proposal of another lane, so that the links of this one wait for no more.
    fn check_passed(&mut self) {
        if !self.state.stalled
            && let Some(PassedProposal { from, message }) = self.passed.receive()
        {
            self.take_large(LinkId::NONE, from, &message);
            self.hand_over();
            if !self.passed.is_empty() {
                self.waker.wake();
            }
        }
    }

    fn check_bundles(&mut self) {
        check_together(
            &self.precheck,
            self.horizon.get(),
            self.state.chunk.prechecked(),
        );
    }

    /// Hands the chunk to the order loop, if it has room.
    pub fn hand_over(&mut self) {
        self.check_bundles();
        let state = &mut self.state;
        let was_stalled = std::mem::take(&mut state.stalled);
        if state.chunk.is_empty() {
            return;
        }
        let next = self.spent.receive().unwrap_or_default();
        match self
            .to_order
            .send(std::mem::replace(&mut state.chunk, next))
        {
            Ok(()) => state.chunks += 1,
            Err(queue::SendError::Full(chunk)) => {
                state.chunk = chunk;
                state.stalls += u64::from(!was_stalled);
                state.stalled = true;
            }
            // The node is ending.
            Err(queue::SendError::Closed(_)) => {}
        }
    }

    pub fn send_report(&mut self, round: u64, report: LinksReport) {
        self.state.chunk.push_report(round, report);
        self.hand_over();
    }

    fn enter(&mut self, net: &mut Net, next: LaneEpoch) {
        next.links.apply(net);
        net.use_pool(next.pool.clone());
        self.check_bundles();
        self.epoch = next.epoch;
        self.precheck = collecting(next.precheck);
        (self.bounds, self.pool) = (next.bounds, next.pool);
        self.state.chunk.push_entered();
    }

    fn send(&self, net: &mut Net, output: &Output) {
        for (to, message) in output.messages() {
            match to {
                Route::Asker(client, asker) => {
                    let link = self.state.clients.of_asker(client, asker);
                    if let Some(link) = link.filter(|_| asker.lane == self.index) {
                        let _: SendOutcome = message.send(net, link);
                    }
                }
                Route::All(To::Nodes(nodes)) => {
                    for node in nodes.minus(nodes.minus(self.state.nodes)).iter() {
                        if let Some(link) = net.link_to(node) {
                            let _: SendOutcome = message.send(net, link);
                        }
                    }
                }
                Route::All(To::Client(client)) => {
                    for link in self.state.clients.of(client) {
                        let _: SendOutcome = message.send(net, *link);
                    }
                }
            }
        }
    }

    fn report(&self, net: &Net) -> LinksReport {
        let mut report = LinksReport::of(net, self.state.clients.len());
        let cpu_us = u64::try_from(thread_time().as_micros()).unwrap_or(u64::MAX);
        let LaneState {
            stalls,
            chunks,
            prechecked,
            ..
        } = self.state;
        let counts = [
            ("turns", net.counters().turns),
            ("chunks", chunks),
            ("prechecked", prechecked),
            ("stalls", stalls),
            ("cpu_us", cpu_us),
        ];
        let index = self.index;
        let named = counts.map(|(name, count)| (format!("lane{index}.{name}"), count));
        report.lanes.extend(named);
        report
    }
}

impl Service for Lane {
    fn message(&mut self, net: &mut Net, link: LinkId, from: Party, bytes: &[u8]) {
        if !self.followers.takes(net, link, from, bytes) {
            self.take(link, from, bytes);
        }
    }

    fn large_message(&mut self, net: &mut Net, link: LinkId, from: Party, message: &Body) {
        if !self.followers.takes(net, link, from, message) && !self.pass_on(from, message) {
            self.take_large(link, from, message);
        }
    }

    fn link_up(&mut self, net: &mut Net, link: LinkId, party: Party) {
        let state = &mut self.state;
        match party {
            Party::Node(node) => {
                info!("link to node {node} is up, at lane {}", self.index);
                state.nodes.insert(node);
            }
            Party::Client(client) => {
                debug!("link to client {client} is up, at lane {}", self.index);
                state.clients.add(client, link);
            }
        }
        let origin = party.node().and_then(|_| LinkOrigin::of(net, link));
        state.chunk.push_up(link, party, origin);
    }

    fn link_down(&mut self, net: &mut Net, link: LinkId, end: RemoteEnd, why: &LinkDown) {
        let state = &mut self.state;
        match end {
            RemoteEnd::Proved(Party::Node(node)) => {
                if net.link_to(node).is_none() {
                    state.nodes.remove(node);
                }
                state.chunk.push_down(link, Party::Node(node));
            }
            RemoteEnd::Proved(Party::Client(client)) if state.clients.remove(client, link) => {
                state.chunk.push_down(link, Party::Client(client));
            }
            _ => {}
        }
        self.refusal_lines.log_down(net.now(), end, why);
    }

    fn turn(&mut self, net: &mut Net, _now: Instant) {
        self.hand_over();
        self.check_passed();
        self.followers.send_answers(net);
        while let Some(command) = self.from_order.receive() {
            match command {
                LaneCommand::Output(output) => self.send(net, &output),
                LaneCommand::Pause(client, time) => {
                    for link in self.state.clients.of(client) {
                        net.pause(*link, time);
                    }
                }
                LaneCommand::Close(link) => net.close(link),
                LaneCommand::RefuseUnlisted => refuse_unlisted(net),
                LaneCommand::LinkedElsewhere(node, is_linked) => {
                    set_linked_elsewhere(net, node, is_linked);
                }
                LaneCommand::Report(round) => {
                    let report = self.report(net);
                    self.send_report(round, report);
                }
                LaneCommand::Fault(fault) => set_fault(net, &fault),
                LaneCommand::Redial(addresses) => redial(net, &addresses),
                LaneCommand::Heal => net.faults().clear(),
                LaneCommand::Enter(next) => self.enter(net, *next),
            }
        }
    }

    fn takes_messages(&self) -> bool {
        !self.state.stalled
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn stopping(&self) -> bool {
        // A node that leaves the cluster still shows the birth to its clients.
        self.stopping.load(Ordering::Acquire) && self.from_order.is_empty()
    }
}
