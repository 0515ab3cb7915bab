//! Runs a [`ClientCore`] in one loop on one thread, with a link to every proposer and learner.
//!
//! ```text
//!  link ── bytes ──► decode ──► ClientCore ── outcomes ──► Application
//!  link ◄── bytes ── encode ◄── bundles ◄── flush ◄── calls ◄──┘ at the end of every turn
//! ```
//!
//! An [`Application`] runs on top: the async [façade](super::facade) or a load generator. It makes
//! its calls in [`Application::turn`] on the loop's thread, so a call crosses no queue.

#![expect(
    clippy::disallowed_types,
    reason = "a host reads the clock for the core that it hosts"
)]

use std::sync::Arc;
use std::time::{Duration, Instant};

use twostep_crypto::Identity;
use twostep_net::__private::tells_of_revocation;
use twostep_net::pool::Pool;
use twostep_net::{
    Address, Carrier, ClockOffset, DriverChoice, Idle, Limits, LinkDown, LinkId, Net, NetError,
    Reactor, ReactorConfig, Refusal, RemoteEnd, Service, WakeUp,
};

use super::epochs::{Cluster, NodeKeys, change_links, dial};
use super::lent_bundles::LentBundles;
use super::revocation::Revocation;
use super::silence::Silence;
use super::{
    CallOutcome, ClientCore, ClientEffects, ClientSetup, OpenError, ReadOutcome, SessionHandle,
};
use crate::configuration::Configuration;
use crate::crowding;
use crate::discovery::Discovery;
use crate::encoder::MessageEncoder;
use crate::message::wire::{self, Bounds};
use crate::message::{Birth, Message};
use crate::order::messages::is_about_order;
use crate::types::{NodeId, NodeSet, Party, SessionId, Time, earlier};
use crate::wall_clock::WallClock;

/// Makes calls and gets their outcomes. All callbacks run on the loop's thread and must not block
/// it.
pub trait Application {
    /// A session has opened, or failed to open. See [`ClientEffects::opened`].
    fn opened(
        &mut self,
        now: Time,
        session: SessionHandle,
        token: u64,
        result: Result<SessionId, OpenError>,
    );
    /// A call has ended. See [`ClientEffects::done`].
    fn done(&mut self, now: Time, session: SessionHandle, token: u64, outcome: CallOutcome<'_>);
    /// A read has ended. See [`ClientEffects::answered`].
    fn answered(&mut self, _now: Time, _token: u64, _outcome: ReadOutcome<'_>) {}
    /// A node has answered a question about the order. See [`ClientTurn::ask_about_order`].
    #[doc(hidden)]
    fn order_answered(&mut self, _node: NodeId, _answer: &[u8]) {}

    /// The end of a turn: the place to make calls. The loop sends them after this returns.
    fn turn(&mut self, client: &mut ClientTurn<'_>);
    /// The latest time of the next turn. The client sends a few new calls no sooner than
    /// [`ClientCore::gathers_until`], unless an answer comes.
    fn deadline(&self, core: &ClientCore) -> Option<Time>;
    /// Whether the loop has to end.
    fn stopping(&self) -> bool;
    /// The cluster has another leader, or goes on with other members, keys, f or fault model.
    fn cluster_changed(&mut self, _cluster: &Cluster) {}
}

/// The client, as an [`Application`] sees it in its turn.
pub struct ClientTurn<'a> {
    /// Takes the calls.
    pub core: &'a mut ClientCore,
    /// The time of this turn.
    pub now: Time,
    net: &'a mut Net,
    /// Whether any node has sent a message. A node that has too many links refuses one only after
    /// its handshake.
    pub(super) is_admitted: bool,
    pub(super) revocation: Option<Revocation>,
}

impl ClientTurn<'_> {
    /// Whether there are enough links for a call to commit. See [`ClientCore::reachable`].
    pub fn reachable(&self) -> bool {
        self.core.reachable()
    }

    pub(super) fn link_to(&self, node: NodeId) -> Option<LinkId> {
        self.net.link_to(node)
    }

    /// Sends a question about the order over the link to a node, if there is one.
    pub(super) fn ask_about_order(&mut self, node: NodeId, question: &[u8]) -> Option<LinkId> {
        let link = self.link_to(node)?;
        // After a loss the client asks again.
        let _ = self.net.send(link, question);
        Some(link)
    }

    /// The proposers and learners without a link, with the reasons.
    pub fn unreachable(&self) -> Vec<(NodeId, String)> {
        let missing = self.core.contacts().minus(self.core.links());
        let why = |node: NodeId| {
            let state = self
                .net
                .peers()
                .find(|peer| peer.party == Party::Node(node));
            let error = state.and_then(|peer| peer.last_error);
            error.unwrap_or_else(|| "no answer yet".to_owned())
        };
        missing.iter().map(|node| (node, why(node))).collect()
    }
}

/// Sends for a Byzantine client, for tests. `leader` is the node that the client believes in.
pub trait OutgoingHook: Send {
    /// Replaces a message of the client: `send` takes encoded ones.
    fn alter(
        &mut self,
        leader: NodeId,
        to: NodeSet,
        message: &Message<'_>,
        send: &mut dyn FnMut(NodeSet, &[u8]),
    );

