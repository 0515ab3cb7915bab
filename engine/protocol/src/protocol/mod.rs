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
use self::outbox::{Outbox, PendingSend};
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
use crate::machine::{
    Effects, Event, Input, JournalState, Machine, Record, Replies, Retransmission, To,
};
use crate::marks::mark_if;
use crate::message::batch::Bundle;
use crate::message::{EpochDecision, Message};
use crate::types::{Decree, Digest, NodeId, NodeSet, Party, RecordSeq, Time, earlier};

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

    /// Does what handlers marked, always the first item that is marked, until none is.
    fn work_off_agenda(&mut self, turn: &mut Turn<'_>) {
        let take = std::mem::take::<bool>;
        loop {
            if let Some(send) = turn.outbox.release() {
                self.send(send, turn);
            } else if take(&mut turn.agenda.entered) {
                self.auth.on_regency(turn);
                self.gate.on_regency(self.ordering.regency);
            } else if take(&mut turn.agenda.suspect) {
                self.regency_change.suspect(&mut self.ordering, turn);
            } else if take(&mut turn.agenda.follow_votes) {
                self.regency_change.follow_votes(&mut self.ordering, turn);
            } else if take(&mut turn.agenda.adopt_plan) {
                self.regency_change.adopt_plan(&mut self.ordering, turn);
            } else if take(&mut turn.agenda.replay_early) {
                self.ordering.replay_early(&mut self.auth, turn);
            } else if take(&mut turn.agenda.lead) {
                self.regency_change.lead_if_ready(&mut self.ordering, turn);
            } else if take(&mut turn.agenda.learn) {
                if !self.transfer.snapshots.is_installing() {
                    self.ordering.learn(turn);
                    self.ordering.execute_tentatively(turn);
                }
                self.reads.release(&self.ordering, turn);
                self.transfer.after_learning(&mut self.ordering, turn);
            } else if take(&mut turn.agenda.propose) {
                self.propose(turn);
            } else {
                return;
            }
        }
    }

    /// Sends what waited for the journal. The roles of this node get it as well.
    fn send(&mut self, send: PendingSend, turn: &mut Turn<'_>) {
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        match send {
            PendingSend::Propose(proposal) => {
                let quorums = turn.member.quorums();
                let done = ordering.acks.held_by(quorums.ack);
                // The leader does not repeat what enough learners acknowledged: the others pull it. With 2f+1
                // learners a pull may bring nothing. In mode `lean` acceptors get it below, without
                // the body.
                let done = if quorums.pulls_suffice() || turn.member.is_lean() {
                    done
                } else {
                    mark_if(
                        "acknowledged decree proposed again for few learners",
                        || {
                            let proposer = ordering.proposer.as_ref();
                            proposer.is_some_and(|one| {
                                !one.is_needed(proposal.decree, done)
                                    && one.is_needed(proposal.decree, Decree::NONE)
                            })
                        },
                    );
                    Decree::NONE
                };
                let proposer = ordering.proposer.as_ref();
                if proposer.is_none_or(|one| one.is_needed(proposal.decree, done)) {
                    self.send_proposal(&proposal, turn);
                } else if turn.member.is_lean() {
                    // Acceptors need all that is bound before they vote for anything. Most hold the body.
                    turn.send(turn.member.acceptors(), &proposal.without_body());
                }
                self.ordering.on_proposal_sent(proposal, turn);
            }
            PendingSend::Accepted(vote) => ordering.send_vote(vote, turn),
            PendingSend::Checkpoint(signed) => ordering.send_checkpoint(signed, turn),
            PendingSend::Snapshot(signed) => self.transfer.snapshots.send(signed, ordering, turn),
            PendingSend::RegencyVote(vote) => change.send_vote(vote, turn),
            PendingSend::Report(report) => change.send_report(report, ordering, turn),
            PendingSend::NewRegency(shown, plan) => {
                change.send_new_regency(shown, plan, ordering, turn);
            }
            PendingSend::Low(certificate) => {
                let decree = certificate.decree;
                if ordering.checkpoints.advance(certificate) {
                    ordering.advance(decree);
                    self.auth.advance(decree);
                    self.dispersal.advance(decree);
                    turn.observe(Event::Low { decree });
                    turn.agenda.lead = true;
                    turn.agenda.adopt_plan = true;
                }
            }
        }
    }

    fn on_tick(&mut self, turn: &mut Turn<'_>) {
        self.check_submitted(turn);
        let ordering = &mut self.ordering;
        let port = self.gate_port.get_mut();
        self.gate
            .on_tick(port, ordering, &mut self.regency_change, turn);
        while let Some((relayer, bundle)) = self.gate.take_released() {
            if let Err(why) = self.take_relayed(relayer, bundle, turn) {
                turn.refuse(relayer, why);
            }
        }
        let ordering = &mut self.ordering;
        let steps_back = turn.outbox.trouble_begins(turn.now, turn.member.interval());
        let leads = turn.member.leads(ordering.regency) && !turn.member.crash_only();
        turn.agenda.suspect |= steps_back && leads;
        // It may have granted a lease before it lost its disk.
        let bound = self.regency_change.lease.is_bound(turn.now);
        if self.restart.recovers(ordering, turn) && !bound {
            self.rejoin(turn);
        }
        self.end_inquiry(turn);
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        let leader = turn.member.configuration.leader(ordering.regency);
        change.watch_leader(
            ordering,
            &mut self.auth,
            self.round_trips.recent(leader),
            self.restart.lacks_filler(ordering, turn),
            self.gate.fill_time(turn.now),
            turn,
        );
        change.renew_lease(ordering.regency, turn);
        turn.agenda.adopt_plan |= change.endorsements.deadline().is_some();
        // What follows is for the regency that the node is in after a suspicion.
        self.work_off_agenda(turn);
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        change.review_waiting(ordering, turn);
        change.ask_learners(ordering, turn);
        change.retransmit_waiting(ordering.regency, turn);
        change.ask_for_retries(turn);
        change.retransmit_vote(ordering.regency, turn);
        change.retransmit_gather(ordering, turn);
        change.hand_over(ordering, turn);
        self.propose(turn);
        let ordering = &mut self.ordering;
        ordering.acknowledge(turn);
        let leaving = |bytes| self.regency_change.leaving_time(bytes, turn);
        for (proposal, receivers) in ordering.overdue_proposals(leaving, turn) {
            if !turn.repeat_proposal(receivers, &proposal).is_empty() {
                turn.retransmitted(Retransmission::Propose);
            }
        }
        ordering.retransmit_votes(turn);
        ordering.checkpoints.retransmit(turn);
        self.transfer.snapshots.retransmit(turn);
        self.transfer.pull_if_due(ordering, turn);
        self.transfer.snapshots.continue_transfer(ordering, turn);
        self.transfer.hold_log(ordering, turn);
        self.transfer.refetch(ordering, turn);
        self.transfer.fetch_bodies(ordering, turn);
        if self.status_at <= turn.now {
            self.send_status(turn);
            // A node that begins to lead must not begin with the shortest pause.
            self.restart.time_fills(&self.ordering, turn);
        }
        self.regency_change.observe_timeout(turn);
        self.succession.on_tick(&self.ordering, turn);
        let change = &self.regency_change;
        self.reads.end_turn(&self.ordering, change, turn);
    }

    /// As leader: proposes what waits, or fills an idle order for nodes that want to rejoin.
    fn propose(&mut self, turn: &mut Turn<'_>) {
        self.ordering.free_shares(turn);
        self.ordering.execution.observe_pace(turn);
        if !self.regency_change.is_leading() || turn.is_in_trouble() {
            if let Some(proposer) = &mut self.ordering.proposer {
                proposer.rest();
            }
            self.wake_at = None;
            return;
        }
        self.regency_change.order_waiting(&mut self.ordering, turn);
        self.ordering.propose_next(turn);
        let change = &self.regency_change;
        let handing = change.fill_before_hand_over(self.ordering.regency, turn.member);
        let rejoining = self.restart.fill_up_to(&self.ordering, turn);
        // Calls and lookups would wait behind all NOOPs that are not executed yet.
        let rejoining = rejoining.filter(|_| !self.ordering.execution.pace.has_backlog(turn.now));
        let lagging = self.ordering.fill_for_laggards(turn);
        let goal = self.ordering.goal(turn.member);
        let dated = self.ordering.fill_for_time(turn);
        let open = self.regency_change.fill_for_open_votes();
        let asked = rejoining.max(lagging).max(open);
        let asked = self.gate.pace_fill(asked, &self.ordering, turn.now);
        let wanted = [asked, handing, goal, dated, self.gate.snapshot_goal];
        if let Some(up_to) = wanted.into_iter().flatten().max() {
            self.ordering.fill(up_to, turn);
        }
        self.wake_at = earlier(
            self.ordering.agreed_time.deadline(),
            self.gate.fill_deadline(),
        );
    }

    /// Sends the status to all others, and measures how far away they are: at each interval, and four
    /// times as often until all of them have sent theirs.
    fn send_status(&mut self, turn: &mut Turn<'_>) {
        let (ordering, now) = (&mut self.ordering, turn.now);
        if ordering.learner.is_some() {
            let progress = ordering.progress(turn.member);
            let executed = ordering.execution.executed;
            let receives = self.transfer.snapshots.transfer().is_some();
            let has_state = ordering.execution.diverged.is_none() && !receives;
            self.lag.sample(executed, progress, has_state, now);
        }
        let status = ordering.status(turn.member, now, turn.is_in_trouble());
        ordering.on_status(turn.member.me, &status, now, turn.member);
        self.regency_change.forget_early_retries(ordering, turn);
        // With 2f+1 learners, a leader that lacks a decree helps itself as well.
        let progress = ordering.progress(turn.member);
        turn.peers.on_status(turn.member.me, status, progress, now);
        self.transfer.snapshots.drop_old(ordering, turn);
        turn.send(turn.member.others(), &Message::Status(status));
        ordering.repeat_for_laggards(turn);
        self.regency_change.watch_open_votes(ordering, turn);
        turn.agenda.propose = true;
        let number = self.round_trips.ping(turn.now);
        turn.send(turn.member.others(), &Message::Ping { number });
        if turn.outbox.is_writable()
            && let Some(seen) = self.ordering.witness.take_changes()
        {
            turn.store(&Record::SeenVotes(seen));
        }
        let starting = !turn.peers.is_complete();
        let every = turn.member.interval() / if starting { 4 } else { 1 };
        self.status_at = turn.now + every;
    }

    /// Tells a client who leads and how far the order is, and a node also what this one asks.
    fn tell_status(&self, party: Party, turn: &mut Turn<'_>) {
        let (now, stuck) = (turn.now, turn.is_in_trouble());
        let status = Message::Status(self.ordering.status(turn.member, now, stuck));
        match party {
            Party::Client(client) => turn.fx.send(To::Client(client), &status),
            Party::Node(node) => turn.send_to(node, &status),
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
