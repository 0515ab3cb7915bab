//! Agreed time: which time a batch gets, and who objects (protocol.md section 11).
//!
//! | who | sees | does |
//! |---|---|---|
//! | the leader | a new value | gives it the (f+1)-th smallest clock of the acceptors. While it knows fewer than n − f, it proposes no requests |
//! | an acceptor | a time more than D ahead of its own clock | does not vote yet; the leader repeats the proposal |
//! | an acceptor in mode `lean`, if f > 1 | a time more than 2·D ahead of both its kept time and f+1 clocks | does not vote yet |
//! | a learner | the next decree | `time_d = max(time_{d−1} + 1, time of the batch)` (the engine's `Executor`) |
//! | a learner | a bundle whose least time is above `time_d` | executes none of its requests |
//! | any node | a bundle from a clock more than D ahead | tells the client, and does not track the bundle |
//! | a proposer | that f+1 learners learned a decree whose time is too old | suspects the leader after a time-out |
//! | the leader | that its last batch has an old time, or that f+1 learners wait for a time | proposes an empty batch |
//!
//! [`Clocks`] has the clocks themselves.
//!
//! *An old time* is measured from when a learner last said that it lacked the decree, not from now: who was
//! cut off hears late of decrees that were in time.
//!
//! *Cost*: one comparison per vote and acknowledgement. The rest is done when a `Status` comes.

use std::cmp::Reverse;
use std::time::Duration;

use crate::__private::Rule;
use crate::configuration::Configuration;
use crate::message::Status;
use crate::message::batch::{Batch, BundleView};
use crate::protocol::member::Member;
use crate::protocol::ordering::clocks::Clocks;
use crate::protocol::ordering::rules::Rules;
use crate::quorum::FaultModel;
use crate::types::{Decree, NodeId, Time, Timestamp};

/// How long after f+1 learners wanted a decree it counts as work that waits, in intervals.
const WAKE_INTERVALS: u32 = 2;

#[derive(Debug)]
pub(crate) struct AgreedTime {
    /// D of protocol.md.
    error_max: Duration,
    /// Whether bundles may name a least time.
    dated: bool,
    /// True in mode `lean` with f > 1. There a leader may lie while this node's clock is wrong.
    needs_other_clocks: bool,
    pub clocks: Clocks,
    /// When the state machine of this node wants a decree.
    pub own_wake: Option<Timestamp>,
    peers: Vec<Peer>,
    /// By how much the newest decrees are late, as f+1 learners say.
    late: Duration,
    /// For what time f+1 learners wait.
    wake: Option<Timestamp>,
    /// The latest time that this node proposed in its regency.
    proposed: Timestamp,
    /// As leader: whether the order needs a decree, so that time passes.
    owes: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    learned: Decree,
    /// The latest time up to there.
    time: Timestamp,
    acknowledged_at: Option<Time>,
    /// When it last said that it had learned less.
    lacked_at: Option<Time>,
    wake: Timestamp,
}

impl AgreedTime {
    pub fn new(configuration: &Configuration) -> AgreedTime {
        let error_max = Duration::from_micros(configuration.limits().clock_error_max_us);
        AgreedTime {
            error_max,
            dated: Rule::DatedBundles.holds_in(configuration.version()),
            needs_other_clocks: configuration.model() == FaultModel::Lean && configuration.f() > 1,
            clocks: Clocks::new(error_max, configuration.members().len()),
            own_wake: None,
            peers: vec![Peer::default(); configuration.members().len()],
            late: Duration::ZERO,
            wake: None,
            proposed: Timestamp::NONE,
            owes: false,
        }
    }

    /// The time for a new value without requests. It says nothing while too few clocks are known.
    pub fn choose(&self, now: Time) -> Timestamp {
        self.clocks.chosen(now).unwrap_or(Timestamp::NONE)
    }

    /// The time for a new value with requests. None while too few clocks are known: the requests would
    /// run at the time of the decree before, however old that is.
    pub fn choose_for_requests(&self, now: Time) -> Option<Timestamp> {
        let untimed = (!self.clocks.is_set()).then_some(Timestamp::NONE);
        self.clocks.chosen(now).or(untimed)
    }

    /// Whether the time of a batch is too far ahead for this acceptor.
    pub fn is_early(&self, batch: &Batch, now: Time) -> bool {
        let is_unconfirmed = || {
            // The second D allows for the time that statuses take.
            self.clocks.is_set() && batch.time() > self.clocks.confirmed(now) + self.error_max * 2
        };
        batch.time() > self.clocks.own(now) + self.error_max
            || self.needs_other_clocks && is_unconfirmed()
    }

