//! The mixed load against real nodes: it makes every kind of call, and its history is right.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::thread;
use std::time::{Duration, Instant};

use twostep_bench::LoadConfig;
use twostep_bench::mixed_load::{LoadMonitor, MixedLoadConfig, MixedLoadReport, run_mixed_load};
use twostep_engine::client::call_history::{Call, End, read};
use twostep_engine::node::NodeOptions;
use twostep_engine::node::control::{Fault, Request, ask};
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::{KeyValueReply, Operation};

use crate::cluster::Cluster;

const PATIENCE: Duration = Duration::from_secs(30);
const WORKERS: u32 = 5;
const KEYS: u64 = 3;

fn eventually(what: &str, is_so: impl Fn() -> bool) {
    let until = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < until, "{what}: not within {PATIENCE:?}");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Runs the load while `meanwhile` runs, then ends it; its report and its history.
fn run(
    change: impl FnOnce(&mut MixedLoadConfig),
    meanwhile: impl FnOnce(&Cluster, &LoadMonitor),
) -> (MixedLoadReport, Vec<Call>) {
    let options = NodeOptions {
        faults: true,
        ..crate::cluster::in_memory()
    };
    let cluster = Cluster::start_with(FaultModel::Fab, options);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("history");
    let options = cluster.client().options().unwrap();
    let mut load = LoadConfig::new(options.setup, options.nodes);
    (load.sessions, load.rate, load.drain) = (WORKERS, Some(1000), PATIENCE);
    load.history = Some(path.clone());
    let (monitor, stop) = (LoadMonitor::default(), load.stop.clone());
    let mut config = MixedLoadConfig {
        load,
        keys: KEYS,
        seed: 7,
        monitor: monitor.clone(),
    };
    change(&mut config);
    let load = thread::spawn(move || run_mixed_load(config).unwrap());
    meanwhile(&cluster, &monitor);
    stop.stop();
    let report = load.join().unwrap();
    let calls = read(BufReader::new(File::open(path).unwrap())).unwrap();
    (report, calls)
}

#[test]
fn every_kind_of_call_is_made_and_counters_match_acknowledged_increments() {
    let (report, calls) = run(
        |_| {},
        |_, monitor| {
            eventually("calls commit", || monitor.committed() > 1000);
            let asked = monitor.request_reads();
            eventually("every worker reads", || monitor.have_read(asked));
            assert!(!monitor.have_read(asked + 1));
        },
    );
    assert_eq!((report.unknown, report.unread, report.rejected), (0, 0, 0));
    assert_eq!(report.sessions, u64::from(WORKERS));
    assert_eq!(report.committed, calls.len() as u64 - report.busy);

    let mut kinds = [0; 5];
    // By key: the number of acknowledged increments, and the last value that was read.
    let mut counters: BTreeMap<Vec<u8>, (i64, Option<i64>)> = BTreeMap::new();
    for call in &calls {
        let End::Committed { reply, .. } = &call.end else {
            continue;
        };
        let reply = KeyValueReply::decode(reply.as_ref().expect("it is kept")).unwrap();
        let (kind, key) = match Operation::decode(&call.operation).unwrap() {
            Operation::Get { key } => (0, key),
            Operation::Put { key, .. } => (1, key),
            Operation::Delete { key } => (2, key),
            Operation::Increment { key, .. } => (3, key),
            Operation::CompareAndSwap { key, .. } => (4, key),
        };
        kinds[kind] += 1;
        if key.starts_with(b"worker ") {
            let counter = counters.entry(key.to_owned()).or_default();
            match reply {
                KeyValueReply::Number(_) => counter.0 += 1,
                KeyValueReply::Value(text) => {
                    counter.1 = Some(std::str::from_utf8(text).unwrap().parse().unwrap());
                }
                other => panic!("{other:?}"),
            }
        }
    }
    assert!(kinds.iter().all(|count| *count > 5), "{kinds:?}");
    assert_eq!(counters.len(), WORKERS as usize);
    for (key, (added, read)) in counters {
        assert_eq!(Some(added), read, "{}", String::from_utf8_lossy(&key));
    }
}

/// The load repeats some of the calls under their numbers.
#[test]
fn the_load_continues_after_calls_with_an_unknown_outcome() {
    let (report, calls) = run(
        |config| config.load.setup.tuning.deadline = Duration::from_millis(100),
        |cluster, monitor| {
            eventually("calls commit", || monitor.committed() > 100);
            let nodes = cluster.node_folders();
            for cut in [true, false] {
                for node in &nodes {
                    let fault = Fault {
                        cut,
                        ..Fault::default()
                    };
                    ask(node, &Request::Fault(fault), PATIENCE).unwrap();
                }
                if cut {
                    thread::sleep(Duration::from_millis(700));
                }
            }
            let asked = monitor.request_reads();
            eventually("every worker reads", || monitor.have_read(asked));
        },
    );
    assert!(report.unknown > 0 && report.called_again > 0, "{report:?}");
    assert_eq!(report.unread, 0);
    assert!(report.longest_pause_us > 500_000, "{report:?}");
    let mut again = BTreeMap::new();
    for call in &calls {
        *again
            .entry((call.session, call.seq, &call.operation))
            .or_insert(0) += 1;
    }
    assert!(
        again.values().any(|times| *times > 1),
        "some call is repeated"
    );
}
