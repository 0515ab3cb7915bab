//! The power fails while clients call, and a disk destroys synced sectors at the end of its journal.
//!
//! | destroyed | what docs/disks.md promises | among the f |
//! |---|---|---|
//! | one sector of the last write | the node starts with all its votes | no, so it may hit all nodes |
//! | an earlier sector, or one that cannot be read | the same, or the node refuses to start | yes |
//! | the whole last write | nothing of this node | yes |

use std::ops::Range;
use std::path::PathBuf;

use twostep_engine::protocol::DiskHistory;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, NodeSet};

use super::{CALLS, Store};
use crate::checkers::{Finding, Violation};
use crate::disk::DiskFate;
use crate::file_system::Remains;
use crate::random::Random;
use crate::world::World;

const SECTOR_BYTES: [usize; 2] = [512, 4096];
/// How far an earlier sector may be from the last write.
const EARLIER_BYTES_MAX: usize = 8192;
const SILENT: [Remains; 3] = [Remains::Zeros, Remains::Garbage, Remains::Stale];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    LastSector,
    EarlierSector,
    Unreadable,
    LastWrite,
}

impl World<'_> {
    /// Draws whether and where sectors are destroyed. False if none is.
    pub(crate) fn destroy_sector(&mut self, seed: u64) -> Result<bool, Violation> {
        if !self.has_operator() {
            return Ok(false);
        }
        let random = &mut Random::fork(seed, "sectors");
        let is_sound = |node: &NodeId| self.nodes[*node].is_up && self.is_correct(*node);
        let sound = Vec::from_iter(self.configuration.nodes().iter().filter(is_sound));
        let node = *random.pick(&sound);
        let restarted = match self.draw_harm(node, random) {
            None => return Ok(false),
            Some(Harm::LastSector) if random.chance(500) => {
                self.reached.note("sectors destroyed at all nodes");
                self.restart_without_last_sectors(&sound, random)
            }
            Some(Harm::LastSector) => self.restart_without_last_sectors(&[node], random),
            Some(harm) => self.restart_as_faulty(node, harm, random),
        };
        restarted.map_err(|finding| self.violation(finding))?;
        self.set_clients_busy(true);
        Ok(true)
    }

    /// Few seeds tolerate one more faulty node, so many of these draw one.
    fn draw_harm(&self, node: NodeId, random: &mut Random) -> Option<Harm> {
        if self.may_lose_disk() && self.tolerates_one_more(node) {
            // Mode `crash` tolerates no node that contradicts itself.
            if self.configuration.model() != FaultModel::Crash && random.chance(500) {
                return Some(Harm::LastWrite);
            }
            if random.chance(200) {
                return Some(*random.pick(&[Harm::EarlierSector, Harm::Unreadable]));
            }
        }
        random.chance(150).then_some(Harm::LastSector)
    }

    /// The checkers excuse nothing here.
    fn restart_without_last_sectors(
        &mut self,
        nodes: &[NodeId],
        random: &mut Random,
    ) -> Result<(), Finding> {
        for node in nodes {
            self.crash_with(*node, Harm::LastSector, random);
        }
        nodes.iter().try_for_each(|node| self.start(*node))
    }

    fn restart_as_faulty(
        &mut self,
        node: NodeId,
        harm: Harm,
        random: &mut Random,
    ) -> Result<(), Finding> {
        self.crash_with(node, harm, random);
        // A segment may be a part of the order, too.
        self.forfeit(self.configuration.learners().minus(NodeSet::one(node)));
        self.nodes[node].has_rot = true;
        self.nodes[node].has_old_disk |= harm == Harm::LastWrite;
        self.start_with_rot(node, Store::Journal)?;
        if harm == Harm::LastWrite && !self.nodes[node].faulty {
            self.statements.may_forget(node);
            self.forged.insert(node);
            self.nodes[node].faulty = true;
            self.nodes[node].disk_history = DiskHistory::LostDisk;
        }
        self.serve(CALLS)?;
        self.await_scrub(node, Store::Journal, 0)
    }

    fn crash_with(&mut self, node: NodeId, harm: Harm, random: &mut Random) {
        self.crash_and_restart(node, DiskFate::TailLost, None);
        let (file, write) = self.last_write(node);
        let earlier = write.start.saturating_sub(EARLIER_BYTES_MAX)..write.start;
        let (range, situation) = match harm {
            Harm::LastSector => (
                draw_sector(write, random),
                "sector of a last write destroyed",
            ),
            Harm::EarlierSector => (draw_sector(earlier, random), "earlier sector destroyed"),
            Harm::Unreadable => (draw_sector(write, random), "sector unreadable"),
            Harm::LastWrite => (write, "last write lost"),
        };
        let remains = match harm {
            Harm::Unreadable => Remains::ReadError,
            _ => *random.pick(&SILENT),
        };
        self.reached.note(situation);
        self.trace.line(|| {
            format!(
                "n{} has {remains:?} at {range:?} of {}",
                node.0,
                file.display()
            )
        });
        let disk = &self.nodes[node].computer.disk;
        disk.destroy(&file, range, remains, random);
    }

    fn last_write(&self, node: NodeId) -> (PathBuf, Range<usize>) {
        let disk = &self.nodes[node].computer.disk;
        let files = self.files_of(node, Store::Journal).into_iter();
        let mut writes = files.filter_map(|file| disk.last_write(&file).map(|write| (file, write)));
        // The last write to a segment that was made ahead is its header.
        let last = writes.rfind(|(_, write)| write.start > 0);
        last.expect("a journal has entries")
    }
}

