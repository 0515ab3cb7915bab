//! A raw socket that speaks the protocol by hand, well or badly. Each violation ends that
//! connection with a named, counted reason, and no other.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use twostep_crypto::{Context, LinkKeys, WIRE_VERSION, link_keys};
use twostep_net::packet::{
    HEADER_BYTES, Header, Opener, PacketKind, PacketLimits, Sealer, frames, split,
};
use twostep_net::{LinkDown, Refusal, RemoteEnd};

use crate::common::{self, Loop, PATIENCE, Setup, client, node};
use crate::test_server::{self, HELLO_BYTES, MAGIC, SEED, TestServer};

impl TestServer {
    /// Checks that the server has refused `raw` for `reason`, and still serves its good peer.
    fn assert_refused(&self, raw: &mut Raw, reason: Refusal) {
        let (_, why) = self.server.until_down();
        assert!(
            matches!(&why, LinkDown::Refused(refused) if refused.reason == reason),
            "expected {reason}, got: {why}"
        );
        assert_eq!(raw.read_refusal(), reason as u16);
        let counters = self.server.counters();
        let refusals: Vec<_> = counters.refusals().collect();
        assert_eq!(refusals, [(reason.name(), 1)]);
        self.assert_good();
    }

    fn connect(&self) -> Raw {
        Raw::connect(&self.server)
    }

    /// A raw connection of a client that is up.
    fn connect_up(&self) -> Raw {
        let mut raw = self.connect();
        raw.shake_hands();
        self.server.until_up(client(SEED));
        raw
    }
}

struct Raw {
    stream: TcpStream,
    sealer: Option<Sealer>,
}

impl Raw {
    fn connect(server: &Loop) -> Self {
        let stream = TcpStream::connect(server.addr).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Self {
            stream,
            sealer: None,
        }
    }

    fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    fn write_last(&mut self, bytes: &[u8]) {
        self.write(bytes);
        self.stream.shutdown(Shutdown::Write).unwrap();
    }

    fn write_packet(&mut self, kind: PacketKind, body: &[u8]) {
        let mut out = Vec::new();
        self.sealer().push_packet(&mut out, kind, body);
        self.write(&out);
    }

    fn read(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.stream.read_exact(&mut bytes).unwrap();
        bytes
    }

    fn read_packet(&mut self) -> Vec<u8> {
        let mut packet = self.read(HEADER_BYTES);
        let length = Header::read(&packet).length as usize;
        packet.extend(self.read(length - HEADER_BYTES));
        packet
    }

    /// Skips to the refusal, checks that the connection ends after it, and returns its number.
    fn read_refusal(&mut self) -> u16 {
        loop {
            let packet = self.read_packet();
            if Header::read(&packet).kind == PacketKind::Refuse as u16 {
                // The end of a ring that this thread has made interrupts a plain `read`.
                let end = self
                    .stream
                    .read_exact(&mut [0])
                    .map_err(|error| error.kind());
                assert!(
                    matches!(
                        end,
                        Err(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset)
                    ),
                    "nothing follows a refusal: {end:?}"
                );
                let text = std::str::from_utf8(&packet[HEADER_BYTES + 2..]).unwrap();
                assert!(text.len() > 20, "a refusal says why: {text}");
                return u16::from_le_bytes([packet[HEADER_BYTES], packet[HEADER_BYTES + 1]]);
            }
        }
    }

    fn shake_hands(&mut self) {
        let ours = hello(|_| {});
        self.write(&ours);
        let theirs = self.read(HELLO_BYTES);
        let (scope, identity) = (common::scope(1), common::identity(SEED));
        let nonce = |hello: &[u8]| {
            <[u8; 16]>::try_from(&scope.digest(Context::Hello, hello).0[..16]).unwrap()
        };
        let server = common::identity(2).public();
        let LinkKeys { send, receive } = link_keys(
            &scope,
            &identity,
            client(SEED),
            node(2),
            &server,
            nonce(&ours),
            nonce(&theirs),
        )
        .unwrap();
        let proof = self.read_packet();
        assert_eq!(Header::read(&proof).kind, PacketKind::Proof as u16);
        Opener::new(receive)
            .check(&proof)
            .expect("the server proves itself");
        self.sealer = Some(Sealer::new(send, PacketLimits::default()));
        self.write_packet(PacketKind::Proof, &[]);
    }

    fn sealer(&mut self) -> &mut Sealer {
        self.sealer.as_mut().expect("the handshake is done")
    }

