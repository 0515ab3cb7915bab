//! Links and probes through a relay that drops large datagrams.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use twostep_crypto::SplitMix;
use twostep_net::__private::{LargePackets, probe_large_packets};
use twostep_net::{Carrier, Transport};

use crate::common::{PATIENCE, Seen, Setup};

const CARRIED_BYTES: usize = 1372;

/// Carries datagrams between a node and the newest other sender.
struct Relay {
    addr: SocketAddr,
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Relay {
    /// `passes` gets whether a datagram is for the node, and its length.
    fn to(node: SocketAddr, mut passes: impl FnMut(bool, usize) -> bool + Send + 'static) -> Relay {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let (addr, ends) = (
            socket.local_addr().unwrap(),
            Arc::new(AtomicBool::new(false)),
        );
        socket
            .set_read_timeout(Some(Duration::from_millis(20)))
            .unwrap();
        let has_ended = Arc::clone(&ends);
        let thread = Some(thread::spawn(move || {
            let (mut bytes, mut other) = ([0; 2048], node);
            while !has_ended.load(Ordering::Relaxed) {
                let Ok((length, from)) = socket.recv_from(&mut bytes) else {
                    continue;
                };
                let is_for_node = from != node;
                if is_for_node {
                    other = from;
                }
                if passes(is_for_node, length) {
                    let to = if is_for_node { node } else { other };
                    socket.send_to(&bytes[..length], to).unwrap();
                }
            }
        }));
        Relay { addr, ends, thread }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

#[test]
fn large_messages_cross_a_narrow_path_in_both_directions() {
    let (client, node) = (Setup::client(101).start(), Setup::node(1).echoing().start());
    let relay = Relay::to(node.addr, |_, length| length <= CARRIED_BYTES);
    let (party, addr) = (node.me, relay.addr);
    client.ask(move |net| net.dial(party, addr));
    let (link, end) = (client.until_up(party), Instant::now() + PATIENCE);
    // Links lose messages, so the sender repeats this one.
    loop {
        assert!(Instant::now() < end, "no echo came");
        client.send(link, vec![7; 5000]);
        if let Ok(Seen::Message(echo)) = client.events.recv_timeout(Duration::from_millis(100)) {
            break assert_eq!(echo, [7; 5000]);
        }
    }
    assert_eq!(client.counters().links_down, 0);
}

fn probe(mtu: usize, passes: impl FnMut(bool, usize) -> bool + Send + 'static) -> LargePackets {
    let node = Setup::node(1).start();
    let relay = Relay::to(node.addr, passes);
    let carrier = Carrier {
        transport: Transport::Udp,
        mtu,
        encryption: false,
    };
    probe_large_packets(relay.addr, carrier).unwrap()
}

#[test]
fn a_probe_finds_a_path_that_is_narrow_in_either_direction() {
    for direction in [true, false] {
        let narrow = move |is_for_node, length| is_for_node != direction || length <= CARRIED_BYTES;
        assert_eq!(probe(1472, narrow), LargePackets::AreDropped);
        assert_eq!(probe(CARRIED_BYTES, narrow), LargePackets::Arrive);
    }
}

#[test]
fn a_probe_does_not_take_loss_for_a_narrow_path() {
    let (mut random, mut large) = (SplitMix(5), 0);
    let lossy = move |_, length| {
        large += usize::from(length > CARRIED_BYTES);
        if length > CARRIED_BYTES {
            large > 4
        } else {
            !random.chance(50_000)
        }
    };
    assert_eq!(probe(1472, lossy), LargePackets::Arrive);
}
