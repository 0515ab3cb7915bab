//! A loop dials a peer with two addresses, one of which never answers.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use twostep_crypto::{ClusterId, Epoch, Identity, NodeId, Party, Scope};

use crate::{
    Carrier, DriverChoice, LinkDown, LinkId, Net, Reactor, ReactorConfig, RemoteEnd, Service,
    Transport,
};

const PEER: Party = Party::Node(NodeId(2));

/// Runs a loop for a moment.
struct Moment(Instant, bool);

impl Service for Moment {
    fn message(&mut self, _: &mut Net, _: LinkId, _: Party, _: &[u8]) {}

    fn link_up(&mut self, _: &mut Net, _: LinkId, _: Party) {}

    fn link_down(&mut self, _: &mut Net, _: LinkId, _: RemoteEnd, _: &LinkDown) {}

    fn turn(&mut self, _: &mut Net, now: Instant) {
        self.1 = now >= self.0;
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.0)
    }

    fn stopping(&self) -> bool {
        self.1
    }
}

/// An attempt at a silent address outlasts the test.
fn reactor(id: u8, transport: Transport) -> Reactor {
    let mut config = ReactorConfig {
        driver: DriverChoice::Mio,
        ..ReactorConfig::default()
    };
    let carrier = Carrier {
        transport,
        ..Carrier::default()
    };
    carrier.apply(&mut config);
    config.limits.handshake_max = Duration::from_hours(1);
    let identity = |id| Identity::from_seed([id; 32]);
    let directory = move |party: Party| Some(identity(party.node()?.0.try_into().ok()?).public());
    let (scope, me) = (Scope::new(ClusterId([1; 32]), Epoch(0)), NodeId(id.into()));
    Reactor::new(config, scope, identity(id), Party::Node(me), directory).unwrap()
}

/// Runs the loops alternately, until the first one `holds`.
fn run_until(loops: &mut [Reactor], holds: impl Fn(&mut Net) -> bool) {
    let end = Instant::now() + Duration::from_secs(20);
    while !holds(loops[0].net()) {
        assert!(Instant::now() < end, "{:?}", loops[0].net().peers().next());
        for reactor in &mut *loops {
            let until = Instant::now() + Duration::from_millis(5);
            reactor.run(&mut Moment(until, false)).unwrap();
        }
    }
}

fn silent(transport: Transport) -> (SocketAddr, (TcpListener, UdpSocket)) {
    let stream = TcpListener::bind("127.0.0.1:0").unwrap();
    let datagrams = UdpSocket::bind("127.0.0.1:0").unwrap();
    let addr = match transport {
        Transport::Tcp => stream.local_addr(),
        Transport::Udp => datagrams.local_addr(),
    };
    (addr.unwrap(), (stream, datagrams))
}

#[test]
fn the_second_address_links_while_the_first_is_silent() {
    for transport in [Transport::Tcp, Transport::Udp] {
        let (dead, _sockets) = silent(transport);
        let mut loops = [1, 2].map(|id| reactor(id, transport));
        let living = loops[1].listen("127.0.0.1:0".parse().unwrap()).unwrap();
        loops[0].net().dial(PEER, dead);
        loops[0].net().begin_round(PEER, &[dead, living]);
        run_until(&mut loops, |net| net.counters().links_up > 0);
    }
}

#[test]
fn an_address_that_refuses_is_retried_while_another_is_silent() {
    for transport in [Transport::Tcp, Transport::Udp] {
        let (dead, _sockets) = silent(transport);
        // No test listens at this address.
        let refusing = SocketAddr::from(([127, 0, 0, 77], dead.port()));
        let mut loops = [reactor(1, transport)];
        loops[0].net().dial(PEER, refusing);
        loops[0].net().begin_round(PEER, &[refusing, dead]);
        run_until(&mut loops, |net| net.counters().dialled > 3);
        let why = loops[0].net().peers().next().unwrap().last_error.unwrap();
        assert!(why.contains(&format!("connect to {refusing}")), "{why}");
    }
}
