//! Strangers and saboteurs at a node's port are refused with a counted, named reason, and the
//! cluster goes on.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use twostep_crypto::PROTOCOL_VERSION;

use crate::support::{Testnet, client, edit, eventually};

/// The length of a packet's header, and what a first packet has in place of the tag
/// (net/src/packet.rs, hello.rs).
const HEADER_BYTES: usize = 32;
const MAGIC: &[u8; 16] = b"twostep link v1+";

fn connect(testnet: &Testnet) -> TcpStream {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, testnet.base_port)).unwrap();
    let patience = Some(Duration::from_secs(10));
    stream.set_read_timeout(patience).unwrap();
    stream
}

fn header(length: u32, version: u16, kind: u16) -> Vec<u8> {
    let mut bytes = length.to_le_bytes().to_vec();
    bytes.extend(version.to_le_bytes());
    bytes.extend(kind.to_le_bytes());
    bytes.extend(0_u64.to_le_bytes());
    bytes.extend(MAGIC);
    bytes
}

#[test]
#[ignore = "slow"]
fn bytes_from_strangers_are_refused_by_name() {
    let testnet = Testnet::running(6, "");
    let silent = connect(&testnet);
    let cases: [(&str, Vec<u8>); 3] = [
        (
            "link.not-twostep",
            b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n and then some more bytes of it".to_vec(),
        ),
        ("link.version", {
            let mut hello = header(198, PROTOCOL_VERSION + 1, 1);
            hello.resize(198, 7);
            hello
        }),
        ("link.unexpected", header(32, PROTOCOL_VERSION, 0)),
    ];
    for (name, bytes) in cases {
        let mut stream = connect(&testnet);
        stream.write_all(&bytes).unwrap();
        testnet.wait_refused(0, name);
        // The node closes the connection, perhaps after it says why.
        let closed = stream.read_to_end(&mut Vec::new());
        let reset = |error: std::io::Error| error.kind() == ErrorKind::ConnectionReset;
        assert!(closed.map_or_else(reset, |_| true), "{name}");
    }
    // A packet that ends in the middle.
    let mut stream = connect(&testnet);
    let hello = header(198, PROTOCOL_VERSION, 1);
    stream.write_all(&hello[..20]).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    testnet.wait_refused(0, "link.malformed");
    // Silence.
    testnet.wait_refused(0, "link.handshake-timeout");
    drop(silent);
    assert_eq!(testnet.answer("incr n"), "1\n");
}

/// How a proxy changes the first data packet that a client sends.
#[derive(Clone, Copy, Debug)]
enum Sabotage {
    FlipBit,
    PlayTwice,
    CutShort,
    ClaimLength(u32),
    /// From now on it loses what comes over the connections that exist, as if the client had moved.
    Forget,
}

/// A proxy between a client and a node that changes one packet and forwards all others. Returns its
/// port.
fn saboteur(node: u16, sabotage: Sabotage, done: &Arc<AtomicBool>) -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let done = Arc::clone(done);
    // The thread and its connections end with the test's process.
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let Ok(node) = TcpStream::connect((Ipv4Addr::LOCALHOST, node)) else {
                continue;
            };
            let (mut from_node, mut to_client) =
                (node.try_clone().unwrap(), client.try_clone().unwrap());
            thread::spawn(move || {
                // Ends when either side closes.
                let _ = std::io::copy(&mut from_node, &mut to_client);
                let _ = to_client.shutdown(Shutdown::Both);
            });
            let done = Arc::clone(&done);
            thread::spawn(move || {
                let _ = forward(client, &node, sabotage, &done);
                let _ = node.shutdown(Shutdown::Both);
            });
        }
    });
    port
}

fn forward(
    mut client: TcpStream,
    mut node: &TcpStream,
    sabotage: Sabotage,
    done: &AtomicBool,
) -> std::io::Result<()> {
    let is_new = done.load(Ordering::SeqCst);
    loop {
        let mut packet = vec![0; HEADER_BYTES];
        client.read_exact(&mut packet)?;
        let length = u32::from_le_bytes(packet[..4].try_into().unwrap()) as usize;
        let kind = u16::from_le_bytes(packet[6..8].try_into().unwrap());
        packet.resize(length, 0);
        client.read_exact(&mut packet[HEADER_BYTES..])?;
        if matches!(sabotage, Sabotage::Forget) {
            let forgets = done.fetch_or(kind == 0, Ordering::SeqCst) || kind == 0;
            if is_new || !forgets {
                node.write_all(&packet)?;
            }
            continue;
        }
        if kind != 0 || done.swap(true, Ordering::SeqCst) {
            node.write_all(&packet)?;
            continue;
        }
        match sabotage {
            Sabotage::FlipBit => {
                *packet.last_mut().unwrap() ^= 1;
                node.write_all(&packet)?;
            }
            Sabotage::PlayTwice => {
                node.write_all(&packet)?;
                node.write_all(&packet)?;
            }
            Sabotage::ClaimLength(length) => {
                packet[..4].copy_from_slice(&length.to_le_bytes());
                node.write_all(&packet)?;
            }
            Sabotage::CutShort => {
                node.write_all(&packet[..length - 1])?;
                return Ok(());
            }
            Sabotage::Forget => unreachable!("it changes no packet"),
        }
    }
}

