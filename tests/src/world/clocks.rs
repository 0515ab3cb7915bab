//! The wall clocks of the nodes, and what they may do to the agreed time (protocol.md section 11).

use std::collections::BTreeMap;

use twostep_engine::execution::executor::Executor;
use twostep_engine::machine::Input;
use twostep_engine::types::{Decree, NodeId, Timestamp};

use super::World;
use crate::checkers::{Finding, Property, found};
use crate::topology::PerNode;

/// All clocks begin near this time, in the year 2006.
pub const CLOCKS_BEGIN: Timestamp = Timestamp(1 << 60);

pub(super) struct Clocks {
    clocks: PerNode<WallClock>,
    /// The agreed time of each decree, from the first learner that executed it.
    agreed: BTreeMap<Decree, Timestamp>,
}

#[derive(Clone, Copy, Debug)]
struct WallClock {
    /// How far it is ahead of the virtual time. Nanoseconds.
    ahead: u64,
    /// The furthest that it was ever ahead: what it showed before it was set back may still be on its way.
    ahead_max: u64,
    /// Whether the node knows.
    told: bool,
    /// When the state machine wants a decree, as the node knows it.
    wake: Option<Timestamp>,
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
                told: false,
                wake: None,
            }
        };
        Clocks {
            clocks: PerNode((0..nodes).map(clock).collect()),
            agreed: BTreeMap::new(),
        }
    }

    /// A node restarts and reads its clock anew.
    pub fn restart(&mut self, node: NodeId) {
        let clock = &mut self.clocks[node];
        (clock.told, clock.wake) = (false, None);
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

    /// Sets the clock of a node forward, or back.
    pub fn set_clock(&mut self, node: NodeId, by_ns: i64) {
        let clock = &mut self.clocks.clocks[node];
        (clock.ahead, clock.told) = (clock.ahead.saturating_add_signed(by_ns), false);
        clock.ahead_max = clock.ahead_max.max(clock.ahead);
        self.trace
            .line(|| format!("the clock of n{} is set by {by_ns} ns", node.0));
        self.schedule_tick(node, self.now);
    }

    /// Before the turn of a node ends, its host says what is new.
    pub(super) fn tell_time(&mut self, node: NodeId) -> Result<(), Finding> {
        let shown = self.wall_clock(node);
        let clock = &mut self.clocks.clocks[node];
        if !std::mem::replace(&mut clock.told, true) {
            self.step_machine(node, Input::Clock(shown))?;
        }
        let executor = self.nodes[node].executor.as_ref();
        let wake = executor.and_then(Executor::wake_at);
        let told = &mut self.clocks.clocks[node].wake;
        if std::mem::replace(told, wake) != wake {
            self.step_machine(node, Input::Wake(wake))?;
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
        if before.is_some_and(|(_, before)| *before >= time) {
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
        Ok(())
    }
}
