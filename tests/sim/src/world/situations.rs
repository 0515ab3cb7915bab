//! All situations that a world has reached: those that its parts noted, and those that its state
//! shows.

use twostep_engine::message::Message;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, Value};

use super::World;
use crate::network::End;
use crate::reached::Reached;

impl World<'_> {
    pub fn situations(&self) -> Reached {
        let mut reached = self.reached.clone();
        reached.merge(&self.factory.reached());
        for client in &self.clients {
            reached.merge(&client.reached);
        }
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
        let was_wrong = tentative
            .remove(&decree)
            .is_some_and(|value| value != decided);
        if was_wrong && tentative.contains_key(&decree.next()) && !self.byzantine.contains(node) {
            self.reached.note("tentative chain on a value that lost");
        }
    }

    /// A message of a correct node shows that it takes a rare path.
    pub(super) fn note_message(&mut self, from: End, message: &Message<'_>) {
        let situation = match message {
            Message::ProposeShard { .. } => "shard of a correct leader",
            Message::Shard { .. } => "shard passed on",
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