fn draw_sector(among: Range<usize>, random: &mut Random) -> Range<usize> {
    let bytes = *random.pick(&SECTOR_BYTES);
    let offset = random.count(among.start, among.end - 1) / bytes * bytes;
    offset..offset + bytes
}

#[cfg(test)]
mod tests {
    use twostep_engine::machine::Event;

    use super::*;
    use crate::factory::Honest;
    use crate::scenario::Scenario;
    use crate::topology::Topology;
    use crate::world::Observation;

    const MODELS: [FaultModel; 3] = [FaultModel::Lean, FaultModel::Fab, FaultModel::Crash];

    fn busy_world(model: FaultModel, calls: u64) -> World<'static> {
        twostep_crypto::remember_signatures();
        let mut scenario = Scenario::unit(model, 1, Topology::Shared, 1_000_000);
        scenario.limits.window = 16;
        scenario.limits.checkpoint_every = 8;
        let mut world = World::new(scenario, calls, &Honest, false);
        let served = world.run(world.repair_bound(), |world| world.committed >= calls);
        assert_eq!(served, Ok(true));
        world
    }

    #[test]
    fn no_start_lacks_a_vote_after_a_page_of_the_last_write_is_destroyed() {
        let mut findings = Vec::new();
        for model in MODELS {
            for (remains, calls) in SILENT.into_iter().zip([19, 28, 37]) {
                let (mut world, node) = (busy_world(model, calls), NodeId(1));
                world.crash(node, DiskFate::TailLost);
                let (file, write) = world.last_write(node);
                let disk = &world.nodes[node].computer.disk;
                let page = write.start..write.start + 4096;
                disk.destroy(&file, page, remains, &mut Random::new(calls));
                findings.extend(world.start(node).err());
            }
        }
        assert!(findings.is_empty(), "{} of 9: {findings:?}", findings.len());
    }

    #[test]
    fn a_cluster_serves_after_a_power_cut_that_destroys_a_sector_at_each_node() {
        for model in MODELS {
            let (mut world, mut random) = (busy_world(model, 20), Random::new(1));
            let all = Vec::from_iter(world.configuration.nodes().iter());
            world
                .restart_without_last_sectors(&all, &mut random)
                .unwrap();
            let enough = world.committed + CALLS;
            assert_eq!(
                world.serve_until(|world| world.committed >= enough),
                Ok(true)
            );
        }
    }

    #[test]
    fn a_node_that_loses_its_last_write_or_cannot_read_it_rejoins() {
        for harm in [Harm::LastWrite, Harm::Unreadable] {
            let (mut world, node) = (busy_world(FaultModel::Lean, 20), NodeId(1));
            world.keep_observed();
            world
                .restart_as_faulty(node, harm, &mut Random::new(1))
                .unwrap();
            let mut seen = world.take_observed().into_iter();
            let has_rejoined =
                seen.any(|it| matches!(it.what, Observation::Event(_, Event::Rejoined { .. })));
            assert!(has_rejoined, "{harm:?}");
        }
    }
}
