//! Asks learners which offsets their stored order has, after all their restarts, snapshots and
//! repairs. A reader of release 0.4.0 must get no digest of a decree with a compressed batch.

use std::time::Duration;

use twostep_engine::__private::Rule;
use twostep_engine::__private::host::Host;
use twostep_engine::__private::order::{Held, Inquiry};
use twostep_engine::__private::records::OffsetAfter;
use twostep_engine::order::messages::{Answer, Content, DIGEST_BYTES, Question, Topic};
use twostep_engine::types::{ClientId, NodeId};

use crate::checkers::{Property, Violation};
use crate::computer::Computer;
use crate::judge::{Breach, History, Lookup, Place, Restore, judge_offsets};
use crate::world::World;

/// About this many operations, and decrees with compressed batches, are looked up at each learner.
const SAMPLES: usize = 24;

/// The clusters that were restored from one backup. The world continues without them.
pub(super) struct Branch {
    restores: Vec<Restore>,
    lookups: Vec<Lookup>,
}

/// A running learner on a machine that the caller has entered.
#[derive(Clone, Copy)]
struct Learner<'a> {
    host: &'a Host,
    computer: &'a Computer,
}

/// What one learner has answered.
pub(in crate::world) struct Survey {
    executed: u64,
    offsets: Vec<(Place, u64)>,
    /// How many questions of the earlier reader it has refused.
    withheld: u64,
}

impl World<'_> {
    /// The world is at rest.
    pub(crate) fn survey_learners(&mut self) -> Result<(), Violation> {
        let version = self.configuration.version();
        if self.resources.records.is_none() || !Rule::Records.holds_in(version) {
            return Ok(());
        }
        let learners = self.live_learners().minus(self.byzantine);
        for node in learners.minus(self.corrupted).iter() {
            let (_entered, own) = (self.enter(node), &self.nodes[node]);
            let Some(host) = &own.host else { continue };
            let survey = self
                .survey(host, &own.computer)
                .map_err(|why| self.violation((Property::Order, format!("n{} {why}", node.0))))?;
            let lookups = survey.lookups(&format!("a lookup at n{}", node.0), 0);
            self.reached
                .note_times("offset looked up", lookups.len() as u64);
            self.reached
                .note_times("digest withheld from an old reader", survey.withheld);
            self.records.lookups.extend(lookups);
        }
        Ok(())
    }

    /// The learner must have protocol version 5. Fails if it serves the earlier reader.
    pub(in crate::world) fn survey(
        &self,
        host: &Host,
        computer: &Computer,
    ) -> Result<Survey, String> {
        let (learner, executed) = (
            Learner { host, computer },
            host.with_executor(|it| it.executed().0),
        );
        let places = self.judging.witnessed_places();
        let places = Vec::from_iter(places.take_while(|place| place.decree <= executed));
        let cursors = sample(&places).map(Place::previous);
        let cursors = cursors.chain([Place::end_of(executed)]);
        let offsets = cursors.filter_map(|cursor| Some((cursor, learner.offset_after(cursor)?)));
        let mut survey = Survey {
            executed,
            offsets: offsets.collect(),
            withheld: 0,
        };
        if survey.offsets.last().map(|it| it.0) != Some(Place::end_of(executed)) {
            return Err(format!("tells no offset after decree {executed}"));
        }
        let compressed = Vec::from_iter(self.records.compressed.range(..=executed).copied());
        for decree in sample(&compressed) {
            if learner.serves_earlier_reader(decree) {
                return Err(format!("gives an earlier reader the digest of {decree}"));
            }
            survey.withheld += 1;
        }
        Ok(survey)
    }

    /// Takes the surveys of clusters that were restored from one backup, in the order of their restores.
    pub(in crate::world) fn add_restores(&mut self, surveys: &[Survey]) {
        let restores = surveys.iter().map(|it| Restore {
            last_decree: it.executed,
        });
        let lookups = (surveys.iter().zip(1..))
            .flat_map(|(it, nth)| it.lookups(&format!("a lookup after restore {nth}"), nth));
        self.records.branches.push(Branch {
            restores: restores.collect(),
            lookups: lookups.collect(),
        });
        self.reached.note(match surveys.len() {
            1 => "offsets after a restore",
            _ => "offsets after a second restore",
        });
    }

    /// `history` is that of the world's own cluster, without restores.
    pub(in crate::world) fn judge_restored_offsets(&self, history: &History) -> Result<(), Breach> {
        self.records.branches.iter().try_for_each(|branch| {
            judge_offsets(&History {
                streams: history.streams.clone(),
                first_decree_with_offsets: history.first_decree_with_offsets,
                restores: branch.restores.clone(),
                lookups: branch.lookups.clone(),
                ..History::default()
            })
        })
    }

    /// The time that a restore on the machine of this node writes into the cluster file.
    pub(in crate::world) fn restore_time(&self, node: NodeId) -> Duration {
        Duration::from_nanos(self.wall_clock(node).0)
    }
}

impl Survey {
    fn lookups(&self, name: &str, cluster: usize) -> Vec<Lookup> {
        let lookup = |&(cursor, offset)| Lookup {
            name: name.to_owned(),
            cluster,
            cursor,
            offset,
        };
        self.offsets.iter().map(lookup).collect()
    }
}

impl Learner<'_> {
    /// None if the decree is gone, or is from before version 5.
    fn offset_after(self, Place { decree, index }: Place) -> Option<u64> {
        let answer = self.ask(&Inquiry::OffsetAfter { decree, index }.to_bytes(0));
        let told: OffsetAfter = postcard::from_bytes(answer.first()?).ok()?;
        told.offset
    }

    /// Asks for rows of digests that would reach this decree, and with a held question.
    fn serves_earlier_reader(self, decree: u64) -> bool {
        let reaches = |from: u64| {
            let answers = self.ask(&Question::about(Topic::Digests, from).to_bytes(0));
            (answers.iter()).any(|row| from + (row.len() / DIGEST_BYTES) as u64 > decree)
        };
        let held = Held::Decrees {
            from: decree,
            below: decree + 1,
            has_bodies: false,
            is_anew: true,
            decompresses: false,
            is_tentative: false,
            stripe: Default::default(),
        };
        // The receipt of a held question is only a number.
        let is_pushed = (self.ask(&held.to_bytes(0)).iter()).any(|it| it.len() > size_of::<u64>());
        is_pushed || reaches(decree) || reaches(decree.saturating_sub(8).max(1))
    }

    /// Returns the answers that have bytes.
    fn ask(self, question: &[u8]) -> Vec<Vec<u8>> {
        let mut link = self.host.follower_link();
        assert!(link.ask(ClientId([0; 16]), question), "it is a question");
        self.computer.serve_followers();
        let answers = link.take_answers().into_iter();
        let answers = answers.map(|it| Answer::parse(&it).expect("a correct host wrote it").1);
        let with_bytes = answers.filter_map(|answer| match answer.content {
            Content::Bytes(bytes) => Some(bytes),
            _ => None,
        });
        with_bytes.collect()
    }
}

/// Evenly spaced items, and the last one.
fn sample<T: Copy>(all: &[T]) -> impl Iterator<Item = T> {
    let spaced = all.iter().step_by(all.len().div_ceil(SAMPLES).max(1));
    spaced.chain(all.last()).copied()
}
