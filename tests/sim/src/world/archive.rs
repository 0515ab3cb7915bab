//! Worlds without archives. The journals of a short run would hold all decrees, and so no learner would need a
//! snapshot.

use twostep_engine::machine::{ArchiveAnswer, Effects, Input, Machine};
use twostep_engine::types::Time;

/// A machine whose journal seems to have removed all that its log has dropped.
pub(super) struct WithoutArchive(pub Box<dyn Machine>);

impl Machine for WithoutArchive {
    fn step(&mut self, now: Time, mut input: Input<'_>, fx: &mut dyn Effects) {
        match &mut input {
            Input::Archive(ArchiveAnswer::Values { values, .. }) => values.clear(),
            Input::Archive(ArchiveAnswer::Body { .. }) => return,
            _ => {}
        }
        self.0.step(now, input, fx);
    }

    fn deadline(&self) -> Option<Time> {
        self.0.deadline()
    }

    fn __replica(&self) -> Option<&dyn std::any::Any> {
        self.0.__replica()
    }
}
