//! Runs your own state machine in a simulated cluster, and finds where its replicas differ.
//!
//! Each learner has your state machine beside the simulator's store. For each ordered request, your
//! state machine gets an operation that the seed determines. Nodes crash, replay their journals and
//! install snapshots. After each operation, all replicas must have the same reply and the same digest.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use twostep_engine::configuration::Configuration;
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::state_machine::{
    ChunkSource, Context, SnapshotReader, StateMachine, Unsupported,
};
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::{Digest, Seq, SessionId, Timestamp};

use crate::factory::NodeFactory;
use crate::random::Random;
use crate::runner::run_scenario;
use crate::scenario::{Scenario, SimOptions};

/// The chunk between the store and the application in a snapshot.
const SEPARATOR: &[u8] = b"the application follows";

/// The first seed that went wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Run `seed..seed + 1` to see it again.
    pub seed: u64,
    pub what: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}: {}", self.seed, self.what)
    }
}

impl std::error::Error for Finding {}

/// Simulates one cluster for each seed. `make` gives the first state, and `draw` an operation.
///
/// # Errors
/// If two replicas differ, or the cluster violates a property or stalls.
pub fn simulate<S: StateMachine + 'static>(
    seeds: Range<u64>,
    make: impl Fn() -> S,
    draw: fn(&mut Random) -> Vec<u8>,
) -> Result<(), Finding> {
    for seed in seeds {
        let workload = Arc::new(Workload {
            seed,
            draw,
            ledger: Mutex::default(),
        });
        let nodes = Nodes {
            make: &make,
            workload: Arc::clone(&workload),
        };
        let report = run_scenario(Scenario::draw(&SimOptions::default(), seed), seed, &nodes);
        let difference = workload
            .ledger
            .lock()
            .expect("no replica panicked")
            .difference
            .take();
        if let Some(what) = difference.or(report.violation).or(report.stall) {
            return Err(Finding { seed, what });
        }
    }
    Ok(())
}

struct Workload {
    seed: u64,
    draw: fn(&mut Random) -> Vec<u8>,
    ledger: Mutex<Ledger>,
}

#[derive(Default)]
struct Ledger {
    /// The reply and the digest of the first replica that executed each request.
    outcomes: BTreeMap<(SessionId, Seq), (Vec<u8>, Digest)>,
    difference: Option<String>,
}

struct Nodes<'a, S> {
    make: &'a dyn Fn() -> S,
    workload: Arc<Workload>,
}

impl<S: StateMachine + 'static> NodeFactory for Nodes<'_, S> {
    fn executor(&self, configuration: &Configuration) -> Executor<Box<dyn StateMachine>> {
        let both = Both {
            store: KeyValue::new(),
            application: (self.make)(),
            workload: Arc::clone(&self.workload),
        };
        Executor::new(configuration, Box::new(both))
    }
}

struct Both<S> {
    store: KeyValue,
    application: S,
    workload: Arc<Workload>,
}

impl<S: StateMachine> StateMachine for Both<S> {
    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        self.store.execute(context, operation, reply);
        let Context {
            session,
            seq,
            decree,
            ..
        } = *context;
        // The simulator damages a store in this way.
        if session == SessionId::NONE {
            return;
        }
        let Workload { seed, draw, ledger } = &*self.workload;
        let operation = draw(&mut Random::fork(*seed, &format!("{session} {seq}")));
        let mut reply = Vec::new();
        self.application.execute(context, &operation, &mut reply);
        let own = (reply, self.application.digest());
        let Ledger {
            outcomes,
            difference,
        } = &mut *ledger.lock().expect("no replica panicked");
        let first = outcomes
            .entry((session, seq))
            .or_insert_with(|| own.clone());
        if *first != own && difference.is_none() {
            let what = if first.0 == own.0 {
                "digests"
            } else {
                "replies"
            };
            *difference = Some(format!(
                "two replicas have other {what} after the operation {operation:?} in decree {decree}; \
                 look for a clock, a hash map, or a field that snapshots lack"
            ));
        }
    }

    fn enter_version(&mut self, version: u32) {
        self.store.enter_version(version);
        self.application.enter_version(version);
    }

    fn begin(&mut self, time: Timestamp) {
        self.store.begin(time);
        self.application.begin(time);
    }

    fn query(&self, question: &[u8], reply: &mut Vec<u8>) -> Result<(), Unsupported> {
        self.store.query(question, reply)
    }

    fn digest(&self) -> Digest {
        self.store.digest()
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(BothImages {
            store: Some(self.store.snapshot()),
            application: self.application.snapshot(),
        })
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        self.store.restore(&mut UpToSeparator(chunks))?;
        self.application.restore(chunks)
    }
}

struct BothImages {
    store: Option<Box<dyn SnapshotReader>>,
    application: Box<dyn SnapshotReader>,
}

impl SnapshotReader for BothImages {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        let Some(store) = &mut self.store else {
            return self.application.next(chunk);
        };
        if !store.next(chunk)? {
            self.store = None;
            chunk.extend_from_slice(SEPARATOR);
        }
        Ok(true)
    }
}

struct UpToSeparator<'a>(&'a mut dyn ChunkSource);

impl ChunkSource for UpToSeparator<'_> {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        Ok(self.0.next(chunk)? && chunk != SEPARATOR)
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};
    use twostep_engine::execution::replicated::{Application, Replicated};

    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    struct Forgetful {
        #[serde(skip)]
        count: u64,
    }

    impl Application for Forgetful {
        type Operation = ();
        type Question = ();
        type Reply = u64;

        fn execute(&mut self, _: &Context, (): ()) -> u64 {
            self.count += 1;
            self.count
        }

        fn query(&self, (): ()) -> u64 {
            self.count
        }
    }

    #[test]
    fn a_field_that_snapshots_lack_is_found() {
        let found = simulate(0..10, Replicated::<Forgetful>::default, |_| Vec::new()).unwrap_err();
        assert!(found.what.contains("other replies"), "{found}");
    }
}
