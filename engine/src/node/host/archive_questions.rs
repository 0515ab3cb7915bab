//! Queues the questions for the journal's archive. Learners retransmit every T0/4. Without
//! deduplication, a slow disk would soon read only duplicates, and answer all of them too late.

use std::collections::VecDeque;

use crate::machine::ArchiveTask;
use crate::types::NodeId;

/// The maximum number of queued questions per learner. The learner retransmits dropped ones.
const QUESTIONS_MAX: usize = 256;

/// One queue per learner, without duplicates. The queues are served round-robin.
#[derive(Debug, Default)]
pub(super) struct ArchiveQuestions(VecDeque<(NodeId, VecDeque<ArchiveTask>)>);

impl ArchiveQuestions {
    pub fn add(&mut self, task: ArchiveTask) {
        let (ArchiveTask::Values { asker, .. } | ArchiveTask::Body { asker, .. }) = task;
        match self.0.iter_mut().find(|(node, _)| *node == asker) {
            Some((_, tasks)) if tasks.len() >= QUESTIONS_MAX || tasks.contains(&task) => {}
            Some((_, tasks)) => tasks.push_back(task),
            None => self.0.push_back((asker, VecDeque::from([task]))),
        }
    }

    pub fn take(&mut self) -> Option<ArchiveTask> {
        let (asker, mut tasks) = self.0.pop_front()?;
        let task = tasks.pop_front();
        self.0.extend((!tasks.is_empty()).then_some((asker, tasks)));
        task
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Decree, Digest, Value};

    #[test]
    fn a_repeated_question_waits_once_and_learners_take_turns() {
        let task = |(asker, decree)| ArchiveTask::Body {
            asker: NodeId(asker),
            decree: Decree(decree),
            value: Value(Digest::ZERO),
        };
        let mut questions = ArchiveQuestions::default();
        for asked in [(1, 5), (1, 6), (1, 5), (1, 7), (1, 6), (2, 5)] {
            questions.add(task(asked));
        }
        let taken = Vec::from_iter(std::iter::from_fn(|| questions.take()));
        assert_eq!(taken, [(1, 5), (2, 5), (1, 6), (1, 7)].map(task));
    }
}
