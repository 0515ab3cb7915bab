//! Expired operations leave all routes and all files.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::clients::administer;
use crate::order_consumers::{SMALL, consumers};
use crate::order_http::{append, gateway, request};
use crate::support::{Testnet, eventually};

const SECRET: &str = "password=opensesame";
const BATCH_TYPE: &str = "content-type: application/x-ndjson\r\n";

fn files_with_secret(path: &Path) -> Vec<PathBuf> {
    if let Ok(entries) = path.read_dir() {
        let inner = entries.flatten().map(|it| files_with_secret(&it.path()));
        return inner.flatten().collect();
    }
    let is_socket_or_reserve = !path.is_file() || path.ends_with("reserve");
    let bytes = (!is_socket_or_reserve)
        .then(|| fs::read(path).ok())
        .flatten();
    let has_secret = bytes.is_some_and(|it| String::from_utf8_lossy(&it).contains(SECRET));
    Vec::from_iter(has_secret.then(|| path.to_owned()))
}

fn wait_erased(testnet: &Testnet, node: usize) {
    testnet.wait_log(node, "the journal holds no more bytes");
    eventually("no file has the secret", || {
        let files = files_with_secret(&testnet.node(node));
        println!("{files:?}");
        files.is_empty().then_some(())
    });
}

/// Segments of the least length keep the search short.
fn small_cluster() -> Testnet {
    let flags = format!("--order {SMALL} --journal-segment-bytes 1048576");
    Testnet::running(4, &flags)
}

/// The status and the text of all that follows the cursor.
fn read_after(port: u16, cursor: &str) -> (u16, String) {
    let line = format!("GET /order?from={cursor}&until=newest");
    request(port, &line, "", b"").unwrap()
}

/// Appends "tea" and the secret in one decree. Returns their cursors.
fn append_pair(port: u16) -> [String; 2] {
    let lines = "{\"operation_base64\":\"dGVh\"}\n{\"operation_base64\":\"cGFzc3dvcmQ9b3BlbnNlc2FtZQ==\"}\n";
    let appended = request(port, "POST /order/batch", BATCH_TYPE, lines.as_bytes()).unwrap();
    assert_eq!(appended.0, 200, "{appended:?}");
    let (_, read) = read_after(port, "oldest");
    let cursor = |line| serde_json::from_str::<Value>(line).unwrap()["cursor"].to_string();
    let mut cursors = read.lines().map(|it| cursor(it).replace('"', ""));
    [(); 2].map(|()| cursors.next().unwrap())
}

#[test]
#[ignore = "in .ci/run"]
fn a_shorter_retention_erases_even_the_last_operation_of_an_idle_cluster() {
    let mut testnet = small_cluster();
    let (_, port) = gateway(&mut testnet);
    let [first, last] = append_pair(port);
    assert!(!files_with_secret(&testnet.node(1)).is_empty());
    testnet.kill(3);
    administer(&testnet, 0, "set retention=1s --yes").ok();
    (0..3).for_each(|node| wait_erased(&testnet, node));
    assert_eq!(read_after(port, &first).0, 410);
    assert_eq!(read_after(port, &last), (200, String::new()));

    testnet.start(3, "");
    append(port, "next", b"milk");
    wait_erased(&testnet, 3);
}

#[test]
#[ignore = "in .ci/run"]
fn no_linked_or_recycled_segment_keeps_an_expired_operation() {
    let mut testnet = small_cluster();
    let (_, port) = gateway(&mut testnet);
    for key in 0..6 {
        append(
            port,
            &format!("secret-{key}"),
            SECRET.repeat(1000).as_bytes(),
        );
    }
    let kept = append(port, "kept", &[7; 100_000]);
    administer(&testnet, 0, "set retention=7d,100kB --yes").ok();
    let shown = administer(&testnet, 0, "show --json").json();
    assert_eq!(shown["retention"], "7d,100kB");
    (0..4).for_each(|node| wait_erased(&testnet, node));
    let (status, text) = read_after(port, "oldest");
    assert_eq!((status, text.lines().count()), (200, 1));
    assert!(text.contains(kept["cursor"].as_str().unwrap()));
}

#[test]
fn only_a_named_consumer_gets_the_rest_of_an_expired_decree() {
    let mut testnet = small_cluster();
    let (_, port) = gateway(&mut testnet);
    administer(&testnet, 0, "set retention=2s --yes").ok();
    let [first, last] = append_pair(port);
    consumers(&testnet, "client-0", &format!("set slow {first}")).ok();
    eventually("the decree has expired", || {
        read_after(port, "oldest").1.is_empty().then_some(())
    });
    let (status, rest) = read_after(port, &first);
    assert_eq!((status, rest.lines().count()), (200, 1));
    consumers(&testnet, "client-0", "delete slow").ok();
    eventually("the rest is gone", || {
        (read_after(port, &first).0 == 410).then_some(())
    });
    assert_eq!(read_after(port, &last), (200, String::new()));
}

#[test]
fn a_consumer_that_has_read_all_of_an_expired_decree_is_not_overrun() {
    let mut testnet = small_cluster();
    let (_, port) = gateway(&mut testnet);
    administer(&testnet, 0, "set retention=2s --yes").ok();
    let [_, last] = append_pair(port);
    consumers(&testnet, "client-0", &format!("set done {last}")).ok();
    eventually("the decree has expired", || {
        read_after(port, "oldest").1.is_empty().then_some(())
    });
    let (status, listed) = request(port, "GET /order/consumers", "", b"").unwrap();
    assert_eq!(status, 200);
    assert!(listed.contains(r#""is_overrun":false"#), "{listed}");
}
