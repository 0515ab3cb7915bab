//! Byzantine clients: named strategies between an honest client core and its links. They have the
//! keys of their own client only.
//!
//! | strategy | what it does | what protects the cluster (protocol.md section 5.1) |
//! |---|---|---|
//! | `bad-tag-one` | spoils the tag of one acceptor | f+1 acceptors that vote replace the own check |
//! | `bad-tags-f1` | spoils the tags of f+1 acceptors | the others attest, and the client signs when asked |
//! | `bad-tags-all-but-leader` | spoils all tags but that of the leader | the client signs when asked |
//! | … `-mute` | the same, but signs only the opening of its sessions | one leader change per client, then its tags are refused |
//! | `bad-signature` | is trusted, and sends bad signatures with good tags for some nodes, also as retries | f+1 acceptors vouch for a body; leaders check its signatures (lean.md) |
//! | `seq-reuser` | sends two operations under each number: one to the leader and one, signed, to everyone | the session table executes the first one that is ordered |

use std::collections::BTreeSet;
use std::sync::Arc;

use twostep_crypto::{Identity, MacKey, authenticator_key};
use twostep_engine::configuration::Configuration;
use twostep_engine::message::batch::{
    Authenticator, Bundle, BundleView, BundleWriter, Request, RequestKind, TAG_BYTES,
};
use twostep_engine::message::{Message, wire};
use twostep_engine::types::{NodeId, NodeSet};
use twostep_net::pool::{Body, Pool};

use super::bad_signature::{good_tags, with_bad_signature};
use super::collusion::Lies;
use crate::workload::{self, SHARED_COUNTER};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientEntry {
    pub name: &'static str,
    attack: Attack,
    /// Whether it signs bundles when asked, and its retries.
    signs: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attack {
    SpoilOneTag,
    /// Of f+1 acceptors.
    SpoilTags,
    SpoilAllButLeader,
    ReuseNumbers,
    SpoilSignature,
}

pub const CLIENT_STRATEGIES: [ClientEntry; 7] = [
    entry("bad-tag-one", Attack::SpoilOneTag, true),
    entry("bad-tag-one-mute", Attack::SpoilOneTag, false),
    entry("bad-tags-f1", Attack::SpoilTags, true),
    entry("bad-tags-f1-mute", Attack::SpoilTags, false),
    entry("bad-tags-all-but-leader", Attack::SpoilAllButLeader, true),
    entry(
        "bad-tags-all-but-leader-mute",
        Attack::SpoilAllButLeader,
        false,
    ),
    entry("seq-reuser", Attack::ReuseNumbers, true),
];

/// Mode `lean`: a client that the nodes trust. The order bears it only while all nodes are correct,
/// so it is not drawn with the others.
pub const BAD_SIGNATURE: ClientEntry = entry("bad-signature", Attack::SpoilSignature, true);

const fn entry(name: &'static str, attack: Attack, signs: bool) -> ClientEntry {
    ClientEntry {
        name,
        attack,
        signs,
    }
}

pub fn client_by_name(name: &str) -> Option<&'static ClientEntry> {
    let mut entries = CLIENT_STRATEGIES.iter().chain([&BAD_SIGNATURE]);
    entries.find(|entry| entry.name == name)
}

/// A client of a world and the name of its strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByzantineClient {
    /// Its place among the clients.
    pub client: usize,
    pub strategy: &'static str,
}

#[derive(Debug)]
pub struct ClientMessage {
    pub to: NodeSet,
    /// The message in wire form.
    pub bytes: Body,
    pub bundle: Option<Bundle>,
}

impl ClientMessage {
    pub fn new(to: NodeSet, message: &Message<'_>, pool: &Pool) -> ClientMessage {
        let mut bytes = Vec::new();
        wire::encode(message, &mut bytes);
        ClientMessage {
            to,
            bytes: pool.copy(&bytes),
            bundle: None,
        }
    }

