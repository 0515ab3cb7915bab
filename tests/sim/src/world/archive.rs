//! What a node reads from its journal for others, once its log in memory has dropped it.

use twostep_engine::machine::{ArchiveAnswer, ArchiveTask, Input};
use twostep_engine::message::batch::Batch;
use twostep_engine::message::record::Record;
use twostep_engine::types::{Decree, NodeId};

use super::World;
use crate::checkers::Finding;

impl World<'_> {
    pub(super) fn ask_archive(&mut self, node: NodeId, task: ArchiveTask) -> Result<(), Finding> {
        let answer = self.read_archive(node, task);
        self.archived += u64::from(self.scenario.archives && answer.is_some());
        if matches!(answer, Some(ArchiveAnswer::Body { asker, .. }) if asker == node) {
            self.reached.note("snapshot below the log");
        }
        match answer {
            Some(answer) => self.step_machine(node, Input::Archive(answer)),
            None => Ok(()),
        }
    }

    fn read_archive(&self, node: NodeId, task: ArchiveTask) -> Option<ArchiveAnswer> {
        match task {
            ArchiveTask::Values {
                asker,
                first,
                count,
            } => {
                let count = if self.scenario.archives { count } else { 0 };
                let batches = (0..count).map_while(|place| self.learned(node, first.plus(place)));
                Some(ArchiveAnswer::Values {
                    asker,
                    first,
                    values: batches.flat_map(|batch| batch.value().0.0).collect(),
                })
            }
            ArchiveTask::Body {
                asker,
                decree,
                value,
            } => {
                let batch = self
                    .learned(node, decree)
                    .filter(|batch| batch.value() == value);
                let body = batch.filter(|_| self.scenario.archives)?.body().clone();
                Some(ArchiveAnswer::Body {
                    asker,
                    decree,
                    value,
                    body,
                })
            }
        }
    }

    /// The batch of a decree that the journal of a node still holds.
    fn learned(&self, node: NodeId, decree: Decree) -> Option<&Batch> {
        let node = &self.nodes[node];
        if decree <= node.pruned() {
            return None;
        }
        let mut records = node.disk.records.iter().rev();
        records.find_map(|record| match record {
            Record::Learned { decree: of, batch } if *of == decree => Some(batch),
            _ => None,
        })
    }
}
