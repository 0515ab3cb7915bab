//! Measures one real follower with one core and with all cores, by turns:
//! `cargo run --release -p twostep-bench --example fed_node -- [PAIRS [OPTIONS…]]`.
//!
//! Each further argument is a set of node options, such as `"lanes=2 pin=auto driver=mio"`. The
//! example then compares these sets instead: each runs PAIRS times, with all cores.
//!
//! Two threads play the leader and one more acceptor, from a recorded stream. Each bundle has one
//! signed put. The node syncs its journal, and has `lanes = "auto"`.

mod feeder;
mod stream;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use twostep_bench::__private::free_ports;
use twostep_engine::configuration::Limits;
use twostep_engine::node::control;
use twostep_engine::node::testnet::{TestnetPlan, client_folder, create, node_folder};
use twostep_engine::node::tunables::Tunable;
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::NodeId;
use twostep_engine::{ClientFolder, Node, NodeConfig, NodeOptions};
use twostep_net::{Address, Transport};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const REAL: NodeId = NodeId(1);
/// The feeders sign no checkpoints, so the stream ends within the first window.
const DECREES: u64 = 250;
const BUNDLES: u64 = 512;

struct Measured {
    calls_per_s: f64,
    /// Microseconds for each call, by the name of the thread.
    cpu: BTreeMap<String, f64>,
    /// The driver that ran, as the node's status names it.
    driver: String,
}

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let pairs = arguments.next().map_or(Ok(10), |text| text.parse())?;
    let (pairs, sets) = (usize::max(pairs, 1), Vec::from_iter(arguments));
    if sets.is_empty() {
        compare_cores(pairs)
    } else {
        compare_options(pairs, &sets)
    }
}

fn compare_cores(pairs: usize) -> Result<()> {
    let options = options_of("")?;
    let all = sched_getaffinity(None)?;
    let mut one = CpuSet::new();
    one.set(
        (0..CpuSet::MAX_CPU)
            .rfind(|core| all.is_set(*core))
            .unwrap_or(0),
    );
    let mut ratios = Vec::new();
    for _ in 0..pairs {
        let mut rates = [0.0; 2];
        for (rate, cores) in rates.iter_mut().zip([one, all]) {
            let Measured {
                calls_per_s, cpu, ..
            } = measure(cores, &options, DECREES, BUNDLES)?;
            let cores = cores.count();
            println!(
                "{cores} cores: {calls_per_s:.0} calls a second; CPU for each in µs: {cpu:.1?}"
            );
            *rate = calls_per_s;
        }
        ratios.push(rates[1] / rates[0]);
    }
    ratios.sort_by(f64::total_cmp);
    let median = ratios[ratios.len() / 2];
    println!("all cores against one: {median:.2}, the median of {ratios:.2?}");
    Ok(())
}

fn compare_options(rounds: usize, sets: &[String]) -> Result<()> {
    let all = sched_getaffinity(None)?;
    let parsed = sets.iter().map(|set| options_of(set));
    let parsed = parsed.collect::<Result<Vec<_>>>()?;
    for _ in 0..rounds {
        for (set, options) in sets.iter().zip(&parsed) {
            let Measured {
                calls_per_s,
                cpu,
                driver,
            } = measure(all, options, DECREES, BUNDLES)?;
            println!(
                "{set}: {calls_per_s:.0} calls a second; driver: {driver}; CPU for each in µs: {cpu:.1?}"
            );
        }
    }
    Ok(())
}

/// `lanes = "auto"`, and then each `KEY=VALUE` of the set.
fn options_of(set: &str) -> Result<NodeOptions> {
    let mut options = NodeOptions {
        lanes: NodeOptions::LANES_AUTO,
        ..NodeOptions::default()
    };
    for word in set.split_whitespace() {
        let known = word
            .split_once('=')
            .and_then(|(key, value)| Some((Tunable::named(key)?, value)));
        let (tunable, value) =
            known.ok_or(format!("{word}: expected a node option, such as lanes=2"))?;
        (tunable.set)(&mut options, value).map_err(|why| format!("{word}: {why}"))?;
    }
    Ok(options)
}

