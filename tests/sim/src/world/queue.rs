//! The events of a world, ordered by time. Events of the same time keep the order in which they
//! were scheduled.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use twostep_engine::types::{ClientId, NodeId, Time};
use twostep_net::pool::Body;

use crate::connections::Path;
use crate::network::End;
use crate::scale_model::Volume;
use crate::scenario::Slips;

/// The bits of a key that hold the slot. Above them is the number of the event, then its time.
const SLOT_BITS: u32 = 26;

#[derive(Default)]
pub(super) struct Queue {
    /// One number for each event, so that the heap compares and moves little.
    keys: BinaryHeap<Reverse<u128>>,
    slots: Vec<Option<ScheduledEvent>>,
    free: Vec<usize>,
    count: u64,
}

impl Queue {
    pub(super) fn push(&mut self, at: Time, event: ScheduledEvent) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(event);
        self.count += 1;
        let fits = slot >> SLOT_BITS == 0 && self.count >> (64 - SLOT_BITS) == 0;
        assert!(fits, "too many events");
        let low = self.count << SLOT_BITS | slot as u64;
        self.keys
            .push(Reverse(u128::from(at.0) << 64 | u128::from(low)));
    }

    pub(super) fn pop(&mut self) -> Option<(Time, ScheduledEvent)> {
        let Reverse(key) = self.keys.pop()?;
        let slot = (key & ((1 << SLOT_BITS) - 1)) as usize;
        self.free.push(slot);
        Some((time_of(key), self.slots[slot].take()?))
    }

    pub(super) fn next_at(&self) -> Option<Time> {
        self.keys.peek().map(|key| time_of(key.0))
    }
}

fn time_of(key: u128) -> Time {
    Time((key >> 64) as u64)
}

#[derive(Clone)]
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
    /// Void if the node has stopped since `run`.
    Node {
        node: NodeId,
        run: u32,
        event: NodeEvent,
    },
    /// A connection may send its next piece.
    Transmit(Path),
    ClientTurn(usize),
    Restart(NodeId),
    /// The next clock slips.
    Slip(Slips),
    /// The clock of this node is repaired.
    Repair(NodeId, Slips),
    /// A stuck journal of this run stores records again.
    JournalRecovers {
        node: NodeId,
        run: u32,
    },
}

#[derive(Clone)]
pub(super) enum NodeEvent {
    /// The node's core has read a message of this epoch.
    Received(End, usize, Body),
    /// A message about the order arrives from this node.
    AboutOrder(NodeId, Vec<u8>),
    /// A message of this epoch arrives from keys that no process of the world uses for it.
    FromKeys(ClientId, usize, Body),
    Begin,
    Tick,
    /// A turn of the background task with this number.
    Task(usize),
}
