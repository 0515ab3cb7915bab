//! The wall clocks of the nodes, and what they may do to the agreed time (protocol.md section 11).

use std::collections::BTreeMap;
use std::time::Duration;

use twostep_engine::types::{Decree, NodeId, NodeSet, Time, Timestamp};

use super::World;
use super::queue::ScheduledEvent;
use crate::checkers::{Finding, Property, found};
use crate::computer::instant;
pub use crate::scenario::CLOCKS_BEGIN;
use crate::scenario::Slips;
use crate::topology::PerNode;

pub(super) struct Clocks {
    clocks: PerNode<WallClock>,
    /// The agreed time of each decree, from the first learner that executed it.
    agreed: BTreeMap<Decree, Timestamp>,
    /// The least time of decrees that clients know and no correct learner has executed yet.
    least: BTreeMap<Decree, Timestamp>,
    /// Whether a clock was set back for good. Those of the clients are wrong from then on.
    pub set_back: bool,
    /// Whether clocks slip now, or will.
    pub slip: bool,
    /// The nodes that got a bundle since this set was emptied. A jump of the clocks waits for one.
    pub called: NodeSet,
}

#[derive(Clone, Copy, Debug)]
struct WallClock {
    /// How far it is ahead of the virtual time. Nanoseconds.
    ahead: u64,
    /// The furthest that it was ever ahead: what it showed before it was set back may still be on its way.
    ahead_max: u64,
}

impl Clocks {
    /// See [`Scenario::clocks`](crate::scenario::Scenario::clocks).
    pub fn new(offsets: &[i64], nodes: usize) -> Clocks {
        let clock = |place| {
            let offset = offsets.get(place).copied().unwrap_or(0);
            let ahead = CLOCKS_BEGIN.0.saturating_add_signed(offset);
            WallClock {
                ahead,
                ahead_max: ahead,
            }
        };
        Clocks {
            clocks: PerNode((0..nodes).map(clock).collect()),
            agreed: BTreeMap::new(),
            least: BTreeMap::new(),
            set_back: false,
            slip: false,
            called: NodeSet::EMPTY,
        }
    }

    /// The agreed time of the newest decree.
    pub fn newest(&self) -> Option<Timestamp> {
        self.agreed.values().next_back().copied()
    }
}