fn measure(cores: CpuSet, options: &NodeOptions, decrees: u64, bundles: u64) -> Result<Measured> {
    let folder = tempfile::tempdir()?;
    let _absent_node = create_cluster(folder.path(), options)?;
    let load = |node| NodeConfig::load(&node_folder(folder.path(), node).join("config.toml"), &[]);
    let (leader, real, voter) = (load(NodeId(0))?, load(REAL)?, load(NodeId(2))?);
    let client = ClientFolder::load(&client_folder(folder.path(), 0))?;
    let identities = (&*leader.identity, &*client.identity);
    let stream = stream::record(&leader.cluster.configuration, identities, decrees, bundles)?;
    let (done, calls) = (AtomicBool::new(false), decrees * bundles);
    let (real_folder, (sender, started)) = (real.folder.clone(), mpsc::channel());
    let named = |name: &str| thread::Builder::new().name(name.to_owned());
    let before = thread_times()?;
    thread::scope(|scope| {
        let node = named("order").spawn_scoped(scope, move || -> Result<()> {
            // The node's other threads inherit the cores.
            sched_setaffinity(None, &cores)?;
            let node = Node::builder(real).build(KeyValue::new())?;
            sender.send(node.stopper())?;
            Ok(node.run()?)
        })?;
        let measured = started.recv().map_err(Into::into).and_then(|stopper| {
            let feed = || {
                named("voter").spawn_scoped(scope, || feeder::feed(&voter, &stream, &done))?;
                let began = feeder::feed(&leader, &stream, &done)?;
                let driver = await_execution(&real_folder, decrees + 1, calls)?;
                let calls = calls as f64;
                let calls_per_s = calls / began.elapsed().as_secs_f64();
                let spent = |(name, time): (String, f64)| {
                    let time = time - before.get(&name).unwrap_or(&0.0);
                    (name, time / calls)
                };
                let cpu = thread_times()?.into_iter().map(spent).collect();
                Ok(Measured {
                    calls_per_s,
                    cpu,
                    driver,
                })
            };
            let measured: Result<Measured> = feed();
            done.store(true, Ordering::Relaxed);
            stopper.stop();
            measured
        });
        node.join().map_err(|_| "the node panicked")??;
        measured
    })
}

/// Returns the listener that keeps the port of the fourth node.
fn create_cluster(folder: &Path, options: &NodeOptions) -> Result<TcpListener> {
    // Below the ports of outgoing links, which would take them before the nodes listen.
    let ports = free_ports(10_000..17_000, 4, Transport::Tcp)?;
    let absent = TcpListener::bind((Ipv4Addr::LOCALHOST, ports.end - 1))?;
    let addresses = ports.map(|port| Address::Socket((Ipv4Addr::LOCALHOST, port).into()));
    let plan = TestnetPlan {
        mode: FaultModel::Lean,
        f: 1,
        learners: 4,
        admission: None,
        addresses: addresses.collect(),
        clients: 1,
        trusted_clients: 0,
        admins: (1, 1),
        limits: Limits::default(),
        options: options.clone(),
        carrier: Default::default(),
        tentative: true,
        misbehaviour: false,
        backup: None,
    };
    create(folder, &plan)?;
    Ok(absent)
}

/// Returns the name of the node's driver.
fn await_execution(folder: &Path, last: u64, calls: u64) -> Result<String> {
    loop {
        let status = control::status(folder, false, Duration::from_secs(10))?;
        if status.executed >= last {
            let found = status.operations;
            let wrong = format!("the node executed {found} of {calls} calls");
            return (found == calls)
                .then_some(status.driver)
                .ok_or(wrong.into());
        }
        thread::sleep(Duration::from_millis(1));
    }
}

/// The CPU time of this process's threads by their names. Microseconds.
fn thread_times() -> Result<BTreeMap<String, f64>> {
    let mut times = BTreeMap::new();
    for thread in fs::read_dir("/proc/self/task")? {
        let thread = thread?.path();
        let read = |file| fs::read_to_string(thread.join(file));
        // The thread may have ended.
        if let (Ok(name), Ok(figures)) = (read("comm"), read("schedstat")) {
            let ns: f64 = figures.split(' ').next().unwrap_or_default().parse()?;
            *times.entry(name.trim().to_owned()).or_default() += ns / 1000.0;
        }
    }
    Ok(times)
}

#[test]
fn the_node_executes_each_recorded_call() {
    let options = options_of("driver=mio").unwrap();
    let measured = measure(sched_getaffinity(None).unwrap(), &options, 6, 100).unwrap();
    assert!(measured.cpu["order"] > 0.0 && measured.calls_per_s > 0.0);
    assert!(measured.driver.starts_with("mio"), "{}", measured.driver);
}
