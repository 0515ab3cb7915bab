//! All situations that a world has reached: those that its parts noted, and those that its state
//! shows.

use twostep_engine::quorum::FaultModel;

use super::World;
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
        let births = self.epochs.clusters.len() as u64 - 1;
        reached.note_times("epoch began", births);
        reached.note_times("archive answered", self.archived);
        reached.note_times("snapshot installed", self.snapshots_installed);
        reached.note_times("regency changed", self.regency_changes());
        reached.note_times("read without order", self.reads()[0]);
        reached
    }
}
