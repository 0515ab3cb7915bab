//! The forms of output on which programs of earlier releases rely. `tests/interop/test_old_readers.py`
//! runs those programs themselves.

use std::fs::{self, File};
use std::io::BufRead;

use serde_json::{Value, json};

use crate::clients::administer;
use crate::formats::unpack;
use crate::order_http::{append, gateway_of, open, request};
use crate::support::{Testnet, base_port, eventually, run, twostep};

#[test]
fn the_first_event_has_the_form_that_the_gateway_was_given() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let client = testnet.client(0);
    let mut first_event = |flags: &str| {
        let (_, port) = gateway_of(&mut testnet, &client, flags);
        let (_, stream) = open(port, "GET /order", "accept: text/event-stream\r\n", b"").unwrap();
        append(port, &port.to_string(), b"tea");
        let lines = stream.lines().map(Result::unwrap);
        let lines = lines.skip_while(|line| line.is_empty() || line == ":");
        Vec::from_iter(lines.take_while(|line| !line.is_empty()))
    };
    let event = first_event("");
    assert_eq!(event[0], "event: position");
    let data: Value = event[2].strip_prefix("data:").unwrap().parse().unwrap();
    assert_eq!(data, json!({"cursor": event[1].strip_prefix("id: ")}));
    assert_eq!(first_event("--position-events empty")[2], "data:");
    assert!(first_event("--position-events off")[1].contains("dGVh"));
}

#[test]
fn a_gateway_that_the_nodes_refuse_says_ready_only_once_its_client_is_added() {
    let mut testnet = Testnet::running(4, "--state-machine null");
    let (dir, port) = (testnet.dir.path().to_owned(), base_port(1));
    let command = |arguments: &str| {
        let mut command = twostep(arguments);
        command.current_dir(&dir);
        command
    };
    let keys = run(command("keygen stranger --cluster client-0/cluster.toml"));
    let gateway = format!("gateway --cluster stranger --http 127.0.0.1:{port} --timeout 2s");
    let output = File::create(dir.join("output")).unwrap();
    testnet.adopt(command(&gateway).stdout(output).spawn().unwrap());
    let output = || fs::read_to_string(dir.join("output")).unwrap();
    // A request waits for the end of the first attempt to connect.
    let (status, _) = eventually("it answers", || request(port, "POST /order", "", b"tea"));
    assert_eq!((status, output()), (503, String::new()));
    let add = format!("clients add {} --yes", keys.ok().stdout);
    administer(&testnet, 0, &add).ok();
    eventually("it is ready", || output().contains("READY").then_some(()));
}

#[test]
fn a_gateway_that_requires_the_cluster_exits_during_an_outage() {
    let testnet = Testnet::new(4, "");
    let ended = run(twostep(&format!(
        "gateway --cluster {} --http 127.0.0.1:0 --timeout 100ms --require-cluster",
        testnet.client(0).display()
    )));
    assert_eq!(ended.refused("cannot reach").stdout, "");
}

#[test]
fn a_restore_names_the_option_that_leaves_out_the_keys_which_old_clients_refuse() {
    let store = unpack("0.3.0", "store");
    let dir = store.path().display();
    let restore = |target| {
        run(twostep(&format!(
            "restore {dir}/backup --dir {dir}/{target}"
        )))
    };
    let file = |target| fs::read_to_string(format!("{dir}/{target}/client-0/cluster.toml"));
    assert!(restore("plain").ok().stderr.contains("--new-order"));
    assert!(file("plain").unwrap().contains("\nrestored_from = "));
    restore("anew --new-order").ok();
    assert!(!file("anew").unwrap().contains("restored_"));
}
