//! Writes a line to the log for each change of the cluster that this learner executes.

use tracing::info;

use crate::execution::recent::SharedDecrees;

/// The position of the last entry of the history that is in the log, or that came before the start.
pub(super) struct ChangeLog(u64);

impl ChangeLog {
    pub fn new(tables: &SharedDecrees) -> ChangeLog {
        ChangeLog(tables.history().newest())
    }

    pub fn catch_up(&mut self, tables: &SharedDecrees) {
        let new = Vec::from_iter(tables.history().after(self.0).cloned());
        for entry in new {
            self.0 = entry.position;
            let changes = entry.changes().join("; ");
            info!(
                "change in decree {}, {}: {changes}",
                entry.decree,
                entry.authors()
            );
        }
    }
}
