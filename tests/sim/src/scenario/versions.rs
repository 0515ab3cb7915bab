//! Clusters that begin with protocol version 1. Most of them switch to the newest one under load.
//! Of the others, some let the state space their snapshots.

use twostep_engine::configuration::Limits;

use super::{FaultKind, Scenario};
use crate::random::Random;

impl Scenario {
    /// A world with a fault that only version 2 tolerates keeps that version.
    pub(super) fn draw_version(&mut self, random: &mut Random) {
        let mut liars = self.byzantine_nodes.iter();
        let pads_tags = liars.any(|one| one.strategies.contains(&"tag-padder"));
        if pads_tags || !random.chance(150) {
            if random.chance(150) {
                self.limits.snapshot_every_bytes = Limits::BY_STATE;
            }
            return;
        }
        self.version = 1;
        let ends = self.faults.iter().any(|fault| fault.what.ends_epoch());
        if !ends && random.chance(300) {
            self.add_ends(FaultKind::Renew, random);
        }
    }
}
