//! A Byzantine node: a real replica, and strategies that filter what it receives and sends.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use twostep_crypto::{Digest, Identity, Scope, Signable, Signed};
use twostep_engine::configuration::Configuration;
use twostep_engine::machine::{Asker, Effects, Event, Input, Machine, To};
use twostep_engine::message::batch::{Authenticator, Batch, Bundle, Malformed, TAG_BYTES};
use twostep_engine::message::{Message, Seal, Status, wire};
use twostep_engine::protocol::client_auth::verifier::RequestVerifier;
use twostep_engine::protocol::ordering::vote::Vote;
use twostep_engine::protocol::seals::SealKeys;
use twostep_engine::protocol::{Replica, Setup};
use twostep_engine::types::{
    ClientId, Decree, NodeId, NodeSet, Party, Regency, Time, Timestamp, earlier,
};
use twostep_net::pool::{Body, Pool};

use super::collusion::Collusion;
use super::{LATE_ORDERER, Strategy, proposal};
use crate::factory::replica;
use crate::random::Random;
use crate::topology::verifier;

/// What a strategy can use: the public configuration, the keys of its own node, and the state of
/// its replica.
pub struct LocalNode {
    pub configuration: Arc<Configuration>,
    pub me: NodeId,
    pub t0: Duration,
    /// The regency of the replica inside.
    pub regency: Regency,
    /// How long the replica inside waits for a leader. Correct nodes wait as long, give or take one
    /// doubling.
    pub timeout: Duration,
    /// The newest certified checkpoint of the replica inside.
    pub low: Decree,
    /// Makes another replica with the same key; none in a real process.
    pub setup: Option<Setup>,
    /// That of the replica inside, if it does not follow the host's list of clients.
    pub(super) own_verifier: Option<Arc<RequestVerifier>>,
    scope: Scope,
    identity: Arc<Identity>,
    seals: Option<SealKeys>,
    pool: Pool,
    /// The newest body with requests that the replica received or sent.
    body: Option<Body>,
}

impl LocalNode {
    /// `pool` holds the bodies that strategies make up.
    pub fn new(
        configuration: Arc<Configuration>,
        me: NodeId,
        t0: Duration,
        identity: Arc<Identity>,
        pool: Pool,
    ) -> LocalNode {
        LocalNode {
            scope: configuration.scope(),
            seals: SealKeys::new(&configuration, me, &identity).expect("sound keys"),
            configuration,
            me,
            t0,
            identity,
            pool,
            regency: Regency(0),
            timeout: t0,
            low: Decree::NONE,
            body: None,
            setup: None,
            own_verifier: None,
        }
    }

    pub fn leads(&self) -> bool {
        self.configuration.leader(self.regency) == self.me
    }

    pub fn learns(&self) -> bool {
        self.configuration.learners().contains(self.me)
    }

    pub fn proposers(&self) -> NodeSet {
        self.configuration.proposers().iter().copied().collect()
    }

    /// A regency that this node would lead: the one in the given round of all proposers.
    pub fn own_regency(&self, round: u64) -> Regency {
        let proposers = self.configuration.proposers().len() as u64;
        let first = round * proposers;
        let own = |regency: &u64| self.configuration.leader(Regency(*regency)) == self.me;
        Regency((first..first + proposers).find(own).unwrap_or(first))
    }

    /// The round of all proposers to which the current regency belongs.
    pub fn round(&self) -> u64 {
        self.regency.0 / self.configuration.proposers().len() as u64
    }

    pub fn sign<T: Signable>(&self, content: T) -> Signed<T> {
        let signing = self.identity.signing();
        signing
            .sign(&self.scope, Party::Node(self.me), content)
            .into_signed()
    }

    /// Mode `lean` with f = 1: this node's tags of a proposal. They are good only if it leads the
    /// regency.
    pub fn seal(&self, vote: Vote) -> Option<Seal> {
        self.seals.as_ref().map(|keys| keys.seal(vote))
    }

    pub fn noop(&self) -> Batch {
        Batch::noop(&self.scope)
    }

