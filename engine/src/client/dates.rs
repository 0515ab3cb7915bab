//! The least time at which the requests of a bundle may run (protocol.md section 11).
//!
//! It is 2·D before what the client's wall clock shows, so no leader can execute a request at an older
//! time. A clock that is far ahead would name times that nothing reaches. Nodes say so. Once f+1 of them
//! have, the client goes by their clocks, until these agree with its own one again.

use std::time::Duration;
use twostep_protocol::__private::Rule;

use crate::configuration::Configuration;
use crate::types::{NodeId, NodeSet, Time, Timestamp};

/// How far a clock is ahead of the client's `now`. Nanoseconds.
type Ahead = u64;

#[derive(Debug)]
pub(super) struct Dates {
    /// D. None if the protocol version has no dates.
    error_max: Option<Duration>,
    /// The learners and the proposers: f of each may lie.
    classes: [NodeSet; 2],
    quorum: usize,
    /// For how long an objection counts.
    patience: Duration,
    /// The wall clock. None until the host has told it.
    own: Option<Ahead>,
    /// Whether f+1 nodes found the wall clock too far ahead.
    is_replaced: bool,
    /// When they last did.
    refused_at: Option<Time>,
    /// When objections last made the client send its calls again, and with which clock.
    repeated: Option<(Time, Ahead)>,
    nodes: Vec<Said>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Said {
    clock: Option<Ahead>,
    objected_at: Option<Time>,
}

impl Dates {
    pub(super) fn new(
        configuration: &Configuration,
        classes: [NodeSet; 2],
        patience: Duration,
    ) -> Dates {
        let error_max = Duration::from_micros(configuration.limits().clock_error_max_us);
        Dates {
            error_max: Rule::DatedBundles
                .holds_in(configuration.version())
                .then_some(error_max),
            classes,
            quorum: configuration.quorums().reply,
            patience,
            own: None,
            is_replaced: false,
            refused_at: None,
            repeated: None,
            nodes: vec![Said::default(); configuration.members().len()],
        }
    }

    /// Goes on in the next epoch, whose nodes judge the clock anew.
    pub(super) fn enter(&mut self, next: Dates) {
        *self = Dates {
            own: self.own,
            ..next
        };
    }

    pub(super) fn set_clock(&mut self, clock: Timestamp, now: Time) {
        self.own = Some(clock.0.saturating_sub(now.0));
        self.trust_if_near();
    }

    /// The least time of a bundle that leaves now.
    pub(super) fn least_time(&self, now: Time) -> Option<Timestamp> {
        let (error_max, own) = self.error_max.zip(self.own)?;
        let ahead = if self.is_replaced { self.chosen() } else { own };
        Some(Timestamp(now.0.saturating_add(ahead)) - error_max * 2)
    }

    /// A node says what its clock shows. That follows its objection, so this also returns whether to
    /// send the calls again at once.
    pub(super) fn on_clock(&mut self, node: NodeId, clock: Timestamp, now: Time) -> bool {
        if let Some(said) = self.nodes.get_mut(usize::from(node.0)) {
            said.clock = Some(clock.0.saturating_sub(now.0));
        }
        self.trust_if_near();
        let is_recent = |at| now.since(at) <= self.patience;
        self.is_replaced && self.refused_at.is_some_and(is_recent) && self.repeats(false, now)
    }

    /// What a node said before it lost its link may be wrong by now.
    pub(super) fn forget(&mut self, node: NodeId) {
        if let Some(said) = self.nodes.get_mut(usize::from(node.0)) {
            *said = Said::default();
        }
    }

    /// A node found a bundle too early. Once f+1 have, the client goes by their clocks.
    /// Returns whether to send the calls again at once. Each copy may bring new objections, so that needs
    /// much earlier dates than the last time, or a pause.
    pub(super) fn on_objection(&mut self, node: NodeId, now: Time) -> bool {
        if let Some(said) = self.nodes.get_mut(usize::from(node.0)) {
            said.objected_at = Some(now);
        }
        let objects = |node: &NodeId| {
            let at = self.nodes[usize::from(node.0)].objected_at;
            at.is_some_and(|at| now.since(at) <= self.patience)
        };
        let enough = |class: &NodeSet| class.iter().filter(objects).count() >= self.quorum;
        if !self.classes.iter().any(enough) {
            return false;
        }
        for said in &mut self.nodes {
            said.objected_at = None;
        }
        self.is_replaced = true;
        self.refused_at = Some(now);
        self.repeats(true, now)
    }

    fn repeats(&mut self, pause_suffices: bool, now: Time) -> bool {
        let chosen = self.chosen();
        let error_max = self.error_max.unwrap_or_default();
        let repeats = self.repeated.is_none_or(|(at, before)| {
            pause_suffices && now.since(at) > self.patience || lead(before, chosen) > error_max / 2
        });
        if repeats {
            self.repeated = Some((now, chosen));
        }
        repeats
    }

