//! Wildcard addresses, both families, and addresses that are dead.

use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use twostep_net::public_pages;

use crate::common::{Loop, PATIENCE, Setup, node, page, reserved_address};

fn listening_at(address: &str) -> Loop {
    let mut setup = Setup::node(9).echoing();
    setup.listen = address.parse().unwrap();
    setup.start()
}

fn at(server: &Loop, ip: &str) -> SocketAddr {
    SocketAddr::new(ip.parse::<IpAddr>().unwrap(), server.addr.port())
}

/// A page, a link and a refusal all come from this address.
fn assert_served(addr: SocketAddr) {
    let read = public_pages::read(addr, crate::config().transport, 3000, &[], PATIENCE);
    assert!(read.unwrap() == page(3000), "{addr}");
    let client = Setup::client(101).start();
    client.ask(move |net| net.dial(node(9), addr));
    client.send(client.until_up(node(9)), b"echo".to_vec());
    assert_eq!(client.until_message(), b"echo");
    let stranger = Setup::client(110).start();
    stranger.ask(move |net| net.dial(node(9), addr));
    let (_, why) = stranger.until_down();
    assert!(matches!(why, twostep_net::LinkDown::RefusedUs(_)), "{why}");
}

/// The route to a dialler prefers 127.0.0.1.
fn the_ipv4_wildcard_answers_from_the_dialled_address_and_serves_no_ipv6() {
    let server = listening_at("0.0.0.0:0");
    assert_served(at(&server, "127.0.0.2"));
    assert!(server.addr.is_ipv4());
}

fn the_ipv6_wildcard_serves_each_family_of_the_machine() {
    let server = listening_at("[::]:0");
    assert_served(at(&server, "127.0.0.2"));
    if UdpSocket::bind("[::1]:0").is_ok() {
        assert_served(at(&server, "::1"));
    }
}

fn a_new_address_does_not_wait_for_the_attempt_at_a_dead_one() {
    let dead = reserved_address();
    let _silent = (
        TcpListener::bind(dead).unwrap(),
        UdpSocket::bind(dead).unwrap(),
    );
    let server = Setup::node(9).start();
    let patient = Setup::node(1).limits(|limits| limits.handshake_max = Duration::from_hours(1));
    let patient = patient.start();
    patient.ask(move |net| net.dial(node(9), dead));
    patient.until("the attempt", |net| net.counters().dialled == 1);
    patient.dial(&server);
    patient.until_up(node(9));
}

crate::common::link_tests!(
    the_ipv4_wildcard_answers_from_the_dialled_address_and_serves_no_ipv6,
    the_ipv6_wildcard_serves_each_family_of_the_machine,
    a_new_address_does_not_wait_for_the_attempt_at_a_dead_one,
);
