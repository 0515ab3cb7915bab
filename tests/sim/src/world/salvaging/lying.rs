//! An operator restores the backups of n − f acceptors. Then one of them lies, and the restore must be right or stop.

use std::path::{Path, PathBuf};

use twostep_engine::__private::salvage::{Choices, Salvage, Source};
use twostep_engine::configuration::PROTOCOL_VERSION;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, Digest, NodeId, Value};

use super::Outcome;
use super::forgery::{Entry, Liar, Lie, forge, read_tail};
use crate::computer::Computer;
use crate::file_system::SimFileSystem;
use crate::random::Random;
use crate::world::World;

impl World<'_> {
    /// `sound`: all correct nodes with sound disks. The first is a learner with the state.
    pub(super) fn salvage_beside_a_liar(
        &mut self,
        sound: &[NodeId],
        mut random: Random,
    ) -> Outcome {
        let cluster = self.configuration.clone();
        let acceptors = sound
            .iter()
            .filter(|node| cluster.acceptors().contains(**node));
        let mut nodes = Vec::from_iter(acceptors.copied().take(cluster.quorums().report));
        let has_room = !self.has_any_liar();
        if cluster.model() == FaultModel::Crash
            || nodes.len() < cluster.quorums().report
            || !has_room
        {
            return Ok(());
        }
        let liar = *nodes.last().expect("a quorum has nodes");
        if !nodes.contains(&sound[0]) {
            nodes.insert(0, sound[0]);
        }
        let site = Computer::new(
            SimFileSystem::new(Random::new(random.word())),
            Random::new(random.word()),
        );
        let clocks = nodes.iter().map(|node| self.wall_clock(*node).0);
        site.clock_ahead
            .set(clocks.max().expect("a quorum has nodes"));
        let _entered = site.enter();
        let backups = self.back_up_all(&nodes, &site)?;
        let truth = match settle(&backups)? {
            Ok(truth) => truth,
            Err(why) if self.excuses(&why, &nodes) => return Ok(()),
            Err(why) => return Err(format!("true backups are refused: {why}").into()),
        };
        self.judge_tail(&truth, None, Path::new("/merged"))?;
        let (lie, false_one) = (
            Lie::draw(&mut random),
            backups.last().expect("the liar has one"),
        );
        let liar = Liar {
            cluster: &cluster,
            node: liar.0,
            answered: self.answered.0,
            end: truth.tail.end.decree.0,
        };
        let forged = forge(false_one, lie, &liar)?;
        match settle(&backups)? {
            Ok(salvage) => {
                self.reached.note("lying backup outvoted");
                let judged = self.judge_tail(&salvage, forged, Path::new("/merged-again"));
                judged.map_err(|why| format!("beside the lie {lie:?}, {why}").into())
            }
            Err(why) if why.contains(&*false_one.to_string_lossy()) => {
                self.reached.note("lying backup named");
                Ok(())
            }
            Err(why) if self.excuses(&why, &nodes[..nodes.len() - 1]) => Ok(()),
            Err(why) => Err(format!(
                "beside the lie {lie:?}, the restore stops and does not name the liar: {why}"
            )
            .into()),
        }
    }

    /// The manual's exceptions: all were behind a checkpoint, or the clocks have gone back since a vote.
    fn excuses(&self, why: &str, nodes: &[NodeId]) -> bool {
        let saved = nodes.iter().map(|node| self.saved_by(*node)).max();
        let were_behind = self.were_behind(nodes, Decree(saved.unwrap_or(0)));
        were_behind && (why.contains("are lost") || why.contains("snapshot"))
            || why.contains("clock") && self.scenario.sets_clocks()
    }

    fn judge_tail(&self, salvage: &Salvage, forged: Option<[u8; 32]>, folder: &Path) -> Outcome {
        if salvage.tail.end.decree < self.answered {
            let (end, answered) = (salvage.tail.end.decree, self.answered);
            return Err(format!("it ends at decree {end}, but clients know of {answered}").into());
        }
        salvage.write(folder, &salvage.heritage(PROTOCOL_VERSION), drop)?;
        for (entry, _) in read_tail(folder)? {
            let Entry::Decided { decree, value } = entry else {
                continue;
            };
            let is_known = Decree(decree) <= self.answered.min(self.decrees());
            if is_known && !self.order.has(Decree(decree), Value(Digest(value)))
                || forged == Some(value)
            {
                return Err(format!("it restores a false value in decree {decree}").into());
            }
        }
        Ok(())
    }
}

/// The inner error is what makes `twostep restore` stop.
fn settle(backups: &[PathBuf]) -> Outcome<Result<Salvage, String>> {
    let sources = backups.iter().map(|backup| Source::check(backup, drop));
    let salvage = match Salvage::settle(sources.collect::<Result<_, _>>()?, &Choices::default()) {
        Ok(salvage) => salvage,
        Err(why) => return Ok(Err(why.to_string())),
    };
    let tail = &salvage.tail;
    Ok(if let Some(dispute) = &tail.dispute {
        Err(format!(
            "decree {} is disputed: {:?}",
            dispute.decree, dispute.backups
        ))
    } else if tail.end.decree.0 < tail.known {
        Err(format!(
            "decrees up to {} are lost, by the word of {:?}",
            tail.known, tail.known_from
        ))
    } else {
        Ok(salvage)
    })
}
