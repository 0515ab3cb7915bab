//! The events of a world, ordered by time. Events of the same time keep the order in which they
//! were scheduled.

use std::collections::BTreeMap;

use twostep_engine::execution::state_machine::ChunkSource;
use twostep_engine::machine::Question;
use twostep_engine::message::SnapshotCertificate;
use twostep_engine::types::{NodeId, RecordSeq, Time};
use twostep_net::pool::Body;

use crate::network::End;
use crate::scale::model::Volume;
use crate::scenario::Slips;

#[derive(Default)]
pub(super) struct Queue {
    /// By their times and numbers. Boxes are cheaper to move within the tree.
    events: BTreeMap<(Time, u64), Box<ScheduledEvent>>,
    count: u64,
}

impl Queue {
    pub(super) fn push(&mut self, at: Time, event: ScheduledEvent) {
        self.count += 1;
        self.events.insert((at, self.count), Box::new(event));
    }

    pub(super) fn pop(&mut self) -> Option<(Time, ScheduledEvent)> {
        let ((at, _), event) = self.events.pop_first()?;
        Some((at, *event))
    }

    pub(super) fn next_at(&self) -> Option<Time> {
        self.events.keys().next().map(|(at, _)| *at)
    }
}

pub(super) enum ScheduledEvent {
    /// A message arrives. `runs` are those of its sender and receiver when it was sent. A restart
    /// of either one breaks the link and loses the messages in flight.
    Message {
        from: End,
        to: End,
        runs: (u32, u32),
        /// That of its sender.
        epoch: usize,
        volume: Volume,
        bytes: Body,
    },
    /// Void if the node has stopped since `run`, or is in another epoch.
    Node {
        node: NodeId,
        run: (u32, usize),
        event: NodeEvent,
    },
    ClientTurn(usize),
    Restart(NodeId),
    /// The next clock slips.
    Slip(Slips),
    /// The clock of this node is repaired.
    Repair(NodeId, Slips),
    /// A stuck journal of this run stores records again.
    JournalRecovers {
        node: NodeId,
        run: (u32, usize),
    },
}

pub(super) enum NodeEvent {
    /// The node's core has read a message.
    Received(End, Body),
    Tick,
    /// The records up to this one are durable.
    Stored(RecordSeq),
    Execute,
    Question(Question),
    SnapshotWork,
    Install(Box<SnapshotCertificate>, Box<dyn ChunkSource + Send>),
}