/// Replaces the port of a node in the cluster file of a folder.
fn redirect(folder: &Path, from: u16, to: u16) {
    let address = |port| format!("127.0.0.1:{port}\"");
    edit(&folder.join("cluster.toml"), &address(from), &address(to));
}

#[test]
fn packets_that_are_changed_on_the_way_are_refused_and_the_call_still_commits() {
    let testnet = Testnet::running(6, "--clients 4");
    let cases = [
        (Sabotage::FlipBit, "link.bad-tag"),
        (Sabotage::PlayTwice, "link.replayed"),
        (Sabotage::ClaimLength(u32::MAX), "link.too-large"),
        (Sabotage::CutShort, "link.malformed"),
    ];
    for (client, (sabotage, name)) in cases.into_iter().enumerate() {
        let proxy = saboteur(testnet.base_port, sabotage, &Arc::default());
        let folder = testnet.client(client);
        // The cluster id does not cover addresses.
        redirect(&folder, testnet.base_port, proxy);
        let count = testnet.call(&folder, "incr n").ok().stdout.clone();
        let once = format!("{}\n", client + 1);
        assert_eq!(count, once, "{sabotage:?}: executed once");
        testnet.wait_refused(0, name);
    }
}

#[test]
fn a_client_whose_connections_all_fall_silent_makes_new_ones() {
    let testnet = Testnet::running(6, "");
    let (folder, forgotten) = (testnet.client(0), Arc::default());
    for node in 0..6 {
        let port = testnet.base_port + node;
        redirect(&folder, port, saboteur(port, Sabotage::Forget, &forgotten));
    }
    assert_eq!(client(&folder, "8s", "incr n").ok().stdout, "1\n");
    assert!(forgotten.load(Ordering::SeqCst));
}

#[test]
#[ignore = "slow"]
fn a_client_with_a_wrong_key_or_of_another_cluster_learns_why() {
    let testnet = Testnet::running(6, "--clients 2");
    let other = Testnet::new(6, "");
    // Another cluster's keys with this cluster's file: nobody here knows them.
    let stranger = testnet.client(1);
    fs::remove_file(stranger.join("identity")).unwrap();
    fs::copy(other.client(0).join("identity"), stranger.join("identity")).unwrap();
    let call = |folder: &Path| client(folder, "2s", "get x");
    call(&stranger).refused("unknown-party");
    testnet.wait_refused(0, "link.unknown-party");
    // Another cluster's file with this cluster's addresses.
    for node in 0..6 {
        let (from, to) = (other.base_port + node, testnet.base_port + node);
        redirect(&other.client(0), from, to);
    }
    call(&other.client(0)).refused("belongs to cluster");
    testnet.wait_refused(0, "link.cluster");
    assert_eq!(testnet.answer("incr n"), "1\n");
}

#[test]
fn a_node_of_another_cluster_is_refused_and_both_logs_say_so() {
    let mut testnet = Testnet::new(6, "");
    let mut other = Testnet::new(6, "");
    // Node 0 of the other cluster believes that its node 5 is where ours is.
    redirect(&other.node(0), other.base_port + 5, testnet.base_port + 5);
    testnet.start(5, "--first-start");
    other.start(0, "--first-start");
    testnet.wait_refused(5, "link.cluster");
    eventually("the refused node says why", || {
        let status = other.status(0)?;
        let mut peers = status["peers"].as_array()?.iter();
        let why = peers.find(|peer| peer["node"] == 5)?["why"].as_str()?;
        let counted = status["refused_by_peers"]["cluster"].as_u64() > Some(0);
        (why.contains("cluster") && counted).then_some(())
    });
    testnet.wait_log(5, "cluster");
    other.wait_log(0, "cluster");
}

/// A stranger holds 400 connections to a node that may open 256 files. A member still reaches it.
#[test]
fn a_stranger_cannot_take_the_descriptors_of_members() {
    let mut testnet = Testnet::new(6, "--clients 1");
    testnet.start_under("ulimit -n 256", 0, "--first-start");
    (1..6).for_each(|node| testnet.start(node, "--first-start"));
    testnet.wait_ready();
    let end = Arc::new(AtomicBool::new(false));
    let (seen, port) = (Arc::clone(&end), testnet.base_port);
    let stranger = thread::spawn(move || {
        let mut held = Vec::new();
        while !seen.load(Ordering::SeqCst) {
            let connect = || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok();
            held.extend((held.len()..400).filter_map(|_| connect()));
            thread::sleep(Duration::from_millis(50));
            held.retain(|stream: &TcpStream| {
                stream.set_nonblocking(true).unwrap();
                let read = stream.peek(&mut [0]);
                read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
            });
        }
    });
    testnet.wait_refused(0, "link.too-many-half-open");
    for node in [1, 5] {
        testnet.kill(node);
        testnet.start(node, "");
        testnet.wait_until(node, "reaches node 0", |status| {
            let mut peers = status["peers"].as_array().unwrap().iter();
            peers.any(|peer| peer["node"] == 0 && peer["up"] == true)
        });
    }
    testnet.wait_ready();
    assert_eq!(testnet.answer("incr n"), "1\n");
    end.store(true, Ordering::SeqCst);
    stranger.join().unwrap();
}