    fn submit(to: NodeSet, retry: bool, bundle: &Bundle, pool: &Pool) -> ClientMessage {
        let message = Message::Submit {
            retry,
            bundle: bundle.bytes(),
        };
        ClientMessage {
            bundle: Some(bundle.clone()),
            ..ClientMessage::new(to, &message, pool)
        }
    }
}

/// Replaces the messages of a client core according to a strategy.
#[derive(Debug)]
pub struct ClientSendHook {
    entry: &'static ClientEntry,
    /// Its place among the clients.
    place: usize,
    configuration: Arc<Configuration>,
    identity: Arc<Identity>,
    keys: Vec<MacKey>,
    lies: Lies,
    /// Digests of its false messages, to count those that arrive.
    sent: BTreeSet<[u8; 32]>,
    /// Whether this is a real process, where nobody reports which messages arrive.
    alone: bool,
}

impl ClientSendHook {
    pub fn new(
        strategy: &str,
        place: usize,
        configuration: &Arc<Configuration>,
        identity: &Arc<Identity>,
    ) -> ClientSendHook {
        let scope = configuration.scope();
        let client = identity.public().client_id();
        let key = |node: &NodeId| {
            let member = configuration
                .member(*node)
                .expect("voting nodes are members");
            authenticator_key(&scope, identity, &member.public, client, *node)
                .expect("the simulator's keys are sound")
        };
        ClientSendHook {
            entry: client_by_name(strategy).expect("scenarios name strategies that exist"),
            place,
            keys: configuration.voting().iter().map(key).collect(),
            configuration: Arc::clone(configuration),
            identity: Arc::clone(identity),
            lies: Lies::default(),
            sent: BTreeSet::new(),
            alone: false,
        }
    }

    /// For a real process.
    pub fn alone(mut self) -> ClientSendHook {
        self.alone = true;
        self
    }

    pub fn lies(&self) -> (&'static str, Lies) {
        (self.entry.name, self.lies)
    }

    /// A correct node receives a message of this client.
    pub fn arrived(&mut self, bytes: &[u8]) {
        if self.sent.contains(blake3::hash(bytes).as_bytes()) {
            self.lies.received += 1;
        }
    }

    /// The messages to send in place of one of the core, which takes `leader` for the leader.
    pub fn alter(
        &mut self,
        to: NodeSet,
        message: &Message<'_>,
        leader: NodeId,
        pool: &Pool,
    ) -> Vec<ClientMessage> {
        match message {
            Message::Submit { retry, bundle } => {
                let bundle = self.parse(pool.copy(bundle));
                self.submit(to, *retry, &bundle, leader, pool)
            }
            Message::BundleSignature { .. } if !self.entry.signs => {
                self.lies.sent += 1;
                self.lies.received += 1;
                Vec::new()
            }
            _ => vec![ClientMessage::new(to, message, pool)],
        }
    }

    fn submit(
        &mut self,
        to: NodeSet,
        retry: bool,
        bundle: &Bundle,
        leader: NodeId,
        pool: &Pool,
    ) -> Vec<ClientMessage> {
        let view = bundle.view();
        let tagged = matches!(view.authenticator, Authenticator::Mac(_));
        let opens = view
            .requests()
            .any(|request| request.kind == RequestKind::Open);
        let honest = || ClientMessage::submit(to, retry, bundle, pool);
        if self.entry.attack == Attack::ReuseNumbers {
            let mut messages = vec![honest()];
            if !opens {
                messages.push(self.reuse_numbers(&view, pool));
            }
            messages
        } else if self.entry.attack == Attack::SpoilSignature {
            // Each bundle gets other good tags. Its true copy follows as a retry.
            let good = good_tags(&self.configuration, bundle, leader);
            let spoilt = with_bad_signature(&self.configuration, &self.identity, bundle, good);
            let spoilt = spoilt
                .filter(|_| !opens)
                .map(|bytes| self.parse(pool.copy(&bytes)));
            let lie = spoilt.map(|spoilt| self.lie(to, retry, &spoilt, pool));
            let honest = (retry || lie.is_none()).then(honest);
            lie.into_iter().chain(honest).collect()
        } else if tagged || !self.entry.signs && !opens {
            // A mute client tags its retries as well, where a correct one signs them.
            vec![self.spoil_tags(to, &view, leader, pool)]
        } else {
            vec![honest()]
        }
    }

