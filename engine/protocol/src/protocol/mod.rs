//! The protocol of one node behind one [`Machine::step`]: inputs in, effects out. It has no clock,
//! socket, thread or randomness.
//!
//! ```text
//!  input ─► dispatch ─► a sub-protocol ─► turn ─► messages, records ─► the host
//!                                          └────► agenda ─► other sub-protocols, before the step ends
//! ```
//!
//! | sub-protocol | what it does |
//! |---|---|
//! | [`client_auth`] | whether clients made the requests, also where some acceptors cannot tell |
//! | [`ordering`] | the steady state: propose, vote, learn, acknowledge, checkpoint |
//! | [`dispersal`] | brings bodies to all nodes in shards while the links of the leader are full |
//! | [`regency_change`] | replaces a leader that does not serve |
//! | [`state_transfer`] | brings learners that are behind up to date |
//! | [`restart`] | goes on after a stop, or after a lost disk |
//! | `succession` | ends the epoch, if an admin has changed the cluster |
//! | [`reads`] | answers clients that read without an order |
//! | `gate` | refuses bundles while disks are short, or clients waste them |
//!
//! Each sub-protocol has one struct that owns its fields, and may use those above it in this table.
//! For those below, it leaves a mark on the `Agenda`, which the step works off at its
//! end. Handlers get a `Turn`: the time, this node's own data, its peers, and the
//! `Outbox`, which holds messages until the records before them are durable.

mod agenda;
pub mod client_auth;
mod dispatch;
#[cfg(test)]
mod dispatch_tests;
pub mod dispersal;
mod forwarding;
pub(crate) mod gate;
mod in_flight;
mod lag;
mod laggards;
pub mod lost_disk;
mod member;
pub mod ordering;
mod outbox;
pub mod peers;
pub mod plan;
mod readiness;
pub mod reads;
pub mod regency_change;
pub(crate) mod report;
pub mod restart;
mod round_trips;
pub mod seals;
pub mod state_transfer;
pub(crate) mod submitting;
mod succession;
#[cfg(test)]
pub(crate) mod testing;
mod tick;
mod turn;
pub mod verifier;
pub mod vote;
pub mod window;

use std::cell::RefCell;
use std::sync::Arc;

use twostep_crypto::{Identity, WeakKey};
use twostep_net::pool::Pool;

use self::client_auth::ClientAuth;
use self::client_auth::prechecked::{Horizon, Precheck, Prechecked};
use self::client_auth::verifier::RequestVerifier;
use self::dispersal::Dispersal;
use self::forwarding::Forwarding;
use self::gate::{Gate, GatePort};
use self::lag::Lag;
use self::member::Member;
pub use self::ordering::DiskHistory;
use self::ordering::Ordering;
use self::ordering::rules::{Rules, Standard};
use self::outbox::Outbox;
use self::peers::Peers;
pub use self::readiness::{Readiness, RoleQuorum};
use self::reads::Reads;
use self::regency_change::RegencyChange;
use self::regency_change::new_leader::Stage;
pub use self::report::ReplicaReport;
use self::restart::Restart;
pub use self::restart::replay::{Contradiction, RestoreError};
use self::restart::witness::Inquiry;
pub use self::restart::{Execute, RestartActions};
use self::round_trips::RoundTrips;
use self::state_transfer::StateTransfer;
use self::succession::Succession;
use self::turn::{Agenda, Turn};
use crate::clients::ClientDirectory;
use crate::configuration::{Configuration, Tuning};
use crate::machine::{Effects, Input, JournalState, Machine, Replies, To};
use crate::message::batch::Bundle;
use crate::message::{EpochDecision, Message};
use crate::types::{Decree, Digest, NodeId, NodeSet, RecordSeq, Time, earlier};

#[derive(Clone, Debug)]
pub struct Setup {
    pub configuration: Arc<Configuration>,
    pub me: NodeId,
    pub identity: Arc<Identity>,
    /// Knows the clients. All loops of the node share it.
    pub verifier: Arc<RequestVerifier>,
    pub tuning: Tuning,
    pub pool: Pool,
    pub disk_history: DiskHistory,
}

/// One node's protocol state.
pub struct Replica {
    member: Member,
    peers: Peers,
    outbox: Outbox,
    agenda: Agenda,
    protocols: SubProtocols,
}