    /// The same batch with one correct tag per bundle, that of the first acceptor. None if the
    /// batch has no tags. The value stays the same, because it does not cover them.
    pub fn with_bad_tags(&self, body: &Body) -> Option<Body> {
        let batch = self.parse(body)?;
        let mut bytes = body.to_vec();
        let mut at = body.len() - batch.bundles_len();
        let mut spoilt = false;
        for view in batch.bundles() {
            at += view.encoded().len();
            if let Authenticator::Mac(tags) | Authenticator::Identified { tags, .. } =
                view.authenticator
            {
                spoilt |= !tags.is_empty();
                for place in 1..tags.len() / TAG_BYTES {
                    bytes[at - place * TAG_BYTES] ^= 1;
                }
            }
        }
        spoilt.then(|| self.pool.copy(&bytes))
    }

    /// The same requests without a time.
    pub fn backdated(&self, body: &Body) -> Option<Batch> {
        let mut bytes = body.to_vec();
        bytes.first_chunk_mut::<8>()?.fill(0);
        self.parse(&self.pool.copy(&bytes))
    }

    /// The client and the digest of each bundle in a body.
    pub fn bundles_of(&self, body: &Body) -> Vec<(ClientId, Digest)> {
        let mut bundles = Vec::new();
        let limits = self.configuration.limits();
        // A malformed body has no bundles to doubt.
        let _ = Batch::parse(body.clone(), &self.scope, limits, |bundle, digest| {
            bundles.push((bundle.client, *digest));
            Ok::<(), Malformed>(())
        });
        bundles
    }

    pub fn client_of(&self, bundle: &[u8]) -> Option<ClientId> {
        Some(self.bundle(bundle)?.view().client)
    }

    pub(super) fn bundle(&self, bytes: &[u8]) -> Option<Bundle> {
        Bundle::parse(
            self.pool.copy(bytes),
            &self.scope,
            self.configuration.limits(),
        )
        .ok()
    }

    /// A batch with the time of `body`, and only this bundle.
    pub(super) fn with_only(&self, body: &Body, bundle: Bundle) -> Option<Batch> {
        let (time, mut bundles) = (self.parse(body)?.time(), VecDeque::from([bundle]));
        let most = self.configuration.limits().body_bytes_max as usize - self.noop().body().len();
        Some(Batch::assemble(
            time,
            &self.pool,
            &self.scope,
            &mut bundles,
            most,
        ))
    }

    /// Another batch of authentic requests, the same one for the same `number`: an empty batch for
    /// 0, else the newest requests more than `number` times. A body may hold duplicates.
    pub fn variant(&self, body: &Body, number: usize) -> Batch {
        let noop = self.noop();
        let (requests, copies) = if body.len() == noop.body().len() {
            (self.body.as_ref(), number)
        } else {
            (Some(body), number + 1)
        };
        let requests = requests.filter(|_| number > 0);
        let Some(batch) = requests.and_then(|requests| self.parse(requests)) else {
            return noop;
        };
        let limits = self.configuration.limits();
        let copies = (0..copies).flat_map(|_| batch.bundles());
        let mut bundles: VecDeque<Bundle> = copies
            .filter_map(|view| {
                Bundle::parse(self.pool.copy(view.encoded()), &self.scope, limits).ok()
            })
            .collect();
        if bundles.is_empty() {
            return noop;
        }
        let most = limits.body_bytes_max as usize - noop.body().len();
        Batch::assemble(Timestamp::NONE, &self.pool, &self.scope, &mut bundles, most)
    }

    /// A proposal of the variant with this number.
    pub fn propose_variant(
        &self,
        (regency, decree): (Regency, Decree),
        body: &Body,
        number: usize,
    ) -> Message<'static> {
        proposal(regency, decree, &self.variant(body, number))
    }

    fn parse(&self, body: &Body) -> Option<Batch> {
        let limits = self.configuration.limits();
        Batch::parse(body.clone(), &self.scope, limits, |_, _| {
            Ok::<(), Malformed>(())
        })
        .ok()
    }
}

/// A message that a strategy gives its replica later, or in place of another one.
pub(super) enum Delayed {
    Submit { retry: bool, bundle: Vec<u8> },
    Status(Status),
}

/// Ascending by the time of delivery.
type Inbox = VecDeque<(Time, Party, Delayed)>;

/// The most delayed messages. Further ones are lost.
const INBOX_MAX: usize = 4096;

/// What a strategy can do while its node handles an input.
pub struct Context<'a> {
    pub now: Time,
    pub node: &'a LocalNode,
    pub random: &'a mut Random,
    pub collusion: &'a mut Collusion,
    strategy: &'static str,
    inbox: &'a mut Inbox,
    fx: &'a mut dyn Effects,
}

