//! Notices when many small bundles keep the leader's processor busy, and asks the clients for fewer.
//!
//! Each bundle costs each node a signature check and a reply. A client cannot tell such a queue from a
//! long route, on which it should send more often. The leader can: its loop hardly sleeps.

use std::time::Duration;

use crate::types::Time;

/// It judges periods of this length.
const PERIOD: Duration = Duration::from_millis(100);
/// It repeats the notice this often. Clients obey one for twice as long.
const REPEAT_EVERY: Duration = Duration::from_secs(1);
/// With fewer bundles in a period, bytes keep the loop busy, and larger bundles would not help.
const BUNDLES_MIN: u64 = 100;
/// The gap is this many times what a decree takes beyond its route. So most clients wait for their answer.
const GAP_FACTOR: u32 = 4;

#[derive(Debug, Default)]
pub(crate) struct CrowdWatch {
    period: Period,
    /// What the loop had wanted of a processor when the period began. None if nobody has looked.
    demand: Option<Duration>,
    told_at: Option<Time>,
}

#[derive(Debug, Default)]
struct Period {
    begun: Time,
    bundles: u64,
    decrees: u32,
    /// From proposal to decision, for all these decrees together.
    took: Duration,
}

impl CrowdWatch {
    pub fn on_proposed(&mut self, bundles: u32) {
        self.period.bundles += u64::from(bundles);
    }

    pub fn on_decided(&mut self, took: Duration) {
        self.period.decrees += 1;
        self.period.took += took;
    }

    /// Returns the gap for a notice, if one is due. `demand` says for how long the loop has run or waited
    /// for a processor so far, and `route` how long the network alone needs for a decree.
    pub fn turn(
        &mut self,
        now: Time,
        demand: impl FnOnce() -> Duration,
        route: impl FnOnce() -> Duration,
    ) -> Option<Duration> {
        let lasted = now.since(self.period.begun);
        if lasted < PERIOD {
            return None;
        }
        let next = Period {
            begun: now,
            ..Period::default()
        };
        let period = std::mem::replace(&mut self.period, next);
        let before = std::mem::replace(&mut self.demand, (period.bundles > 0).then(demand));
        let demanded = self.demand?.saturating_sub(before?);
        let is_told = self.told_at.is_some_and(|at| now.since(at) < REPEAT_EVERY);
        if period.bundles < BUNDLES_MIN || demanded * 2 < lasted || is_told {
            return None;
        }
        let queued = period
            .took
            .checked_div(period.decrees)?
            .saturating_sub(route());
        self.told_at = Some(now);
        Some(queued * GAP_FACTOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The gaps of 2.5 s in which each period has this many bundles, and demands this much of a processor.
    fn gaps(bundles: u32, demand_ms: u32, route_ms: u32) -> Vec<Duration> {
        let mut watch = CrowdWatch::default();
        let turn = |period| {
            watch.on_proposed(bundles);
            watch.on_decided(MS * 25);
            watch.turn(
                Time(0) + PERIOD * period,
                || MS * demand_ms * period,
                || MS * route_ms,
            )
        };
        (1..=25).filter_map(turn).collect()
    }

    #[test]
    fn only_a_leader_that_many_bundles_keep_busy_asks_for_a_gap() {
        assert_eq!(gaps(300, 80, 0), [MS * 100; 3]);
        assert_eq!(gaps(300, 30, 0), [], "a slow disk makes the decrees long");
        assert_eq!(gaps(50, 80, 0), [], "large bundles keep it busy");
    }

    #[test]
    fn distance_lengthens_no_gap() {
        assert_eq!(gaps(300, 80, 20), [MS * 20; 3]);
    }
}
