//! The paths by which programs of commit 687b014 implement a state machine. The root exports them.

pub use crate::execution::null;
#[cfg(feature = "store")]
pub use crate::store::key_value;

pub mod state_machine {
    use std::io;

    use crate::execution::state_machine::{self as present, Unsupported};
    use crate::types::Digest;

    pub use present::{ChunkSource, Context, SnapshotReader, StateTrouble, TroubleKind};

    /// As [`crate::StateMachine`], but each question has an answer.
    pub trait StateMachine: Send {
        fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>);
        fn query(&self, question: &[u8], reply: &mut Vec<u8>);
        fn digest(&self) -> Digest;
        fn snapshot(&self) -> Box<dyn SnapshotReader>;
        fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()>;
        fn trouble(&self) -> Option<StateTrouble> {
            None
        }
    }

    #[doc(hidden)]
    #[diagnostic::do_not_recommend]
    impl<T: StateMachine> present::StateMachine for T {
        fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
            StateMachine::execute(self, context, operation, reply);
        }
        fn query(&self, question: &[u8], reply: &mut Vec<u8>) -> Result<(), Unsupported> {
            StateMachine::query(self, question, reply);
            Ok(())
        }
        fn digest(&self) -> Digest {
            StateMachine::digest(self)
        }
        fn snapshot(&self) -> Box<dyn SnapshotReader> {
            StateMachine::snapshot(self)
        }
        fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
            StateMachine::restore(self, chunks)
        }
        fn trouble(&self) -> Option<StateTrouble> {
            StateMachine::trouble(self)
        }
    }
}
