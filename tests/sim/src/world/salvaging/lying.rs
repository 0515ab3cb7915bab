//! An operator restores the backups of n − f acceptors. Then one of them lies, and the restore must be right or stop.

use std::path::{Path, PathBuf};

use twostep_engine::__private::salvage::{Choices, Dispute, Progress, Salvage, Source};
use twostep_engine::configuration::PROTOCOL_VERSION;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, Digest, NodeId, Value};

use super::Outcome;
use super::forgery::{Entry, LIES, Liar, forge, read_tail};
use crate::computer::Computer;
use crate::file_system::SimFileSystem;
use crate::random::Random;
use crate::world::World;

impl World<'_> {
    /// Restores the backups of n − f correct acceptors, and then again with each lie in one backup.
    /// It fails if true backups are refused, or a lie succeeds.
    pub(crate) fn salvage_beside_a_liar(&mut self, seed: u64) -> Result<(), String> {
        let mut random = Random::fork(seed, "lying backup");
        let cluster = self.configuration.clone();
        let sound = self.draw_sound_nodes(&mut random).unwrap_or_default();
        let mut nodes = sound.clone();
        nodes.retain(|node| cluster.acceptors().contains(*node));
        nodes.truncate(cluster.quorums().report);
        if cluster.model() == FaultModel::Crash || nodes.len() < cluster.quorums().report {
            return Ok(());
        }
        if !nodes.contains(&sound[0]) {
            nodes.insert(0, sound[0]);
        }
        let disk = SimFileSystem::new(Random::new(random.word()));
        let site = Computer::new(disk, random);
        self.set_clock_of(&site, &nodes);
        let _entered = site.enter();
        self.restore_truth_and_lies(&nodes, &site)
            .map_err(|why| format!("the salvage of {nodes:?}: {why}"))
    }

    fn restore_truth_and_lies(&mut self, nodes: &[NodeId], site: &Computer) -> Outcome {
        let mut backups = self.back_up_all(nodes, site)?;
        let truth = match settle(&backups) {
            Ok(truth) => truth,
            Err(why) if self.excuses(&why, nodes) => return Ok(()),
            Err(why) => return Err(format!("true backups are refused: {why}").into()),
        };
        self.judge_tail(&truth, None, Path::new("/merged"))?;
        let (last, correct) = nodes.split_last().expect("a quorum has nodes");
        let cluster = self.configuration.clone();
        // At most f nodes lie, in the order or in their backups.
        let mut liars = cluster.acceptors().iter();
        let node = match liars.find(|node| self.byzantine.contains(*node)) {
            Some(node) => node,
            None if self.had_liars() => return Ok(()),
            None => *last,
        };
        if node != *last {
            // A liar's directory need not make a backup.
            let Ok(own) = self.back_up_all(&[node], site) else {
                return Ok(());
            };
            backups.splice(correct.len().., own);
        }
        let false_one = &backups[correct.len()];
        let liar = Liar {
            cluster: &cluster,
            node: node.0,
            answered: self.answered.0,
            end: truth.tail.end.decree.0,
            true_tail: read_tail(false_one)?,
        };
        for lie in LIES {
            let forged = forge(false_one, lie, &liar)?;
            let outcome = match settle(&backups) {
                Ok(salvage) => {
                    let folder = PathBuf::from(format!("/merged-{lie:?}"));
                    let judged = self.judge_tail(&salvage, forged, &folder);
                    judged.map(|()| "lying backup outvoted")
                }
                Err(why)
                    if why.contains("wrong signature")
                        && is_trusted_silently(&backups, liar.end) =>
                {
                    Err("--trust-votes takes a wrong signature without a warning".into())
                }
                Err(why) if why.contains(&*false_one.to_string_lossy()) => Ok("lying backup named"),
                // As a leader it has given correct nodes different values, and now it withholds its own vote.
                Err(why) if self.had_liars() && why.contains("have different values") => {
                    Ok("true backups named")
                }
                Err(why) if self.excuses(&why, correct) => continue,
                Err(why) => {
                    Err(format!("the restore stops and does not name the liar: {why}").into())
                }
            };
            self.reached
                .note(outcome.map_err(|why| format!("beside the lie {lie:?}, {why}"))?);
        }
        Ok(())
    }

    /// The manual's exceptions: all were behind a checkpoint, the clocks have gone back since a vote, a leader has
    /// lied about a decree, or a trusted client about its signature.
    fn excuses(&self, why: &str, nodes: &[NodeId]) -> bool {
        let saved = nodes.iter().map(|node| self.saved_by(*node)).max();
        let were_behind = self.were_behind(nodes, Decree(saved.unwrap_or(0)));
        were_behind && (why.contains("are lost") || why.contains("snapshot"))
            || why.contains("clock") && self.scenario.sets_clocks()
            || why.contains("is disputed") && self.had_liars()
            || why.contains("wrong signature") && !self.scenario.byzantine_clients.is_empty()
    }

    fn judge_tail(&self, salvage: &Salvage, forged: Option<[u8; 32]>, folder: &Path) -> Outcome {
        if salvage.tail.end.decree < self.answered {
            let end = salvage.tail.end.decree;
            let answered = self.answered;
            return Err(format!("it ends at decree {end}, but clients know of {answered}").into());
        }
        salvage.write(
            folder,
            &salvage.heritage(PROTOCOL_VERSION),
            &Progress::default(),
        )?;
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

/// The error is what makes `twostep restore` stop.
fn settle(backups: &[PathBuf]) -> Result<Salvage, String> {
    let sources = backups
        .iter()
        .map(|backup| Source::check(backup, &Progress::default()));
    let sources = sources.collect::<Result<_, _>>();
    let sources = sources.map_err(|why| why.to_string())?;
    let salvage = Salvage::settle(sources, &Choices::default()).map_err(|why| why.to_string())?;
    let tail = &salvage.tail;
    if let Some(Dispute {
        decree, backups, ..
    }) = &tail.dispute
    {
        Err(format!("decree {decree} is disputed: {backups:?}"))
    } else if tail.end.decree.0 < tail.known {
        Err(format!(
            "decrees up to {} are lost, by the word of {:?}",
            tail.known, tail.known_from
        ))
    } else {
        Ok(salvage)
    }
}

/// Whether `--trust-votes` restores more than the true backups have, and doubts nothing.
fn is_trusted_silently(backups: &[PathBuf], true_end: u64) -> bool {
    let sources = backups
        .iter()
        .flat_map(|backup| Source::check(backup, &Progress::default()));
    let choices = Choices {
        trusts_votes: true,
        ..Choices::default()
    };
    Salvage::settle(sources.collect(), &choices).is_ok_and(|salvage| {
        let tail = salvage.tail;
        tail.end.decree.0 > true_end && tail.unconfirmed.iter().all(|it| it.doubt.is_none())
    })
}