/// Each sub-protocol may use those before it.
struct SubProtocols {
    auth: ClientAuth,
    ordering: Ordering,
    dispersal: Dispersal,
    regency_change: RegencyChange,
    transfer: StateTransfer,
    restart: Restart,
    succession: Succession,
    reads: Reads,
    gate: Gate,
    /// A host reaches a wrapped replica only by a shared reference.
    gate_port: RefCell<GatePort>,
    round_trips: RoundTrips,
    forwarding: Forwarding,
    /// As leader: the bundles of this turn whose signatures it checks together.
    unchecked: Vec<Bundle>,
    lag: Lag,
    status_at: Time,
    /// When this leader proposes a decree that state machines want. None while it cannot propose.
    wake_at: Option<Time>,
}

impl Replica {
    /// A replica with the rules of protocol.md.
    ///
    /// # Errors
    /// [`WeakKey`] if the public key of an acceptor is unusable.
    pub fn new(setup: Setup) -> Result<Replica, WeakKey> {
        Replica::with_rules(setup, Standard)
    }

    /// A replica with other rules, for tests that show why the right ones are needed.
    ///
    /// # Errors
    /// [`WeakKey`] if the public key of an acceptor is unusable.
    ///
    /// # Panics
    /// If `me` is no member of the configuration.
    pub fn with_rules(
        setup: Setup,
        rules: impl Rules + Send + 'static,
    ) -> Result<Replica, WeakKey> {
        let (configuration, me) = (setup.configuration, setup.me);
        let member = Member::new(
            configuration,
            me,
            setup.identity,
            setup.verifier,
            setup.tuning,
            setup.pool,
        )?;
        let configuration = &member.configuration;
        let mut protocols = SubProtocols {
            auth: ClientAuth::new(configuration, configuration.base(), false),
            ordering: Ordering::new(Box::new(rules), setup.disk_history, &member),
            dispersal: Dispersal::new(configuration),
            regency_change: RegencyChange::new(configuration, member.tuning.read_lease),
            transfer: StateTransfer::new(configuration, member.interval()),
            restart: Restart::default(),
            succession: Succession::default(),
            reads: Reads::default(),
            gate: Gate::default(),
            gate_port: RefCell::default(),
            wake_at: None,
            round_trips: RoundTrips::new(&member),
            forwarding: Forwarding::default(),
            unchecked: Vec::new(),
            lag: Lag::new(member.interval()),
            status_at: Time(0),
        };
        if setup.disk_history == DiskHistory::Fresh {
            protocols.take_part(&member);
            if member.leads(protocols.ordering.regency) {
                protocols.regency_change.stage = Stage::Leading;
            }
        }
        Ok(Replica {
            peers: Peers::new(configuration, me, member.interval()),
            outbox: Outbox::default(),
            agenda: Agenda::default(),
            member,
            protocols,
        })
    }

    /// Whether this node verifies no more signatures of a peer for now. Then it need not read them.
    pub fn has_spent_checks(&self, node: NodeId, now: Time) -> bool {
        self.peers.has_spent_checks(node, now)
    }

    /// The clients, as this node knows them.
    pub fn clients(&self) -> Arc<ClientDirectory> {
        self.member.verifier.directory()
    }

    /// After a restart: what the order says about the end of the epoch. Call it before the first step.
    pub fn decide_epoch(&mut self, decision: EpochDecision) {
        self.protocols.ordering.execution.decide(decision);
    }

    /// The node enters this epoch without its state. It installs the first snapshot that it can get.
    pub fn begin_without_state(&mut self) {
        if self.member.roles.learner {
            let base = self.member.configuration.base();
            self.protocols.ordering.execution.diverged = Some(base);
        }
    }

    /// What this node knows of its promises.
    pub fn disk_history(&self) -> DiskHistory {
        self.protocols.ordering.disk_history
    }

    /// After a restart: promises nothing until the learners have said what they saw of this node's
    /// votes. Call it before the first step.
    pub fn ask_witnesses(&mut self) {
        let member = &self.member;
        let ordering = &mut self.protocols.ordering;
        if ordering.acceptor.is_some() {
            let learners = member.learners().minus(NodeSet::one(member.me));
            let inquiry = Inquiry::new(learners, member.quorums().f);
            self.protocols.restart.inquiry = Some(inquiry);
            ordering.restarted = true;
            self.outbox.hold();
        }
        self.protocols.restart.defers_inquiry = !member.roles.acceptor;
    }

    /// Whether the learners have yet to confirm its disk. The next epoch must then ask them.
    pub fn awaits_witnesses(&self) -> bool {
        self.outbox.is_held() || self.protocols.restart.defers_inquiry
    }

