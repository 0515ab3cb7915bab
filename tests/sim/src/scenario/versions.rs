//! Clusters that begin with an earlier protocol version. Many of them switch under load, step by step
//! or at once. From version 2 on, some let the state space their snapshots.

use twostep_engine::configuration::{Limits, PROTOCOL_VERSION};

use super::{FaultKind, Scenario};
use crate::random::Random;

impl Scenario {
    /// A world with a fault that version 1 does not tolerate has a later one.
    pub(super) fn draw_version(&mut self, random: &mut Random) {
        let mut liars = self.byzantine_nodes.iter();
        let pads_tags = liars.any(|one| one.strategies.contains(&"tag-padder"));
        if pads_tags || !random.chance(150) {
            if random.chance(150) {
                self.limits.snapshot_every_bytes = Limits::BY_STATE;
            }
            return;
        }
        self.begin_with(1, random);
    }

    /// Draws one of the versions between the first and the newest.
    pub(super) fn draw_later_version(&mut self, random: &mut Random) {
        if self.version == PROTOCOL_VERSION && random.chance(200) {
            let version = *random.pick(&Vec::from_iter(2..PROTOCOL_VERSION));
            self.begin_with(version, random);
        }
    }

    fn begin_with(&mut self, version: u32, random: &mut Random) {
        self.version = version;
        let ends = self.faults.iter().any(|fault| fault.what.ends_epoch());
        if !ends && random.chance(300) {
            self.add_ends(FaultKind::Renew, random);
        }
    }
}