    /// The same requests with some wrong tags.
    fn spoil_tags(
        &mut self,
        to: NodeSet,
        view: &BundleView<'_>,
        leader: NodeId,
        pool: &Pool,
    ) -> ClientMessage {
        let mut writer = BundleWriter::new(view.client);
        if let Some(least_time) = view.least_time() {
            writer.begin_dated(least_time);
        }
        for (request, is_first) in view.marked_requests() {
            assert!(
                writer.push_marked(&request, is_first),
                "the same requests fitted before"
            );
        }
        let scope = self.configuration.scope();
        let mut bytes = writer.finish_mac(&scope, &self.keys).to_vec();
        let victims = self.victims(leader);
        let voting = self.configuration.voting();
        let tags_at = bytes.len() - voting.len() * TAG_BYTES;
        for (place, node) in voting.iter().enumerate() {
            if victims.contains(*node) {
                bytes[tags_at + place * TAG_BYTES] ^= 1;
            }
        }
        let bundle = self.parse(pool.copy(&bytes));
        self.lie(to, false, &bundle, pool)
    }

    /// The nodes whose tags it spoils. Each client begins with another acceptor, so that several
    /// clients together may spoil a tag for each acceptor.
    fn victims(&self, leader: NodeId) -> NodeSet {
        let count = match self.entry.attack {
            Attack::SpoilOneTag => 1,
            Attack::SpoilTags => self.configuration.quorums().f + 1,
            Attack::SpoilAllButLeader | Attack::ReuseNumbers | Attack::SpoilSignature => {
                let voting: NodeSet = self.configuration.voting().iter().copied().collect();
                return voting.minus(NodeSet::one(leader));
            }
        };
        let others = self.configuration.acceptors().minus(NodeSet::one(leader));
        let others: Vec<NodeId> = others.iter().collect();
        others
            .iter()
            .cycle()
            .skip(self.place)
            .take(count)
            .copied()
            .collect()
    }

    /// Other operations under the same numbers, signed, to everyone.
    fn reuse_numbers(&mut self, view: &BundleView<'_>, pool: &Pool) -> ClientMessage {
        let add = workload::increment(SHARED_COUNTER);
        let put = workload::put(SHARED_COUNTER, 8);
        let mut writer = BundleWriter::new(view.client);
        for request in view.requests() {
            let operation = match request.kind {
                // A request to close has no bytes.
                RequestKind::Close => request.operation,
                _ if request.operation == add => &put,
                _ => &add,
            };
            let other = Request {
                operation,
                ..request
            };
            assert!(writer.push(&other), "as many requests fitted before");
        }
        let (model, scope) = (self.configuration.model(), self.configuration.scope());
        let bytes = writer.finish_signed_in(model, &scope, &self.identity, &[]);
        let bundle = self.parse(pool.copy(bytes));
        let proposers: NodeSet = self.configuration.proposers().iter().copied().collect();
        let everyone = proposers.union(self.configuration.learners());
        self.lie(everyone, true, &bundle, pool)
    }

    fn lie(&mut self, to: NodeSet, retry: bool, bundle: &Bundle, pool: &Pool) -> ClientMessage {
        let message = ClientMessage::submit(to, retry, bundle, pool);
        self.lies.sent += 1;
        if !self.alone {
            self.sent.insert(*blake3::hash(&message.bytes).as_bytes());
        }
        message
    }

    fn parse(&self, bytes: Body) -> Bundle {
        let limits = self.configuration.limits();
        Bundle::parse(bytes, &self.configuration.scope(), limits)
            .expect("a client makes well-formed bundles")
    }
}
