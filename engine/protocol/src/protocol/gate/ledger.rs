//! Charges the usages of one regency, and judges its leader by them (`engine/docs/gate.md`, "Usage").

use super::debts::Debts;
use super::throttle::Throttle;
use super::usage::{Usage, Waste};
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::proposer::Proposer;
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::turn::Turn;
use crate::types::{Decree, Time};

/// Less than the 3 MiB that exhaust a node's space.
const DESPITE_SHORTAGE_BYTES_MAX: u64 = 2 << 20;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub throttle: Throttle,
    empty_decrees: Debts,
    /// What the leader has ordered although the gate was shut.
    despite_shortage: Debts,
    /// The newest decree that was charged.
    metered: Decree,
    /// Since when this node has executed a later one.
    unmetered_since: Option<Time>,
}

impl Ledger {
    /// Forgets all debts.
    pub fn begin_regency(&mut self) {
        *self = Ledger {
            throttle: Throttle::new(self.throttle.allowances),
            metered: self.metered,
            ..Ledger::default()
        };
    }

    /// As leader: whether empty decrees that single nodes ask for need no pace.
    pub fn may_fill_freely(&self, now: Time) -> bool {
        self.empty_decrees.headroom(&self.throttle.allowances, now) >= 0
    }

    /// As another proposer: whether the leader may have to pace them. Its debt differs a little from this one.
    pub fn may_pace_fills(&self, now: Time) -> bool {
        let allowances = &self.throttle.allowances;
        let unused = Debts::default().headroom(allowances, now);
        self.empty_decrees.headroom(allowances, now) < unused / 2
    }

    /// Returns whether another leader has exceeded its allowance.
    pub fn on_tick(
        &mut self,
        usages: impl Iterator<Item = Usage>,
        is_shut: bool,
        ordering: &mut Ordering,
        change: &mut RegencyChange,
        turn: &mut Turn<'_>,
    ) -> bool {
        let (member, now) = (turn.member, turn.now);
        // A leader that executes nothing could not stay within an allowance.
        if !member.proposers().minus(member.learners()).is_empty() {
            return false;
        }
        let (progress, executed) = (ordering.progress(member), ordering.execution.executed);
        let (leads, takes_bundles) = (member.leads(ordering.regency), change.takes_bundles());
        let began_above = ordering.proposer.as_ref().map(Proposer::began_above);
        let own_above = began_above.filter(|_| change.is_leading());
        let (Some(proposer), Some(suspicion)) = (&mut ordering.proposer, &mut change.suspicion)
        else {
            return false;
        };
        let waiting = &mut suspicion.waiting;
        if !is_shut {
            self.despite_shortage = Debts::default();
        }
        let mut is_excessive = false;
        for usage in usages {
            if let Some((client, forecast)) = usage.client.zip(usage.forecast) {
                let found = (client, &usage, forecast);
                if takes_bundles {
                    self.throttle.on_leaders_forecast(found, proposer, turn);
                } else {
                    self.throttle.on_proposers_forecast(found, waiting, now);
                }
                continue;
            }
            if usage.decree > self.metered.next() {
                // A snapshot has replaced some decrees, whose bundles will never be metered.
                proposer.set_default_credit(None);
                proposer.set_default_credit(Some(self.throttle.allowances.burst_bytes));
            }
            self.metered = usage.decree;
            let is_late = usage.decree.plus(member.window()) < progress;
            is_excessive |= self.charge(&usage, is_late, is_shut, turn);
            let Some(client) = usage.client else {
                continue;
            };
            if own_above.is_some_and(|top| top < usage.decree) {
                proposer.on_metered(client, usage.length_bytes);
            }
            if takes_bundles {
                self.throttle.limit_flight(client, proposer, waiting, turn);
            } else {
                self.throttle.watch(client, now);
            }
        }
        // Usages may come a few ticks after their decrees. Those of a snapshot never come.
        let since = self.unmetered_since.unwrap_or(now);
        self.unmetered_since = (executed > self.metered).then_some(since);
        if self.unmetered_since.is_some() && now.since(since) >= member.t0() / 8 {
            self.metered = executed;
            proposer.set_default_credit(None);
        }
        proposer.set_default_credit(Some(self.throttle.allowances.burst_bytes));
        if takes_bundles {
            self.throttle.serve_held(proposer, turn);
        } else {
            self.throttle.review(waiting, turn);
        }
        is_excessive && !leads
    }

    /// Returns whether the usage takes a debt above the leader's allowance.
    fn charge(&mut self, usage: &Usage, is_late: bool, is_shut: bool, turn: &Turn<'_>) -> bool {
        let (allowances, now) = (self.throttle.allowances, turn.now);
        let charge = |debts: &mut Debts, appended_bytes, replayed_bytes| {
            let before = debts.at(&allowances, now).largest();
            let mut usage = Usage {
                appended_bytes,
                ..Usage::default()
            };
            usage.wasted_bytes[Waste::Replayed] = replayed_bytes;
            debts.charge(&usage, is_late, &allowances, now);
            (before, debts.at(&allowances, now).largest())
        };
        let wasted = usage.wasted_bytes;
        let (before, after) = match usage.client {
            Some(client) => {
                charge(&mut self.empty_decrees, usage.appended_bytes, 0);
                self.throttle.charge(client, usage, is_late, now)
            }
            None => charge(&mut self.empty_decrees, 0, wasted.total()),
        };
        let passes = |most: u64, before: u64, after: u64| (before..after).contains(&most);
        let body_bytes_max = turn.member.configuration.limits().body_bytes_max;
        let mut is_excessive = passes(allowances.of_leader(body_bytes_max), before, after);
        if is_shut && !is_late {
            let unwanted = usage.appended_bytes + wasted.total() - wasted[Waste::Control];
            let (before, after) = charge(&mut self.despite_shortage, 0, unwanted);
            is_excessive |= passes(DESPITE_SHORTAGE_BYTES_MAX, before, after);
        }
        is_excessive
    }
}