    /// Whether all nodes of this protocol version can read a batch.
    pub fn is_readable(&self, batch: &Batch) -> bool {
        self.dated || batch.bundles().all(|one| one.least_time().is_none())
    }

    /// Whether this node takes a bundle now. A leader takes what can run in its next batch. Another
    /// proposer judges the leader by what it takes, so every correct clock must have reached its time.
    pub fn is_due(&self, bundle: &BundleView<'_>, leads: bool, now: Time) -> bool {
        let Some(least) = bundle.least_time() else {
            return true;
        };
        match self.clocks.chosen(now) {
            _ if !self.dated => false,
            Some(chosen) if leads => least <= chosen,
            Some(_) => !self.is_ahead(bundle, now),
            None => least + self.error_max <= self.clocks.own(now),
        }
    }

    /// The latest least time that a bundle which this node took can still have, unless clocks went back.
    pub fn latest_due(&self, leads: bool, now: Time) -> Option<Timestamp> {
        let chosen = self.clocks.chosen(now)?;
        Some(if leads {
            chosen
        } else {
            chosen.max(self.clocks.own(now))
        })
    }

    /// Whether the clock of the bundle's client is more than D ahead of this node's, and of the chosen one.
    pub fn is_ahead(&self, bundle: &BundleView<'_>, now: Time) -> bool {
        let is_ahead_of = |clock: Timestamp| !bundle.may_run_at(clock - self.error_max);
        self.clocks.chosen(now).is_some_and(is_ahead_of) && is_ahead_of(self.clocks.own(now))
    }

    /// Whether the state machine has waited for a decree for more than D. Its state then holds what has
    /// run out.
    pub fn is_overdue(&self, now: Time) -> bool {
        let overdue = |wake: Timestamp| wake + self.error_max < self.clocks.for_expiry(now);
        self.own_wake.is_some_and(overdue)
    }

    pub fn on_ack(&mut self, learner: NodeId, learned: Decree, time: Timestamp, now: Time) {
        if let Some(peer) = self.peers.get_mut(usize::from(learner.0)) {
            if learned > peer.learned {
                (peer.learned, peer.time) = (learned, time);
                peer.lacked_at = peer.acknowledged_at;
            }
            peer.acknowledged_at = Some(now);
        }
    }

    /// A node, perhaps this one, says how its clock is, and when it wants a decree.
    pub fn on_status(
        &mut self,
        node: NodeId,
        status: &Status,
        now: Time,
        (member, rules): (&Member, &dyn Rules),
    ) {
        self.on_ack(node, status.learned, status.time, now);
        if let Some(peer) = self.peers.get_mut(usize::from(node.0)) {
            peer.wake = status.wake;
        }
        self.clocks.hear(node, status.clock, now, (member, rules));
        let quorums = member.quorums();
        let peer = |node: NodeId| self.peers[usize::from(node.0)];

        // If several learners know the same, the one that heard of it longest ago counts first.
        let said = |peer: Peer| (Reverse(peer.time), peer.lacked_at);
        let mut times: Vec<_> = member.learners().iter().map(peer).map(said).collect();
        times.sort_unstable();
        let (Reverse(reached), lacked_at) = times[rules.late(quorums) - 1];
        let due = lacked_at.and_then(|since| self.clocks.chosen(since));
        let due = due.unwrap_or(reached);
        self.late = Duration::from_nanos(due.0.saturating_sub(reached.0));

        let wakes = member.learners().iter().map(|node| peer(node).wake);
        let passed = reached.max(self.proposed);
        let mut wakes: Vec<Timestamp> = wakes.filter(|wake| *wake > passed).collect();
        wakes.sort_unstable();
        self.wake = wakes.get(quorums.progress - 1).copied();
    }

    /// Whether the leader holds back the time. Besides, a decree may take as long as `timeout`.
    pub fn is_late(&self, timeout: Duration) -> bool {
        self.late > self.error_max * 2 + timeout
    }

    /// Whether learners have waited for a decree for too long.
    pub fn keeps_waiting(&self, now: Time, member: &Member) -> bool {
        let patience = self.error_max + member.interval() * WAKE_INTERVALS;
        self.wake
            .is_some_and(|wake| wake + patience <= self.choose(now))
    }

    /// Another leader begins. Nobody judges it by what was learned before.
    pub fn on_regency(&mut self) {
        (self.late, self.owes) = (Duration::ZERO, false);
        self.proposed = Timestamp::NONE;
        for peer in &mut self.peers {
            peer.lacked_at = None;
        }
    }

    /// Another leader begins by a hand-over. It answers for the old times of the one before.
    pub fn on_hand_over(&mut self) {
        (self.owes, self.proposed) = (false, Timestamp::NONE);
    }

