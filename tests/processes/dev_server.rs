//! `dev --order` serves an order that only its user fills, and keeps it across restarts.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::thread;

use rustix::process::Signal;
use serde_json::{Value, json};
use twostep_bench::__private::Process;
use twostep_engine::node::control;
use twostep_engine::node::status::NodeStatus;

use crate::dev::in_terminal;
use crate::order_http::{append, request};
use crate::support::{
    PATIENCE, base_port, end_of, eventually, in_folder, nothing_is_left, processes_of, run, twostep,
};

/// While the nodes of one server are down, a new server could select their ports.
pub static NODE_PORTS: Mutex<()> = Mutex::new(());

/// Returns once the server has printed `READY`.
fn start(command: Command) -> Process {
    start_and_read(command).0
}

/// Returns what follows `READY`, too.
fn start_and_read(mut command: Command) -> (Process, String) {
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    if !lines.any(|line| line.unwrap().starts_with("READY")) {
        panic!("{:?}", child.wait_with_output());
    }
    let head = lines.by_ref().map(Result::unwrap);
    let head = Vec::from_iter(head.take_while(|line| !line.starts_with("watch it")));
    thread::spawn(move || lines.count());
    (child.into(), head.join("\n"))
}

fn stop(mut server: Process) {
    server.signal(Signal::INT);
    assert!(eventually("it exits", || server.ended().unwrap()).success());
}

/// The operations that the page shows.
fn shown(port: u16) -> Value {
    eventually("the page has a view", || {
        let (status, body) = request(port - 1, "GET /view", "host: 127.0.0.1:1\r\n", b"")?;
        assert_eq!(status, 200, "{body}");
        let view: Value = serde_json::from_str(&body).unwrap();
        let operations = view["operations"].as_array()?.iter();
        Some(operations.map(|one| one["text"].clone()).collect())
    })
}

#[test]
fn the_order_survives_a_stop_and_a_kill() {
    let _ports = NODE_PORTS.lock();
    let (home, port) = (tempfile::tempdir().unwrap(), base_port(2) + 1);
    let serve = |port: u16| {
        let mut command = twostep(&format!("dev --order --for 120s --port {port} --dir"));
        command.arg(home.path().join("my log"));
        command
    };
    let server = start(serve(port));
    assert_eq!(shown(port), json!([]));
    assert_eq!(append(port, "1", b"tea")["reply_base64"], "");
    let foreign = request(port - 1, "GET /view", "host: shop.example\r\n", b"");
    assert_eq!(foreign.unwrap().0, 400);
    run(serve(0)).refused("another `twostep dev` uses this directory");
    stop(server);
    assert_eq!(processes_of(home.path()), [0; 0]);

    let server = start(serve(port));
    assert_eq!(append(port, "1", b"tea")["repeat"], true);
    append(port, "2", b"milk");
    drop(server);
    eventually("the children exit with the server", || {
        processes_of(home.path()).is_empty().then_some(())
    });

    let port = base_port(2) + 1;
    let server = start(serve(port));
    assert_eq!(shown(port), json!(["milk", "tea"]));
    append(port, "3", b"\xff");
    assert_eq!(shown_after(port, 3), json!([r"\xff", "milk", "tea"]));
    stop(server);

    let (log, node) = (
        home.path().join("my log"),
        home.path().join("my log/node-2"),
    );
    let last_output = || {
        let mut command = twostep("dev --order --for 1s --port 0 --dir");
        command.arg(&log);
        run(command).ok().stdout.clone()
    };
    fs::write(node.join("identity"), "corrupt").unwrap();
    assert!(last_output().contains("node 2 exited, see node-2/log"));
    fs::remove_dir_all(node).unwrap();
    assert!(last_output().contains("3 of 4 nodes run"));
}

fn status_of(dir: &Path, node: usize) -> Option<NodeStatus> {
    control::status(&dir.join(format!("node-{node}")), false, PATIENCE).ok()
}

