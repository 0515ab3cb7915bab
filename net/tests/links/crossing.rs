//! Two nodes that dial each other.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use twostep_crypto::NodeId;
use twostep_net::__private::set_linked_elsewhere;
use twostep_net::Transport;

use crate::common::{PATIENCE, Setup, node, reserved_address};

const DELAY: Duration = Duration::from_millis(150);
const HEAD_START: Duration = Duration::from_millis(250);

/// Passes on what `read` gives, after the delay.
fn pass_on(
    mut read: impl FnMut(&mut [u8]) -> Option<usize> + Send + 'static,
    mut write: impl FnMut(&[u8]) + Send + 'static,
) {
    let (sender, waiting) = mpsc::channel();
    thread::spawn(move || {
        let mut bytes = [0; 2048];
        while let Some(count @ 1..) = read(&mut bytes) {
            let _ = sender.send((Instant::now() + DELAY, bytes[..count].to_vec()));
        }
    });
    thread::spawn(move || {
        for (due, bytes) in waiting {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            write(&bytes);
        }
    });
}

/// An address that leads to `target` with a delay, for the first connection only.
fn distant(target: SocketAddr) -> SocketAddr {
    let address = reserved_address();
    if crate::config().transport == Transport::Tcp {
        let listener = TcpListener::bind(address).unwrap();
        thread::spawn(move || {
            let (near, far) = (
                listener.accept().unwrap().0,
                TcpStream::connect(target).unwrap(),
            );
            for ends in [[&near, &far], [&far, &near]] {
                let [mut from, mut to] = ends.map(|end| end.try_clone().unwrap());
                pass_on(
                    move |bytes| from.read(bytes).ok(),
                    move |bytes| drop(to.write_all(bytes)),
                );
            }
        });
    } else {
        let [near, far] = [address, reserved_address()].map(|at| UdpSocket::bind(at).unwrap());
        thread::spawn(move || {
            near.connect(near.peek_from(&mut [0]).unwrap().1).unwrap();
            far.connect(target).unwrap();
            for ends in [[&near, &far], [&far, &near]] {
                let [from, to] = ends.map(|end| end.try_clone().unwrap());
                from.set_read_timeout(Some(PATIENCE)).unwrap();
                pass_on(
                    move |bytes| from.recv(bytes).ok(),
                    move |bytes| drop(to.send(bytes)),
                );
            }
        });
    }
    address
}

fn one_of_two_links_that_cross_stays() {
    let (a, b) = (Setup::node(1).start(), Setup::node(2).echoing().start());
    let (to_a, to_b) = (distant(a.addr), distant(b.addr));
    b.ask(move |net| net.dial(node(1), to_a));
    thread::sleep(HEAD_START);
    a.ask(move |net| net.dial(node(2), to_b));
    let link = a.until_up(node(2));
    // After the first round trip, both ends have seen both links.
    for _ in 0..2 {
        a.send(link, b"still up".to_vec());
        assert_eq!(a.until_message(), b"still up");
    }
    assert_eq!(a.counters().links_down, 0);
}

fn a_loop_does_not_dial_a_node_to_which_another_loop_has_a_link() {
    let (a, b) = (Setup::node(1).start(), Setup::node(2).start());
    a.ask(|net| set_linked_elsewhere(net, NodeId(2), true));
    a.dial(&b);
    thread::sleep(DELAY);
    assert_eq!(a.counters().dialled, 0);
    a.ask(|net| set_linked_elsewhere(net, NodeId(2), false));
    a.until_up(node(2));
}

crate::common::link_tests!(
    one_of_two_links_that_cross_stays,
    a_loop_does_not_dial_a_node_to_which_another_loop_has_a_link,
);