    /// Sends more at the end of each turn. `send` returns false, and sends nothing, while much
    /// waits for one of these nodes.
    fn flood(&mut self, _leader: NodeId, _send: &mut dyn FnMut(NodeSet, &[u8]) -> bool) {}

    /// Whether the client reads what nodes send.
    fn reads(&self) -> bool {
        true
    }
}

/// How often a client asks how the epoch ended, at most.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// How often a client with an [`OutgoingHook`] takes a turn, at least.
const FLOOD_EVERY: Duration = Duration::from_millis(1);
/// How much may wait on a link to which an [`OutgoingHook`] floods more.
const FLOOD_BYTES_MAX: usize = 256 << 10;

/// The options of a client's loop.
#[derive(Clone, Copy, Debug, Default)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub struct LoopTuning {
    pub idle: Idle,
    pub pin_core: Option<usize>,
    pub carrier: Carrier,
    pub driver: DriverChoice,
}

/// A client with its links, ready to run.
pub struct ClientLoop {
    reactor: Reactor,
    core: ClientCore,
    identity: Arc<Identity>,
    cluster: Cluster,
    keys: NodeKeys,
    discovery: Discovery,
    started: Instant,
    outgoing_hook: Option<Box<dyn OutgoingHook>>,
}

impl ClientLoop {
    /// Makes a client that dials every proposer and learner among `nodes`. It adds randomness to
    /// the seed, so no other process has its nonces or the numbers of its reads.
    #[expect(
        clippy::disallowed_methods,
        reason = "the simulator runs only the core"
    )]
    pub fn new(
        mut setup: ClientSetup,
        nodes: &[(NodeId, Address)],
        tuning: LoopTuning,
    ) -> Result<ClientLoop, NetError> {
        let configuration = Arc::clone(&setup.configuration);
        let identity = Arc::clone(&setup.identity);
        let client = setup.identity.public().client_id();
        let keys = NodeKeys::new(&configuration);
        let listed = keys.clone();
        let mut reactor = Reactor::new(
            reactor_config(&configuration, tuning),
            configuration.shared_scope(),
            Arc::clone(&identity),
            Party::Client(client),
            move |party| listed.get(party),
        )?;
        // The boot nonce is random and new for every loop.
        let random = u128::from_le_bytes(reactor.net().boot());
        setup.seed ^= u64::try_from(random >> 64).expect("half of 128 bits");
        let core = ClientCore::new(setup);
        dial(reactor.net(), nodes, core.wanted_links());
        let transport = tuning.carrier.transport;
        Ok(ClientLoop {
            discovery: Discovery::new(
                &configuration,
                nodes.to_vec(),
                None,
                transport,
                reactor.waker(),
            ),
            reactor,
            core,
            identity,
            cluster: Cluster::new(&configuration, nodes),
            keys,
            started: Instant::now(),
            outgoing_hook: None,
        })
    }

    /// Lets `hook` replace all further messages, for tests with Byzantine clients.
    pub fn set_outgoing_hook(&mut self, hook: Box<dyn OutgoingHook>) {
        self.outgoing_hook = Some(hook);
    }

    /// Makes the loop take a turn, from any thread.
    pub fn waker(&self) -> WakeUp {
        self.reactor.waker()
    }

    /// Runs until the application stops. Can run again afterwards.
    ///
    /// # Errors
    /// [`NetError`] if the thread cannot be pinned, or if waiting fails.
    pub fn run(&mut self, application: &mut dyn Application) -> Result<(), NetError> {
        let (reactor, mut service) = self.host(application);
        reactor.run(&mut service)
    }

    /// Runs many clients on the calling thread, each until its application stops.
    ///
    /// # Errors
    /// [`NetError`] if waiting fails, or if a client does not use TCP with the driver `mio`.
    pub fn run_together<A: Application>(clients: &mut [(ClientLoop, A)]) -> Result<(), NetError> {
        let hosts = clients.iter_mut().map(|(client, one)| client.host(one));
        let mut hosts: Vec<_> = hosts.collect();
        let loops = hosts.iter_mut();
        let loops = loops.map(|(reactor, host)| (&mut **reactor, host as &mut dyn Service));
        twostep_net::run_together(&mut loops.collect::<Vec<_>>())
    }

    fn host<'a>(
        &'a mut self,
        application: &'a mut dyn Application,
    ) -> (&'a mut Reactor, ClientHost<'a>) {
        let mut encoder = MessageEncoder::default();
        encoder.enter(self.cluster.configuration.epoch());
        let host = ClientHost {
            dialled: self.core.wanted_links(),
            core: &mut self.core,
            application,
            bounds: Bounds::of(&self.cluster.configuration),
            identity: &self.identity,
            cluster: &mut self.cluster,
            keys: &self.keys,
            discovery: &mut self.discovery,
            // No message to a client carries a body, so the pool can be empty.
            pool: Pool::new(0),
            started: self.started,
            encoder,
            outgoing_hook: &mut self.outgoing_hook,
            silence: Silence::new(),
            wall_clock: WallClock::new(ClockOffset::default()),
            now: Time(0),
            asks_at: Time(0),
            is_news: false,
            is_admitted: false,
            told_revoked: NodeSet::EMPTY,
        };
        (&mut self.reactor, host)
    }

    /// The client, for its counters.
    pub fn core(&self) -> &ClientCore {
        &self.core
    }
}

