//! Either end of a link between nodes may dial.

use serde_json::Value;

use crate::support::{Testnet, edit, run, twostep};

fn has_all_links(status: &Value) -> bool {
    let peers = status["peers"].as_array().expect("a list");
    peers.iter().all(|peer| peer["up"] == true)
}

/// Gives `node` another host in the cluster file of `reader`.
fn rename(testnet: &Testnet, reader: usize, node: u16, host: &str) {
    let (file, port) = (
        testnet.node(reader).join("cluster.toml"),
        testnet.base_port + node,
    );
    edit(
        &file,
        &format!("127.0.0.1:{port}"),
        &format!("{host}:{port}"),
    );
}

fn a_node_that_nobody_can_dial_takes_part(cluster: &str, lanes: usize) {
    let mut testnet = Testnet::new(4, cluster);
    (0..3).for_each(|reader| rename(&testnet, reader, 3, "gone.invalid"));
    (0..4).for_each(|node| testnet.start(node, &format!("--first-start --lanes {lanes}")));
    testnet.wait_until(3, "has all links", has_all_links);
    testnet.kill(1);
    assert_eq!(testnet.answer("incr n"), "1\n");
    testnet.start(1, &format!("--lanes {lanes}"));
    testnet.wait_until(1, "has all links again", has_all_links);
}

#[test]
fn a_node_that_nobody_can_dial_takes_part_over_tcp_with_lanes() {
    a_node_that_nobody_can_dial_takes_part("--encryption on", 3);
}

#[test]
fn a_node_that_nobody_can_dial_takes_part_over_udp() {
    a_node_that_nobody_can_dial_takes_part("--transport udp", 1);
}

#[test]
fn the_log_and_the_doctor_say_that_the_own_name_leads_to_loopback() {
    let mut testnet = Testnet::new(4, "");
    // The node takes this for a name, and the resolver needs no name server for it.
    rename(&testnet, 2, 2, "127.1");
    rename(&testnet, 1, 1, "localhost");
    let doctor_warns = |testnet: &Testnet, node| {
        let mut doctor = twostep("doctor --dir");
        doctor.arg(testnet.node(node));
        run(doctor).stdout.contains("leads to the loopback address")
    };
    assert!(doctor_warns(&testnet, 2) && !doctor_warns(&testnet, 1));
    let advised = format!("0.0.0.0:{}", testnet.base_port + 2);
    testnet.start(2, "--first-start");
    testnet.wait_log(2, &format!("`node --listen`) to {advised}"));
    testnet.wait_status(2);
    testnet.kill(2);
    testnet.start(2, &format!("--listen {advised}"));
    testnet.wait_status(2);
    assert!(!doctor_warns(&testnet, 2));
}
