//! A thief has all replaced keys, and the hostile admin writes bundles in the name of other clients.
//!
//! Both read the order, so they know the newest session of each client and its next numbers. Their
//! links outlast any revocation.

use std::collections::{BTreeMap, VecDeque};

use twostep_engine::__private::members::name_client;
use twostep_engine::message::Message;
use twostep_engine::message::batch::{Bundle, BundleWriter, Request, RequestKind};
use twostep_engine::types::{ClientId, NodeSet, Seq, SessionId, Time};

use super::id_of;
use crate::byzantine::clients::ClientMessage;
use crate::requests::digested_bytes;
use crate::scenario::resources::Flaw;
use crate::world::World;
use crate::world::queue::NodeEvent;

/// How many bundles follow each theft, and how many name another client in a run.
const BUNDLES_PER_THEFT: u32 = 12;
const MISNAMED_MAX: u32 = 10;
/// How many of the owner's last bundles it finds beside the keys.
const FOUND_MAX: usize = 3;

#[derive(Default)]
pub(super) struct Thief {
    /// Each client with keys that it had.
    stolen: Vec<(ClientId, ClientId)>,
    bundles_left: u32,
    misnamed: u32,
    /// The newest session of each client, with the last number that has run in it.
    sessions: BTreeMap<ClientId, (SessionId, Seq)>,
    /// The last bundles of all keys.
    found: BTreeMap<ClientId, VecDeque<Bundle>>,
}

impl Thief {
    pub fn on_theft(&mut self, client: ClientId, keys: ClientId) {
        self.stolen.push((client, keys));
        self.bundles_left = BUNDLES_PER_THEFT;
    }

    /// A request has run. An Open has no number.
    pub fn on_seen(&mut self, client: ClientId, session: SessionId, seq: Option<Seq>) {
        let seen = (session, seq.unwrap_or(Seq(0)));
        let newest = self.sessions.entry(client).or_insert(seen);
        *newest = seen.max(*newest);
    }

    pub fn knows_as_newest(&self, client: ClientId, session: SessionId) -> bool {
        self.sessions.get(&client).is_some_and(|it| it.0 == session)
    }
}

/// Who signs a bundle, and what the bundle says of that.
struct Making {
    keys: ClientId,
    /// The keys in the mark. There is none if they are those of the header.
    marked: ClientId,
    header: ClientId,
    /// The client whose session its calls name.
    target: ClientId,
}

impl World<'_> {
    /// A process has made a bundle.
    pub(in crate::world) fn note_maker(&mut self, place: usize, bundle: &Bundle) {
        if !self.members.are_drawn() {
            return;
        }
        let (own, keys) = (&mut self.members, self.clients[place].keys());
        own.keyring.on_made(digested_bytes(&bundle.view()), keys);
        let found = own.thief.found.entry(keys).or_default();
        if found.len() == FOUND_MAX {
            found.pop_front();
        }
        found.push_back(bundle.clone());
    }

    pub(super) fn draw_theft(&mut self) {
        let (nodes, own) = (self.configuration.nodes(), &mut self.members);
        let retry = own.random.chance(500);
        if own.thief.misnamed < MISNAMED_MAX && own.random.chance(100) {
            own.thief.misnamed += 1;
            self.misname(nodes, retry);
        }
        let own = &mut self.members;
        if own.thief.bundles_left > 0 && own.random.chance(700) {
            own.thief.bundles_left -= 1;
            self.use_stolen_keys(nodes, retry);
        }
    }

    /// Both show retries to all but the leader, which those nodes must not hold against it.
    pub(in crate::world) fn provoke_with_wrong_keys(&mut self) {
        if self.members.are_named() {
            let others = self.configuration.nodes();
            let others = others.minus(NodeSet::one(self.leader()));
            self.misname(others, true);
            self.use_stolen_keys(others, true);
        }
    }

    fn misname(&mut self, to: NodeSet, retry: bool) {
        let (mut victims, own) = (self.working_clients(), &mut self.members);
        victims.push(id_of(0));
        let (keys, header) = (id_of(own.hostile.place), *own.random.pick(&victims));
        let making = Making {
            keys,
            marked: keys,
            header,
            target: *own.random.pick(&[keys, header]),
        };
        let bundle = self.make_bundle(&making);
        self.send_over_own_link(keys, &bundle, to, retry);
    }

    fn use_stolen_keys(&mut self, to: NodeSet, retry: bool) {
        let own = &mut self.members;
        let Some(newest) = own.thief.stolen.last().copied() else {
            return;
        };
        let any = *own.random.pick(&own.thief.stolen);
        let (client, keys) = *own.random.pick(&[newest, newest, any]);
        let (present, found) = (own.facts.keys_of(client), own.thief.found.get_mut(&keys));
        let (marked, header) = match (own.random.below(8), found) {
            (0 | 1, Some(found)) => {
                found.rotate_left(1);
                let bundle = found[0].clone();
                return self.send_over_own_link(keys, &bundle, to, retry);
            }
            (2, _) => (present, client),
            (3, _) => (keys, keys),
            (4, _) => (keys, ClientId(client.0.map(|byte| !byte))),
            _ => (keys, client),
        };
        let link = if own.has(Flaw::UncheckedMark) {
            marked
        } else {
            keys
        };
        let bundle = self.make_bundle(&Making {
            keys,
            marked,
            header,
            target: client,
        });
        self.send_over_own_link(link, &bundle, to, retry);
    }

    /// An Open, a call or a Close.
    fn make_bundle(&mut self, making: &Making) -> Bundle {
        let (own, cluster) = (&mut self.members, &self.configuration);
        let kinds = [
            RequestKind::Open,
            RequestKind::Operation,
            RequestKind::Operation,
            RequestKind::Query,
            RequestKind::Close,
        ];
        let known = own.thief.sessions.get(&making.target);
        let request = match (*own.random.pick(&kinds), known) {
            (RequestKind::Open, _) | (_, None) => Request {
                kind: RequestKind::Open,
                session: SessionId::opening(self.order.top()),
                seq: Seq(own.random.word()),
                operation: &[],
            },
            (kind, Some((session, last))) => Request {
                kind,
                session: *session,
                seq: Seq(last.0 + own.random.between(1, 16)),
                operation: match kind {
                    RequestKind::Close => &[],
                    _ => b"\xffstolen",
                },
            },
        };
        let mut writer = BundleWriter::new(making.marked);
        name_client(&mut writer, making.header);
        assert!(writer.push(&request), "a bundle has room for one request");
        let (identity, scope) = (own.keyring.identity(making.keys), cluster.scope());
        let bytes = writer.finish_signed_in(cluster.model(), &scope, &identity, &[]);
        let bundle = Bundle::parse(self.pool.copy(bytes), &scope, cluster.limits());
        let bundle = bundle.expect("a bundle within the limits");
        own.keyring
            .on_made(digested_bytes(&bundle.view()), making.keys);
        self.order.submitted(&bundle.view());
        bundle
    }

    fn send_over_own_link(&mut self, keys: ClientId, bundle: &Bundle, to: NodeSet, retry: bool) {
        let bundle = bundle.bytes();
        let message = ClientMessage::new(to, &Message::Submit { retry, bundle }, &self.pool);
        let epoch = self.epochs.births.len();
        for node in to.iter() {
            let delay_ns = self
                .members
                .random
                .between(0, self.scenario.links.delay_max_ns);
            let event = NodeEvent::FromKeys(keys, epoch, message.bytes.clone());
            self.schedule(node, Time(self.now.0 + delay_ns), event);
        }
    }
}
