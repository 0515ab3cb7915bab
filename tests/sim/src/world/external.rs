//! A state in another process, as with ABCI. It outlives the runs of its node, so a restarted node
//! repeats decrees that the application has executed.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use twostep_engine::execution::state_machine::{
    ChunkSource, Context, Invocation, SnapshotReader, StateMachine, Unsupported,
};
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::{Decree, Digest, Timestamp};

/// What the other process remembers. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Application(Arc<Mutex<Blocks>>);

#[derive(Default)]
struct Blocks {
    /// The state after each decree that it has executed.
    states: BTreeMap<Decree, Digest>,
    /// It cannot repeat the decrees up to here.
    forgotten: Decree,
}

/// The key-value store. It panics if its host breaks a promise to external state machines.
pub(super) struct External {
    store: KeyValue,
    application: Application,
}

impl Application {
    pub fn connect(&self) -> Box<dyn StateMachine> {
        Box::new(External {
            store: KeyValue::new(),
            application: self.clone(),
        })
    }

    fn blocks(&self) -> MutexGuard<'_, Blocks> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateMachine for External {
    fn execute(&mut self, _: &Context, _: &[u8], _: &mut Vec<u8>) {
        panic!("an external state gets whole decrees");
    }

    fn execute_decree(&mut self, invocations: &mut [Invocation<'_>]) -> Option<Digest> {
        self.store.execute_decree(invocations);
        let (decree, digest) = (invocations[0].context.decree, self.store.digest());
        let mut blocks = self.application.blocks();
        assert!(
            decree > blocks.forgotten,
            "the application was told to forget decree {decree}"
        );
        let first = *blocks.states.entry(decree).or_insert(digest);
        assert!(
            first == digest,
            "the application has executed another decree {decree}"
        );
        Some(digest)
    }

    fn is_external(&self) -> bool {
        true
    }

    fn forget_before(&mut self, decree: Decree) {
        let mut blocks = self.application.blocks();
        blocks.forgotten = blocks.forgotten.max(decree);
    }

    fn enter_version(&mut self, version: u32) {
        self.store.enter_version(version);
    }

    fn begin(&mut self, time: Timestamp) {
        self.store.begin(time);
    }

    fn query(&self, question: &[u8], reply: &mut Vec<u8>) -> Result<(), Unsupported> {
        self.store.query(question, reply)
    }

    fn query_at(
        &self,
        time: Timestamp,
        question: &[u8],
        reply: &mut Vec<u8>,
    ) -> Result<(), Unsupported> {
        self.store.query_at(time, question, reply)
    }

    fn digest(&self) -> Digest {
        self.store.digest()
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        self.store.snapshot()
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        self.store.restore(chunks)
    }
}
