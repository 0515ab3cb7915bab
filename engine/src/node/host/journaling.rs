//! What the host of a replica does with its journal in each turn.

use std::time::Instant;

use tracing::{info, warn};
use twostep_net::Net;

use super::effects::Links;
use super::replica_host::{Execution, ReplicaHost};
use crate::journal::Recorder;
use crate::machine::{Input, JournalState};

impl ReplicaHost {
    /// Tells the replica which records are durable and how the journal is. Returns whether anything
    /// was new.
    pub fn poll_journal(
        &mut self,
        links: &mut impl Links,
        execution: &mut impl Execution,
        now: Instant,
    ) -> bool {
        let Some(recorder) = &mut self.outbox.recorder else {
            return false;
        };
        if let Some(net) = links.own_loop() {
            recorder.collect(net);
        }
        let (stored, changed) = (recorder.stored(), recorder.changed());
        let time = self.time(now);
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
            self.step(links, execution, time, Input::Journal(state));
        }
        if let Some(seq) = stored {
            self.step(links, execution, time, Input::Stored(seq));
        }
        stored.is_some() || changed.is_some()
    }

    /// Passes the records of this turn to the journal.
    pub fn flush_journal(&mut self, links: &mut impl Links) {
        if let Some(recorder) = &mut self.outbox.recorder {
            let replica = self.machine.replica();
            recorder.prune(replica.prunable());
            recorder.hand_over();
            recorder.hurry(replica.awaited_record());
            if let Some(net) = links.own_loop() {
                recorder.submit(net);
            }
        }
    }

    /// Writes the last records, and closes the journal. `net`: the loop on which the replica runs.
    pub fn close_journal(&mut self, net: Option<&mut Net>) {
        if let Some((mut recorder, net)) = self.outbox.recorder.take().zip(net) {
            recorder.leave_ring(net);
        }
    }

    /// Whether the journal has room for the records of further messages.
    pub fn takes_messages(&self) -> bool {
        let recorder = self.outbox.recorder.as_ref();
        recorder.is_none_or(Recorder::takes_more)
    }
}
