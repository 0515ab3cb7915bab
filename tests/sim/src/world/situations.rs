//! All situations that a world has reached: those that its parts noted, and those that its state
//! shows.

use twostep_engine::message::Message;
use twostep_engine::quorum::FaultModel;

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
        let versions = self.epochs.clusters.iter().map(|cluster| cluster.version());
        let old = versions.filter(|version| *version == 1).count();
        reached.note_times("version 1", old as u64);
        reached.note_times(
            "version switched",
            u64::from(old > 0 && old < self.epochs.clusters.len()),
        );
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