struct ClientHost<'a> {
    core: &'a mut ClientCore,
    application: &'a mut dyn Application,
    identity: &'a Arc<Identity>,
    cluster: &'a mut Cluster,
    keys: &'a NodeKeys,
    discovery: &'a mut Discovery,
    bounds: Bounds,
    pool: Pool,
    started: Instant,
    encoder: MessageEncoder,
    outgoing_hook: &'a mut Option<Box<dyn OutgoingHook>>,
    silence: Silence,
    wall_clock: WallClock,
    /// The time of the newest turn.
    now: Time,
    /// Before this time it does not ask for births again.
    asks_at: Time,
    /// Whether the application does not know the present cluster.
    is_news: bool,
    dialled: NodeSet,
    is_admitted: bool,
    /// The nodes that have said, since their last link came up, that this client is revoked.
    told_revoked: NodeSet,
}

impl ClientHost<'_> {
    fn time(&self, now: Instant) -> Time {
        Time(0) + now.saturating_duration_since(self.started)
    }

    /// The core, and the effects of its next step.
    fn step<'s>(&'s mut self, net: &'s mut Net, now: Time) -> (&'s mut ClientCore, Sink<'s>) {
        let sink = Sink {
            lent: self.core.lent_bundles(),
            now,
            net,
            application: self.application,
            encoder: &mut self.encoder,
            leader: self.core.leader(),
            outgoing_hook: self.outgoing_hook,
        };
        (self.core, sink)
    }

    /// Looks for nodes without a link, and follows what it finds.
    fn discover(&mut self, net: &mut Net, now: Time) {
        while let Some(news) = self.discovery.next_news() {
            for birth in &news.births {
                self.on_birth(net, now, birth);
            }
            for announcement in news.announcements {
                self.is_news |= self.discovery.on_announcement(announcement);
            }
            self.cluster.nodes = self.discovery.addresses();
            self.dialled = NodeSet::EMPTY;
        }
        let wanted = self.core.wanted_links();
        if std::mem::replace(&mut self.dialled, wanted) != wanted {
            dial(net, &self.cluster.nodes, wanted);
        }
        let missing = self.core.needed_links().minus(self.core.links());
        self.discovery.on_turn(now, !missing.is_empty());
    }

    /// A node shows that the epoch has ended.
    fn on_birth(&mut self, net: &mut Net, now: Time, birth: &Birth) {
        let Some(next) = self.cluster.succeed(birth) else {
            return self.core.note_malformed();
        };
        let configuration = &next.configuration;
        let identity = Arc::clone(self.identity);
        let before = std::mem::replace(self.cluster, next.clone());
        self.is_news = true;
        // Other nodes may have these numbers now. The present ones say it again at the next attempt.
        self.told_revoked = NodeSet::EMPTY;
        self.discovery.enter(configuration, next.nodes.clone());
        let entered = self.core.enter(Arc::clone(configuration), identity, now);
        if let Err(error) = entered {
            // It is a new node that has waited for this epoch.
            tracing::debug!("the client cannot continue in the next epoch: {error}");
            return;
        }
        self.keys.enter(configuration);
        let contacts = self.core.wanted_links();
        self.dialled = contacts;
        change_links(
            net,
            &before.configuration,
            configuration,
            &next.nodes,
            contacts,
        );
        let linked = contacts.iter().filter(|node| net.link_to(*node).is_some());
        linked.for_each(|node| self.core.link_up(node));
        self.encoder.enter(configuration.epoch());
        self.bounds = Bounds::of(configuration);
    }
}

