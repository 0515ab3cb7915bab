//! Agreed time: which time a batch gets, and who objects (protocol.md section 11).
//!
//! | who | sees | does |
//! |---|---|---|
//! | the leader | a new value | gives it the (f+1)-th smallest clock of the acceptors, or 0 while it knows fewer than n − f |
//! | an acceptor | a time more than D ahead of its own clock | does not vote yet; the leader repeats the proposal |
//! | a learner | the next decree | `time_d = max(time_{d−1} + 1, time of the batch)` ([`Executor`](crate::execution::executor::Executor)) |
//! | a proposer | that f+1 learners learned a decree whose time is too old | suspects the leader after a time-out |
//! | the leader | that its last batch has an old time, or that f+1 learners wait for a time | proposes an empty batch |
//!
//! Nodes compare clocks by how far each is ahead of their own `now`, so a proposer needs no good clock.
//!
//! *An old time* is measured from when a learner last said that it lacked the decree, not from now: who was
//! cut off hears late of decrees that were in time.
//!
//! *Mode L.* One report can bind a value there, so acceptors look at their clocks for bound values, too. That
//! must not block a recovery after the clocks were set back. So a node's clock never goes back: it goes at
//! half its speed until the wall clock has caught up. It is also never more than D/2 behind f+1 others,
//! since a node may have forgotten what its clock showed.
//!
//! *Cost*: one comparison per vote and acknowledgement. The rest is done when a `Status` comes.

use std::cmp::Reverse;
use std::time::Duration;

use crate::configuration::Configuration;
use crate::message::Status;
use crate::protocol::member::Member;
use crate::protocol::ordering::rules::Rules;
use crate::types::{Decree, NodeId, Time, Timestamp};

/// For how many intervals the clock of a silent acceptor counts.
const CLOCK_INTERVALS: u32 = 4;
/// How long after f+1 learners wanted a decree it counts as work that waits, in intervals.
const WAKE_INTERVALS: u32 = 2;

/// How far a clock is ahead of this node's `now`. Nanoseconds.
type Ahead = u64;

#[derive(Debug)]
pub(crate) struct AgreedTime {
    /// D of protocol.md.
    error_max: Duration,
    own: Ahead,
    /// Mode L: what the clock showed before it was set back, and when.
    before: (Ahead, Time),
    /// After a restart: what the clock showed at least.
    least: Timestamp,
    /// When the state machine of this node wants a decree.
    pub own_wake: Option<Timestamp>,
    peers: Vec<Peer>,
    /// The clock that gives new values their time. None while too few are known.
    chosen: Option<Ahead>,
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
    clock: Option<(Ahead, Time)>,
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
        AgreedTime {
            error_max: Duration::from_micros(configuration.limits().clock_error_max_us),
            own: 0,
            before: (0, Time(0)),
            least: Timestamp::NONE,
            own_wake: None,
            peers: vec![Peer::default(); configuration.members().len()],
            chosen: None,
            late: Duration::ZERO,
            wake: None,
            proposed: Timestamp::NONE,
            owes: false,
        }
    }

    pub fn set_clock(&mut self, clock: Timestamp, now: Time, member: &Member) {
        if member.is_lean() {
            let shown = self.clock(now).max(self.least);
            self.before = (ahead(shown, now), now);
        }
        self.own = ahead(clock, now);
    }

    /// Mode L, after a restart: this node saw this time, so its clock was not more than D behind.
    pub fn restore(&mut self, seen: Timestamp) {
        self.least = seen - self.error_max;
    }

    pub fn clock(&self, now: Time) -> Timestamp {
        let (before, since) = self.before;
        let caught_up = now.since(since).as_nanos() / 2;
        let caught_up = u64::try_from(caught_up).unwrap_or(u64::MAX);
        at(now, self.own.max(before.saturating_sub(caught_up)))
    }

    /// The time for a new value.
    pub fn choose(&self, now: Time) -> Timestamp {
        self.chosen.map_or(Timestamp::NONE, |ahead| at(now, ahead))
    }

    /// Whether a time is too far ahead for this acceptor.
    pub fn is_early(&self, time: Timestamp, now: Time) -> bool {
        time > self.clock(now) + self.error_max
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
            peer.clock = Some((ahead(status.clock, now), now));
            peer.wake = status.wake;
        }
        let quorums = member.quorums();
        let peer = |node: NodeId| self.peers[usize::from(node.0)];
        let patience = member.interval() * CLOCK_INTERVALS;
        let clocks = member.acceptors().iter().filter_map(|node| {
            let (ahead, at) = peer(node).clock?;
            (now.since(at) <= patience).then_some(ahead)
        });
        let mut clocks: Vec<Ahead> = clocks.collect();
        clocks.sort_unstable();
        let enough = clocks.len() >= quorums.report;
        self.chosen = enough.then(|| rules.clock(quorums.f, &clocks));
        if enough && member.is_lean() {
            let others = at(now, clocks[clocks.len() - 1 - quorums.f]) - self.error_max / 2;
            if others > self.clock(now) {
                self.before = (ahead(others, now), now);
            }
        }

        // If several learners know the same, the one that heard of it longest ago counts first.
        let said = |peer: Peer| (Reverse(peer.time), peer.lacked_at);
        let mut times: Vec<_> = member.learners().iter().map(peer).map(said).collect();
        times.sort_unstable();
        let (Reverse(reached), lacked_at) = times[rules.late(quorums) - 1];
        let due = self.chosen.zip(lacked_at);
        let due = due.map_or(reached, |(ahead, since)| at(since, ahead));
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

    /// How far the clock of this node is ahead of the time that a new value would get. Nanoseconds.
    pub fn clock_offset(&self) -> Option<i128> {
        Some(i128::from(self.own) - i128::from(self.chosen?))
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
        self.owes = self.chosen.is_none() || time + self.error_max < self.choose(now);
    }

    /// As leader: whether to propose an empty batch if nothing else waits.
    pub fn wants_decree(&mut self, now: Time) -> bool {
        let chosen = self.choose(now);
        self.owes |= self.wake.take_if(|wake| *wake <= chosen).is_some();
        self.owes && self.chosen.is_some()
    }

    /// When it will.
    pub fn deadline(&self) -> Option<Time> {
        let (wake, ahead) = self.wake.zip(self.chosen)?;
        Some(Time(wake.0.saturating_sub(ahead)))
    }
}

fn ahead(clock: Timestamp, now: Time) -> Ahead {
    clock.0.saturating_sub(now.0)
}

fn at(now: Time, ahead: Ahead) -> Timestamp {
    Timestamp(now.0.saturating_add(ahead))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Admission;
    use crate::protocol::ordering::rules::Standard;
    use crate::protocol::testing::TestNode;

    const YEAR: Duration = Duration::from_secs(365 * 86_400);
    const SECOND: Duration = Duration::from_secs(1);
    const NOON: Timestamp = Timestamp(1 << 60);

    /// Node 0 of six hears how clocks are, and what the others learned.
    struct Judge {
        node: TestNode<()>,
        agreed: AgreedTime,
        now: Time,
    }

    impl Judge {
        fn new() -> Judge {
            let node = TestNode::one_of_six(0, Admission::Mac, |(), _| {});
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