    /// The highest decree whose records no role needs any more. An acceptor needs those above its
    /// low, a learner those above the last but one certified snapshot that it holds.
    pub fn prunable(&self) -> Decree {
        let ordering = &self.protocols.ordering;
        let low = ordering.checkpoints.low;
        let log = ordering.learner.as_ref();
        let log = log.map(|_| self.protocols.transfer.snapshots.covered());
        let votes = ordering.acceptor.as_ref().map(|_| low);
        log.into_iter().chain(votes).min().unwrap_or(low)
    }

    /// The newest record that the replica waits for. Later ones may ride with the next sync.
    pub fn awaited_record(&self) -> RecordSeq {
        // Others leave the epoch only when this node has stored its end.
        if self.protocols.ordering.has_learned_end() {
            return self.outbox.recorded();
        }
        self.outbox.awaited()
    }

    pub fn precheck(&self) -> Precheck {
        let member = &self.member;
        let (configuration, verifier) = (&member.configuration, &member.verifier);
        Precheck::new(
            Arc::clone(configuration),
            member.me,
            Arc::clone(verifier),
            member.pool.clone(),
        )
    }

    /// What [`Precheck`] needs to know of this replica.
    pub fn horizon(&self) -> Horizon {
        let ordering = &self.protocols.ordering;
        Horizon {
            regency: ordering.regency,
            low: ordering.checkpoints.low,
        }
    }

    /// [`Machine::step`] for a message that another loop has checked.
    pub fn take_prechecked(&mut self, now: Time, message: Prechecked, fx: &mut dyn Effects) {
        self.take_turn(now, fx, |protocols, turn| {
            protocols.on_prechecked(message, turn);
        });
    }

    #[inline(always)]
    fn take_turn(
        &mut self,
        now: Time,
        fx: &mut dyn Effects,
        handle: impl FnOnce(&mut SubProtocols, &mut Turn<'_>),
    ) {
        let turn = &mut Turn {
            now,
            member: &self.member,
            peers: &mut self.peers,
            outbox: &mut self.outbox,
            agenda: &mut self.agenda,
            fx,
        };
        if let Some(actions) = self.protocols.restart.actions.take() {
            self.protocols.on_restart(*actions, turn);
        }
        handle(&mut self.protocols, turn);
        self.protocols.work_off_agenda(turn);
        self.member.set_t0(self.protocols.round_trips.t0());
    }
}

impl SubProtocols {
    /// Takes up the roles of acceptor and proposer. A node without its disk abstains from them.
    fn take_part(&mut self, member: &Member) {
        let low = self.ordering.checkpoints.low;
        self.auth = ClientAuth::new(&member.configuration, low, member.roles.proposer);
        self.ordering.take_part(member);
        self.regency_change.take_part(member);
    }

    /// The node has lost its disk, so it abstains from these roles.
    fn abstain(&mut self, member: &Member) {
        let low = self.ordering.checkpoints.low;
        self.auth = ClientAuth::new(&member.configuration, low, false);
        self.ordering.abstain();
        self.regency_change.abstain();
    }

    /// An input has 200 bytes, and each call would copy them.
    #[inline(always)]
    fn on_input(&mut self, input: Input<'_>, turn: &mut Turn<'_>) {
        match input {
            Input::Message { from, message } => {
                if let Err(why) = self.on_message(from, message, turn) {
                    self.refuse(from, why, turn);
                }
            }
            Input::Link(party) => self.tell_status(party, turn),
            Input::Stored(seq) => turn.outbox.on_stored(seq, turn.now),
            Input::Executed {
                decree,
                replies,
                results,
                imaged,
            } => self.on_executed(decree, replies, (results, imaged), turn),
            Input::Found(found) => {
                self.regency_change.on_replies(found);
                self.ordering.answer_retry(found, turn);
            }
            Input::Settled { asker, names } if asker == turn.member.me => {
                if self.regency_change.on_receipt(names) || self.on_forwarded_looked_up(names, turn)
                {
                    return;
                }
                // A node trusts its own session table. Only a proposer asks, so this is not
                // refused.
                let _ = self.regency_change.on_settled(asker, names, 1);
                self.regency_change.on_looked_up(names.client);
            }
            Input::Settled { names, .. } if names.is_empty() => {}
            Input::Settled { asker, names } => turn.send_to(asker, &Message::Settled { names }),
            Input::Tentative { decree, replies } => {
                self.ordering.on_tentative(decree, replies, turn);
            }
            Input::Answered {
                client,
                number,
                decree,
                reply,
            } => {
                let of = (number, decree);
                self.reads
                    .on_answered(client, of, reply, &self.ordering, turn);
            }
            Input::Snapshot(outcome) => {
                let ordering = &mut self.ordering;
                self.transfer.on_snapshot_outcome(outcome, ordering, turn);
            }
            Input::Archive(answer) => self.transfer.on_archive(answer, &mut self.ordering, turn),
            // [`Replica::step`] has taken it.
            Input::Epoch(_) | Input::Limits(_) => {}
            Input::Journal(state) => self.on_journal(state, turn),
            Input::Clock(clock) => self.ordering.on_clock(clock, turn.now, turn.member),
            Input::Wake(at) => self.ordering.agreed_time.own_wake = at,
            Input::Ahead(node) => self.succession.on_ahead(node),
            Input::Slept => self.regency_change.lease.on_sleep(turn.now),
            Input::HandOver(successor) => {
                let ordering = &self.ordering;
                self.regency_change.ask_hand_over(successor, ordering, turn);
            }
            Input::Tick => self.on_tick(turn),
        }
    }

