//! A simulated client: the engine's client core with a workload in front of it.
//!
//! Each session keeps several calls in flight. Most calls increment a counter, either that of the
//! session or one that all sessions share, so that the checkers can tell each effect from all
//! others. Besides, it reads these counters without an order.

mod administering;
mod calling;
mod collector;
mod crowding;
mod gullible;
mod last_reads;
mod numbers;
mod processes;
pub(crate) mod producing;
mod quota;
mod reading;
pub(crate) mod record_user;
mod recording;
pub(crate) mod retaining;
pub(crate) mod scheduled;
mod spoiling;
mod storing;
mod visiting;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use twostep_crypto::Identity;
use twostep_engine::__private::Rule;
use twostep_engine::client::call_history;
use twostep_engine::client::{ClientCore, ClientSetup, ClientTuning, Cluster, SessionHandle};
use twostep_engine::configuration::Configuration;
use twostep_engine::message::admin::AdminRequest;
use twostep_engine::message::{Birth, Message};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{ClientId, Decree, NodeId, NodeSet, Seq, SessionId, Time, Timestamp};
use twostep_net::pool::Pool;

use self::collector::Collector;
use self::gullible::ToldAnswer;
use self::last_reads::LastReads;
use self::numbers::OldNumbers;
use self::processes::Impatience;
use self::producing::{Producing, Records};
use self::reading::Read;
use self::record_user::RecordUser;
use self::recording::{Appended, Intent};
use self::retaining::RetentionCalls;
use self::scheduled::ScheduledCalls;
use self::storing::{Parts, StoreUser};
use crate::byzantine::clients::{ClientMessage, ClientSendHook};
use crate::checkers::history::Counter;
use crate::judge;
use crate::lies::Lies;
use crate::random::Random;
use crate::reached::Reached;
use crate::scenario::resources::RecordsPlan;
use crate::scenario::{CLOCKS_BEGIN, ClientLoad};
use crate::topology::client_identity;
use crate::visit::Visit;
use crate::workload::{self, SHARED_COUNTER};

#[derive(Debug)]
pub struct SimClient {
    core: ClientCore,
    load: ClientLoad,
    place: usize,
    /// That of its first keys.
    id: ClientId,
    identity: Arc<Identity>,
    /// Whether it has ended for good.
    pub gone: bool,
    /// Whether the admin has asked to revoke it. Then its calls may never end.
    pub revoked: bool,
    /// Whether the admin has ever given it a quota.
    has_quota: bool,
    /// The number of its present links. Messages on earlier ones are lost.
    pub link: u32,
    /// A node to which it has no link.
    pub(crate) unreached: Option<NodeId>,
    pub store: StoreUser,
    producing: Option<Producing>,
    pub(crate) retention: RetentionCalls,
    pub(crate) scheduled: ScheduledCalls,
    /// When its core has made all signatures so far.
    pub(crate) busy_until: Time,
    /// Whether the cluster orders a read that got no answer. One with an external state does not.
    pub(crate) orders_questions: bool,
    random: Random,
    /// None if the client is there from the start, with all links.
    visit: Option<Visit>,
    impatience: Option<Impatience>,
    /// Draws the notices of crowded leaders.
    crowding: Option<Random>,
    pub reached: Reached,
    /// The first session of the present process, and that of the process of each session.
    first_session: Option<SessionId>,
    first_sessions: BTreeMap<SessionId, SessionId>,
    sessions: BTreeMap<SessionHandle, OpenSession>,
    calls: BTreeMap<u64, Call>,
    /// The reads that nobody orders.
    reads: BTreeMap<u64, Read>,
    last_reads: LastReads,
    /// The answers to reads, for gullible clients.
    told: Vec<ToldAnswer>,
    /// Decides about reads, so that calls do not depend on them.
    reader: Random,
    /// How many reads were answered without an order, and how many had to be ordered.
    pub answered: [u64; 2],
    /// What the judge gets, by token.
    recorded: BTreeMap<u64, judge::Call>,
    /// The calls on counters that have ended.
    history: Vec<call_history::Call>,
    token: u64,
    /// Whether it runs its workload.
    pub busy: bool,
    /// Calls that a test asked for and that wait for a session.
    pub asked: u64,
    /// A request of an admin that waits for a session.
    change: Option<Vec<u8>>,
    /// The tokens of those that were sent.
    changes: BTreeSet<u64>,
    /// The newest sent request. Only it is repeated, since the admin has seen the others in the order.
    last_change: Option<Vec<u8>>,
    cluster: Cluster,
    fx: Collector,
}

