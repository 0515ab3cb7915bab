//! What every host of a replica does, whichever threads it uses: it runs steps and carries out
//! their effects.
//!
//! ```text
//!  bytes ──► decode ──► step ──► effects ─┬─ send ────► Links
//!                        ▲                ├─ store ───► journal ────► Stored, in a later turn (at once without a journal)
//!                        │                ├─ deliver ─► Execution ──► Executed, at once or later
//!                        └── fed back ◄───┴─ ask ─────► Execution ──► Found, at once or later
//! ```

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tracing::{debug, info, warn};
use twostep_net::PeerState;
use twostep_net::pool::{Body, Pool};

use super::client_pauses::{ClientPauses, cost};
use super::effects::{Links, Outbox, Sink};
use super::sleep::SleepWatch;
use crate::configuration::LeaderLimits;
use crate::execution::executor::Executed;
use crate::machine::{Effects, Input, Machine, Question, Refusal, To};
use crate::message::Message;
use crate::message::batch::Batch;
use crate::message::wire::{self, Bounds};
use crate::node::observe::control::Answer;
use crate::node::observe::refused_time::{Begun, RefusedTime};
use crate::node::observe::stages::Stage;
use crate::node::observe::stall::Stall;
use crate::node::observe::status::{Misbehaviour, missing};
use crate::node::observe::timeline::Timeline;
use crate::node::setup::epochs::Epochs;
use crate::node::setup::tunables::{Durability, StateForm};
use crate::node::{ClusterFile, NodeOptions, roles_in_words};
use crate::protocol::client_auth::prechecked::Prechecked;
use crate::protocol::{DiskHistory, Replica, Setup};
use crate::types::{ClientId, Decree, Epoch, NodeId, NodeSet, Party, Time, Timestamp};
use crate::wall_clock::WallClock;

/// How often the node checks whether it is ready, to log a change.
const READINESS_EVERY: Duration = Duration::from_millis(250);
/// How often a party gets the births that it missed, at most.
const BIRTHS_EVERY: Duration = Duration::from_millis(100);
/// The node remembers this many parties that got births.
const TOLD_MAX: usize = 1024;

/// A machine that a node can run: a [`Replica`], or a Byzantine strategy that wraps one.
pub trait Hosted: Machine + Send {
    /// The replica inside, for status.
    fn replica(&self) -> &Replica;

    /// Handles a message that a lane has checked. A strategy ignores the checks and handles the
    /// plain message.
    fn take_prechecked(&mut self, now: Time, message: Prechecked, fx: &mut dyn Effects) {
        message.with_plain(|from, message| self.step(now, Input::Message { from, message }, fx));
    }

    /// Lies from now on as `strategy` says. `None` makes the node truthful again. A plain replica
    /// never lies, and says what to do.
    fn misbehave(&mut self, _strategy: Option<&str>) -> Result<(), String> {
        Err(
            "this node does not lie; nodes of a cluster made with `twostep testnet --allow-misbehaviour` can be told to"
                .to_owned(),
        )
    }

    /// The machine of the next epoch, around the `replica` that `setup` has made. By default that
    /// is the plain replica, so a wrapper that must outlast its epoch implements this.
    fn succeed(&mut self, replica: Replica, _setup: &Setup) -> Box<dyn Hosted> {
        Box::new(replica)
    }

    /// The present strategy and the number of lies. `None` for a machine that cannot lie.
    fn misbehaviour(&self) -> Option<Misbehaviour> {
        None
    }
}

impl Hosted for Replica {
    fn replica(&self) -> &Replica {
        self
    }

    fn take_prechecked(&mut self, now: Time, message: Prechecked, fx: &mut dyn Effects) {
        Replica::take_prechecked(self, now, message, fx);
    }
}

/// The state machine with its session table: on this loop, or on a loop of its own.
pub(crate) trait Execution {
    /// Executes the next decree. `None` if the outcome comes later.
    fn execute(&mut self, decree: Decree, batch: Batch) -> Option<Executed<'_>>;

