//! After a stream has stalled, the dialler asks for small segments.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::thread;
use std::time::{Duration, Instant};

use rustix::net::sockopt::set_socket_linger;

use crate::common::{Loop, PATIENCE, Setup};

fn segment_bytes(stream: &TcpStream) -> libc::c_int {
    let (mut bytes, mut length): (libc::c_int, _) = (0, 4);
    #[expect(unsafe_code, reason = "the libraries used cannot read `TCP_MAXSEG`")]
    // SAFETY: pointer and length describe `bytes`, which lives through the call.
    let outcome = unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_MAXSEG,
            (&raw mut bytes).cast(),
            &raw mut length,
        )
    };
    assert_eq!(outcome, 0);
    bytes
}

/// Relays the next connection until its link is up. Returns the end that faces the client.
fn relay_handshake(relay: &TcpListener, client: &Loop, node: &Loop) -> TcpStream {
    let (links, end) = (client.counters().links_up, Instant::now() + PATIENCE);
    let wait = || {
        assert!(Instant::now() < end, "no link came up");
        thread::sleep(Duration::from_millis(1));
    };
    let near = loop {
        match relay.accept() {
            Ok((near, _)) => break near,
            Err(_) => wait(),
        }
    };
    let far = TcpStream::connect(node.addr).unwrap();
    while client.counters().links_up == links {
        for (mut from, mut to) in [(&near, &far), (&far, &near)] {
            let mut bytes = [0; 1024];
            from.set_nonblocking(true).unwrap();
            match from.read(&mut bytes) {
                Ok(count) => to.write_all(&bytes[..count]).unwrap(),
                Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
            }
        }
        wait();
    }
    near
}

fn a_reset_after_a_silence_makes_segments_small_and_an_orderly_end_does_not() {
    let (client, node) = (Setup::client(101).start(), Setup::node(1).start());
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    relay.set_nonblocking(true).unwrap();
    let (party, addr) = (node.me, relay.local_addr().unwrap());
    client.ask(move |net| net.dial(party, addr));

    let first = relay_handshake(&relay, &client, &node);
    first.shutdown(std::net::Shutdown::Write).unwrap();
    let second = relay_handshake(&relay, &client, &node);
    assert!(segment_bytes(&second) > 1200);

    // This is what the receiver sees of a sender that stalls.
    thread::sleep(Duration::from_millis(2100));
    set_socket_linger(&second, Some(Duration::ZERO)).unwrap();
    drop(second);
    assert!(segment_bytes(&relay_handshake(&relay, &client, &node)) <= 1200);
}

crate::common::link_tests!(
    a_reset_after_a_silence_makes_segments_small_and_an_orderly_end_does_not
);
