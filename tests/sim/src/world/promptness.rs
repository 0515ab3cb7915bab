//! The bound on service beside liars (protocol.md section 4, "Turn-around"): an idle leader orders a
//! retry soon, or loses the lead.

use twostep_engine::quorum::FaultModel;

use super::World;
use crate::checkers::Violation;

/// The lone calls that one client makes. A liar needs a few to show what it does.
const CALLS: u32 = 3;

impl World<'_> {
    /// The world is healed and at rest. Returns what took too long, if anything did.
    pub(crate) fn find_slow_call(&mut self) -> Result<Option<String>, Violation> {
        let judges = self.correct_proposers().iter();
        let judges = judges.filter(|node| self.correct_learners().contains(*node));
        let is_judged = judges.count() > self.configuration.f()
            && self.configuration.model() != FaultModel::Crash
            && self.byzantine.contains(self.leader());
        if is_judged {
            // A leader that was busy stays excused for a while.
            self.run(self.turn_around_bound() * 2, |_| false)?;
        }
        for _ in (0..CALLS).filter(|_| is_judged) {
            let (committed, regency) = (self.committed, self.regencies.last().copied());
            let is_over = |world: &World<'_>| {
                world.committed > committed || world.regencies.last().copied() != regency
            };
            self.ask(0, 1);
            self.run(self.rest_bound(), |world| {
                is_over(world) || world.work_is_known()
            })?;
            let bound = self.turn_around_bound();
            self.reached.note("call timed beside a lying leader");
            if !self.run(bound, |world| is_over(world) || !world.work_is_known())? {
                let leader = self.leader().0;
                return Ok(Some(format!(
                    "after {bound:?}: n{leader} holds a retry, and still leads"
                )));
            }
            self.run(self.rest_bound(), |world| world.unresolved() == 0)?;
        }
        Ok(None)
    }
}