    fn on_executed(
        &mut self,
        decree: Decree,
        replies: &Replies,
        (results, imaged): (Digest, bool),
        turn: &mut Turn<'_>,
    ) {
        if self.ordering.execution.diverged.is_some() {
            // The decree was delivered before the divergence was known. Its results are wrong.
            return;
        }
        let configuration = &turn.member.configuration;
        if imaged && decree == configuration.base() {
            return self
                .transfer
                .snapshots
                .on_base_imaged(results, configuration);
        }
        self.regency_change.on_replies(replies);
        self.forwarding.on_executed(replies);
        if let Some((client, _)) = replies.groups().next()
            && let Some(number) = self.round_trips.ping_client(turn.now)
        {
            turn.fx.send(To::Client(client), &Message::Ping { number });
        }
        if let Some(checkpoint) = self.ordering.on_executed(decree, replies, results, turn)
            && imaged
        {
            self.transfer.snapshots.on_imaging(&checkpoint);
        }
    }

    /// The journal changed its state. If it works again, everything that waited for it is recorded.
    fn on_journal(&mut self, state: JournalState, turn: &mut Turn<'_>) {
        if turn.outbox.on_journal(state) {
            self.promise_again(turn);
        }
    }

    /// Records what waited while the node could promise nothing.
    fn promise_again(&mut self, turn: &mut Turn<'_>) {
        let ordering = &mut self.ordering;
        ordering.record_learned(turn);
        ordering.checkpoints.resume(turn);
        self.transfer.snapshots.resume(turn);
        self.regency_change.resume(ordering, turn);
        if self.regency_change.is_leading() {
            ordering.vote_for_proposals(turn);
        }
        turn.agenda.lead = true;
        turn.agenda.adopt_plan = true;
        turn.agenda.follow_votes = true;
        turn.agenda.learn = true;
    }
}

impl Machine for Replica {
    fn __replica(&self) -> Option<&dyn std::any::Any> {
        Some(self)
    }

    fn step(&mut self, now: Time, input: Input<'_>, fx: &mut dyn Effects) {
        // The first turn of a restarted node signs checkpoints, which name the end.
        if let Input::Epoch(decision) = &input {
            return self.decide_epoch(decision.clone());
        }
        if let Input::Limits(limits) = &input {
            return self.member.tuning.set(*limits);
        }
        self.take_turn(now, fx, |protocols, turn| protocols.on_input(input, turn));
    }

    fn deadline(&self) -> Option<Time> {
        let (protocols, t0) = (&self.protocols, self.member.t0());
        let suspicion = protocols.regency_change.suspicion.as_ref();
        let patience = suspicion.map(|suspicion| suspicion.pacemaker.timeout() / 2);
        [
            protocols.ordering.deadline(),
            protocols
                .regency_change
                .deadline(protocols.ordering.regency),
            patience.and_then(|patience| protocols.auth.deadline(patience)),
            protocols.succession.deadline(),
            protocols.transfer.deadline(t0),
            protocols.reads.deadline(),
            protocols.wake_at,
            protocols.gate.deadline(),
            protocols
                .restart
                .deadline()
                .filter(|_| self.outbox.is_writable()),
            protocols.restart.inquiry_deadline(t0),
        ]
        .into_iter()
        .fold(Some(protocols.status_at), earlier)
    }
}
