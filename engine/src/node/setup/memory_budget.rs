//! Divides `memory_bytes` among the pools, caches and queues of a node.
//! `engine/docs/storage.md` lists the shares.

use twostep_net::__private::pool_within;
use twostep_net::Pool;

use super::tunables::{Durability, NodeOptions};
use crate::configuration::Limits;

/// The defaults of the other options are their shares of this budget.
const USUAL_BYTES: usize = 1 << 30;
/// Below this, the parts that have no share would not fit.
pub(super) const BYTES_MIN: usize = 128 << 20;
/// The node divides its budget by this to get the most decrees of its log. It reads older ones from disk.
const BYTES_PER_OLD_DECREE: usize = 32 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryBudget {
    pub bytes: usize,
    /// Whether the operator has set it. Otherwise it leaves the options alone that the operator has set.
    is_chosen: bool,
}

impl MemoryBudget {
    /// Without a `chosen` budget, half of the container is left for the state and the kernel.
    pub fn new(chosen: Option<u64>, container_limit: Option<u64>) -> MemoryBudget {
        let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let usual = container_limit.map_or(USUAL_BYTES, |limit| {
            size(limit / 2).clamp(BYTES_MIN, USUAL_BYTES)
        });
        let bytes = chosen.map_or(usual, size);
        MemoryBudget {
            bytes,
            is_chosen: chosen.is_some(),
        }
    }

    /// The share of the pieces of history that are on their way to clients.
    pub fn history_bytes(self) -> usize {
        self.bytes / 8
    }

    /// Lowers the options to their shares, but not below what the cluster's limits need.
    pub fn lower(self, options: &NodeOptions, limits: &Limits) -> NodeOptions {
        let (mut options, usual) = (options.clone(), NodeOptions::default());
        let sixteenth = (self.bytes / 16).max(limits.body_bytes_max as usize);
        self.cap(&mut options.waiting_bytes, usual.waiting_bytes, sixteenth);
        self.cap(
            &mut options.state_cache_bytes,
            usual.state_cache_bytes,
            sixteenth,
        );
        // Without a journal, these are the only copies of the order.
        if options.durability == Durability::Sync {
            let window = usize::try_from(limits.window).unwrap_or(usize::MAX);
            let decrees = (self.bytes / BYTES_PER_OLD_DECREE).max(window);
            self.cap(&mut options.log_decrees, usual.log_decrees, decrees);
            self.cap(&mut options.log_bytes, usual.log_bytes, sixteenth);
            self.cap(
                &mut options.stream_bytes,
                usual.stream_bytes,
                self.bytes / 32,
            );
        }
        // A start reads whole segments, before it serves any history.
        let segment = self.history_bytes() as u64;
        self.cap(
            &mut options.journal_segment_bytes,
            usual.journal_segment_bytes,
            segment,
        );
        options
    }

    /// The buffers get half of the budget, and the bodies of a window half of that. If neither the operator
    /// nor a container limits the memory, `pool_bytes` decides, so that admins can raise the limits.
    pub fn pool(self, options: &NodeOptions, limits: &Limits) -> Pool {
        if !self.is_chosen && self.bytes == USUAL_BYTES {
            return pool_within(options.pool_bytes, None);
        }
        let (share, largest) = (
            self.bytes / 4,
            limits.window.saturating_mul(limits.body_bytes_max.into()),
        );
        pool_within(
            options.pool_bytes.min(self.bytes / 2),
            (largest > share as u64).then_some(share),
        )
    }

    fn cap<T: Copy + Ord>(self, option: &mut T, default: T, share: T) {
        if self.is_chosen || *option == default {
            *option = share.min(*option);
        }
    }
}

#[cfg(test)]
mod tests {
    use twostep_net::pool::__private::window_bytes;

    use super::*;

    #[test]
    fn the_default_is_half_of_the_container_within_bounds() {
        let mib =
            |limit: Option<u64>| MemoryBudget::new(None, limit.map(|mib| mib << 20)).bytes >> 20;
        assert_eq!(
            [None, Some(8192), Some(512), Some(100)].map(mib),
            [1024, 1024, 256, 128]
        );
    }

    #[test]
    fn only_a_chosen_budget_lowers_a_chosen_option() {
        let options = NodeOptions {
            log_bytes: 200 << 20,
            ..NodeOptions::default()
        };
        let mib = |budget: MemoryBudget| {
            let lowered = budget.lower(&options, &Limits::default());
            lowered.check(&Limits::default()).unwrap();
            let window = window_bytes(&budget.pool(&lowered, &Limits::default()));
            (
                lowered.log_bytes >> 20,
                lowered.waiting_bytes >> 20,
                window.map(|bytes| bytes >> 20),
            )
        };
        assert_eq!(mib(MemoryBudget::new(None, None)), (200, 64, None));
        assert_eq!(
            mib(MemoryBudget::new(None, Some(512 << 20))),
            (200, 16, Some(64))
        );
        assert_eq!(
            mib(MemoryBudget::new(Some(128 << 20), None)),
            (8, 8, Some(32))
        );
    }
}