#[derive(Debug)]
struct OpenSession {
    counter: Counter,
    /// None until it is open.
    id: Option<SessionId>,
    in_flight: usize,
    rests_until: Time,
    parts: Parts,
    /// The token of its newest call, until that has ended.
    newest: Option<u64>,
    /// Keyed appends. As in a `SessionPool`, each waits until the call before it has committed.
    appends: VecDeque<Appended>,
    /// A call has failed. A client that appends then takes a new session, as a `SessionPool` does.
    is_spent: bool,
}

impl OpenSession {
    fn on_call(&mut self, token: u64) {
        self.in_flight += 1;
        self.newest = Some(token);
    }
}

#[derive(Clone, Debug)]
struct Call {
    intent: Intent,
    /// Whether it is one of [`crate::workload::store`].
    is_store: bool,
    /// The counter that it increments, if it does.
    counter: Option<Counter>,
    called: Time,
    session: SessionId,
    seq: Seq,
    operation: Vec<u8>,
}

impl Call {
    fn ended(self, answered: Option<u64>, end: call_history::End) -> call_history::Call {
        call_history::Call {
            invoked: self.called.0,
            answered,
            session: self.session,
            seq: self.seq,
            operation: self.operation,
            end,
        }
    }
}

#[derive(Debug)]
pub enum ClientAction {
    Send(ClientMessage),
    /// A reply says that the client's call took the counter to this value.
    Incremented {
        decree: Decree,
        counter: Counter,
        value: i64,
    },
    Committed {
        decree: Decree,
        called: Time,
    },
    /// The client believes that a state with this decree answered its read.
    Read(Decree),
    /// A reply that its operation cannot have, in words.
    WrongReply(String),
}

impl SimClient {
    /// The client at `place`, linked to every node. With a strategy of
    /// [`crate::byzantine::clients`] it is Byzantine. It opens its sessions at its first turn.
    pub fn new(
        configuration: &Arc<Configuration>,
        load: ClientLoad,
        place: usize,
        strategy: Option<&str>,
        pool: &Pool,
        seed: u64,
    ) -> SimClient {
        let identity = client_identity(load.mix.identity_of(place));
        let impatience = Impatience::draw(&load, place, seed).filter(|_| strategy.is_none());
        let first = impatience.map_or(load, |one| one.applied_to(load));
        SimClient {
            load,
            impatience,
            crowding: crowding::draw(&load, place, seed),
            ..SimClient::with_identity(configuration, first, place, identity, strategy, pool, seed)
        }
    }

    /// The client with which a new node says that it is ready.
    pub fn newcomer(
        configuration: &Arc<Configuration>,
        load: ClientLoad,
        identity: Arc<Identity>,
        pool: &Pool,
        seed: u64,
    ) -> SimClient {
        let load = ClientLoad {
            sessions: 1,
            late_max: None,
            ..load
        };
        SimClient {
            busy: false,
            change: Some(AdminRequest::Ready.to_bytes()),
            ..SimClient::with_identity(configuration, load, 0, identity, None, pool, seed)
        }
    }

    fn with_identity(
        configuration: &Arc<Configuration>,
        load: ClientLoad,
        place: usize,
        identity: Arc<Identity>,
        strategy: Option<&str>,
        pool: &Pool,
        seed: u64,
    ) -> SimClient {
        let mut random = Random::fork(seed, &format!("client {place}"));
        let hook = strategy.map(|name| ClientSendHook::new(name, place, configuration, &identity));
        let mut core = new_core(configuration, &load, place, &identity, random.word());
        let visit = load.late_max.map(|late_max| {
            let nodes = configuration.nodes();
            Visit::draw(&mut random, Time(0), nodes, late_max)
        });
        if visit.is_none() {
            configuration
                .nodes()
                .iter()
                .for_each(|node| core.link_up(node));
        }
        SimClient {
            core,
            load,
            place,
            id: identity.public().client_id(),
            identity,
            gone: false,
            revoked: false,
            has_quota: false,
            link: 0,
            unreached: None,
            orders_questions: true,
            store: StoreUser::new(seed, place),
            producing: None,
            retention: RetentionCalls::default(),
            scheduled: ScheduledCalls::default(),
            busy_until: Time(0),
            random,
            visit,
            impatience: None,
            crowding: None,
            reached: Reached::default(),
            first_session: None,
            first_sessions: BTreeMap::new(),
            sessions: BTreeMap::new(),
            calls: BTreeMap::new(),
            reads: BTreeMap::new(),
            last_reads: LastReads::new(),
            told: Vec::new(),
            reader: Random::fork(seed, &format!("reads of client {place}")),
            answered: [0; 2],
            recorded: BTreeMap::new(),
            history: Vec::new(),
            token: 0,
            busy: true,
            asked: 0,
            change: None,
            changes: BTreeSet::new(),
            last_change: None,
            cluster: Cluster::new(configuration, &[]),
            fx: Collector {
                pool: pool.clone(),
                configuration: Arc::clone(configuration),
                actions: Vec::new(),
                ends: Vec::new(),
                answers: Vec::new(),
                produced: Vec::new(),
                quota: None,
                floors: BTreeMap::new(),
                old_numbers: load.mix.old.has_clients().then(OldNumbers::default),
                hook,
                leader: NodeId(0),
            },
        }
    }

