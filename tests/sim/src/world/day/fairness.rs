//! The oracles of guarantee 8. They know the rate of the links, what was ordered, and what users and
//! links saw. They know no share, allowance or window of the product.

use std::time::Duration;

use twostep_engine::client::Rejection;
use twostep_engine::client::call_history::End;
use twostep_engine::types::{Decree, NodeId, Regency};

use super::{SECOND, TICK, Today, Verdict};
use crate::client::scheduled::{Request, ScheduledCall};
use crate::world::World;

/// A client that waits longer for an answer is shut out. A change of the leader fits in several times.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// How much longer a burst may take than its neighbours' bytes explain: a factor, and some round trips
/// for the chance of a short measurement.
const BURST_FACTOR_MAX: f64 = 1.2;
const BURST_ROUND_TRIPS: u32 = 4;
const COPIES_MAX: f64 = 1.5;
const LAG_SLACK: Duration = Duration::from_secs(5);
/// A node that has executed all older decrees does not lag.
const LAG_MIN: Duration = Duration::from_millis(250);

/// It differs after each change of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leaders {
    epoch: u32,
    regency: Regency,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct TimedBurst {
    pub took: Duration,
    /// What the cluster has ordered meanwhile, of all clients.
    pub ordered_bytes: u64,
}

impl Leaders {
    pub fn of(world: &World<'_>) -> Leaders {
        Leaders {
            epoch: world.configuration.epoch().0,
            regency: world.regencies.last().copied().unwrap_or_default(),
        }
    }
}

impl Today<'_, '_> {
    pub(super) fn judge_leaders(&self) -> Verdict {
        let now = Leaders::of(self.world);
        if self.leaders.is_none_or(|before| before == now) {
            return Ok(());
        }
        self.unfair(format!(
            "the leader has changed on an ordinary day, although no node restarted: regency {}",
            now.regency
        ))
    }

    /// The cluster may slow a repeat down. Its caller then tries again, as all do while disks are full.
    /// Only a full quota ends an append for good.
    pub(super) fn judge_calls(&mut self) -> Verdict {
        if let Some(fate) = self.world.bulk().failure {
            return self.unfair(format!("a call has failed: the burst ended as {fate:?}"));
        }
        let now = self.world.now;
        for client in 0..self.world.scenario.clients.count {
            for (call, end) in std::mem::take(&mut self.world.clients[client].scheduled.failed) {
                let is_never = matches!(end, End::Busy | End::Rejected(Rejection::SessionLapsed));
                if is_never
                    && matches!(call.request, Request::Append { .. })
                    && self.world.may_have_been_full(client, call.since)
                {
                    self.world.reached.note("append ended at the quota");
                    continue;
                }
                if end != End::Busy || !call.is_repeat() && call.since > self.excused_until {
                    let what = name_of(&call);
                    return self.unfair(format!(
                        "a call has failed: {what} of c{client} got {end:?}"
                    ));
                }
                self.world.clients[client].scheduled.push(call);
                self.world.schedule_turn(client, now);
            }
            let is_late = |call: &&ScheduledCall| {
                !call.is_repeat() && call.since.max(self.excused_until) + ANSWER_MAX < now
            };
            let calls = &self.world.clients[client].scheduled;
            if let Some(call) = calls.unanswered().find(is_late) {
                let what = name_of(call);
                return self.unfair(format!(
                    "a client is shut out: {what} of c{client} has no answer after {ANSWER_MAX:?}"
                ));
            }
        }
        Ok(())
    }

    /// Neighbours may cost a burst the time that their bytes would take at its rate.
    pub(super) fn judge_neighbours(&mut self, alone: TimedBurst, beside: TimedBurst) -> Verdict {
        let load = (beside.ordered_bytes as f64 / alone.ordered_bytes as f64).max(1.0);
        let scenario = &self.world.scenario;
        let round_trip =
            Duration::from_nanos(2 * scenario.links.delay_max_ns + scenario.syncs.delay_max_ns);
        let allowed = alone.took.mul_f64(load * BURST_FACTOR_MAX) + round_trip * BURST_ROUND_TRIPS;
        self.world.reached.note("burst timed beside neighbours");
        self.world
            .trace
            .line(|| format!("the day: {alone:?} alone, {beside:?} beside, {allowed:?} allowed"));
        if beside.took <= allowed {
            return Ok(());
        }
        self.unfair(format!(
            "neighbours cost more than they use: they added {:.1} % to the bytes of a burst, which took {:?} alone and {:?} beside them",
            (load - 1.0) * 100.0,
            alone.took,
            beside.took
        ))
    }

    /// A node has just started, with the decrees up to `had`. This runs until it has caught up, and
    /// for as long again as late copies may need.
    pub(super) fn judge_return(&mut self, node: NodeId, had: Decree) -> Verdict {
        let (began, traffic) = (self.world.now, &self.world.traffic);
        let (received, missed) = (traffic.received_by(node), traffic.ordered_after(had));
        let ordered = traffic.ordered_bytes();
        let mut end = None;
        while end.is_none_or(|end| self.world.now < end) {
            self.pass(TICK)?;
            let (traffic, lasted) = (&self.world.traffic, self.world.now.since(began));
            let (got, needed) = (
                traffic.received_by(node) - received,
                traffic.ordered_after(had),
            );
            // In a short lag, the decrees that were in flight at the start would weigh too much.
            let slack = 2 * self.plan.operation_bytes_max as u64;
            if got.saturating_sub(slack) as f64 > needed as f64 * COPIES_MAX {
                return self.unfair(format!(
                    "a returning node gets too many copies: n{} has received {got} bytes in {lasted:?}, and needs {needed}",
                    node.0
                ));
            }
            if end.is_some() {
                continue;
            }
            if self.world.executed_by(node).0 >= self.newest_before(LAG_MIN) {
                self.world.reached.note("lag timed");
                end = Some(self.world.now + lasted.max(SECOND));
                continue;
            }
            let load =
                (traffic.ordered_bytes() - ordered) as f64 / lasted.max(SECOND).as_secs_f64();
            let spare = self.plan.link_rate as f64 - load;
            let needs = Duration::from_secs_f64(missed as f64 / spare);
            if lasted > needs * 2 + LAG_SLACK {
                return self.unfair(format!(
                    "a lag does not end: n{} is behind after {lasted:?}, although its spare bandwidth carries the missed {missed} bytes in {needs:?}",
                    node.0
                ));
            }
        }
        Ok(())
    }
}

fn name_of(call: &ScheduledCall) -> &'static str {
    match call.request {
        Request::Append { .. } => "an append",
        Request::Commit { .. } => "a commit",
    }
}