impl Service for ClientHost<'_> {
    fn message(&mut self, net: &mut Net, link: LinkId, from: Party, bytes: &[u8]) {
        let (Party::Node(from), now) = (from, self.time(net.now())) else {
            return;
        };
        self.silence.interrupt();
        self.is_admitted = true;
        if is_about_order(bytes) {
            if let Some(gap) = crowding::gap_in(bytes) {
                return self.core.on_crowding(from, gap, now);
            }
            return self.application.order_answered(from, bytes);
        }
        let (epoch, bytes) = wire::split_epoch(bytes);
        let present = self.cluster.configuration.epoch();
        if epoch != wire::short(present) && !wire::shows_birth(bytes) {
            if wire::is_newer(epoch, present) && self.asks_at <= now {
                self.asks_at = now + ASK_EVERY;
                let ask = self.encoder.encode(&Message::AskBirths);
                // If the link is full, the node's next message is another reason.
                let _ = ask.send(net, link);
            }
            return;
        }
        // Only a faulty node sends malformed messages: the link's MAC excludes all others.
        let Ok(message) = wire::decode(bytes, &self.pool, &self.bounds) else {
            self.core.note_malformed();
            return;
        };
        if let Message::Birth(birth) = &message {
            return self.on_birth(net, now, birth);
        }
        if let Message::Status(status) = &message
            && !status.diverged
            && self.core.contacts().contains(from)
        {
            self.is_news |= self.cluster.with_state.insert(from);
        }
        let waited = self.core.unresolved();
        let (core, mut sink) = self.step(net, now);
        core.on_message(now, from, &message, &mut sink);
        if waited == 0 || self.core.unresolved() < waited {
            self.silence.end();
        }
    }

    fn link_up(&mut self, _net: &mut Net, _link: LinkId, party: Party) {
        if let Party::Node(node) = party {
            self.core.link_up(node);
            self.told_revoked.remove(node);
        }
    }

    fn link_down(&mut self, net: &mut Net, _link: LinkId, end: RemoteEnd, why: &LinkDown) {
        tracing::debug!("{end}: {why}");
        if let LinkDown::Refused(refused) | LinkDown::RefusedUs(refused) = why
            && matches!(refused.reason, Refusal::UnknownKey | Refusal::WrongParty)
        {
            self.discovery.hurry(self.time(net.now()));
        }
        if let RemoteEnd::Proved(Party::Node(node)) | RemoteEnd::Dialled(Party::Node(node)) = end
            && tells_of_revocation(why)
            && net.link_to(node).is_none()
        {
            self.told_revoked.insert(node);
        }
        let RemoteEnd::Proved(Party::Node(node)) = end else {
            return;
        };
        // A newer link may have replaced the one that ended.
        if net.link_to(node).is_none() {
            self.core.link_down(node, self.now);
        }
    }

    fn turn(&mut self, net: &mut Net, now: Instant) {
        let now = self.time(now);
        self.now = now;
        if let Some(clock) = self.wall_clock.read(now) {
            self.core.set_clock(clock, now);
        }
        self.discover(net, now);
        let f = self.cluster.configuration.f();
        let revocation = Revocation::of(self.told_revoked, f, self.core.reachable());
        self.application.turn(&mut ClientTurn {
            core: self.core,
            now,
            net,
            is_admitted: self.is_admitted,
            revocation,
        });
        let awaits_answers = self.core.unresolved() > 0 && revocation.is_none();
        if self.silence.is_too_long(awaits_answers, now) {
            tracing::warn!("no node answers: connecting to all of them again");
            for node in self.core.links().iter() {
                if let Some(link) = net.link_to(node) {
                    net.close(link);
                }
            }
        }
        let (core, mut sink) = self.step(net, now);
        core.flush(now, &mut sink);
        let leader = self.core.leader();
        if self.is_news || leader != self.cluster.leader {
            (self.is_news, self.cluster.leader) = (false, leader);
            self.application.cluster_changed(self.cluster);
        }
        if let Some(hook) = self.outgoing_hook {
            hook.flood(self.core.leader(), &mut |to, bytes| {
                let links = || to.iter().filter_map(|node| net.link_to(node));
                let room = links().all(|link| net.queued_bytes(link) < FLOOD_BYTES_MAX);
                let links: Vec<LinkId> = links().filter(|_| room).collect();
                for link in &links {
                    let _ = net.send(*link, bytes);
                }
                !links.is_empty()
            });
        }
    }

    fn takes_messages(&self) -> bool {
        let hook = self.outgoing_hook.as_ref();
        hook.is_none_or(|hook| hook.reads())
    }

    fn deadline(&self) -> Option<Instant> {
        let hook = self.outgoing_hook.as_ref();
        let flood = hook.map(|_| self.now + FLOOD_EVERY);
        let deadline = earlier(self.core.deadline(), self.application.deadline(self.core));
        let deadline = earlier(deadline, self.discovery.deadline());
        let deadline = earlier(earlier(deadline, self.silence.deadline()), flood)?;
        Some(self.started + Duration::from_nanos(deadline.0))
    }

    fn stopping(&self) -> bool {
        self.application.stopping()
    }
}

