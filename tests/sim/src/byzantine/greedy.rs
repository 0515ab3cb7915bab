//! Greedy clients: they take what they can get of a cluster, so that others get nothing. They need
//! real links, so only `twostep bench --misbehave NAME` plays them.
//!
//! | strategy | what it sends without a pause | what it uses up |
//! |---|---|---|
//! | `junk-signatures` | retries with constant bytes as signature, to everyone | signature checks |
//! | `junk-tags` | bundles of the largest size with wrong tags, to everyone | digests |
//! | `tiny-bundles` | tagged bundles of one empty operation without a session, to the leader | places in the queue, replies |
//! | `large-bundles` | tagged bundles of the largest size without a session, to the leader | bytes in flight |
//! | `signed-retries` | signed retries of operations in a session that nobody opened, to everyone | signature checks, relays, the patience with the leader |
//! | `unread-replies` | tagged bundles of many operations without a session; it reads no reply | memory for replies |
//!
//! Each begins when the client inside makes its first call, and sends what that client sends, too.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use twostep_crypto::{Identity, MacKey, Scope, authenticator_key};
use twostep_engine::client::host::OutgoingHook;
use twostep_engine::configuration::{Configuration, Limits};
use twostep_engine::message::batch::{Bundle, BundleWriter, Request, RequestKind};
use twostep_engine::message::{Message, wire};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, NodeSet, Seq, SessionId};
use twostep_net::pool::Body;

#[derive(Clone, Copy, Debug)]
pub struct GreedyEntry {
    pub name: &'static str,
    session: SessionId,
    /// Operations of one bundle, and the bytes of each.
    operations: u64,
    bytes: usize,
    proof: Proof,
    /// Whether it sends retries, and sends to all proposers instead of the leader.
    to_everyone: bool,
    reads: bool,
    /// How many different bundles it makes. It repeats them, so that it is fast.
    bundles: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    Tags,
    WrongTags,
    Signature,
    /// Constant bytes.
    Junk,
}

const TINY: GreedyEntry = GreedyEntry {
    name: "tiny-bundles",
    session: SessionId::NONE,
    operations: 1,
    bytes: 0,
    proof: Proof::Tags,
    to_everyone: false,
    reads: true,
    bundles: 256,
};

/// Four operations of the largest default size nearly fill a decree.
const LARGE: GreedyEntry = GreedyEntry {
    name: "large-bundles",
    operations: 4,
    bytes: 255 << 10,
    bundles: 8,
    ..TINY
};

pub const GREEDY_CLIENTS: [GreedyEntry; 6] = [
    GreedyEntry {
        name: "junk-signatures",
        proof: Proof::Junk,
        to_everyone: true,
        ..TINY
    },
    GreedyEntry {
        name: "junk-tags",
        proof: Proof::WrongTags,
        to_everyone: true,
        ..LARGE
    },
    TINY,
    LARGE,
    GreedyEntry {
        name: "signed-retries",
        session: SessionId::new(1, 0),
        proof: Proof::Signature,
        to_everyone: true,
        // More than a leader remembers.
        bundles: 20_000,
        ..TINY
    },
    GreedyEntry {
        name: "unread-replies",
        operations: 1000,
        reads: false,
        ..TINY
    },
];

pub fn greedy_by_name(name: &str) -> Option<&'static GreedyEntry> {
    GREEDY_CLIENTS.iter().find(|entry| entry.name == name)
}

/// A greedy client around the core of a correct one.
pub struct Greedy {
    entry: &'static GreedyEntry,
    scope: Scope,
    limits: Limits,
    proposers: NodeSet,
    /// In wire form.
    messages: Vec<Vec<u8>>,
    next: usize,
    begun: bool,
    sent: Arc<AtomicU64>,
}

impl Greedy {
    /// `sent` counts its greedy messages.
    pub fn new(
        entry: &'static GreedyEntry,
        configuration: &Configuration,
        identity: &Identity,
        sent: Arc<AtomicU64>,
    ) -> Greedy {
        let (scope, client) = (configuration.scope(), identity.public().client_id());
        let key = |node: &NodeId| {
            if entry.proof == Proof::WrongTags {
                return MacKey::from_bytes([7; 32]);
            }
            let member = configuration.member(*node);
            let public = &member.expect("voting nodes are members").public;
            authenticator_key(&scope, identity, public, client, *node).expect("sound keys")
        };
        let keys: Vec<MacKey> = configuration.voting().iter().map(key).collect();
        let message = |number: u64| {
            let mut writer = BundleWriter::new(client);
            let operation = vec![0; entry.bytes];
            for seq in 0..entry.operations {
                let request = Request {
                    kind: RequestKind::Operation,
                    session: entry.session,
                    seq: Seq(number * entry.operations + seq),
                    operation: &operation,
                };
                assert!(writer.push(&request), "the bundle has room");
            }
            let model = configuration.model();
            let mut bundle = match entry.proof {
                Proof::Tags | Proof::WrongTags if model == FaultModel::Lean => {
                    writer.finish_signed_in(model, &scope, identity, &keys)
                }
                Proof::Tags | Proof::WrongTags => writer.finish_mac(&scope, &keys),
                Proof::Signature | Proof::Junk => {
                    writer.finish_signed_in(model, &scope, identity, &[])
                }
            }
            .to_vec();
            if entry.proof == Proof::Junk {
                let signature_at = bundle.len() - 64;
                bundle[signature_at..].fill(7);
            }
            let mut bytes = Vec::new();
            let message = Message::Submit {
                retry: entry.to_everyone,
                bundle: &bundle,
            };
            wire::encode(&message, &mut bytes);
            bytes
        };
        Greedy {
            entry,
            proposers: configuration.proposers().iter().copied().collect(),
            messages: (0..entry.bundles).map(message).collect(),
            limits: *configuration.limits(),
            scope,
            next: 0,
            begun: false,
            sent,
        }
    }
}

impl OutgoingHook for Greedy {
    fn alter(
        &mut self,
        _leader: NodeId,
        to: NodeSet,
        message: &Message<'_>,
        send: &mut dyn FnMut(NodeSet, &[u8]),
    ) {
        let mut bytes = Vec::new();
        wire::encode(message, &mut bytes);
        send(to, &bytes);
        if let Message::Submit { bundle, .. } = message
            && !self.begun
        {
            let bundle = Bundle::parse(Body::from_vec(bundle.to_vec()), &self.scope, &self.limits);
            let is_call = |request: Request<'_>| request.kind != RequestKind::Open;
            self.begun = bundle.is_ok_and(|bundle| bundle.view().requests().any(is_call));
        }
    }

    fn flood(&mut self, leader: NodeId, send: &mut dyn FnMut(NodeSet, &[u8]) -> bool) {
        let to = if self.entry.to_everyone {
            self.proposers
        } else {
            NodeSet::one(leader)
        };
        while self.begun && send(to, &self.messages[self.next]) {
            self.next = (self.next + 1) % self.messages.len();
            self.sent.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn reads(&self) -> bool {
        self.entry.reads || !self.begun
    }
}