    pub fn on_proposed(&mut self, time: Timestamp, now: Time) {
        self.proposed = self.proposed.max(time);
        self.wake.take_if(|wake| *wake <= time);
        let chosen = self.clocks.chosen(now);
        self.owes = chosen.is_none_or(|chosen| time + self.error_max < chosen);
    }

    /// As leader: whether to propose an empty batch if nothing else waits.
    pub fn wants_decree(&mut self, now: Time) -> bool {
        let chosen = self.choose(now);
        self.owes |= self.wake.take_if(|wake| *wake <= chosen).is_some();
        self.owes && self.clocks.chosen(now).is_some()
    }

    /// When it will.
    pub fn deadline(&self) -> Option<Time> {
        self.clocks.reaches(self.wake?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::testing::cluster;
    use crate::configuration::{Admission, Limits};
    use crate::protocol::Replica;
    use crate::protocol::ordering::rules::Standard;
    use crate::protocol::testing::{TestNode, four_lean, setup, six};
    use std::sync::Arc;

    const YEAR: Duration = Duration::from_secs(365 * 86_400);
    const SECOND: Duration = Duration::from_secs(1);
    const NOON: Timestamp = Timestamp(1 << 60);

    /// Node 0 hears how clocks are, and what the others learned.
    struct Judge {
        node: TestNode<()>,
        agreed: AgreedTime,
        now: Time,
    }

    impl Judge {
        fn new() -> Judge {
            Judge::of(six(Admission::Mac))
        }

        fn of(configuration: Configuration) -> Judge {
            let replica = Replica::new(setup(&Arc::new(configuration), 0));
            let node = TestNode::new(replica.unwrap(), |(), _| {});
            let agreed = AgreedTime::new(&node.replica.member.configuration);
            let now = Time(1);
            Judge { node, agreed, now }
        }

        fn hear(&mut self, node: u16, clock: Timestamp, learned: u64, time: Timestamp) {
            let status = Status {
                learned: Decree(learned),
                time,
                clock,
                ..Status::default()
            };
            let with = (&self.node.replica.member, &Standard as &dyn Rules);
            self.agreed.on_status(NodeId(node), &status, self.now, with);
        }

        fn set(&mut self, clock: Timestamp) {
            let member = &self.node.replica.member;
            self.agreed.clocks.set(clock, self.now, member, &Standard);
        }

        /// The first `count` nodes say that they learned this decree, which has this time.
        fn all_hear(&mut self, count: u16, learned: u64, time: Timestamp) {
            let clock = NOON + (self.now - Time(0));
            for node in 0..count {
                self.hear(node, clock, learned, time);
            }
        }
    }

    #[test]
    fn one_wrong_clock_chooses_no_time() {
        for wrong in [
            NOON + YEAR,
            NOON - YEAR,
            Timestamp::NONE,
            Timestamp(u64::MAX),
        ] {
            let mut judge = Judge::new();
            for node in 0..4 {
                judge.hear(node, NOON, 0, Timestamp::NONE);
                assert_eq!(judge.agreed.choose(judge.now), Timestamp::NONE, "too few");
            }
            judge.hear(4, wrong, 0, Timestamp::NONE);
            assert_eq!(judge.agreed.choose(judge.now), NOON);
            assert!(!judge.agreed.is_late(SECOND));
        }
    }

    /// The leader was paused, and reads the statuses that waited for it.
    #[test]
    fn old_statuses_choose_no_old_time() {
        let mut judge = Judge::new();
        let (member, now) = (&judge.node.replica.member, judge.now);
        let interval = member.interval();
        judge.agreed.clocks.set(NOON, now, member, &Standard);
        assert_eq!(judge.agreed.choose_for_requests(now), None);
        (0..6).for_each(|node| judge.hear(node, NOON, 0, Timestamp::NONE));
        assert_eq!(judge.agreed.choose_for_requests(now), Some(NOON));
        judge.now = now + SECOND * 10;
        (0..6).for_each(|node| judge.hear(node, NOON + SECOND, 0, Timestamp::NONE));
        assert_eq!(judge.agreed.choose_for_requests(judge.now), None);
        judge.now = judge.now + interval;
        let behind = NOON + SECOND + interval;
        (0..6).for_each(|node| judge.hear(node, behind, 0, Timestamp::NONE));
        let chosen = judge.agreed.choose_for_requests(judge.now);
        assert_eq!(chosen, Some(behind), "the clocks did go back");
    }

    /// Both clocks of the node jump. Its host also sets the wall clock by a little, before or after that.
    #[test]
    fn a_node_keeps_no_time_from_a_jump_of_its_timers() {
        let (hour, little) = (SECOND * 3600, Duration::from_millis(2));
        for after in [false, true] {
            let mut judge = Judge::of(four_lean());
            judge.set(NOON);
            (0..4).for_each(|node| judge.hear(node, NOON, 0, Timestamp::NONE));
            if !after {
                judge.set(NOON - little);
            }
            judge.now = judge.now + hour;
            judge.hear(0, NOON + hour, 0, Timestamp::NONE);
            if after {
                judge.set(NOON + hour - little);
            }
            judge.set(NOON);
            let shown = judge.agreed.clocks.own(judge.now);
            assert!(shown <= NOON + little, "{shown:?}, {after}");
        }
    }

    /// All clocks were set back by an hour.
    #[test]
    fn a_kept_time_advances_at_half_speed_but_not_with_a_jump_of_the_timers() {
        let hour = SECOND * 3600;
        let mut judge = Judge::of(four_lean());
        judge.set(NOON);
        (0..4).for_each(|node| judge.hear(node, NOON, 0, Timestamp::NONE));
        judge.set(NOON - hour);
        judge.now = judge.now + hour * 10;
        judge.hear(0, NOON + hour * 9, 0, Timestamp::NONE);
        judge.set(NOON - hour);
        let interval = judge.node.replica.member.interval();
        let shown = judge.agreed.clocks.own(judge.now);
        assert!((NOON..=NOON + interval * 2).contains(&shown), "{shown:?}");
        for _ in 0..10 {
            judge.now = judge.now + interval * 2;
            judge.hear(0, shown, 0, Timestamp::NONE);
        }
        assert_eq!(judge.agreed.clocks.own(judge.now), shown + interval * 10);
    }

    /// Two clocks were far ahead for a moment, and only node 0 has kept that time.
    #[test]
    fn a_time_that_one_node_keeps_makes_no_state_overdue() {
        let mut judge = Judge::of(four_lean());
        judge.set(NOON + YEAR);
        for (node, clock) in (0..).zip([NOON + YEAR, NOON + YEAR, NOON, NOON]) {
            judge.hear(node, clock, 0, Timestamp::NONE);
        }
        judge.set(NOON);
        assert_eq!(judge.agreed.clocks.own(judge.now), NOON + YEAR);
        judge.hear(1, NOON, 0, Timestamp::NONE);
        judge.agreed.own_wake = Some(NOON + SECOND * 60);
        assert!(!judge.agreed.is_overdue(judge.now));
        (1..4).for_each(|node| judge.hear(node, NOON + YEAR, 0, Timestamp::NONE));
        assert!(judge.agreed.is_overdue(judge.now), "all have kept it");
    }

    /// Node 1 lies, and the clock of node 0 is wrong.
    #[test]
    fn a_time_that_only_f_clocks_show_gets_no_vote() {
        let nine = cluster(FaultModel::Lean, 2, Admission::Signed, Limits::default());
        let [near, far] = [NOON, NOON + YEAR].map(|time| Batch::noop_at(time, &nine.scope()));
        let mut judge = Judge::of(nine);
        let (member, now) = (&judge.node.replica.member, judge.now);
        judge.agreed.clocks.set(NOON + YEAR, now, member, &Standard);
        for node in 0..9 {
            let clock = if node < 2 { NOON + YEAR } else { NOON };
            judge.hear(node, clock, 0, Timestamp::NONE);
            assert!(judge.agreed.is_early(&far, now));
            assert_eq!(
                judge.agreed.is_early(&near, now),
                node < 2,
                "f+1 are enough"
            );
        }
        judge.hear(2, NOON + YEAR, 0, Timestamp::NONE);
        assert!(!judge.agreed.is_early(&far, now));
    }

    #[test]
    fn a_leader_holds_back_the_time_if_two_learners_say_so() {
        let mut judge = Judge::new();
        judge.all_hear(6, 1, NOON);
        judge.now = judge.now + SECOND * 10;
        judge.all_hear(6, 1, NOON);
        assert!(!judge.agreed.is_late(SECOND), "an idle order");
        judge.now = judge.now + SECOND;
        judge.all_hear(1, 2, NOON);
        assert!(!judge.agreed.is_late(SECOND), "one may lie");
        judge.all_hear(6, 2, NOON);
        assert!(
            judge.agreed.is_late(SECOND),
            "a new decree with an old time"
        );
        judge.all_hear(6, 3, NOON + SECOND * 10);
        assert!(!judge.agreed.is_late(SECOND));
    }

    /// It was cut off and hears late of a decree that was in time.
    #[test]
    fn a_node_that_comes_back_blames_nobody() {
        let mut judge = Judge::new();
        judge.all_hear(6, 1, NOON);
        judge.now = judge.now + Duration::from_secs(60);
        judge.all_hear(6, 2, NOON + Duration::from_secs(1));
        assert!(!judge.agreed.is_late(SECOND));
    }
}
