//! A bit flips in a file of a correct node. Its scrub must find that, or its next start.

mod sector;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use twostep_engine::__private::FileSystem;
use twostep_engine::node::NodeError;
use twostep_engine::types::{NodeId, NodeSet};

use super::World;
use super::lives::FOLDER;
use crate::checkers::{Finding, Property, found};
use crate::disk::DiskFate;
use crate::file_system::Bit;
use crate::random::Random;

/// The scrub rests for five seconds between two passes, and reads 2 MiB a second.
const REST_SECONDS: u64 = 5;
const BYTES_PER_SECOND: u64 = 2 << 20;
/// How many calls keep a cluster busy around the damage.
const CALLS: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Store {
    Order,
    Snapshots,
    Journal,
    Database,
    Birth,
}

const STORES: [(Store, &str); 5] = [
    (Store::Order, "rot in the order"),
    (Store::Snapshots, "rot in a snapshot"),
    (Store::Journal, "rot in a journal"),
    (Store::Database, "rot in a database"),
    (Store::Birth, "rot in a birth"),
];

impl World<'_> {
    fn files_of(&self, node: NodeId, store: Store) -> Vec<PathBuf> {
        let (own, root) = (&self.nodes[node], Path::new(FOLDER));
        let epoch = match own.epoch {
            0 => root.to_owned(),
            epoch => root.join(format!("epoch-{epoch}")),
        };
        let mut files = own.computer.disk.files(&match store {
            Store::Order => root.join("order"),
            Store::Snapshots => epoch.join("snapshots"),
            Store::Journal => epoch.join("journal"),
            Store::Database => root.join("state"),
            Store::Birth => epoch,
        });
        let all = files.clone();
        files.retain(|file| match store {
            Store::Birth => file.ends_with("birth"),
            Store::Snapshots => all.contains(&file.with_extension("chunks")),
            _ => true,
        });
        files
    }

    /// The clients are idle, and all learners have repaired their order.
    pub(super) fn rot(&mut self, node: NodeId, random: &mut Random) -> Result<(), Finding> {
        let has_files = |(store, _): &(Store, &str)| !self.files_of(node, *store).is_empty();
        let (store, situation) =
            *random.pick(&Vec::from_iter(STORES.into_iter().filter(has_files)));
        let (files, disk) = (
            self.files_of(node, store),
            self.nodes[node].computer.disk.clone(),
        );
        let Some(bit) = disk.draw_bit(random.pick(&files).as_path(), random) else {
            return Ok(());
        };
        // A part of the order may be a segment of the journal, too.
        let store = if disk.metadata(&bit.file).is_ok_and(|it| it.links > 1) {
            Store::Journal
        } else {
            store
        };
        // Without its journal or its snapshot a node counts among the f.
        let may_restart = match store {
            Store::Order => true,
            Store::Birth => false,
            _ => self.may_lose_disk() && self.tolerates_one_more(node),
        };
        let restarts = may_restart && random.chance(400);
        if restarts {
            self.crash(node, DiskFate::TailLost);
        }
        let found_before = self.storage(node).damage_found;
        self.forfeit(self.configuration.learners().minus(NodeSet::one(node)));
        disk.flip(&bit);
        self.nodes[node].has_rot = true;
        self.trace
            .line(|| format!("a bit flips at n{}: {bit:?}", node.0));
        self.reached.note(situation);
        if restarts {
            self.start_with_rot(node, store)?;
        } else if random.chance(300) {
            self.serve(CALLS)?;
        }
        self.await_scrub(node, store, found_before)?;
        let found = self.storage(node).damage_found;
        let must_be_mended = matches!(store, Store::Snapshots | Store::Birth);
        if must_be_mended && disk.is_flipped(&bit) && found > found_before {
            // That was the damage of an earlier step: each run finds what its journal still has.
            self.await_scrub(node, store, found)?;
        }
        self.judge_scrub(node, store, &bit)?;
        self.crash_and_restart(node, DiskFate::TailLost, Some(self.scenario.tuning.t0));
        Ok(())
    }

    fn serve(&mut self, calls: u64) -> Result<(), Finding> {
        let enough = self.committed + calls;
        self.serve_until(|world| world.committed >= enough)
            .map(drop)
    }

    fn serve_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<bool, Finding> {
        self.set_clients_busy(true);
        let done = self.run_for(self.progress_bound() + self.repair_bound(), is_done);
        self.set_clients_busy(false);
        done
    }

    /// A node refuses a journal that may have lost a vote. Then its operator gives it a new disk.
    fn start_with_rot(&mut self, node: NodeId, store: Store) -> Result<(), Finding> {
        match self.start(node) {
            Err((_, why)) if store == Store::Journal && is_refusal(&why) => {
                self.trace.line(|| why);
                self.reached.note("damaged journal refused");
                self.crash(node, DiskFate::AllLost);
                self.start(node)
            }
            started => {
                self.reached.note("start with rot");
                started
            }
        }
    }

    /// Whether a node has ended because it found rot in its database. It makes that anew at its start.
    pub(super) fn has_rotten_database(&self, node: NodeId, why: &NodeError) -> bool {
        self.nodes[node].has_rot && matches!(why, NodeError::State(_))
    }

    /// A bit may be one that nobody needs. So this ends after two passes at the latest.
    fn await_scrub(
        &mut self,
        node: NodeId,
        store: Store,
        found_before: u64,
    ) -> Result<(), Finding> {
        let pass =
            REST_SECONDS + 1 + self.nodes[node].computer.disk.written_bytes() / BYTES_PER_SECOND;
        let passes = self.second() * u32::try_from(2 * pass).expect("few bytes");
        let is_found = |world: &Self| world.storage(node).damage_found > found_before;
        if self.run_for(passes, is_found)? {
            self.reached.note("scrub found damage");
        }
        let is_mended = |world: &Self| world.storage(node).damaged_files == 0;
        // A lying leader fills no window, and only calls bring a snapshot that nobody else has.
        let needs_calls = self.had_liars() || store == Store::Snapshots;
        let idle = if needs_calls {
            passes
        } else {
            self.repair_bound() + self.slow_fill_bound(store)
        };
        if !(self.run_for(idle, is_mended)? || needs_calls && self.serve_until(is_mended)?) {
            return found(
                Property::Durability,
                format!("n{} does not mend its damage", node.0),
            );
        }
        self.await_repair()
    }

    /// With small allowances, the leader may fill only one decree in 80 ms (`engine/docs/gate.md`). A corrupt journal
    /// needs a window of them, up to a checkpoint.
    fn slow_fill_bound(&self, store: Store) -> Duration {
        let limits = self.configuration.limits();
        let is_paced = store == Store::Journal && self.resources.allowances.is_some();
        let decrees = limits.window + limits.checkpoint_every;
        Duration::from_millis(80 * decrees * u64::from(is_paced))
    }

    fn judge_scrub(&self, node: NodeId, store: Store, bit: &Bit) -> Result<(), Finding> {
        let disk = &self.nodes[node].computer.disk;
        if matches!(store, Store::Snapshots | Store::Birth) && disk.is_flipped(bit) {
            return found(
                Property::Durability,
                format!("n{} has not found {bit:?}", node.0),
            );
        }
        if self.live_learners().contains(node) {
            self.read_copy(node, &mut BTreeMap::new())?;
        }
        Ok(())
    }
}

