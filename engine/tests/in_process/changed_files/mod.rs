//! A node's folder with files that were changed, swapped, removed or replaced by older ones. The
//! node starts with all its promises, or it abstains, or it refuses to start and advises what works.

mod change;
mod copies;
mod start;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use twostep_engine::message::SeenVotes;
use twostep_engine::node::durable::JOURNAL_FOLDER;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, Digest};

use change::{CHANGES, Case, Change};
use copies::Copies;
use start::{Start, start};

/// It leads when the nodes stop.
const LEADER: usize = 2;
/// How many pairs of changes are tried.
const PAIRS: usize = 150;
/// Most of the time goes into syncs.
const THREADS: usize = 8;

/// Compares starts with changed files with those that nobody changed.
struct Judge {
    copies: Copies,
    sound: Vec<Start>,
    /// The digest of the state after each decree. All nodes and starts agree.
    states: Mutex<BTreeMap<Decree, Digest>>,
}

impl Judge {
    fn new(mode: FaultModel) -> Judge {
        let copies = Copies::make(mode);
        let start = |folder: &PathBuf| start(folder, SeenVotes::default()).unwrap();
        let judge = Judge {
            sound: copies.newest.iter().map(start).collect(),
            states: Mutex::default(),
            copies,
        };
        for start in &judge.sound {
            assert!(!start.abstains);
            judge.compare_states(start).unwrap();
        }
        judge
    }

    fn compare_states(&self, start: &Start) -> Result<(), String> {
        let mut states = self.states.lock().unwrap();
        let mut states = start.states.iter().map(|(decree, state)| {
            let known = states.entry(*decree).or_insert(*state);
            (decree, known == state)
        });
        let other = states.find(|(_, equal)| !equal);
        other.map_or(Ok(()), |(decree, _)| {
            Err(format!("another state at {decree}"))
        })
    }

    fn judge(&self, node: usize, changes: &[(usize, Change)]) -> Result<(), String> {
        let (case, places) = (Case::new(&self.copies, node), self.copies.places(node));
        for (place, change) in changes {
            case.change(&places, place % places.len(), *change);
        }
        let sound = &self.sound[node];
        // A journal without its last bytes looks as after a power cut, and one without its last votes is
        // sound: only others notice. Missing files are noticed at once.
        let looks_sound = |(place, change): &(usize, Change)| {
            places[place % places.len()].starts_with(JOURNAL_FOLDER)
                && !matches!(change, Change::Removed | Change::Cut)
        };
        let others_tell = changes.iter().any(looks_sound);
        let seen = if others_tell {
            sound.seen_votes()
        } else {
            SeenVotes::default()
        };
        let judged = case.start(seen).and_then(|start| {
            self.compare_states(&start)?;
            let wrong = start.contradiction(sound);
            wrong.map_or(Ok(()), |what| Err(what.to_owned()))
        });
        let changes = changes.iter();
        let changes = changes.map(|(place, change)| (&places[place % places.len()], change));
        judged.map_err(|what| format!("node {node}, {:?}: {what}", changes.collect::<Vec<_>>()))
    }
}

/// Each change of each place of a node alone, and some pairs of changes of all nodes.
fn check(mode: FaultModel) {
    let judge = Judge::new(mode);
    let nodes = judge.sound.len();
    let places = judge.copies.places(LEADER).len();
    let change = |number: usize| (number / CHANGES.len(), CHANGES[number % CHANGES.len()]);
    let singles = (0..places * CHANGES.len()).map(|number| (LEADER, vec![change(number)]));
    let pairs = (0..PAIRS).map(|number| {
        // Strides without a common divisor meet every combination sooner or later.
        let pair = vec![change(number * 7919), change(number * 15_485_863 + 11)];
        (number % nodes, pair)
    });
    let cases: Vec<_> = singles.chain(pairs).collect();
    let next = AtomicUsize::new(0);
    let work = || {
        let next = std::iter::from_fn(|| cases.get(next.fetch_add(1, Ordering::Relaxed)));
        let judged = next.map(|(node, changes)| judge.judge(*node, changes));
        judged.filter_map(Result::err).collect::<Vec<String>>()
    };
    let wrong: Vec<String> = thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(work)).collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "slow"]
fn a_node_of_mode_fab_tolerates_changed_files() {
    check(FaultModel::Fab);
}

#[test]
#[ignore = "slow"]
fn a_node_of_mode_crash_tolerates_changed_files() {
    check(FaultModel::Crash);
}