impl Context<'_> {
    /// The replica gets this message at its first tick from `at` on. No strategy sees it.
    pub(super) fn deliver_at(&mut self, at: Time, from: Party, message: Delayed) {
        if self.inbox.len() < INBOX_MAX {
            let place = self.inbox.partition_point(|(due, ..)| *due <= at);
            self.inbox.insert(place, (at, from, message));
        }
    }

    /// Sends a message that a correct node could send as well.
    pub fn send(&mut self, to: NodeSet, message: &Message<'_>) {
        let to = to.minus(NodeSet::one(self.node.me));
        if !to.is_empty() {
            self.fx.send(To::Nodes(to), message);
        }
    }

    /// Sends a message that no correct node would send now.
    pub fn lie(&mut self, to: NodeSet, message: &Message<'_>) {
        let to = to.minus(NodeSet::one(self.node.me));
        if !to.is_empty() {
            self.lie_to(To::Nodes(to), message);
        }
    }

    /// The same to other nodes or to a client.
    pub fn lie_to(&mut self, to: To, message: &Message<'_>) {
        let mut message = message.clone();
        if let Message::Propose {
            regency,
            decree,
            value,
            seal,
            ..
        } = &mut message
        {
            *seal = self.node.seal(Vote::new(*regency, *decree, *value));
        }
        let message = &message;
        let mut bytes = Vec::new();
        wire::encode(message, &mut bytes);
        self.collusion.lied(self.strategy, self.node.me, &bytes);
        if matches!(message, Message::Propose { .. }) {
            self.collusion.learn(message);
        }
        self.fx.send(to, message);
    }

    /// The same to all nodes that handle such a message.
    pub fn lie_to_all(&mut self, message: &Message<'_>) {
        let to = match message {
            Message::Accepted { .. } | Message::Pull { .. } => self.node.configuration.learners(),
            _ => self.node.configuration.nodes(),
        };
        self.lie(to, message);
    }

    /// Counts a message that is due and not sent.
    pub fn withhold(&mut self, from: To) {
        let (nodes, clients) = match from {
            To::Nodes(nodes) => (nodes, 0),
            To::Client(_) => (NodeSet::EMPTY, 1),
        };
        self.collusion.withheld(self.strategy, nodes, clients);
    }

    /// Picks each of `nodes` with this probability.
    pub fn sample(&mut self, nodes: NodeSet, per_mille: u64) -> NodeSet {
        let picked = |_: &NodeId| self.random.chance(per_mille);
        nodes.iter().filter(picked).collect()
    }
}

/// Strategies by name. If several want to change the same message, the first one does.
pub type Strategies = Vec<(&'static str, Box<dyn Strategy>)>;

/// A replica with strategies around it. Without strategies it is a plain replica.
pub struct ByzantineReplica {
    pub(super) inner: Replica,
    pub(super) node: LocalNode,
    random: Random,
    strategies: Strategies,
    inbox: Inbox,
    pub(super) collusion: Arc<Mutex<Collusion>>,
}

impl ByzantineReplica {
    pub fn new(
        mut setup: Setup,
        strategies: Strategies,
        collusion: Arc<Mutex<Collusion>>,
        random: Random,
    ) -> ByzantineReplica {
        let relists = strategies.iter().any(|(name, _)| *name == LATE_ORDERER);
        let node = LocalNode {
            setup: Some(setup.clone()),
            own_verifier: relists.then(|| verifier(&setup.configuration, setup.me)),
            ..LocalNode::new(
                Arc::clone(&setup.configuration),
                setup.me,
                setup.tuning.t0,
                Arc::clone(&setup.identity),
                setup.pool.clone(),
            )
        };
        if let Some(own) = &node.own_verifier {
            setup.verifier = Arc::clone(own);
        }
        let mut replica = ByzantineReplica::around(replica(setup), node, collusion, random);
        replica.play(strategies);
        replica
    }

    /// The replica inside enters its epoch without the state.
    pub fn without_state(mut self) -> ByzantineReplica {
        self.inner.begin_without_state();
        self
    }

    /// Wraps a replica, which stays correct until [`ByzantineReplica::play`].
    pub fn around(
        inner: Replica,
        node: LocalNode,
        collusion: Arc<Mutex<Collusion>>,
        random: Random,
    ) -> ByzantineReplica {
        ByzantineReplica {
            inner,
            node,
            random,
            strategies: Strategies::new(),
            inbox: Inbox::new(),
            collusion,
        }
    }

    pub fn play(&mut self, strategies: Strategies) {
        // Without strategies nobody followed the replica's events.
        let report = self.inner.report();
        (self.node.regency, self.node.low) = (report.regency, report.low);
        self.strategies = strategies;
        self.inbox.clear();
    }

    pub fn plays(&self) -> Vec<&'static str> {
        self.strategies.iter().map(|(name, _)| *name).collect()
    }
}

