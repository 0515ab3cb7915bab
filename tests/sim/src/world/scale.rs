//! What a world with a [`ScaleModel`] adds: the queues of processors, and messages that stand for
//! those of several clients.

use std::time::Duration;

use twostep_engine::types::{NodeId, Time};
use twostep_net::pool::Body;

use super::World;
use super::queue::NodeEvent;
use crate::network::End;
use crate::scale_model::{ClientPart, ScaleModel, Volume};

impl World<'_> {
    /// How long a node's core has worked.
    pub fn worked(&self, node: NodeId) -> Duration {
        self.nodes[node].worked
    }

    /// The core of a node works, after all that waits for it. Returns when it is done.
    fn work(&mut self, node: NodeId, cost: impl FnOnce(&ScaleModel) -> u64) -> Time {
        let Some(scale) = &self.scenario.scale else {
            return self.now;
        };
        let lasting = Duration::from_nanos(cost(scale));
        let host = &mut self.nodes[node];
        host.worked += lasting;
        host.busy_until = host.busy_until.max(self.now) + lasting;
        host.busy_until
    }

    /// A message has arrived, and waits for the core.
    pub(super) fn receive(
        &mut self,
        from: End,
        node: NodeId,
        volume: Volume,
        (epoch, bytes): (usize, Body),
    ) {
        let done = self.work(node, |scale| scale.costs.of(volume));
        self.schedule(node, done, NodeEvent::Received(from, epoch, bytes));
    }

    /// When a turn ends that begins now. It takes everything that waits for the core, and the
    /// answers to the node's own questions.
    pub(super) fn turn_ends(&self, node: NodeId) -> Time {
        let turn_ends = Time(self.now.0 + self.scenario.turn_ns);
        let busy_until = self.nodes[node].busy_until;
        match self.scenario.scale {
            Some(_) => turn_ends.max(Time(busy_until.0 + 1)),
            None => turn_ends.max(busy_until),
        }
    }

    /// When the core has executed the next decree.
    pub(super) fn executed_at(&mut self, node: NodeId) -> Time {
        let next = self.nodes[node].backlog.front();
        let requests = next.map_or(0, |requests| u64::from(*requests));
        self.work(node, |scale| {
            requests * scale.weight as u64 * scale.costs.request
        })
    }

    pub(super) fn check_signatures(&mut self, node: NodeId, signatures: usize) {
        self.work(node, |scale| scale.costs.signature * signatures as u64);
    }

    pub(super) fn volume(&self, from: End, to: End, len: usize, part: ClientPart) -> Volume {
        let of_client = matches!(from, End::Client(_)) || matches!(to, End::Client(_));
        let part = if of_client { ClientPart::All } else { part };
        Volume::new(len, part, self.weight())
    }

    /// When the copies of a message arrive, after the core and the link of its sender.
    pub(super) fn arrivals(
        &mut self,
        from: End,
        to: End,
        volume: Volume,
    ) -> impl Iterator<Item = Time> + use<> {
        let sent_at = match from {
            End::Node(node) => self.work(node, |scale| scale.costs.of(volume)),
            End::Client(_) => self.now,
        };
        let sent_at = sent_at.max(self.ready_at(from));
        self.network.arrivals(sent_at, from, to, volume.bytes)
    }

    fn weight(&self) -> usize {
        self.scenario.scale.map_or(1, |scale| scale.weight)
    }
}