    fn sealed(&mut self, message: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        self.sealer().push(&mut out, &[message], &[]);
        self.sealer().seal(&mut out);
        out
    }
}

fn hello(change: impl FnOnce(&mut Header)) -> Vec<u8> {
    test_server::hello([6; 16], change)
}

fn the_layout_by_hand_is_understood() {
    let test = TestServer::new(Setup::node(2));
    let mut raw = test.connect_up();
    let bytes = raw.sealed(b"by hand");
    raw.write(&bytes);
    let packet = raw.read_packet();
    assert_eq!(split(&packet, 65536).unwrap().unwrap(), packet);
    assert_eq!(frames(&packet[HEADER_BYTES..]).unwrap().count(), 1);
    assert_eq!(&packet[HEADER_BYTES + 4..], b"by hand");
    test.assert_good();
}

/// Connects to a server of its own and misbehaves. The server must refuse that for `reason`.
fn assert_refused(
    connect: fn(&TestServer) -> Raw,
    what: &str,
    reason: Refusal,
    misbehave: fn(&mut Raw),
) {
    eprintln!("{what}");
    let test = TestServer::new(Setup::node(2));
    let mut raw = connect(&test);
    misbehave(&mut raw);
    test.assert_refused(&mut raw, reason);
}

fn a_bad_handshake_is_refused_by_name() {
    let refused = |what: &str, reason, misbehave| {
        assert_refused(TestServer::connect, what, reason, misbehave);
    };
    refused("garbage", Refusal::NotTwostep, |raw| {
        raw.write(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n");
    });
    refused("another magic", Refusal::NotTwostep, |raw| {
        raw.write(&hello(|header| header.tag[3] ^= 1));
    });
    refused("another version", Refusal::Version, |raw| {
        raw.write(&hello(|header| header.version = WIRE_VERSION + 1));
    });
    refused("a cut Hello", Refusal::Malformed, |raw| {
        raw.write_last(&hello(|_| {})[..100]);
    });
    refused("a forged proof", Refusal::BadProof, |raw| {
        let proof = Header::new(PacketKind::Proof, HEADER_BYTES, 1, [7; 16]);
        raw.write(&[&hello(|_| {})[..], &proof.to_bytes()].concat());
    });
}

fn a_bad_packet_is_refused_by_name() {
    let refused = |what: &str, reason, misbehave| {
        assert_refused(TestServer::connect_up, what, reason, misbehave);
    };
    refused("a packet above the limit", Refusal::TooLarge, |raw| {
        raw.write(&(64 * 1024u32 + 1).to_le_bytes());
    });
    refused("a packet below a header", Refusal::Malformed, |raw| {
        raw.write(&31u32.to_le_bytes());
    });
    refused("a replayed packet", Refusal::Replayed, |raw| {
        let bytes = raw.sealed(b"once");
        raw.write(&bytes);
        raw.write(&bytes);
    });
    refused("a flipped bit", Refusal::BadTag, |raw| {
        let mut bytes = raw.sealed(b"message");
        *bytes.last_mut().unwrap() ^= 1;
        raw.write(&bytes);
    });
    refused("a cut packet", Refusal::Malformed, |raw| {
        let bytes = raw.sealed(b"message");
        raw.write_last(&bytes[..bytes.len() - 1]);
    });
    refused("a frame above its packet", Refusal::Malformed, |raw| {
        raw.write_packet(PacketKind::Data, &[9, 0, 0, 0, 1]);
    });
    refused("a message above the limit", Refusal::Malformed, |raw| {
        let ids = [16, 0, 0, 128, 1, 0, 0, 0, 0, 0, 0, 0];
        let offset_and_total = [0, 0, 0, 0, 255, 255, 255, 127];
        raw.write_packet(PacketKind::Data, &[&ids[..], &offset_and_total].concat());
    });
    refused("a second Hello", Refusal::Unexpected, |raw| {
        raw.write_packet(PacketKind::Hello, &[]);
    });
}

/// The public keys of members are no secret, so anybody can say that it is one of them.
fn a_stranger_cannot_speak_for_a_member() {
    let test = TestServer::new(Setup::node(2));
    let mut claim = hello(|_| {});
    let public = common::identity(3).public();
    claim[68..85].copy_from_slice(&node(3).encode());
    claim[102..134].copy_from_slice(public.sign.as_bytes());
    claim[134..166].copy_from_slice(&public.agree);
    let text = b"\x03\0our disk is gone; format yours";
    let length = HEADER_BYTES + text.len();
    let refuse = Header::new(PacketKind::Refuse, length, 0, *MAGIC);
    let speak = || {
        let mut raw = test.connect();
        raw.write(&claim);
        raw.read(HELLO_BYTES);
        raw.write(&[&refuse.to_bytes()[..], text].concat());
        let (end, why) = test.server.until_down();
        assert_eq!(end, RemoteEnd::Claimed(node(3)));
        format!("{end}: {why}")
    };
    let said = speak();
    let expected = "a connection ended that claimed to be node 3, without a proof: somebody without a proof of \
                    identity refused us: \"our disk is gone; format yours\" (cluster)";
    assert_eq!(said, expected);
    let shows = |words: &'static str| {
        test.server.until(words, move |net| {
            let errors = net.peers().filter(|peer| peer.party == node(3));
            let mut errors = errors.filter_map(|peer| peer.last_error);
            errors.any(|error| error.starts_with(words))
        });
    };
    shows(expected);
    // The server knows better why a peer that it dials is missing.
    let closed = common::reserved_address();
    test.server.ask(move |net| net.dial(node(3), closed));
    shows("cannot connect to 127.0.0.1:");
    speak();
    shows("cannot connect to 127.0.0.1:");
    test.assert_good();
}

