//! All situations that a world has reached: those that its parts noted, and those that its state
//! shows.

use twostep_engine::configuration::Configuration;
use twostep_engine::message::Message;
use twostep_engine::message::batch::Batch;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, Value};

use super::World;
use crate::network::End;
use crate::reached::Reached;
use crate::requests::{has_key, is_named_append};

impl World<'_> {
    pub fn situations(&self) -> Reached {
        let mut reached = self.reached.clone();
        reached.merge(&self.factory.reached());
        for client in &self.clients {
            reached.merge(&client.reached);
        }
        for records in self.producer_records() {
            reached.merge(&records.reached);
        }
        reached.note_times(
            "generation shared by two processes",
            self.has_shared_generation().into(),
        );
        let has_produced = reached.times("named append") > 0;
        reached.note_times(
            "named append to an external state",
            (has_produced && self.is_external).into(),
        );
        for cluster in &self.epochs.clusters {
            reached.note(match cluster.model() {
                FaultModel::Fab => "mode fab",
                FaultModel::Lean => "mode lean",
                FaultModel::Crash => "mode crash",
            });
            let few = cluster.learners().len() < cluster.model().learners(cluster.f());
            reached.note_times("2f+1 learners", u64::from(few));
            reached.note_times("f above 1", u64::from(cluster.f() > 1));
        }
        self.note_versions(&mut reached);
        let has_switched = self.scenario.version < 5 && reached.times("offset looked up") > 0;
        reached.note_times("offsets after a switch", has_switched.into());
        self.note_separate_learners(&mut reached);
        let births = self.epochs.clusters.len() as u64 - 1;
        reached.note_times("epoch began", births);
        reached.note_times("barred Open at a full table", self.history.barred_opens);
        reached.note_times("external state", self.is_external.into());
        reached.note_times("archive answered", self.archived);
        reached.note_times("snapshot installed", self.snapshots_installed);
        reached.note_times("regency changed", self.regency_changes());
        let judged = self.judging.tally;
        reached.note_times("never judged", judged.never as u64);
        reached.note_times(
            "key appended after its lifetime",
            judged.keys_appended_again as u64,
        );
        reached.note_times("read without order", self.reads()[0]);
        reached
    }

    fn note_separate_learners(&self, reached: &mut Reached) {
        let is_separate = |cluster: &Configuration| {
            let learners = cluster.learners();
            learners.minus(cluster.acceptors()) == learners
                && learners
                    .iter()
                    .all(|node| cluster.proposers().contains(&node))
        };
        for cluster in &self.epochs.clusters {
            reached.note_times("separate learners", is_separate(cluster).into());
        }
        for pair in self.epochs.clusters.windows(2) {
            let has_new_nodes = !pair[1].nodes().minus(pair[0].nodes()).is_empty();
            if has_new_nodes && is_separate(&pair[0]) && is_separate(&pair[1]) {
                reached.note("new nodes beside separate learners");
            }
        }
    }

    fn note_versions(&self, reached: &mut Reached) {
        let versions = Vec::from_iter(self.epochs.clusters.iter().map(|cluster| cluster.version()));
        for version in &versions {
            match version {
                1 => reached.note("version 1"),
                2 => reached.note("version 2"),
                3 => reached.note("version 3"),
                _ => {}
            }
        }
        for pair in versions.windows(2).filter(|pair| pair[0] < pair[1]) {
            reached.note("version switched");
            reached.note(match pair[1] - pair[0] {
                1 => "switch to the next version",
                _ => "switch past a version",
            });
        }
    }

    /// A learner delivers a decree. It may have executed another value, and the next decree after that.
    pub(super) fn note_false_chain(&mut self, node: NodeId, decree: Decree, decided: Value) {
        let tentative = &mut self.nodes[node].tentative;
        let is_lost = |batch: &Batch| batch.value() != decided && !self.byzantine.contains(node);
        let Some(lost) = tentative.remove(&decree).filter(is_lost) else {
            return;
        };
        for bundle in lost.bundles() {
            for request in bundle.requests() {
                if is_named_append(&request) {
                    self.reached
                        .note("named append in a tentative value that lost");
                } else if has_key(&request) {
                    self.reached
                        .note("keyed append in a tentative value that lost");
                }
            }
        }
        if tentative.contains_key(&decree.next()) {
            self.reached.note("tentative chain on a value that lost");
        }
    }

    /// A message of a correct node shows that it takes a rare path.
    pub(super) fn note_message(&mut self, from: End, message: &Message<'_>) {
        let situation = match message {
            Message::ProposeShard { .. } => "shard of a correct leader",
            Message::Shard { .. } => "shard passed on",
            Message::Submit { retry: false, .. } => "bundle forwarded",
            Message::Endorse(_) => "plan endorsed",
            Message::Dispute(_) => "dispute of a correct leader",
            Message::Verdict(_) => "verdict of a correct referee",
            Message::Promises(_) => "promises told",
            _ => return,
        };
        if matches!(from, End::Node(node) if !self.byzantine.contains(node)) {
            self.reached.note(situation);
        }
    }
}