    /// Answers a question. `None` if there is no answer, or not yet. The answer covers every decree
    /// that was passed to `execute` before.
    fn answer(&mut self, question: Question) -> Option<Input<'_>>;

    /// When the state machine wants a decree.
    fn wake_at(&self) -> Option<Timestamp>;
}

/// Which node this is, where it listens, and where its state is.
#[derive(Clone, Debug)]
pub(crate) struct Identification {
    pub node: NodeId,
    pub cluster: ClusterFile,
    pub listen: SocketAddr,
    pub state: StateForm,
}

impl Identification {
    pub fn log(
        &self,
        disk_history: DiskHistory,
        first_start: bool,
        driver: &str,
        options: &NodeOptions,
    ) {
        let (lanes, durability, state) = (options.lanes, options.durability, options.state);
        let configuration = &self.cluster.configuration;
        let member = configuration.member(self.node);
        info!(
            "node {} ({}) of cluster {}: mode {}, f = {}, listens on {}; driver {driver}; lanes {lanes}; durability {durability}; state {state}",
            self.node,
            roles_in_words(member.map(|member| member.roles).unwrap_or_default()),
            configuration.shared_scope().cluster(),
            configuration.model(),
            configuration.f(),
            self.listen,
        );
        if disk_history == DiskHistory::LostDisk {
            let hint = match durability {
                Durability::Memory if !first_start => {
                    "; if this node has never run, start it with --first-start"
                }
                _ => "",
            };
            warn!(
                "abstaining: lost disk. The node does not know what it promised, so it only learns, and counts as one of the f faulty nodes{hint}"
            );
        }
    }
}

/// A machine with its outbox, its clock and its counters.
pub(crate) struct ReplicaHost {
    pub identification: Identification,
    pub epochs: Epochs,
    /// When each party last got the births that it missed.
    told: BTreeMap<Party, Time>,
    pub machine: Box<dyn Hosted>,
    pub bounds: Bounds,
    pub pool: Pool,
    /// When the node started: the zero of the replica's time.
    pub started: Instant,
    pub outbox: Outbox,
    pub readiness: ReadinessLog,
    pub refused: RefusedTime,
    pub pauses: ClientPauses,
    /// None in tests whose bytes must not depend on it.
    pub wall_clock: Option<WallClock>,
    /// The last [`Input::Wake`].
    wake_at: Option<Timestamp>,
    pub sleep: SleepWatch,
    /// Only if the state machine is in another process.
    pub stall: Option<Stall>,
}

/// What the host measures while it handles one message.
struct Measured {
    refused_before: u64,
    begun: Begun,
    handling: Option<Instant>,
}

impl ReplicaHost {
    pub fn new(
        identification: Identification,
        epochs: Epochs,
        machine: Box<dyn Hosted>,
        pool: Pool,
        started: Instant,
    ) -> ReplicaHost {
        let configuration = &identification.cluster.configuration;
        let timeline = Timeline::new(configuration, machine.replica().report().regency);
        let window = configuration.limits().window;
        ReplicaHost {
            bounds: Bounds::of(&identification.cluster.configuration),
            sleep: SleepWatch::new(identification.cluster.read_lease),
            identification,
            epochs,
            told: BTreeMap::new(),
            machine,
            pool,
            started,
            outbox: Outbox::new(window, timeline),
            readiness: ReadinessLog::new(started),
            refused: RefusedTime::default(),
            pauses: ClientPauses::default(),
            wall_clock: None,
            stall: None,
            wake_at: None,
        }
    }

    pub fn epoch(&self) -> Epoch {
        self.identification.cluster.configuration.epoch()
    }

