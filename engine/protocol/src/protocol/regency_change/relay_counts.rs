//! How many bundles of each client this node relays at once.
//!
//! Each relay makes the other proposers check a signature, so a client that retries without a pause
//! would use up the time of all of them through each of them. Bundles beyond the bound still reach
//! the leader: it gets all that wait each T0 (protocol.md section 4, "No censorship").

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{ClientId, NodeSet, Time};

/// The most bundles of one client that are relayed at once in each period.
const RELAYS_MAX: u32 = 16;
/// The same for relays to the leader alone. The time of a retry counts only from its relay.
const TO_LEADER_MAX: u32 = 128;

/// Only listed clients get an entry.
#[derive(Debug, Default)]
pub(super) struct RelayCounts {
    counts: BTreeMap<ClientId, u32>,
    since: Time,
}

impl RelayCounts {
    /// Who hears of one more bundle of a client at once. A new period begins after `period`.
    pub fn receivers(
        &mut self,
        client: ClientId,
        [all, leader]: [NodeSet; 2],
        now: Time,
        period: Duration,
    ) -> NodeSet {
        if now.since(self.since) >= period {
            self.counts.clear();
            self.since = now;
        }
        let count = self.counts.entry(client).or_default();
        *count += 1;
        if *count <= RELAYS_MAX {
            all
        } else if *count <= TO_LEADER_MAX {
            leader
        } else {
            NodeSet::EMPTY
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::NodeId;

    #[test]
    fn a_client_uses_up_its_own_relays_only_and_gets_new_ones() {
        let (greedy, bob) = (ClientId([1; 16]), ClientId([2; 16]));
        let (mut counts, period) = (RelayCounts::default(), Duration::from_millis(500));
        let mut relayed = |client, now| {
            let sets = [0..4, 0..1].map(|nodes| nodes.map(NodeId).collect());
            let tries = (0..1000).map(|_| counts.receivers(client, sets, now, period).len());
            tries.sum::<usize>()
        };
        let max = (RELAYS_MAX * 3 + TO_LEADER_MAX) as usize;
        assert_eq!(relayed(greedy, Time(0)), max);
        assert_eq!(relayed(bob, Time(1)), max);
        assert_eq!(relayed(greedy, Time(1)), 0);
        assert_eq!(relayed(greedy, Time(0) + period), max);
    }
}