impl World<'_> {
    /// What a correct clock shows.
    pub fn wall_clock(&self, node: NodeId) -> Timestamp {
        Timestamp(self.clocks.clocks[node].ahead + self.now.0)
    }

    /// The agreed time of the newest decree that was executed.
    pub fn agreed_time(&self) -> Option<Timestamp> {
        self.clocks.newest()
    }

    /// Sets the clock of a node forward, or back. It counts as a correct clock.
    pub fn set_clock(&mut self, node: NodeId, by_ns: i64) {
        self.shift_clock(node, by_ns);
        let clock = &mut self.clocks.clocks[node];
        clock.ahead_max = clock.ahead_max.max(clock.ahead);
        if by_ns < 0 {
            self.clocks.set_back = true;
            self.retried.forget(node);
        }
    }

    /// The same for a clock that is wrong for a while, and for its repair.
    pub fn shift_clock(&mut self, node: NodeId, by_ns: i64) {
        let clock = &mut self.clocks.clocks[node];
        clock.ahead = clock.ahead.saturating_add_signed(by_ns);
        if let Some(host) = &mut self.nodes[node].host {
            host.on_clock_set();
        }
        self.trace
            .line(|| format!("the clock of n{} is set by {by_ns} ns", node.0));
        self.schedule_tick(node, self.now);
    }

    /// The wall clock of a node jumps ahead together with its timers, as in `twostep chaos`. The node
    /// notices that in its next turn.
    pub(crate) fn jump_timers(&mut self, node: NodeId, by: Duration) {
        self.clocks.clocks[node].ahead += (Time(0) + by).0;
        if let Some(host) = &mut self.nodes[node].host {
            host.jump_timers(by);
        }
        self.trace
            .line(|| format!("the clock and the timers of n{} jump by {by:?}", node.0));
    }

    /// The wait that the status of a node names, if the node has voted for a future time.
    pub(crate) fn vote_ahead(&self, node: NodeId) -> Option<Duration> {
        let host = self.nodes[node].host.as_ref()?;
        host.vote_ahead(host.time(instant(self.now)))
    }

    pub(super) fn slip(&mut self, slips: Slips) {
        let correct = self.configuration.acceptors().minus(self.byzantine);
        let node = correct
            .iter()
            .nth((slips.first + slips.count) % correct.len());
        let node = node.expect("some acceptor is correct");
        self.clocks.slip = true;
        self.shift_clock(node, slips.by_ns);
        let repair = ScheduledEvent::Repair(node, slips);
        self.queue.push(self.now + slips.lasting, repair);
    }

    pub(super) fn repair(&mut self, node: NodeId, slips: Slips) {
        self.reached.note("clock slipped and was repaired");
        self.shift_clock(node, -slips.by_ns);
        let count = slips.count - 1;
        self.clocks.slip = count > 0;
        if count > 0 {
            let next = ScheduledEvent::Slip(Slips { count, ..slips });
            self.queue.push(self.now + slips.pause, next);
        }
    }

    /// A call that a client made at `called` was executed in this decree. From protocol version 2 on, that
    /// has no time more than 2·D before the client's clock.
    pub(super) fn check_least_time(
        &mut self,
        client: usize,
        decree: Decree,
        called: Time,
    ) -> Result<(), Finding> {
        let mut clusters = self.epochs.clusters.iter();
        let cluster = clusters.rfind(|cluster| cluster.base() < decree);
        let cluster = cluster.filter(|cluster| cluster.version() >= 2);
        let client = &self.clients[client];
        if let Some(cluster) = cluster.filter(|_| !self.clocks.set_back && !client.is_byzantine()) {
            let error_ns = cluster.limits().clock_error_max_us * 1000;
            let least = self.clocks.least.entry(decree).or_default();
            *least = Timestamp(client.wall_clock(called).0 - 2 * error_ns).max(*least);
        }
        self.compare_least_time(decree)
    }

    fn compare_least_time(&mut self, decree: Decree) -> Result<(), Finding> {
        if let Some(time) = self.clocks.agreed.get(&decree)
            && let Some(least) = self.clocks.least.remove(&decree)
            && *time < least
        {
            let early = least.0 - time.0;
            let what = format!("decree {decree} ran a call {early} ns before its least time");
            return found(Property::AgreedTime, what);
        }
        Ok(())
    }

    /// A correct learner executed a decree at this time. It must be the same everywhere, rise, and never be
    /// more than D ahead of all correct clocks.
    pub(super) fn check_agreed_time(
        &mut self,
        node: NodeId,
        decree: Decree,
        time: Timestamp,
    ) -> Result<(), Finding> {
        let first = *self.clocks.agreed.entry(decree).or_insert(time);
        if first != time {
            let what = format!("n{} has {time:?} at decree {decree}, not {first:?}", node.0);
            return found(Property::AgreedTime, what);
        }
        let before = self.clocks.agreed.range(..decree).next_back();
        let may_fall_after = |before: Decree| {
            let mut epochs = self.epochs.clusters.iter();
            epochs.any(|epoch| {
                epoch.time_set_back().is_some() && (before..decree).contains(&epoch.base())
            })
        };
        if before.is_some_and(|(before, earlier)| *earlier >= time && !may_fall_after(*before)) {
            return found(Property::AgreedTime, format!("it stands still at {decree}"));
        }
        let correct = self.epochs.members.minus(self.byzantine);
        let ahead = correct
            .iter()
            .map(|node| self.clocks.clocks[node].ahead_max);
        let ahead_max = ahead.max().unwrap_or(0);
        let error_max_us = self.configuration.limits().clock_error_max_us;
        // It rises by a nanosecond per decree while clocks are behind.
        let latest = self.now.0 + ahead_max + decree.0 + error_max_us * 1000;
        if time > Timestamp(latest) {
            let what = format!("{time:?} at decree {decree}, above {latest}");
            return found(Property::AgreedTime, what);
        }
        self.compare_least_time(decree)
    }
}
