//! The links of all lanes, as the order loop has them.
//!
//! For a new epoch the order loop sends each lane a command, and the lane marks in its chunk where it obeyed. Before
//! that mark, the lane checked requests by the old rules, and still had links to replaced nodes.
//! Such a node could speak under the number of its successor. So the order loop checks these
//! requests again, and drops the messages of these nodes.

use std::time::Duration;

use twostep_net::{Address, queue};

use super::chunk::Chunk;
use super::lane::LaneEpoch;
use super::lane_sender::LaneSender;
use super::output::{LinkTable, Outputs, Route};
use crate::machine::{Asker, To};
use crate::message::{Message, wire};
use crate::node::host::execution::ExecutionReport;
use crate::node::host::ports::{Links, NextEpoch, Reports};
use crate::node::observe::control::Fault;
use crate::node::observe::refused_time::thread_time;
use crate::node::order::PeerMessage;
use crate::types::{ClientId, Epoch, NodeId, NodeSet, Party};

/// The order loop's ends of the queues of one lane.
pub(super) struct LaneHandle {
    pub chunks: queue::Receiver<Chunk>,
    pub spent: queue::Sender<Chunk>,
    pub sender: LaneSender,
    pub lag: LaneLag,
}

/// How far the chunks of a lane are behind the epoch of the order loop.
#[derive(Debug, Default)]
pub(super) struct LaneLag {
    epochs: u32,
    replaced: NodeSet,
}

impl LaneLag {
    pub fn epochs(&self) -> u32 {
        self.epochs
    }

    /// Whether a message of this party may come from a node that is no member any more.
    pub fn is_replaced(&self, party: Party) -> bool {
        self.epochs > 0
            && party
                .node()
                .is_some_and(|node| self.replaced.contains(node))
    }

    /// The order loop has begun an epoch without the old keys of these nodes.
    pub fn on_epoch(&mut self, replaced: NodeSet) {
        self.epochs += 1;
        self.replaced = self.replaced.union(replaced);
    }

    /// The lane has followed by one epoch.
    pub fn on_entered(&mut self) {
        self.epochs -= 1;
        if self.epochs == 0 {
            self.replaced = NodeSet::EMPTY;
        }
    }
}

pub(super) struct LaneLinks {
    pub lanes: Vec<LaneHandle>,
    pub table: LinkTable,
    outputs: Outputs,
    turns: u64,
    /// Outputs that a lane had no room for.
    dropped: u64,
}

impl LaneLinks {
    pub fn new(lanes: Vec<LaneHandle>, epoch: Epoch) -> LaneLinks {
        let mut outputs = Outputs::default();
        outputs.epoch = epoch;
        LaneLinks {
            table: LinkTable::new(lanes.len()),
            lanes,
            outputs,
            turns: 0,
            dropped: 0,
        }
    }

    pub fn begin_turn(&mut self) {
        self.turns += 1;
        self.senders().for_each(LaneSender::retry);
    }

    /// A link of `lane` to `party` came up or ended.
    pub fn tell_dialling_lane(&mut self, lane: usize, party: Party) {
        let Some(node) = party.node() else {
            return;
        };
        let dialling = usize::from(node.0) % self.lanes.len();
        if lane != dialling {
            let others = self.table.lanes(To::Nodes(NodeSet::one(node))) & !(1 << dialling);
            let sender = &mut self.lanes[dialling].sender;
            sender.set_linked_elsewhere(node, others != 0);
        }
    }

    fn senders(&mut self) -> impl Iterator<Item = &mut LaneSender> {
        self.lanes.iter_mut().map(|lane| &mut lane.sender)
    }
}

impl Links for LaneLinks {
    fn send(&mut self, to: To, message: &Message<'_>) {
        self.outputs
            .push(self.table.lanes(to), Route::All(to), message);
    }

    fn send_to_asker(&mut self, client: ClientId, asker: Asker, message: &Message<'_>) {
        self.outputs
            .push(1 << asker.lane, Route::Asker(client, asker), message);
    }

    fn send_about_order(&mut self, message: PeerMessage) {
        let to = To::Nodes(NodeSet::one(message.to));
        self.outputs
            .push_about_order(self.table.lanes(to), to, &message.head, Some(message.rest));
    }

    fn tell_client(&mut self, client: ClientId, message: &[u8]) {
        let to = To::Client(client);
        self.outputs
            .push_about_order(self.table.lanes(to), to, message, None);
    }

    fn clients(&self) -> Vec<ClientId> {
        self.table.clients().collect()
    }

    fn flush(&mut self) {
        if let Some((output, lanes)) = self.outputs.take() {
            for lane in (0..self.lanes.len()).filter(|lane| lanes & (1 << lane) != 0) {
                let taken = self.lanes[lane].sender.output(&output);
                self.dropped += u64::from(!taken);
            }
        }
    }

    fn pause(&mut self, client: ClientId, time: Duration) {
        self.senders().for_each(|lane| lane.pause(client, time));
    }

    fn refuse_unlisted(&mut self) {
        self.senders().for_each(LaneSender::refuse_unlisted);
    }

    fn enter(&mut self, next: NextEpoch<'_>) {
        // Nodes that leave get the birth before their links close.
        self.flush();
        self.outputs.epoch = next.epoch;
        let lanes = self.lanes.len();
        for (index, lane) in self.lanes.iter_mut().enumerate() {
            lane.lag.on_epoch(next.change.replaced());
            lane.sender.enter(LaneEpoch {
                epoch: wire::short(next.epoch),
                precheck: next.replica.expect("a real machine").precheck(),
                bounds: next.bounds,
                pool: next.pool.clone(),
                links: next.change.of_lane(index, lanes),
            });
        }
    }

    fn redial(&mut self, addresses: &[(NodeId, Address)]) {
        self.senders().for_each(|lane| lane.redial(addresses));
    }

    fn inject(&mut self, fault: Option<&Fault>) -> Result<(), String> {
        let Some(fault) = fault else {
            self.senders().for_each(LaneSender::heal);
            return Ok(());
        };
        if let Some(full) = self.senders().position(|lane| !lane.takes_faults()) {
            return Err(format!(
                "lane {full} has not taken the earlier faults; try again"
            ));
        }
        self.senders().for_each(|lane| lane.fault(fault.clone()));
        Ok(())
    }

    fn ask_reports(&mut self, round: u64) -> Reports {
        self.senders().for_each(|lane| lane.ask_report(round));
        Reports::FromLanes(self.lanes.len())
    }

    fn counters(&self, execution: &ExecutionReport) -> Vec<(String, u64)> {
        let cpu_us = u64::try_from(thread_time().as_micros()).unwrap_or(u64::MAX);
        let counts = [
            ("order.turns", self.turns),
            ("order.cpu_us", cpu_us),
            ("order.outputs_dropped", self.dropped),
            ("execution.cpu_us", execution.cpu_us),
            ("execution.questions_dropped", execution.questions_dropped),
        ];
        counts.map(|(name, count)| (name.to_owned(), count)).into()
    }
}