impl Machine for ByzantineReplica {
    fn __replica(&self) -> Option<&dyn std::any::Any> {
        Some(&self.inner)
    }

    fn step(&mut self, now: Time, input: Input<'_>, fx: &mut dyn Effects) {
        if self.strategies.is_empty() {
            return self.inner.step(now, input, fx);
        }
        let hooks = &mut Hooks {
            now,
            node: &mut self.node,
            random: &mut self.random,
            collusion: &mut self
                .collusion
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
            strategies: &mut self.strategies,
            inbox: &mut self.inbox,
            outer: fx,
        };
        let mut passes = true;
        match &input {
            Input::Message { from, message } => {
                hooks.learn(message);
                hooks.until(|strategy, ctx| {
                    passes &= strategy.on_receive(*from, message, ctx);
                    false
                });
            }
            Input::Tick => {
                hooks.until(|strategy, ctx| {
                    strategy.tick(ctx);
                    false
                });
                while let Some((_, from, due)) = hooks.inbox.pop_front_if(|(at, ..)| *at <= now) {
                    let message = match &due {
                        Delayed::Submit { retry, bundle } => Message::Submit {
                            retry: *retry,
                            bundle,
                        },
                        Delayed::Status(status) => Message::Status(*status),
                    };
                    let input = Input::Message { from, message };
                    self.inner.step(now, input, hooks);
                }
            }
            _ => {}
        }
        if passes {
            self.inner.step(now, input, hooks);
        }
    }

    fn deadline(&self) -> Option<Time> {
        let strategies = self.strategies.iter();
        strategies
            .map(|(_, strategy)| strategy.deadline())
            .chain([self.inbox.front().map(|(at, ..)| *at)])
            .fold(self.inner.deadline(), earlier)
    }
}

/// Stands between the replica and its host, and lets the strategies see each message.
struct Hooks<'a> {
    now: Time,
    node: &'a mut LocalNode,
    random: &'a mut Random,
    collusion: &'a mut Collusion,
    strategies: &'a mut Strategies,
    inbox: &'a mut Inbox,
    outer: &'a mut dyn Effects,
}

impl Hooks<'_> {
    /// Calls `hook` for each strategy until it returns true, and returns whether it did.
    fn until(&mut self, mut hook: impl FnMut(&mut dyn Strategy, &mut Context<'_>) -> bool) -> bool {
        self.strategies.iter_mut().any(|(name, strategy)| {
            let ctx = &mut Context {
                now: self.now,
                node: self.node,
                random: self.random,
                collusion: self.collusion,
                strategy: name,
                inbox: self.inbox,
                fx: self.outer,
            };
            hook(&mut **strategy, ctx)
        })
    }

    fn learn(&mut self, message: &Message<'_>) {
        self.collusion.learn(message);
        if let Message::Propose { body, .. } = message
            && body.len() > self.node.noop().body().len()
        {
            self.node.body = Some(body.clone());
        }
    }
}

impl Effects for Hooks<'_> {
    crate::pass_on!(store, deliver, ask);

    fn send(&mut self, to: To, message: &Message<'_>) {
        self.learn(message);
        if !self.until(|strategy, ctx| strategy.on_send(to, message, ctx)) {
            self.outer.send(to, message);
        }
    }

    fn asker(&self) -> Asker {
        self.outer.asker()
    }

    fn send_to_asker(&mut self, client: ClientId, asker: Asker, message: &Message<'_>) {
        if !self.until(|strategy, ctx| strategy.on_send(To::Client(client), message, ctx)) {
            self.outer.send_to_asker(client, asker, message);
        }
    }

    fn observe(&mut self, event: Event) {
        match event {
            Event::Regency { regency } => self.node.regency = regency,
            Event::Timeout { timeout } => self.node.timeout = timeout,
            Event::Low { decree } => self.node.low = decree,
            _ => {}
        }
        self.outer.observe(event);
    }
}