    /// Gives the client named producers, before its first turn.
    pub(crate) fn add_producers(&mut self, delay_ns: u64, seed: u64) {
        self.producing = Some(Producing::new(self.id(), self.place, delay_ns, seed));
        self.die_and_return(Time(0));
    }

    /// Most processes then send records, and the others stay with release 0.4.0. Call it after
    /// [`add_producers`](Self::add_producers).
    pub(crate) fn add_records(&mut self, plan: RecordsPlan, seed: u64) {
        let mut random = Random::fork(seed, &format!("records of client {}", self.place));
        if random.chance(200) {
            return;
        }
        if let Some(producing) = &mut self.producing {
            producing.records.user = RecordUser::new(Some(plan), Random::new(random.word()));
        }
        self.store.send_records(RecordUser::new(Some(plan), random));
    }

    fn follow_version(&mut self) {
        if Rule::Records.holds_in(self.cluster.configuration.version()) {
            self.store.records.on_version_5();
            if let Some(producing) = &mut self.producing {
                producing.records.user.on_version_5();
            }
        }
    }

    pub(crate) fn produced(&self) -> Option<&Records> {
        let of_bulk = self.scheduled.bulk.as_ref().map(|bulk| &bulk.records);
        of_bulk.or(self.producing.as_ref().map(|producing| &producing.records))
    }

    fn may_produce(&self) -> bool {
        self.busy && Rule::NamedProducers.holds_in(self.cluster.configuration.version())
    }

    pub fn id(&self) -> ClientId {
        self.id
    }

    /// The id of its present keys, by which its links know it.
    pub(crate) fn keys(&self) -> ClientId {
        self.core.client()
    }

    pub(crate) fn identity(&self) -> Arc<Identity> {
        Arc::clone(&self.identity)
    }

    /// What its wall clock shows: the earliest or the latest time of a correct one.
    pub fn wall_clock(&self, now: Time) -> Timestamp {
        let error_us = self.cluster.configuration.limits().clock_error_max_us;
        let ahead_us = error_us.saturating_sub(1) * (self.place % 2) as u64;
        Timestamp(CLOCKS_BEGIN.0 + now.0 + ahead_us * 1000)
    }

    pub fn epoch(&self) -> usize {
        self.cluster.configuration.epoch().0 as usize
    }

    /// A node shows that the epoch has ended.
    fn follow(&mut self, now: Time, birth: &Birth) {
        let Some(next) = self.cluster.succeed(birth).filter(|_| !self.is_byzantine()) else {
            return;
        };
        self.fx.configuration = Arc::clone(&next.configuration);
        let configuration = Arc::clone(&next.configuration);
        let before = self.cluster.configuration.nodes();
        let links = configuration.nodes().minus(before.minus(self.core.links()));
        if let Some(visit) = &mut self.visit {
            visit.enter(now, configuration.nodes());
        }
        let entered = self
            .core
            .enter(configuration, Arc::clone(&self.identity), now);
        entered.expect("the simulator's keys are sound");
        links.iter().for_each(|node| self.core.link_up(node));
        self.cluster = next;
    }

    pub fn is_byzantine(&self) -> bool {
        self.fx.hook.is_some()
    }

    pub fn lies(&self) -> Option<(&'static str, Lies)> {
        self.fx.hook.as_ref().map(ClientSendHook::lies)
    }

    /// A correct node receives a message of this client.
    pub fn arrived(&mut self, bytes: &[u8]) {
        if let Some(hook) = &mut self.fx.hook {
            hook.arrived(bytes);
        }
    }

    pub fn history(&self) -> &[call_history::Call] {
        &self.history
    }

    /// The calls on counters that will never end, because it is revoked.
    pub fn unfinished(&self) -> impl Iterator<Item = call_history::Call> {
        let calls = self
            .calls
            .values()
            .filter(|call| self.revoked && !call.is_store);
        calls.map(|call| call.clone().ended(None, call_history::End::Unknown))
    }

    /// The number of calls and Opens that have not ended.
    pub fn unresolved(&self) -> usize {
        self.core.unresolved() + self.producing.as_ref().map_or(0, Producing::unresolved)
    }

    pub fn is_open(&self) -> bool {
        self.sessions.len() == self.load.sessions
            && self.sessions.values().all(|session| session.id.is_some())
    }