    /// A message of another epoch came. If its sender is behind, it gets the births that it missed.
    pub fn on_other_epoch(&mut self, links: &mut impl Links, now: Time, from: Party, epoch: u16) {
        let behind = wire::short(self.epoch()).wrapping_sub(epoch) % (1 << 15);
        let recent = |at: &Time| now.since(*at) < BIRTHS_EVERY;
        if behind >= 1 << 14 || self.told.get(&from).is_some_and(recent) {
            return;
        }
        if self.told.len() >= TOLD_MAX {
            self.told.clear();
        }
        self.told.insert(from, now);
        let to = match from {
            Party::Node(node) => To::Nodes(NodeSet::one(node)),
            Party::Client(client) => To::Client(client),
        };
        let since = self.epoch().0.saturating_sub(u32::from(behind));
        for birth in self.epochs.since(since) {
            links.send(to, &Message::Birth(Box::new(birth.clone())));
        }
    }

    pub fn time(&self, now: Instant) -> Time {
        Time(0) + now.saturating_duration_since(self.started)
    }

    /// The latest time of the machine's next turn.
    pub fn deadline(&self) -> Option<Instant> {
        let at = |deadline: Time| self.started.checked_add(Duration::from_nanos(deadline.0));
        let journal = self
            .outbox
            .recorder
            .as_ref()
            .and_then(crate::journal::Recorder::deadline);
        let machine = self.machine.deadline().and_then(at);
        machine.into_iter().chain(journal).min()
    }

    /// Hands one input to the machine and carries out everything that follows from it.
    #[inline(always)]
    pub fn step(
        &mut self,
        links: &mut impl Links,
        execution: &mut impl Execution,
        now: Time,
        input: Input<'_>,
    ) {
        let outbox = &mut self.outbox;
        self.machine
            .step(now, input, &mut Sink { now, links, outbox });
        self.settle(links, execution, now);
    }

    /// Carries out what a step left to the host, and feeds the outcomes back until nothing is left.
    fn settle(&mut self, links: &mut impl Links, execution: &mut impl Execution, now: Time) {
        let ReplicaHost {
            machine, outbox, ..
        } = self;
        loop {
            if let Some(seq) = outbox.stored.take() {
                machine.step(now, Input::Stored(seq), &mut Sink { now, links, outbox });
            } else if let Some((decree, batch)) = outbox.delivered.pop_front() {
                if let Some(stall) = &self.stall {
                    stall.read_skips(decree, &batch, &self.identification.cluster.configuration);
                }
                let begun = Instant::now();
                if let Some(executed) = execution.execute(decree, batch) {
                    let done = Instant::now();
                    executed.feed(decree, |input| {
                        machine.step(now, input, &mut Sink { now, links, outbox });
                    });
                    outbox.stages.record(Stage::Execute, done - begun);
                    outbox.stages.record(Stage::Reply, done.elapsed());
                }
            } else if let Some(question) = outbox.questions.pop_front() {
                if let Question::Succeed(ended) = question {
                    outbox.ended = Some(ended);
                    continue;
                }
                if let Some(answer) = execution.answer(question) {
                    machine.step(now, answer, &mut Sink { now, links, outbox });
                }
            } else {
                return;
            }
        }
    }

    /// Another machine goes on. It knows nothing of the wall clock and the state machine yet.
    pub fn replace_machine(&mut self, machine: Box<dyn Hosted>) {
        (self.machine, self.wake_at) = (machine, None);
        if let Some(clock) = &mut self.wall_clock {
            clock.begin();
        }
    }

    /// Ends the machine's turn. Before that, tells it what is new of the wall clock and the state machine.
    pub fn end_turn(&mut self, links: &mut impl Links, execution: &mut impl Execution, now: Time) {
        let clock = self.wall_clock.as_mut();
        if let Some(clock) = clock.and_then(|clock| clock.read(now)) {
            self.step(links, execution, now, Input::Clock(clock));
        }
        let wake_at = execution.wake_at();
        if std::mem::replace(&mut self.wake_at, wake_at) != wake_at {
            self.step(links, execution, now, Input::Wake(wake_at));
        }
        self.step(links, execution, now, Input::Tick);
    }

