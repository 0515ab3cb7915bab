//! How the lanes follow the order loop into the next epoch.
//!
//! The order loop sends each lane a command, and the lane marks in its chunk where it obeyed. Before
//! that mark, the lane checked requests by the old rules, and still had links to replaced nodes.
//! Such a node could speak under the number of its successor. So the order loop checks these
//! requests again, and drops the messages of these nodes.

use twostep_net::{Address, queue};

use super::chunk::Chunk;
use super::lane::LaneEpoch;
use super::lane_sender::LaneSender;
use super::output::{LinkTable, Outputs};
use crate::machine::{Asker, To};
use crate::message::{Message, wire};
use crate::node::host::effects::Links;
use crate::node::host::link_change::LinkChange;
use crate::node::host::replica_host::ReplicaHost;
use crate::node::host::succession::EpochLinks;
use crate::types::{ClientId, NodeId, NodeSet, Party};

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

/// The links of all lanes, at the end of a turn of the order loop.
pub(super) struct LaneLinks<'a> {
    pub lanes: &'a mut [LaneHandle],
    pub table: &'a LinkTable,
    pub outputs: &'a mut Outputs,
    /// Counts the outputs that a lane had no room for.
    pub dropped: &'a mut u64,
}

impl LaneLinks<'_> {
    /// Gives the messages so far to the lanes.
    pub fn flush(&mut self) {
        if let Some((output, lanes)) = self.outputs.take() {
            for lane in (0..self.lanes.len()).filter(|lane| lanes & (1 << lane) != 0) {
                let taken = self.lanes[lane].sender.output(&output);
                *self.dropped += u64::from(!taken);
            }
        }
    }
}

impl Links for LaneLinks<'_> {
    fn send(&mut self, to: To, message: &Message<'_>) {
        self.outputs.router(self.table).send(to, message);
    }

    fn send_to_asker(&mut self, client: ClientId, asker: Asker, message: &Message<'_>) {
        let mut router = self.outputs.router(self.table);
        router.send_to_asker(client, asker, message);
    }
}

impl EpochLinks for LaneLinks<'_> {
    fn clients(&self) -> Vec<ClientId> {
        self.table.clients().collect()
    }

    fn redial(&mut self, addresses: &[(NodeId, Address)]) {
        for lane in &mut *self.lanes {
            lane.sender.redial(addresses);
        }
    }

    fn enter(&mut self, change: LinkChange, host: &ReplicaHost) {
        // Nodes that leave get the birth before their links close.
        self.flush();
        self.outputs.epoch = host.epoch();
        let lanes = self.lanes.len();
        for (index, lane) in self.lanes.iter_mut().enumerate() {
            lane.lag.on_epoch(change.replaced());
            lane.sender.enter(LaneEpoch {
                epoch: wire::short(host.epoch()),
                precheck: host.machine.replica().precheck(),
                bounds: host.bounds,
                pool: host.pool.clone(),
                links: change.of_lane(index, lanes),
            });
        }
    }
}
