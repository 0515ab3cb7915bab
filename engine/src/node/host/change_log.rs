//! Writes a line to the log for each change of the cluster that this learner executes.

use tracing::info;

use crate::execution::recent::SharedDecrees;

pub(super) struct ChangeLog {
    tables: SharedDecrees,
    /// The position of the last entry of the history that is in the log, or that came before the start.
    logged: u64,
}

impl ChangeLog {
    pub fn new(tables: &SharedDecrees) -> ChangeLog {
        ChangeLog {
            tables: tables.clone(),
            logged: tables.history().newest(),
        }
    }

    pub fn catch_up(&mut self) {
        let new = Vec::from_iter(self.tables.history().after(self.logged).cloned());
        for entry in new {
            self.logged = entry.position;
            let changes = entry.changes().join("; ");
            info!(
                "change in decree {}, {}: {changes}",
                entry.decree,
                entry.authors()
            );
        }
    }
}
