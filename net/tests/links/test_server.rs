//! A server with a good peer, and the Hello of a stranger, for tests over streams and datagrams.

use twostep_crypto::WIRE_VERSION;
use twostep_net::LinkId;
use twostep_net::packet::{Header, PacketKind};

use crate::common::{self, Loop, Setup, client, node, pair};

/// The stranger is client 101.
pub const SEED: u8 = 101;
pub const HELLO_BYTES: usize = 198;
pub const MAGIC: &[u8; 16] = b"twostep link v1+";

/// Node 2, a server, and node 1, a good peer that must not notice anything.
pub struct TestServer {
    pub server: Loop,
    pub good: Loop,
    pub link: LinkId,
}

impl TestServer {
    pub fn new(server: Setup) -> Self {
        let (good, server, link) = pair(Setup::node(1), server.echoing());
        Self { server, good, link }
    }

    pub fn assert_good(&self) {
        self.good.send(self.link, b"still here".to_vec());
        assert_eq!(self.good.until_message(), b"still here");
    }
}

/// The Hello of client 101 to node 2 with `nonce`, after `change`.
pub fn hello(nonce: [u8; 16], change: impl FnOnce(&mut Header)) -> Vec<u8> {
    let mut header = Header {
        length: HELLO_BYTES.try_into().unwrap(),
        version: WIRE_VERSION,
        kind: PacketKind::Hello as u16,
        counter: 0,
        tag: *MAGIC,
    };
    change(&mut header);
    let public = common::identity(SEED).public();
    [
        &header.to_bytes()[..],
        &[1; 32],
        &[0; 4],
        &client(SEED).encode(),
        &node(2).encode(),
        public.sign.as_bytes(),
        &public.agree,
        &[5; 16],
        &nonce,
    ]
    .concat()
}
