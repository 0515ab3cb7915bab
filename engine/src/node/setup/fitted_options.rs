//! The options of a node after admins have changed the limits of its cluster.
//!
//! Some options must fit the limits. Admins cannot see them, and all nodes may have the same ones.
//! If nodes refused to go on, one change could stop the cluster. So they adapt, and say so.

use tracing::warn;

use super::journal_room;
use super::memory_budget::MemoryBudget;
use super::tunables::{NodeOptions, TUNABLES};
use crate::configuration::Configuration;

impl NodeOptions {
    /// The options that a node uses in an epoch: fitted to its limits, and within the budget.
    pub(crate) fn in_epoch(
        &self,
        configuration: &Configuration,
        memory: MemoryBudget,
    ) -> NodeOptions {
        memory.lower(&self.fitted(configuration), configuration.limits())
    }

    /// The nearest options that fit the limits of an epoch. In the first one, the operator has the
    /// limits in the cluster file, and [`NodeOptions::check`] refuses what does not fit.
    pub(crate) fn fitted(&self, configuration: &Configuration) -> NodeOptions {
        if configuration.epoch().0 == 0 {
            return self.clone();
        }
        let limits = configuration.limits();
        let window = usize::try_from(limits.window).unwrap_or(usize::MAX);
        let body = limits.body_bytes_max as usize;
        NodeOptions {
            in_flight: self.in_flight.min(limits.window),
            waiting_bytes: self.waiting_bytes.max(body),
            log_decrees: self.log_decrees.max(window),
            log_bytes: self.log_bytes.max(body),
            pool_bytes: self.pool_bytes.max(window.saturating_mul(body)),
            journal_quota_bytes: match self.check_quota(limits) {
                Ok(()) => self.journal_quota_bytes,
                Err(_) => journal_room::bytes_max(limits, self.journal_segment_bytes),
            },
            ..self.clone()
        }
    }

    /// Logs the options that do not fit the limits of an epoch, and the chosen ones that the budget lowers.
    pub(crate) fn log_unfit(&self, configuration: &Configuration, memory: MemoryBudget) {
        let (fitted, epoch) = (self.fitted(configuration), configuration.epoch());
        let lowered = self.in_epoch(configuration, memory);
        for tunable in TUNABLES {
            let (key, wanted, used) = (tunable.key, (tunable.show)(self), (tunable.show)(&fitted));
            if wanted != used {
                warn!(
                    "{key} = {wanted} does not fit the limits of epoch {epoch}: this node uses {used}; write that into its config.toml"
                );
            }
            let share = (tunable.show)(&lowered);
            if share != used && wanted != tunable.default_text() {
                warn!(
                    "{key} = {wanted} exceeds its share of the memory budget: this node uses {share}; lower it, or raise memory_bytes"
                );
            }
        }
    }
}