/// Whether a start has ended because a segment is corrupt or unreadable.
fn is_refusal(why: &str) -> bool {
    why.contains("damaged at byte")
        || why.contains("/journal/segment-") && why.contains("cannot read")
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use twostep_engine::quorum::FaultModel;

    use super::*;
    use crate::factory::Honest;
    use crate::scenario::Scenario;
    use crate::topology::Topology;

    /// Flips a bit at this distance from the journal's last write, and counts the starts that refuse the journal.
    /// No start may lose a vote.
    fn refusals(before_end: Range<usize>, seeds: u64) -> usize {
        let refuses = |seed: &u64| {
            let mut scenario = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, 1_000_000);
            (scenario.limits.window, scenario.limits.checkpoint_every) = (16, 8);
            let (mut world, node) = (World::new(scenario, *seed, &Honest, false), NodeId(1));
            world.serve(1000).unwrap();
            let disk = world.nodes[node].computer.disk.clone();
            let segment = world.files_of(node, Store::Journal).remove(1);
            let mut end = disk.last_write(&segment).unwrap().start;
            // A start repairs the last write, so votes that matter must stand in the page before it.
            world.set_clients_busy(true);
            let has_left_votes = world.run(world.repair_bound(), |world| {
                let before = std::mem::replace(&mut end, disk.last_write(&segment).unwrap().start);
                before < end && world.decrees().since(world.nodes[node].low) >= 6
            });
            assert_eq!(has_left_votes, Ok(true));
            world.crash(node, DiskFate::TailLost);
            let offsets = end - before_end.end..end - before_end.start;
            let bit = disk
                .draw_bit_among(&segment, offsets, &mut Random::new(*seed))
                .unwrap();
            disk.flip(&bit);
            world.nodes[node].has_rot = true;
            let started = world.start(node);
            assert!(
                started
                    .as_ref()
                    .err()
                    .is_none_or(|it| it.1.contains("damaged at byte")),
                "{started:?}"
            );
            started.is_err()
        };
        (0..seeds).filter(refuses).count()
    }

    #[test]
    fn a_start_passes_over_obsolete_votes_and_guesses_none_that_matters() {
        flip_recent_and_old_bits(3);
    }

    #[test]
    #[ignore = "slow"]
    fn a_start_passes_over_obsolete_votes_and_guesses_none_that_matters_at_length() {
        flip_recent_and_old_bits(10);
    }

    fn flip_recent_and_old_bits(seeds: u64) {
        twostep_crypto::remember_signatures();
        let (recent, old) = (refusals(0..600, seeds), refusals(20_000..60_000, seeds));
        assert!(recent > 0 && old == 0, "{recent} and {old} of {seeds}");
    }
}