/// The [`ClientEffects`] of one step.
struct Sink<'a> {
    lent: LentBundles,
    now: Time,
    net: &'a mut Net,
    application: &'a mut dyn Application,
    encoder: &'a mut MessageEncoder,
    /// The leader that the core believes in.
    leader: NodeId,
    outgoing_hook: &'a mut Option<Box<dyn OutgoingHook>>,
}

impl ClientEffects for Sink<'_> {
    fn send(&mut self, to: NodeSet, message: &Message<'_>) {
        let net = &mut *self.net;
        if let Some(hook) = self.outgoing_hook {
            return hook.alter(self.leader, to, message, &mut |to, bytes| {
                for node in to.iter() {
                    if let Some(link) = net.link_to(node) {
                        let _ = net.send(link, bytes);
                    }
                }
            });
        }
        let lent = match message {
            Message::Submit { bundle, .. } => self.lent.buffer_of(bundle),
            _ => None,
        };
        let mut encoded = self.encoder.encode(message);
        encoded.shared = encoded.shared.or(lent.as_ref());
        for node in to.iter() {
            if let Some(link) = net.link_to(node) {
                // If the link is full, the client retransmits later.
                let _ = encoded.send(net, link);
            }
        }
    }

    fn opened(&mut self, session: SessionHandle, token: u64, result: Result<SessionId, OpenError>) {
        self.application.opened(self.now, session, token, result);
    }

    fn done(&mut self, session: SessionHandle, token: u64, outcome: CallOutcome<'_>) {
        self.application.done(self.now, session, token, outcome);
    }

    fn answered(&mut self, token: u64, outcome: ReadOutcome<'_>) {
        self.application.answered(self.now, token, outcome);
    }
}

/// The limits of links in a cluster with these bounds.
fn link_limits(bounds: &Bounds) -> Limits {
    let mut limits = Limits::default();
    let message_bytes_max = &mut limits.packet.message_bytes_max;
    *message_bytes_max = bounds.message_bytes_max().max(*message_bytes_max);
    // Several of the largest messages fit, so that one of them does not block small ones.
    limits.send_bytes_max = limits.send_bytes_max.max(4 * *message_bytes_max);
    limits.client_message_bytes_max = bounds.client_message_bytes_max();
    limits
}

/// Clients and nodes use it.
pub(crate) fn reactor_config(configuration: &Configuration, tuning: LoopTuning) -> ReactorConfig {
    let mut config = ReactorConfig {
        limits: link_limits(&Bounds::of(configuration)),
        driver: tuning.driver,
        idle: tuning.idle,
        pin_core: tuning.pin_core,
        ..ReactorConfig::default()
    };
    tuning.carrier.apply(&mut config);
    config
}
