//! The threads of running nodes are where `--pin` puts them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use rustix::thread::{CpuSet, sched_getaffinity};
use twostep_bench::__private::Process;

use crate::dev_server::NODE_PORTS;
use crate::support::{Testnet, eventually, in_folder, processes_of, twostep};

/// The cores of this process.
fn allowed() -> Vec<usize> {
    let set = sched_getaffinity(None).unwrap();
    let cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|core| set.is_set(*core)));
    assert!(cores.len() > 1, "with one core, pinning changes nothing");
    cores
}

/// The threads that may use only one core, by name. The main thread is called `twostep`.
fn pinned_threads(pid: u32) -> BTreeMap<String, usize> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task"));
    let pinned = tasks.into_iter().flatten().flatten().filter_map(|task| {
        let status = fs::read_to_string(task.path().join("status")).ok()?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
        let core = field("Cpus_allowed_list:\t")?.parse().ok()?;
        let name = field("Name:\t")?;
        // The kernel's workers of an io_uring are no threads of ours.
        (!name.starts_with("iou-")).then(|| (name.to_owned(), core))
    });
    pinned.collect()
}

/// Waits until the process with `argument` in its command line has pinned exactly these threads.
fn wait_pinned(below: &Path, argument: &str, expected: &[(&str, usize)]) {
    let expected = expected
        .iter()
        .map(|(name, core)| (name.to_string(), *core));
    let expected = BTreeMap::from_iter(expected);
    let is_it = |pid: &u32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains(argument)
    };
    eventually(&format!("{argument} has {expected:?}"), || {
        let mut all = processes_of(below).into_iter().filter(is_it);
        all.any(|pid| pinned_threads(pid) == expected).then_some(())
    });
}

/// Four nodes with one loop each.
fn wait_spread(below: &Path, cores: &[usize]) {
    for (node, core) in cores.iter().cycle().take(4).enumerate() {
        wait_pinned(below, &format!("/node-{node}/"), &[("twostep", *core)]);
    }
}

/// Also ends the children of a launcher, and waits for that.
fn stop(launcher: Process, below: &Path) {
    drop(launcher);
    eventually("all end", || processes_of(below).is_empty().then_some(()));
}

#[test]
#[ignore = "needs two cores"]
fn each_launcher_spreads_its_nodes_over_a_list_of_cores() {
    let cores = [allowed()[1], allowed()[0]];
    let pin = format!("--for 60s --pin {},{}", cores[0], cores[1]);
    let _ports = NODE_PORTS.lock();
    for launcher in [
        "bench --rate 10",
        "dev --rate 10",
        "dev --order --port 0",
        "chaos --only kill-all",
    ] {
        let (mut command, folder) = in_folder(&format!("{launcher} {pin}"));
        let launcher = Process::spawn(&mut command).unwrap();
        wait_spread(folder.path(), &cores);
        stop(launcher, folder.path());
    }
}

#[test]
#[ignore = "needs two cores"]
fn bench_spreads_real_nodes_and_those_of_the_baseline_with_auto() {
    let (mut command, folder) = in_folder("bench --baseline --for 60s --pin auto");
    let bench = Process::spawn(&mut command).unwrap();
    wait_spread(folder.path(), &allowed());
    for (node, core) in allowed().into_iter().take(4).enumerate() {
        wait_pinned(
            folder.path(),
            &format!("--node\0{node}\0"),
            &[("twostep", core)],
        );
    }
    stop(bench, folder.path());
}

#[test]
#[ignore = "needs two cores"]
fn the_server_saves_its_cores_and_a_later_flag_overrides_them() {
    let _ports = NODE_PORTS.lock();
    let (home, all) = (tempfile::tempdir().unwrap(), allowed());
    let other = format!("--pin {},{}", all[1], all[0]);
    for (flags, cores) in [
        ("--pin auto", all.clone()),
        (&other, vec![all[1], all[0]]),
        ("", all.clone()),
    ] {
        let mut command = twostep(&format!("dev --order --port 0 --for 60s {flags} --dir"));
        let server = Process::spawn(command.arg(home.path())).unwrap();
        wait_spread(home.path(), &cores);
        stop(server, home.path());
    }
}

#[test]
#[ignore = "needs two cores"]
fn nodes_with_lanes_pin_each_loop_and_do_not_all_order_on_one_core() {
    let (a, b) = (allowed()[0], allowed()[1]);
    let mut testnet = Testnet::new(4, &format!("--lanes 2 --pin {a},{b}"));
    testnet.start(0, "");
    testnet.start(1, "");
    // A list that is given to one node counts as it stands.
    testnet.start(3, &format!("--pin {a},{b}"));
    for (node, first, second) in [(0, a, b), (1, b, a), (3, a, b)] {
        let loops = [
            ("lane 0", first),
            ("lane 1", second),
            ("twostep", first),
            ("execution", second),
        ];
        wait_pinned(testnet.dir.path(), &format!("/node-{node}/"), &loops);
    }
}