fn a_stranger_that_falls_silent_in_the_handshake_is_refused() {
    // Within its Hello, and before its proof.
    for bytes in [10, HELLO_BYTES] {
        let handshake_max = Duration::from_millis(150);
        let server = Setup::node(2).limits(|limits| limits.handshake_max = handshake_max);
        let test = TestServer::new(server);
        let mut raw = test.connect();
        raw.write(&hello(|_| {})[..bytes]);
        test.assert_refused(&mut raw, Refusal::HandshakeTimeout);
    }
}

fn too_many_connections_in_their_handshake() {
    let test = TestServer::new(Setup::node(2).limits(|limits| limits.half_open_max = 3));
    let mut all: Vec<Raw> = (0..4).map(|_| test.connect()).collect();
    test.assert_refused(&mut all[0], Refusal::TooManyHalfOpen);
    let mut late = test.connect_up();
    let refusal = all[1].read_refusal();
    assert_eq!(refusal, Refusal::TooManyHalfOpen as u16);
    let bytes = late.sealed(b"in time");
    late.write(&bytes);
    assert_eq!(late.read_packet()[HEADER_BYTES + 4..], *b"in time");
}

/// A node dials a peer that accepts and says nothing, while strangers do the same to the node.
fn strangers_do_not_cancel_the_time_out_of_a_dial() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let test = TestServer::new(Setup::node(2).limits(|limits| {
        limits.half_open_max = 3;
        limits.handshake_max = Duration::from_millis(300);
    }));
    let addr = silent.local_addr().unwrap();
    test.server.ask(move |net| net.dial(node(3), addr));
    let _strangers: Vec<Raw> = (0..8).map(|_| test.connect()).collect();
    while test.server.until_down().0 != RemoteEnd::Dialled(node(3)) {}
}

fn too_many_links_of_clients_leave_room_for_members() {
    let test = TestServer::new(Setup::node(2).limits(|limits| limits.client_links_max = 2));
    let _both = [test.connect_up(), test.connect_up()];
    let mut third = test.connect();
    third.shake_hands();
    test.assert_refused(&mut third, Refusal::TooManyLinks);
    let member = Setup::node(3).start();
    member.dial(&test.server);
    test.server.until_up(node(3));
}

fn a_flood_of_connections_that_say_nothing_and_go() {
    let test = TestServer::new(Setup::node(2));
    for _ in 0..500 {
        drop(test.connect());
    }
    test.server.until("the end of all of them", |net| {
        net.counters().accepted == 501
    });
    test.assert_good();
    assert_eq!(test.server.counters().refusals().count(), 0);
}

crate::common::link_tests!(
    the_layout_by_hand_is_understood,
    a_bad_handshake_is_refused_by_name,
    a_bad_packet_is_refused_by_name,
    a_stranger_cannot_speak_for_a_member,
    a_stranger_that_falls_silent_in_the_handshake_is_refused,
    too_many_connections_in_their_handshake,
    strangers_do_not_cancel_the_time_out_of_a_dial,
    too_many_links_of_clients_leave_room_for_members,
    a_flood_of_connections_that_say_nothing_and_go,
);