    fn trust_if_near(&mut self) {
        if self.is_replaced
            && let Some((error_max, own)) = self.error_max.zip(self.own)
            && lead(own, self.chosen()) <= error_max
        {
            self.is_replaced = false;
        }
    }

    /// The (f+1)-th smallest clock of the nodes, as a leader chooses it. 0 while too few are known.
    fn chosen(&self) -> Ahead {
        let clock = |node: NodeId| self.nodes[usize::from(node.0)].clock;
        let of_class = |class: NodeSet| {
            let clocks = move || class.iter().filter_map(clock);
            let count = move |one: Ahead| clocks().filter(|other| *other <= one).count();
            clocks().filter(|one| count(*one) >= self.quorum).min()
        };
        let chosen = self.classes.into_iter().filter_map(of_class);
        chosen.min().unwrap_or(0)
    }
}

fn lead(one: Ahead, other: Ahead) -> Duration {
    Duration::from_nanos(one.saturating_sub(other))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::{Admission, Limits, testing};
    use crate::quorum::FaultModel;

    const NOON: Timestamp = Timestamp(1 << 60);
    const SECOND: Duration = Duration::from_secs(1);
    const HOUR: Duration = Duration::from_secs(3600);

    fn dates(version: u32) -> Dates {
        let cluster = testing::cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
        let all = cluster.learners();
        let mut dates = Dates::new(&cluster.with_version(version), [all, all], SECOND);
        dates.set_clock(NOON, Time(0));
        dates
    }

    #[test]
    fn version_1_has_no_dates() {
        assert_eq!(dates(1).least_time(Time(0)), None);
    }

    #[test]
    fn only_f_plus_one_fresh_objections_replace_the_wall_clock() {
        let (mut dates, now) = (dates(2), Time(0) + SECOND * 2);
        assert!(!dates.on_objection(NodeId(0), Time(0)));
        // Old messages look like clocks that are behind, so these alone change nothing.
        (0..4).for_each(|node| _ = dates.on_clock(NodeId(node), NOON - HOUR, now));
        assert!(!dates.on_objection(NodeId(1), now), "the first one is old");
        assert!(!dates.on_objection(NodeId(1), now));
        assert_eq!(dates.least_time(now), Some(NOON));
        assert!(dates.on_objection(NodeId(2), now));
        dates.on_clock(NodeId(3), Timestamp::NONE, now);
        let least = NOON - HOUR - SECOND * 2;
        assert_eq!(dates.least_time(now), Some(least), "one may lie");
        (0..3).for_each(|node| _ = dates.on_clock(NodeId(node), NOON + HOUR, now));
        assert_eq!(dates.least_time(now), Some(NOON), "its own clock again");
    }

    /// The statuses that say so are lost, so the client trusts its clock again each time.
    #[test]
    fn objections_without_new_clocks_cause_no_storm() {
        let (mut dates, now) = (dates(2), Time(0));
        (0..4).for_each(|node| _ = dates.on_clock(NodeId(node), NOON, now));
        let repeats = (0..10).filter(|round| {
            dates.set_clock(NOON, now);
            dates.on_objection(NodeId(round % 2), now)
        });
        assert_eq!(repeats.count(), 1);
    }

    /// All clocks were set back. Node 2 has been silent since then, and node 3 lies.
    #[test]
    fn old_clocks_do_not_count_and_equal_objections_cause_no_storm() {
        let (mut dates, now) = (dates(2), Time(0) + SECOND * 2);
        dates.on_clock(NodeId(2), NOON, Time(0));
        dates.on_clock(NodeId(3), NOON + HOUR, now);
        (0..2).for_each(|node| _ = dates.on_clock(NodeId(node), NOON - HOUR, now));
        let mut object = || [0, 1].map(|node| dates.on_objection(NodeId(node), now));
        assert_eq!([object(), object()], [[false, true], [false, false]]);
        assert_eq!(dates.least_time(now), Some(NOON - HOUR - SECOND * 2));
    }

    /// Nodes whose clocks were set back slow their time down, so what they said before a pause is wrong.
    #[test]
    fn clocks_that_follow_the_objections_repeat_the_calls_once() {
        let mut dates = dates(2);
        let now = Time(0);
        for node in (0..4).map(NodeId) {
            assert!(!dates.on_clock(node, NOON - SECOND * 5, now));
        }
        assert!(!dates.on_objection(NodeId(0), now) && dates.on_objection(NodeId(1), now));
        let repeats = [0, 1, 2].map(|node| dates.on_clock(NodeId(node), NOON - SECOND * 9, now));
        assert_eq!(repeats, [false, true, false]);
    }
}
