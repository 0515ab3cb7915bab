//! Runs your own state machine in a simulated cluster, and finds where its replicas differ.
//!
//! Each learner has your state machine beside the simulator's store. For each ordered request, your
//! state machine gets an operation that the seed determines. Nodes crash, replay their journals and
//! install snapshots. After each operation, all replicas must have the same reply and the same digest.

use std::cell::Cell;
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
use twostep_engine::types::{Decree, Digest, Seq, SessionId, Timestamp};

use crate::factory::NodeFactory;
use crate::random::Random;
use crate::runner::run_scenario;
use crate::scenario::{Scenario, SimOptions};

/// The chunk between the store and the application in a snapshot.
const SEPARATOR: &[u8] = b"the application follows";
/// The chunk after that one says whether the cluster has switched its release.
const SWITCHED: [&[u8]; 2] = [b"before the switch", b"after the switch"];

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
    simulate_programs(seeds, &|| (Box::new(make()), None), draw)
}

/// The same while the cluster goes from the program `old` to the program `new`. Each node changes its
/// program at a decree of its own, through a snapshot. Then the cluster switches to the release of `new`.
/// Let `draw` give operations of both releases.
///
/// # Errors
/// The same. Before the switch, the two programs must not differ either.
pub fn simulate_upgrade<Old: StateMachine + 'static, New: StateMachine + 'static>(
    seeds: Range<u64>,
    old: impl Fn() -> Old,
    new: impl Fn() -> New,
    draw: fn(&mut Random) -> Vec<u8>,
) -> Result<(), Finding> {
    simulate_programs(seeds, &|| (Box::new(old()), Some(Box::new(new()))), draw)
}

/// The first program of a node, and the one that replaces it.
type Programs = (Box<dyn StateMachine>, Option<Box<dyn StateMachine>>);

fn simulate_programs(
    seeds: Range<u64>,
    make: &dyn Fn() -> Programs,
    draw: fn(&mut Random) -> Vec<u8>,
) -> Result<(), Finding> {
    let (first, next) = make();
    let newest = next.as_ref().unwrap_or(&first);
    if let Some(Err(what)) = newest.snapshot().check_types() {
        let seed = seeds.start;
        return Err(Finding { seed, what });
    }
    let releases = [&first, newest].map(|program| next.as_ref().map_or(0, |_| program.release()));
    for seed in seeds {
        let workload = Arc::new(Workload {
            seed,
            draw,
            releases,
            switch: Decree(8 + Random::fork(seed, "switch").below(24)),
            ledger: Mutex::default(),
        });
        let nodes = Nodes {
            make,
            started: Cell::new(0),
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
    /// The release of the cluster before the decree `switch`, and from there on.
    releases: [u32; 2],
    switch: Decree,
    ledger: Mutex<Ledger>,
}

impl Workload {
    fn note(&self, difference: String) {
        let mut ledger = self.ledger.lock().expect("no replica panicked");
        ledger.difference.get_or_insert(difference);
    }
}

#[derive(Default)]
struct Ledger {
    /// The reply and the digest of the first replica that executed each request.
    outcomes: BTreeMap<(SessionId, Seq), (Vec<u8>, Digest)>,
    difference: Option<String>,
}

struct Nodes<'a> {
    make: &'a dyn Fn() -> Programs,
    started: Cell<u64>,
    workload: Arc<Workload>,
}

impl NodeFactory for Nodes<'_> {
    fn executor(&self, configuration: &Configuration) -> Executor<Box<dyn StateMachine>> {
        let (application, next) = (self.make)();
        let start = self.started.replace(self.started.get() + 1);
        let mut random = Random::fork(self.workload.seed, &format!("start {start}"));
        let both = Both {
            store: KeyValue::new(),
            application,
            next,
            replaced_at: Decree(random.below(self.workload.switch.0)),
            has_switched: false,
            workload: Arc::clone(&self.workload),
        };
        Executor::new(configuration, Box::new(both))
    }
}

