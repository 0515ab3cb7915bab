//! What the host of a replica does with its journal in each turn.

use std::sync::atomic::Ordering;

use tracing::{info, warn};

use super::ports::Links;
use super::replica_host::Host;
use crate::machine::{Input, JournalState};
use crate::protocol::Replica;
use crate::types::{Decree, Time};

impl Host {
    /// Tells the replica which records are durable, and whether the journal's state has changed.
    pub(super) fn poll_journal(&mut self, links: &mut impl Links, now: Time) {
        let Some(recorder) = &mut self.outbox.recorder else {
            return;
        };
        if let Some(net) = links.own_loop() {
            recorder.collect(net);
        }
        recorder.counts_as_full = self.outbox.order.is_overflowing.load(Ordering::Relaxed);
        let stored = recorder.stored();
        let changed = recorder.changed();
        if let Some(state) = changed {
            match state {
                JournalState::Ok => info!("the journal keeps up again"),
                JournalState::Slow => warn!("the journal is slow"),
                JournalState::Full | JournalState::Failed => warn!(
                    "the journal is {}: this node promises nothing until that is over",
                    if state == JournalState::Full {
                        "full"
                    } else {
                        "failing"
                    }
                ),
            }
            self.step(links, now, Input::Journal(state));
        }
        if let Some(seq) = stored {
            self.step(links, now, Input::Stored(seq));
        }
    }

    /// Passes the records of this turn to the journal.
    pub(super) fn flush_journal(&mut self, links: &mut impl Links) {
        if let Some(recorder) = &mut self.outbox.recorder {
            let replica = self.machine.replica();
            let order = &self.outbox.order;
            let me = &self.identification;
            let mut prunable = replica.map_or(Decree::NONE, Replica::prunable);
            if me.cluster.configuration.learners().contains(me.node) {
                prunable = prunable.min(order.saved());
            }
            recorder.prune(prunable);
            order.on_low(replica.map_or(Decree::NONE, |replica| replica.horizon().low));
            if order.take_segment_request() {
                recorder.wake();
            }
            recorder.hand_over();
            recorder.hurry(replica.map_or(self.outbox.recorded, Replica::awaited_record));
            if let Some(net) = links.own_loop() {
                recorder.submit(net);
            }
        }
    }

    /// Writes the last records, and closes the journal.
    pub(super) fn close_journal(&mut self, links: &mut impl Links) {
        if let Some((mut recorder, net)) = self.outbox.recorder.take().zip(links.own_loop()) {
            recorder.leave_ring(net);
        }
    }

    /// Whether the loop reads further messages. It waits for a journal that is only slow. On a full disk,
    /// waiting may not help: the messages tell the node what it may delete.
    pub fn takes_messages(&self) -> bool {
        let recorder = self.outbox.recorder.as_ref();
        recorder.is_none_or(|it| it.takes_more() || it.takes_more_without_bodies())
    }
}