#[test]
fn the_papers_shape_runs_on_macs_and_a_directory_keeps_it() {
    let _ports = NODE_PORTS.lock();
    let (home, port) = (tempfile::tempdir().unwrap(), base_port(2) + 1);
    let serve = |flags: &str| {
        let mut command = twostep(&format!(
            "dev --order --for 120s --port {port} {flags} --dir"
        ));
        command.arg(home.path());
        command
    };
    let paper = "--mode fab --transport udp --pin auto";
    let shape =
        "nodes:  6 in mode fab, f = 1; requests carry MACs\nlinks:  transport udp, driver udp";
    let (server, head) = start_and_read(serve(paper));
    assert!(head.contains(shape), "{head}");
    for key in 0..40 {
        append(port, &key.to_string(), b"tea");
    }
    for node in 0..6 {
        // A client signs only to open a session, and when it retries.
        let checked = status_of(home.path(), node).unwrap().signatures_checked;
        assert!(checked.bundles < 20, "node {node}: {checked:?}");
    }
    stop(server);

    for (flags, cause) in [
        (
            "--mode lean",
            "--mode lean: the cluster in this directory has mode = fab",
        ),
        ("--f 2", "has f = 1"),
        ("--learners 3", "has learners = 4"),
        ("--tentative=no", "has tentative = on"),
        ("--transport tcp", "has transport = udp"),
        ("--mtu 1200", "has mtu = 65000"),
        ("--encryption on", "has encryption = off"),
        ("--in-flight 0", "--in-flight: in_flight = 0"),
        ("--lanes 2", "use one lane"),
    ] {
        run(serve(flags)).refused(cause);
    }
    for flags in ["", &format!("{paper} --f 1 --tentative=yes --t0-ms 300")] {
        let (server, head) = start_and_read(serve(flags));
        assert!(head.contains(shape), "{head}");
        assert_eq!(append(port, "39", b"tea")["repeat"], true);
        let t0_ms = status_of(home.path(), 5).unwrap().t0_ms;
        assert!(flags.is_empty() || t0_ms == 300.0, "{t0_ms}");
        stop(server);
    }
}

/// Uses the buttons of the page, which do what the keys do.
fn survives_f_faults(flags: &str, nodes: usize, f: usize) {
    let _ports = NODE_PORTS.lock();
    let (home, port) = (tempfile::tempdir().unwrap(), base_port(2) + 1);
    let mut command = twostep(&format!(
        "dev --order --for 120s --port {port} {flags} --dir"
    ));
    command.arg(home.path());
    let server = start(command);
    let ask = |line: &str| {
        let headers = "host: 127.0.0.1:1\r\ntwostep-buttons: yes\r\n";
        request(port - 1, line, headers, b"").unwrap().1
    };
    let wait_ready = |count: usize| {
        eventually(&format!("the page shows {count} of {nodes} nodes"), || {
            let overview: Value = serde_json::from_str(&ask("GET /overview")).ok()?;
            let all = overview["nodes"].as_array()?;
            let ready = all.iter().filter(|node| node["condition"] == "ready");
            (all.len() == nodes && ready.count() == count).then_some(())
        });
    };
    wait_ready(nodes);
    for key in ["k", "n"].into_iter().take(f) {
        let answer = ask(&format!("POST /keys/{key}"));
        assert!(answer.starts_with("Killed node"), "{answer}");
    }
    append(port, "1", b"tea");
    wait_ready(nodes - f);
    ask("POST /keys/h");
    wait_ready(nodes);
    assert_eq!(shown_after(port, 1), json!(["tea"]));
    stop(server);
    assert_eq!(processes_of(home.path()), [0; 0]);
}

#[test]
fn three_nodes_survive_a_kill_from_the_page() {
    survives_f_faults("--mode crash --lanes 2", 3, 1);
}

#[test]
#[ignore = "in .ci/run"]
fn six_and_nine_nodes_survive_kills_from_the_page() {
    survives_f_faults("--mode fab --transport udp --pin auto", 6, 1);
    survives_f_faults("--f 2", 9, 2);
}

