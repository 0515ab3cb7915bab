//! A lane: one loop with links of its own. It receives messages, makes the checks that need no
//! state, and sends the messages of the order loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tracing::{debug, info};
use twostep_net::pool::Pool;
use twostep_net::{Address, LinkDown, LinkId, Net, RemoteEnd, SendOutcome, Service, queue};

use super::chunk::Chunk;
use super::output::{Output, Route};
use crate::machine::To;
use crate::message::wire::{self, Bounds};
use crate::node::host::effects::ClientLinks;
use crate::node::host::faults::set_fault;
use crate::node::host::link_change::{LinkChange, redial};
use crate::node::host::replica_host::LineLimit;
use crate::node::host::report::LinksReport;
use crate::node::observe::control::Fault;
use crate::node::observe::refused_time::thread_time;
use crate::protocol::client_auth::prechecked::{Horizon, Precheck};
use crate::types::{ClientId, Decree, NodeId, NodeSet, Party, Regency};

#[derive(Debug)]
pub(super) enum LaneCommand {
    /// Send the messages that are for links of this lane.
    Output(Arc<Output>),
    /// Read nothing of a client for this long.
    Pause(ClientId, Duration),
    /// Close a link: the same node has a newer one at another lane.
    Close(LinkId),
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
    pub stopping: Arc<AtomicBool>,
    pub refusal_lines: LineLimit,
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
        let chunk = &mut self.state.chunk;
        let (epoch, message) = wire::split_epoch(bytes);
        if wire::carries_requests(message)
            && epoch == self.epoch
            && let Ok(message) = wire::decode(message, &self.pool, &self.bounds)
            && let Some(found) = self.precheck.check(self.horizon.get(), from, &message)
        {
            chunk.push_prechecked(found);
            self.state.prechecked += 1;
        } else {
            chunk.push_bytes(link, from, bytes);
        }
        if self.state.chunk.is_full() && !self.state.stalled {
            self.hand_over();
        }
    }

    /// Hands the chunk to the order loop, if it has room.
    pub fn hand_over(&mut self) {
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
        (self.epoch, self.precheck) = (next.epoch, next.precheck);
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
    fn message(&mut self, _net: &mut Net, link: LinkId, from: Party, bytes: &[u8]) {
        self.take(link, from, bytes);
    }

    fn link_up(&mut self, _net: &mut Net, link: LinkId, party: Party) {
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
        state.chunk.push_up(link, party);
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
        while let Some(command) = self.from_order.receive() {
            match command {
                LaneCommand::Output(output) => self.send(net, &output),
                LaneCommand::Pause(client, time) => {
                    for link in self.state.clients.of(client) {
                        net.pause(*link, time);
                    }
                }
                LaneCommand::Close(link) => net.close(link),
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
