//! The test network delays and limits what hosts send to each other.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

#[allow(unused_imports, reason = "it is a released path")]
use twostep_tests::test_network::Detour;
use twostep_tests::test_network::{Links, Route, TestNetwork};

const DELAY: Duration = Duration::from_millis(20);
/// Bytes per second.
const RATE: u64 = 1_000_000;
const SENT: usize = 500_000;

#[test]
#[ignore = "needs root"]
fn hosts_reach_each_other_after_the_delay_and_at_the_rate() {
    let route = Route {
        delay: DELAY,
        ..Route::default()
    };
    let mut links = Links::even(2, route);
    links.limit(1, RATE, Duration::from_secs(1));
    let network = TestNetwork::start(links).expect("root may make networks and use /dev/net/tun");
    let address = (TestNetwork::address(0), 9000);
    thread::scope(|scope| {
        let (ready, is_ready) = std::sync::mpsc::channel();
        let network = &network;
        scope.spawn(move || {
            network.enter(0).unwrap();
            let listener = TcpListener::bind(address).unwrap();
            ready.send(()).unwrap();
            let (mut link, _) = listener.accept().unwrap();
            let mut bytes = vec![0; SENT];
            link.read_exact(&mut bytes).unwrap();
            link.write_all(&[1]).unwrap();
        });
        scope.spawn(move || {
            network.enter(1).unwrap();
            is_ready.recv().unwrap();
            let began = Instant::now();
            let mut link = TcpStream::connect(address).unwrap();
            let connected = began.elapsed();
            assert!(connected >= DELAY * 2, "{connected:?}");
            link.write_all(&vec![0; SENT]).unwrap();
            link.read_exact(&mut [0]).unwrap();
            let took = began.elapsed();
            assert!(took >= Duration::from_millis(500), "{took:?}");
        });
    });
    assert!(network.sent_bytes(1) >= SENT as u64);
    let (segments, again) = network.tcp_segments().unwrap();
    assert!(segments >= SENT as u64 / 1500 && again < segments / 2);
}
