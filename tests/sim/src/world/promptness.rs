//! The bound on service beside liars (protocol.md section 4, "Turn-around"): a leader orders a
//! retry soon, or loses the lead.

use std::time::Duration;

use twostep_engine::quorum::FaultModel;

use super::World;
use super::rogue::Rogue;
use crate::byzantine::{SEEMS_BUSY, STAYS_BUSY};
use crate::checkers::Violation;

/// The lone calls that one client makes. A liar needs a few to show what it does.
const CALLS: u32 = 3;
/// What an accomplice sends in each T0/2. By the manual, that buys the leader T0/8.
const ACCOMPLICE_BYTES: usize = 1 << 10;
/// What it sends in each T0/8 to fake a burst.
const BURST_BYTES: usize = 6 << 10;
/// For how many T0 nodes remember that bodies were slow (`docs/limits.md`).
const REMEMBERED_T0: u32 = 256;
/// The span within which the manual lets a leader be late only twelve times.
const JUDGED_INTERVALS: u32 = 512;

impl World<'_> {
    /// The world is healed and at rest. Returns what took too long, if anything did.
    pub(crate) fn find_slow_call(&mut self) -> Result<Option<String>, Violation> {
        let judges = self.correct_proposers().iter();
        let judges = judges.filter(|node| self.correct_learners().contains(*node));
        let is_judged = judges.count() > self.configuration.f()
            && self.configuration.model() != FaultModel::Crash
            && self.byzantine.contains(self.leader());
        if is_judged {
            self.run(self.scenario.t0_max() * REMEMBERED_T0, |_| false)?;
        }
        if is_judged
            && matches!(&self.scenario.byzantine_nodes[..], [liar] if liar.strategies == [STAYS_BUSY])
            && let Some(rogue) = Rogue::open(self)?
        {
            return self.find_lasting_excuse(rogue);
        }
        let mut liars = self.scenario.byzantine_nodes.iter();
        let has_accomplice = is_judged && liars.any(|liar| liar.strategies.contains(&SEEMS_BUSY));
        let mut accomplice = if has_accomplice {
            Rogue::open(self)?
        } else {
            None
        };
        self.reached
            .note_times("leader with an accomplice", accomplice.is_some().into());
        let load = (ACCOMPLICE_BYTES, self.scenario.tuning.t0 / 2);
        let mut run =
            |world: &mut World<'_>, bound, done: &dyn Fn(&World<'_>) -> bool| match &mut accomplice
            {
                Some(rogue) => rogue.keep_busy(world, load, bound, done),
                None => world.run(bound, done),
            };
        for _ in (0..CALLS).filter(|_| is_judged) {
            let (committed, regency) = (self.committed, self.regencies.last().copied());
            let is_over = |world: &World<'_>| {
                world.committed > committed || world.regencies.last().copied() != regency
            };
            self.ask(0, 1);
            let bound = self.rest_bound();
            run(self, bound, &|world| {
                is_over(world) || world.work_is_known()
            })?;
            let bound = self.turn_around_bound() + self.time_for_lookups();
            self.reached.note("call timed beside a lying leader");
            if !run(self, bound, &|world| {
                is_over(world) || !world.work_is_known()
            })? {
                let leader = self.leader().0;
                return Ok(Some(format!(
                    "after {bound:?}: n{leader} holds a retry, and still leads"
                )));
            }
            self.run(self.rest_bound(), |world| world.unresolved() == 0)?;
        }
        Ok(None)
    }

    /// The accomplice sends so much that it looks like a burst. That must not excuse the leader for long.
    fn find_lasting_excuse(&mut self, mut accomplice: Rogue) -> Result<Option<String>, Violation> {
        let t0 = self.scenario.tuning.t0;
        let regency = self.regencies.last().copied();
        let is_replaced = |world: &World<'_>| world.regencies.last().copied() != regency;
        let load = (BURST_BYTES, t0 / 8);
        let until = self.now + t0 * JUDGED_INTERVALS;
        let mut calls = 0;
        let mut slow = 0;
        self.reached.note("leader with a busy accomplice");
        while self.now < until && !is_replaced(self) {
            accomplice.keep_busy(self, load, t0, |_| false)?;
            let committed = self.committed;
            let asked = self.now;
            self.ask(0, 1);
            accomplice.keep_busy(self, load, self.rest_bound(), |world| {
                // The accomplice's session may have displaced that of the call, which then ends without a commit.
                world.committed > committed
                    || world.clients[0].asked == 0 && world.unresolved() == 0
            })?;
            calls += 1;
            slow += u32::from(self.now.since(asked) > t0 * 3);
        }
        let leader = self.leader().0;
        let what = format!(
            "n{leader} has held {slow} of {calls} calls beside a busy accomplice, and still leads"
        );
        Ok((slow * 2 > calls && !is_replaced(self)).then_some(what))
    }

    /// A liar's replays, or its accomplice, can use up small allowances of client 0. The leader then gets
    /// T0 more for each proposer and for the client (`docs/security.md`).
    fn time_for_lookups(&self) -> Duration {
        if self.resources.allowances.is_none() || self.retaining.ledger.setting().is_none() {
            return Duration::ZERO;
        }
        let proposers = u32::try_from(self.configuration.proposers().len()).expect("they are few");
        self.scenario.t0_max() * (proposers + 1)
    }
}