    /// Lets another proposer lead, if this node leads now.
    pub fn hand_over(
        &mut self,
        links: &mut impl Links,
        execution: &mut impl Execution,
        now: Time,
        successor: NodeId,
    ) -> Answer {
        let replica = self.machine.replica();
        let (leader, readiness) = (replica.report().leader, replica.readiness(now));
        let me = self.identification.node;
        let proposers = self.identification.cluster.configuration.proposers();
        if leader != me {
            return Answer::Error(format!("node {leader} leads, so ask that one"));
        }
        if !proposers.contains(&successor) {
            let proposers: Vec<String> = proposers.iter().map(NodeId::to_string).collect();
            let proposers = proposers.join(", ");
            return Answer::Error(format!(
                "node {successor} cannot lead; these nodes can: {proposers}"
            ));
        }
        if readiness.missing.contains(successor) {
            return Answer::Error(format!(
                "node {successor} does not take part; `twostep status` says why"
            ));
        }
        info!("the operator wants node {successor} to lead");
        self.step(links, execution, now, Input::HandOver(successor));
        Answer::Done
    }

    /// Changes the replica's limits, and the `options` from which later epochs take theirs.
    pub fn set_limits(
        &mut self,
        links: &mut impl Links,
        now: Time,
        limits: LeaderLimits,
        options: &mut NodeOptions,
    ) -> Answer {
        let configuration = &self.identification.cluster.configuration;
        let wanted = NodeOptions {
            in_flight: limits.in_flight_max,
            waiting_bundles: limits.waiting_bundles_max,
            waiting_bytes: limits.waiting_bytes_max,
            ..options.clone()
        };
        let fitted = wanted.fitted(configuration);
        if let Err(why) = fitted.check(configuration.limits()) {
            return Answer::Error(why);
        }
        *options = wanted;
        let (input, outbox) = (Input::Limits(fitted.leader_limits()), &mut self.outbox);
        self.machine
            .step(now, input, &mut Sink { now, links, outbox });
        Answer::Done
    }

    /// Handles a message as it came over a link. Then look for the [`next_pause`](Self::next_pause).
    pub fn on_message(
        &mut self,
        links: &mut impl Links,
        execution: &mut impl Execution,
        now: Time,
        from: Party,
        bytes: &[u8],
    ) {
        let (epoch, bytes) = wire::split_epoch(bytes);
        if epoch != wire::short(self.epoch()) && !wire::shows_birth(bytes) {
            return self.on_other_epoch(links, now, from, epoch);
        }
        if let Some(node) = from.node()
            && wire::is_newer(epoch, self.epoch())
        {
            self.step(links, execution, now, Input::Ahead(node));
        }
        let spent = |node| self.machine.replica().has_spent_checks(node, now);
        let costly = wire::shows_signatures(bytes);
        let unread = costly && from.node().is_some_and(spent);
        let measured = self.begin_message(costly && !unread);
        if unread {
            self.outbox.refuse(Refusal::Share.name());
        } else {
            // The message borrows `bytes` and takes its body from the pool; both outlive the step.
            let pool = self.pool.clone();
            match wire::decode(bytes, &pool, &self.bounds) {
                Ok(message) => self.step(links, execution, now, Input::Message { from, message }),
                Err(why) => {
                    debug!("{from} sent a malformed message: {why}");
                    self.outbox.refuse("wire");
                    self.outbox.refused_client = Some(false);
                }
            }
        }
        self.end_message(&measured, || wire::carries_requests(bytes));
        if let Party::Client(client) = from {
            self.judge(client, bytes.len(), wire::is_retry(bytes));
        }
    }

    /// The same for a message with a buffer of its own. Its bundle or body stays there.
    pub fn on_large_message(
        &mut self,
        links: &mut impl Links,
        execution: &mut impl Execution,
        now: Time,
        from: Party,
        message: &Body,
    ) {
        let configuration = &self.identification.cluster.configuration;
        match Prechecked::share(configuration, &self.bounds, from, message) {
            Some(shared) => self.on_prechecked(links, execution, now, shared),
            None => self.on_message(links, execution, now, from, message),
        }
    }