    /// The counters that its sessions increment, each with the operation that does so.
    pub fn operations(&self) -> impl Iterator<Item = (Vec<u8>, Counter)> + use<'_> {
        let own = (0..self.load.sessions).map(|session| self.own_counter(session));
        own.chain([SHARED_COUNTER])
            .map(|counter| (workload::increment(counter), counter))
    }

    pub fn on_message(&mut self, now: Time, from: NodeId, message: &Message<'_>) {
        if let Message::Birth(birth) = message {
            return self.follow(now, birth);
        }
        let renumbered = self
            .fx
            .old_numbers
            .as_ref()
            .and_then(|old| old.incoming(message));
        self.believe(now, from, renumbered.as_ref().unwrap_or(message));
        self.hear_of_crowding(from, now);
        self.handle_ends(now);
    }

    /// Opens sessions, makes calls and sends. `up`: the nodes that are up.
    pub fn turn(&mut self, now: Time, up: NodeSet) {
        self.follow_version();
        self.follow_impatience(now);
        self.follow_visit(now, up.minus(self.unreached.into_iter().collect()));
        self.set_unreached(self.unreached, now);
        self.watch_quota(now);
        self.close_lapsed();
        while self.sessions.len() < self.load.sessions {
            let counter = self.own_counter(self.sessions.len());
            self.token += 1;
            let session = self.core.open_session(self.token, now);
            let entry = OpenSession {
                counter,
                id: None,
                in_flight: 0,
                rests_until: now,
                parts: Parts::default(),
                newest: None,
                appends: VecDeque::new(),
                is_spent: false,
            };
            let session = session.expect("the client has room for the planned sessions");
            self.sessions.insert(session, entry);
        }
        let handles: Vec<SessionHandle> = self.sessions.keys().copied().collect();
        self.send_change(&handles, now);
        self.send_scheduled(&handles, now);
        for handle in handles {
            self.send_retention_call(handle, now);
            while self.can_call(handle, &self.sessions[&handle])
                && (self.asked > 0 || self.busy && self.sessions[&handle].rests_until <= now)
            {
                self.call(handle, now);
            }
        }
        let may_produce = self.may_produce();
        if let Some(producing) = &mut self.producing {
            if may_produce {
                producing.draw_work(now);
            }
            producing.turn(&mut self.core, &mut self.fx, now);
        }
        self.fx.leader = self.core.leader();
        self.core.set_clock(self.wall_clock(now), now);
        self.core.flush(now, &mut self.fx);
        self.handle_ends(now);
    }

    /// When it needs its next turn.
    pub fn deadline(&self, now: Time) -> Option<Time> {
        let wants_call = self.busy || self.asked > 0 || self.change.is_some();
        let sessions = self.sessions.iter().filter(|_| wants_call);
        let can_call = sessions.filter(|(handle, session)| self.can_call(**handle, session));
        let call = can_call
            .map(|(_, session)| session.rests_until.max(now))
            .min();
        let is_over = |(handle, one): (&SessionHandle, &OpenSession)| {
            // The request of an admin needs a new session if this one has lapsed.
            let has_lapsed = one.id.is_some() && self.core.room(*handle) == 0;
            (one.is_spent || has_lapsed && self.change.is_some()) && one.in_flight == 0
        };
        let closes = self.changes.is_empty() && self.sessions.iter().any(is_over);
        let open = (closes || self.sessions.len() < self.load.sessions).then_some(now);
        let visit = self.visit.as_ref();
        let link = visit.and_then(|visit| visit.next_link(now));
        let producing = self.producing.as_ref();
        let work = producing
            .filter(|_| self.may_produce())
            .and_then(Producing::work_at);
        [
            call,
            open,
            link,
            work,
            producing.and_then(Producing::deadline),
            self.scheduled.deadline(),
            self.quota_deadline(),
            self.core.deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub fn take_actions(&mut self, into: &mut Vec<ClientAction>) {
        into.append(&mut self.fx.actions);
    }
}

/// Whether the nodes trust a correct client at this place. Only mode lean makes a difference.
pub fn is_trusted(place: usize) -> bool {
    place % 2 == 1
}

/// A new run of the client at `place`, without links.
fn new_core(
    configuration: &Arc<Configuration>,
    load: &ClientLoad,
    place: usize,
    identity: &Arc<Identity>,
    seed: u64,
) -> ClientCore {
    let setup = ClientSetup::new(Arc::clone(configuration), Arc::clone(identity), seed);
    let mut setup = setup.expect("the simulator's keys are sound");
    setup.tuning = ClientTuning {
        retry: load.retry,
        retry_max: load.retry_max,
        deadline: load.deadline,
        signed: false,
        trusted: is_trusted(load.mix.identity_of(place)),
        read_lease: load.read_lease && configuration.model() == FaultModel::Crash,
        sessions_max: u32::try_from(load.sessions).expect("few sessions"),
        window: load.pipeline,
    };
    ClientCore::new(setup)
}
