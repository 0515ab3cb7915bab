//! The bound on changes of the leader: no client deposes correct leaders (protocol.md section 4).

use super::World;
use super::rogue::Rogue;
use crate::checkers::Violation;

/// A seed may draw a time-out that is too short for its links and disks. Each change doubles it.
const CHANGES_MAX: usize = 3;

impl World<'_> {
    /// The world is healed and at rest. A client provokes each correct leader, until one stays.
    pub(crate) fn find_unsteady_leaders(&mut self) -> Result<Option<String>, Violation> {
        let Some(mut rogue) = Rogue::open(self)? else {
            return Ok(None);
        };
        let mut deposed = Vec::new();
        for _ in 0..=CHANGES_MAX * (self.configuration.f() + 1) {
            let (leader, before) = (self.leader(), self.regency_changes());
            rogue.overtake_retry(self);
            self.provoke_with_wrong_keys();
            self.reached.note("leader provoked by a client");
            let has_changed = |world: &World<'_>| world.regency_changes() > before;
            if !self.run(self.turn_around_bound(), has_changed)? {
                break;
            }
            deposed.extend(self.is_correct(leader).then_some(leader.0));
            self.run(self.turn_around_bound(), |_| false)?;
        }
        Ok((deposed.len() > CHANGES_MAX)
            .then(|| format!("one client deposes the correct leaders {deposed:?}")))
    }
}