    /// Handles a message that a lane has checked. Then look for the
    /// [`next_pause`](Self::next_pause).
    pub fn on_prechecked(
        &mut self,
        links: &mut impl Links,
        execution: &mut impl Execution,
        now: Time,
        message: Prechecked,
    ) {
        let submitted = message.submitted();
        let measured = self.begin_message(false);
        let outbox = &mut self.outbox;
        self.machine
            .take_prechecked(now, message, &mut Sink { now, links, outbox });
        self.settle(links, execution, now);
        self.end_message(&measured, || true);
        if let Some((client, bytes, retry)) = submitted {
            self.judge(client, bytes, retry);
        }
    }

    /// Counts what a client's message wasted, which was handled last.
    fn judge(&mut self, client: ClientId, bytes: usize, retry: bool) {
        let refused = self.outbox.refused_client;
        if retry || refused.is_some() {
            let cost = cost(bytes, retry || refused == Some(true));
            self.outbox.wasted.push((client, cost));
        }
    }

    /// The next client that wastes too much, and how long to read nothing from it.
    pub fn next_pause(&mut self, now: Time) -> Option<(ClientId, Duration)> {
        while let Some((client, cost)) = self.outbox.wasted.pop() {
            if let Some(time) = self.pauses.charge(client, cost, now) {
                return Some((client, time));
            }
        }
        None
    }

    fn begin_message(&mut self, costly: bool) -> Measured {
        self.outbox.refused_client = None;
        Measured {
            refused_before: self.outbox.refused,
            begun: self.refused.begin(costly),
            handling: self.outbox.stages.is_sampling().then(Instant::now),
        }
    }

    fn end_message(&mut self, measured: &Measured, carries_requests: impl FnOnce() -> bool) {
        if self.outbox.refused > measured.refused_before {
            self.refused.end(measured.begun);
        }
        if let Some(handling) = measured.handling {
            let took = handling.elapsed();
            self.outbox.stages.handled(took, carries_requests());
        }
    }

    /// Ends the part of the turn that handles messages; the turn began at `now`.
    pub fn end_of_messages(&mut self, now: Instant) {
        self.outbox.stages.turn(|| now.elapsed());
    }

    pub fn misbehave(&mut self, strategy: Option<&str>) -> Answer {
        match self.machine.misbehave(strategy) {
            Ok(()) => {
                match strategy {
                    Some(strategy) => warn!("lying from now on: {strategy}"),
                    None => info!("truthful again"),
                }
                Answer::Done
            }
            Err(why) => Answer::Error(why),
        }
    }

    /// Whether the node's readiness has changed since it was last logged.
    pub fn readiness_changed(&mut self, now: Instant) -> bool {
        if now < self.readiness.check_at {
            return false;
        }
        self.readiness.check_at = now + READINESS_EVERY;
        let ready = self.machine.replica().readiness(self.time(now)).is_ready();
        self.readiness.logged != Some(ready && self.stall_reason().is_none())
    }

    /// Why the state machine waits for another process, if it does.
    pub(super) fn stall_reason(&self) -> Option<String> {
        self.stall.as_ref()?.reason()
    }

    /// Logs whether the node is ready, and otherwise which nodes do not take part and why.
    pub fn log_readiness(&mut self, now: Instant, links: impl Iterator<Item = PeerState>) {
        let now = self.time(now);
        let readiness = self.machine.replica().readiness(now);
        let is_ready = readiness.is_ready() && self.stall_reason().is_none();
        self.readiness.logged = Some(is_ready);
        if is_ready {
            info!("READY: the cluster orders, and this node keeps up");
            return;
        }
        let report = self.machine.replica().report();
        let peers = self.peers(links, now, &report.peers);
        for missing in missing(&peers, &readiness, self.identification.node) {
            info!("waiting for node {}: {}", missing.node, missing.why);
        }
    }
}

/// The readiness that was logged last, and when to check again.
pub(crate) struct ReadinessLog {
    logged: Option<bool>,
    check_at: Instant,
}

impl ReadinessLog {
    /// Checks for the first time a second after `now`: peers need a moment to connect.
    pub fn new(now: Instant) -> ReadinessLog {
        ReadinessLog {
            logged: None,
            check_at: now + 4 * READINESS_EVERY,
        }
    }
}
