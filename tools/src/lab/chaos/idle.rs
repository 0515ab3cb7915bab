//! Idle spells: nobody calls, so the agreed time stands still and old keys stay.

use std::time::Duration;

use anyhow::Result;

use super::users::Users;
use crate::lab::faults::{FaultAction, FaultRunner};

/// How long users may take to end their calls.
const QUIET_WITHIN: Duration = Duration::from_secs(15);
/// With [`LEADER_ALONE`] far more than the 3·D by which the time of a call is uncertain.
const SILENCE: Duration = Duration::from_secs(4);
/// Long enough that the leader forgets the clocks of the others.
const LEADER_ALONE: Duration = Duration::from_millis(2500);
/// The first call comes this long before the leader has its links again.
const CALL_WAITS: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdleSpell {
    /// After a silence, the first call meets a leader that hears no other clock.
    Silence,
    /// Many keys run out at once, and few decrees remove them.
    Backlog,
}

impl IdleSpell {
    /// The two kinds alternate.
    pub fn with_number(number: u64) -> IdleSpell {
        match number % 2 {
            0 => IdleSpell::Silence,
            _ => IdleSpell::Backlog,
        }
    }

    pub fn words(self) -> &'static str {
        match self {
            IdleSpell::Silence => {
                "nobody calls; then the leader is alone when the first call comes"
            }
            IdleSpell::Backlog => "many keys run out at once",
        }
    }

    /// The caller pauses load and users before, and resumes them afterwards.
    pub fn pass(self, faults: &mut FaultRunner, users: &Users) -> Result<()> {
        faults.wait(QUIET_WITHIN, || users.are_idle())?;
        if self == IdleSpell::Backlog {
            return users.use_key_in_backlog();
        }
        faults.wait(SILENCE, || false)?;
        faults.observe();
        faults.inject(&FaultAction::Partition(Vec::from_iter(
            faults.leader.leader,
        )))?;
        faults.wait(LEADER_ALONE, || false)?;
        users.take_key(|| {
            faults.wait(CALL_WAITS, || false)?;
            faults.cluster.heal()
        })
    }
}
