//! What the executor tells the node's gate (`engine/docs/gate.md`).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use twostep_protocol::__private::Usage;

use super::Executor;
use crate::execution::meter::Metered;
use crate::execution::state_machine::StateMachine;
use crate::message::batch::Batch;
use crate::types::Decree;

impl<S: StateMachine> Executor<S> {
    /// Keeps `shared` up to date from now on.
    pub(crate) fn meter_into(&mut self, shared: Arc<Metered>) {
        self.meter.shared = Some(shared);
        self.publish_readings();
    }

    /// Moves what clients have used since the last call to the end of `usages`.
    pub(crate) fn take_usages(&mut self, usages: &mut Vec<Usage>) {
        usages.append(&mut self.meter.usages);
    }

    /// Meters a decree. Its requests must be executed, and the retention table must have seen it.
    pub(super) fn meter_decree(&mut self, decree: Decree, batch: &Batch) {
        if batch.is_empty()
            && decree.0.is_multiple_of(self.limits.checkpoint_every)
            && self.stream().retention().take_snapshot_wish(decree)
        {
            self.schedule.request(decree);
        }
        self.publish_readings();
        // A blockchain marks requests as skipped to hide them from followers, so its notes do not
        // show waste.
        let note = (!self.machine.makes_blocks()).then(|| self.recent.next_note());
        self.meter.count(decree, batch, note);
    }

    pub(super) fn publish_readings(&self) {
        let Some(shared) = &self.meter.shared else {
            return;
        };
        let table = self.stream().retention();
        if table.setting().is_some() {
            shared.wants_snapshot.store(table.wants_snapshot(), Relaxed);
            drop(table);
            shared
                .state_bytes
                .store(self.machine.snapshot_bytes(), Relaxed);
            shared.is_agreed.store(true, Relaxed);
        }
    }
}