struct Both {
    store: KeyValue,
    application: Box<dyn StateMachine>,
    /// The program that this node gets at `replaced_at`.
    next: Option<Box<dyn StateMachine>>,
    replaced_at: Decree,
    has_switched: bool,
    workload: Arc<Workload>,
}

impl Both {
    fn replace_program(&mut self) {
        let Some(mut next) = self.next.take() else {
            return;
        };
        match next.restore(&mut Chunks(self.application.snapshot())) {
            Ok(()) => self.application = next,
            Err(why) => self
                .workload
                .note(format!("the new program cannot read the old state: {why}")),
        }
    }
}

struct Chunks(Box<dyn SnapshotReader>);

impl ChunkSource for Chunks {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        chunk.clear();
        self.0.next(chunk)
    }
}

impl StateMachine for Both {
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
        if decree >= self.replaced_at {
            self.replace_program();
        }
        self.has_switched = decree >= self.workload.switch;
        let context = &Context {
            release: self.workload.releases[usize::from(self.has_switched)],
            ..*context
        };
        let Workload {
            seed, draw, ledger, ..
        } = &*self.workload;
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
                 look for a clock, a hash map, a field that snapshots lack, or a change before its release"
            ));
        }
    }

    fn enter_version(&mut self, version: u32) {
        self.store.enter_version(version);
        self.application.enter_version(version);
        self.next
            .iter_mut()
            .for_each(|next| next.enter_version(version));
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
            switched: Some(SWITCHED[usize::from(self.has_switched)]),
            application: self.application.snapshot(),
            workload: Arc::clone(&self.workload),
        })
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        self.store.restore(&mut UpToSeparator(chunks))?;
        let mut switched = Vec::new();
        chunks.next(&mut switched)?;
        self.has_switched = switched == SWITCHED[1];
        if self.has_switched {
            self.replace_program();
        }
        self.application.restore(chunks)
    }
}

struct BothImages {
    store: Option<Box<dyn SnapshotReader>>,
    switched: Option<&'static [u8]>,
    application: Box<dyn SnapshotReader>,
    workload: Arc<Workload>,
}

impl SnapshotReader for BothImages {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        let Some(store) = &mut self.store else {
            if let Some(switched) = self.switched.take() {
                chunk.extend_from_slice(switched);
                return Ok(true);
            }
            let read = self.application.next(chunk);
            return read.inspect_err(|why| self.workload.note(why.to_string()));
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
    use twostep_engine::{Application, Releases, Replicated};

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

    /// Counts in steps of `STEP`.
    #[derive(Default, Serialize, Deserialize)]
    struct Counter<const STEP: u64>(u64);

    impl<const STEP: u64> Application for Counter<STEP> {
        type Operation = ();
        type Question = ();
        type Reply = u64;

        fn execute(&mut self, _: &Context, (): ()) -> u64 {
            self.0 += STEP;
            self.0
        }

        fn query(&self, (): ()) -> u64 {
            self.0
        }
    }

    #[test]
    fn a_change_before_its_release_and_a_migration_that_differs_are_found() {
        use std::sync::atomic::{AtomicU64, Ordering};
        static MIGRATIONS: AtomicU64 = AtomicU64::new(0);

        let (old, draw) = (Replicated::<Counter<1>>::default, |_: &mut Random| {
            Vec::new()
        });
        let first = || Releases::new(Counter::<1>(0));
        let right = || first().then(|old| Counter::<2>(old.0));
        assert_eq!(simulate_upgrade(0..3, old, right, draw), Ok(()));
        let differing =
            || first().then(|_| Counter::<2>(MIGRATIONS.fetch_add(1, Ordering::Relaxed)));
        for found in [
            simulate_upgrade(0..3, old, Replicated::<Counter<2>>::default, draw),
            simulate_upgrade(0..3, old, differing, draw),
        ] {
            assert!(found.unwrap_err().what.contains("other replies"));
        }
    }

    #[test]
    fn a_field_that_snapshots_lack_is_found() {
        let found = simulate(0..10, Replicated::<Forgetful>::default, |_| Vec::new()).unwrap_err();
        assert!(found.what.contains("other replies"), "{found}");
    }
}