fn shown_after(port: u16, count: usize) -> Value {
    eventually("the page is current", || {
        Some(shown(port)).filter(|all| all.get(count - 1).is_some())
    })
}

#[test]
fn keys_kill_and_restart_nodes_and_nothing_scrolls() {
    let _ports = NODE_PORTS.lock();
    let port = base_port(2) + 1;
    let (child, mut terminal, folder) =
        in_terminal(&format!("dev --order --no-browser --for 90s --port {port}"));
    let mut output = BufReader::new(terminal.try_clone().unwrap());
    // Each status ends with the sequence that clears the rest of its line.
    let mut read_until = |expected: &str| {
        let mut read = Vec::new();
        while !String::from_utf8_lossy(&read).contains(expected) {
            assert!(output.read_until(b'K', &mut read).unwrap() > 0);
        }
        String::from_utf8(read).unwrap()
    };
    let head = read_until("leads");
    assert!(
        head.contains(&format!("curl -d hello 127.0.0.1:{port}/order")),
        "{head}"
    );
    assert!(
        head.contains("q quit") && head.lines().count() < 12,
        "{head}"
    );
    let mut statuses = String::new();
    terminal.write_all(b"k").unwrap();
    statuses += &read_until("3 of 4 nodes run; the next append elects a leader");
    append(port, "1", b"tea");
    terminal.write_all(b"h").unwrap();
    statuses += &read_until("4 of 4 nodes run; node");
    assert!(!statuses.contains('\n'), "{statuses}");
    terminal.write_all(b"q").unwrap();
    assert!(end_of(child, PATIENCE).status.success());
    nothing_is_left(&folder);
}

#[test]
fn a_wrong_start_names_its_cause_and_creates_nothing() {
    let _ports = NODE_PORTS.lock();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    for (flags, cause) in [
        (
            format!("--order --port {}", address.port()),
            "another --port",
        ),
        (
            format!("--order --port 0 --page {address}"),
            "another --page",
        ),
        ("--order --rate 5".to_owned(), "--rate"),
        (
            "--order --port 0 --durability memory".to_owned(),
            "`durability`",
        ),
        ("--order --port 0 --f 9".to_owned(), "expected 1 to 8"),
        ("--order --port 0 --in-flight 0".to_owned(), "in_flight = 0"),
        ("--port 0".to_owned(), "--order"),
        ("--port 0 --json".to_owned(), "--port"),
    ] {
        let (command, folder) = in_folder(&format!("dev --for 1s {flags}"));
        run(command).refused(cause);
        nothing_is_left(&folder);
    }

    let home = tempfile::tempdir().unwrap();
    let dir = home.path().display();
    let serve = |below: &str| {
        run(twostep(&format!(
            "dev --order --for 1s --port 0 --dir {dir}{below}"
        )))
    };
    // The options are saved, so a cluster that cannot start with them must not stay.
    serve(" --transport udp --lanes 2").refused("use one lane");
    fs::write(home.path().join("notes"), "mine").unwrap();
    serve("").refused("contains \"notes\" but no cluster");
    serve("/notes").refused("as a directory");
    assert_eq!(home.path().read_dir().unwrap().count(), 1);
    run(twostep(&format!("testnet --dir {dir}/store"))).ok();
    serve("/store").refused("created with --order");
}

#[test]
fn the_server_serves_kafka_beyond_the_first_address_of_loopback() {
    let _ports = NODE_PORTS.lock();
    let kafka = base_port(1);
    let flags = format!("dev --order --for 120s --port 0 --bind 127.0.0.2 --kafka {kafka}");
    let (server, head) = start_and_read(twostep(&flags));
    assert!(
        head.contains(&format!("kcat -C -b 127.0.0.2:{kafka} -t order")),
        "{head}"
    );
    assert!(std::net::TcpStream::connect(("127.0.0.2", kafka)).is_ok());
    assert!(std::net::TcpStream::connect(("127.0.0.1", kafka)).is_err());
    stop(server);
}
