//! Anybody reads the public pages of a loop, and gets nothing else.

use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

use twostep_net::__private::{LargePackets, probe_large_packets};
use twostep_net::Carrier;
use twostep_net::public_pages::{self, NOTE_BYTES_MAX};

use crate::common::{PATIENCE, Setup, page};

fn a_stranger_reads_pages_of_any_length_and_leaves_no_trace() {
    let (node, transport) = (Setup::node(1).start(), crate::config().transport);
    for length in [0, 1, 1164, 1165, 200_000] {
        let read = public_pages::read(node.addr, transport, length, &[7; NOTE_BYTES_MAX], PATIENCE);
        assert!(read.unwrap() == page(length), "{length}");
    }
    assert_eq!(node.counters().links_up, 0);
    assert!(node.events.try_recv().is_err());
}

fn a_large_probe_comes_back_and_leaves_no_trace() {
    let node = Setup::node(1).start();
    let carrier = Carrier {
        transport: crate::config().transport,
        ..Carrier::default()
    };
    assert_eq!(
        probe_large_packets(node.addr, carrier).unwrap(),
        LargePackets::Arrive
    );
    assert_eq!(node.counters().refusals().count(), 0);
    assert!(node.events.try_recv().is_err());
}

fn a_reader_takes_no_endless_page() {
    let (node, transport) = (Setup::node(1).start(), crate::config().transport);
    let read = public_pages::read(node.addr, transport, 5 << 20, &[], PATIENCE);
    assert_eq!(read.unwrap_err().kind(), ErrorKind::InvalidData);
}

fn a_reader_does_not_wait_for_ever() {
    let stream = TcpListener::bind("127.0.0.1:0").unwrap();
    let datagrams = UdpSocket::bind("127.0.0.1:0").unwrap();
    let transport = crate::config().transport;
    let silent = match transport {
        twostep_net::Transport::Tcp => stream.local_addr(),
        twostep_net::Transport::Udp => datagrams.local_addr(),
    };
    let read = public_pages::read(
        silent.unwrap(),
        transport,
        1,
        &[],
        Duration::from_millis(50),
    );
    assert_eq!(read.unwrap_err().kind(), ErrorKind::TimedOut);
}

crate::common::link_tests!(
    a_stranger_reads_pages_of_any_length_and_leaves_no_trace,
    a_large_probe_comes_back_and_leaves_no_trace,
    a_reader_takes_no_endless_page,
    a_reader_does_not_wait_for_ever,
);
