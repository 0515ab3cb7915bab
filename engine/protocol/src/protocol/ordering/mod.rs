//! The steady state: from a client's bundle to a decided, executed and certified decree.
//!
//! ```text
//!  bundle ────► proposer ──(Proposal stored)──► Propose ────────────► acceptors, learners     proposing
//!  Propose ───► acceptor ──(Vote stored)──────► Accepted ───────────► learners                voting
//!  Accepted ──► learner ───────────────────────► the host executes                            learning
//!  executed ──► Replies; at each multiple of K ─(stored)─► Checkpoint ► all                   checkpointing
//! ```
//!
//! The common case takes two steps: `Propose`, `Accepted`. A node's own roles take what it sends
//! too.

pub mod acceptor;
mod ack_progress;
pub mod acks;
mod agreed_time;
pub mod checkpoint;
mod checkpointing;
mod clocks;
mod execution_pace;
mod few_replies;
#[cfg(test)]
mod grant_tests;
mod grants;
mod idle_laggards;
pub mod learner;
mod learning;
pub mod log;
#[cfg(test)]
mod plan_tests;
pub mod proposer;
mod proposing;
pub(crate) mod reply_routes;
pub mod rules;
mod shares;
mod spacing;
pub mod tentative;
mod vote_chain;
mod voting;
mod vouching;
mod waiting_bundles;
pub(super) mod witness;

use std::collections::BTreeMap;

use twostep_net::pool::__private::window_bytes;

pub(crate) use self::checkpointing::Checkpointing;
pub(crate) use self::learning::Execution;

use self::acceptor::Acceptor;
use self::ack_progress::AckProgress;
use self::acks::Acks;
use self::agreed_time::AgreedTime;
use self::learner::Learner;
use self::log::Log;
use self::proposer::Proposer;
use self::rules::Rules;
use self::spacing::Spacing;
use self::witness::Witness;
use crate::message::batch::Batch;
use crate::message::{Message, SeenVotes, Status};
use crate::protocol::member::Member;
use crate::protocol::turn::Turn;
use crate::protocol::vote::ReceivedProposal;
use crate::protocol::window::Window;
use crate::types::{Decree, Digest, NodeId, NodeSet, Regency, Time, Timestamp, Value, earlier};

#[doc(hidden)]
pub use crate::protocol::window;

#[doc(hidden)]
pub use crate::protocol::vote;

/// What a node knows of the promises that it made (protocol.md section 5.5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskHistory {
    /// It never lost its disk: its journal has everything since the first start.
    Fresh,
    /// It does not know what it promised. It only learns, until the others have told it enough
    /// ([`super::lost_disk`]).
    LostDisk,
    /// It had lost its disk, and now knows enough to keep any promise that it may have made.
    Rejoined,
}

/// The bytes of the bundles in some decrees that are not small, and in the largest of them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LearnedBytes {
    pub total: u64,
    pub largest: u64,
}

impl LearnedBytes {
    /// A leader with a backlog fills its decrees, so a smaller one is no sign of full links.
    const SMALL: usize = 1 << 10;

    fn add(&mut self, bytes: usize) {
        if bytes < Self::SMALL {
            return;
        }
        self.total += bytes as u64;
        self.largest = self.largest.max(bytes as u64);
    }
}

pub(crate) struct Ordering {
    pub rules: Box<dyn Rules + Send>,
    pub disk_history: DiskHistory,
    /// Whether the node counts as one that lost its disk because its journal is an old copy.
    pub went_back: bool,
    pub regency: Regency,
    /// The newest regency of which the journal says that this node leads it.
    pub led: Option<Regency>,
    pub proposer: Option<Proposer>,
    pub acceptor: Option<Acceptor>,
    /// Mode `lean`: verified bodies that no role holds yet. The next leader change needs them
    /// again.
    verified: BTreeMap<(Decree, Value), Batch>,
    senders: vouching::Senders,
    /// Proposals that came before the plan of their regency.
    early: Window<Option<ReceivedProposal>>,
    pub learner: Option<Learner>,
    /// What this learner saw of the votes of others.
    pub witness: Witness,
    /// Whether the node has restarted, and asks the learners what they saw of its votes.
    pub restarted: bool,
    pub execution: Execution,
    tentative: tentative::TentativeProgress,
    vote_chain: vote_chain::VoteChain,
    pub routes: reply_routes::ReplyRoutes,
    retrying: few_replies::Retrying,
    /// Whether pings have shown that the other nodes are on a LAN.
    pub is_near: bool,
    /// The nodes to which a message costs more than its delay. Empty unless they make a quorum.
    pub adjacent: NodeSet,
    /// Whoever judges the leader takes them.
    pub learned_bytes: LearnedBytes,
    /// The largest body or shard that the leader has sent since then.
    pub proposed_bytes: usize,
    /// Those of the proposal that is being checked. The memory is reused.
    bundle_digests: Vec<Digest>,
    pub acks: Acks,
    ack_progress: AckProgress,
    pub agreed_time: AgreedTime,
    pub checkpoints: Checkpointing,
}

impl Ordering {
    /// The learner. The other roles begin when the node [takes part](Ordering::take_part).
    pub fn new(
        rules: Box<dyn Rules + Send>,
        disk_history: DiskHistory,
        member: &Member,
    ) -> Ordering {
        let (configuration, tuning) = (&member.configuration, &member.tuning);
        let learner = member.roles.learner.then(|| {
            let quorums = (rules.learn(member.quorums()), member.quorums().pull);
            let log = Log::new(tuning.log_decrees_max, tuning.log_bytes_max);
            let nodes = configuration.members().len();
            let mut learner = Learner::new(&member.scope, member.window(), nodes, quorums, log);
            if let Some(origin) = configuration.origin() {
                learner.resume(origin.decree, origin.chain);
            }
            learner
        });
        let base = configuration.base();
        Ordering {
            rules,
            disk_history,
            went_back: false,
            regency: Regency(0),
            led: None,
            proposer: None,
            acceptor: None,
            verified: BTreeMap::new(),
            senders: BTreeMap::new(),
            early: Window::empty(base, member.window()),
            learner,
            witness: Witness::new(configuration.members().len()),
            restarted: false,
            execution: Execution::new(base),
            tentative: tentative::TentativeProgress::default(),
            vote_chain: vote_chain::VoteChain::new(configuration),
            retrying: few_replies::Retrying::default(),
            routes: reply_routes::ReplyRoutes::default(),
            is_near: false,
            adjacent: NodeSet::EMPTY,
            learned_bytes: LearnedBytes::default(),
            proposed_bytes: 0,
            bundle_digests: Vec::new(),
            acks: Acks::new(member.learners(), base),
            ack_progress: AckProgress::default(),
            agreed_time: AgreedTime::new(configuration),
            checkpoints: Checkpointing::new(configuration),
        }
    }

    /// Takes up the roles of acceptor and proposer, from which a node without its disk abstains.
    pub fn take_part(&mut self, member: &Member) {
        let (low, end) = (self.checkpoints.low, self.checkpoints.ending().end);
        if member.roles.proposer {
            let nodes = member.configuration.members().len();
            let mut proposer = Proposer::among(nodes, member.window(), member.interval());
            proposer.spacing = Spacing::new(window_bytes(&member.pool), member.window());
            proposer.advance(low, end);
            self.proposer = Some(proposer);
        }
        if member.roles.acceptor {
            let mut acceptor = Acceptor::new(member.window());
            acceptor.advance(low, end);
            self.acceptor = Some(acceptor);
        }
    }

    /// The node has lost its disk: it abstains from both roles from now on.
    pub fn abstain(&mut self) {
        self.disk_history = DiskHistory::LostDisk;
        (self.proposer, self.acceptor, self.led) = (None, None, None);
    }

    /// Up to where this node has voted, as far as it knows.
    pub fn own_votes(&self) -> SeenVotes {
        let low = self.checkpoints.low;
        let Some(acceptor) = &self.acceptor else {
            return SeenVotes {
                regency: self.regency,
                decree: low,
            };
        };
        SeenVotes {
            regency: acceptor.promised(),
            decree: acceptor.highest().max(low),
        }
    }

    /// The present leader has proposed this decree, and this node has voted for it.
    pub fn highest_vote_in_regency(&self) -> Decree {
        let acceptor = self.acceptor.as_ref();
        let highest = acceptor.and_then(|acceptor| acceptor.highest_in(self.regency));
        highest.unwrap_or_default()
    }

    pub fn learned(&self) -> Decree {
        self.learner.as_ref().map_or(Decree::NONE, Learner::learned)
    }

    /// The latest time of all batches that this node learned.
    pub fn time(&self) -> Timestamp {
        let learner = self.learner.as_ref();
        learner.map_or(Timestamp::NONE, |learner| learner.time)
    }

    /// What f+1 learners acknowledged. One of them is correct and has it.
    pub fn progress(&self, member: &Member) -> Decree {
        self.acks.reached_by(member.quorums().progress)
    }

    /// How far a session table that this node asks has executed.
    pub(crate) fn executed_or_progress(&self, member: &Member) -> Decree {
        if self.answers_questions() {
            self.execution.executed
        } else {
            self.progress(member)
        }
    }

    /// As the leader: no decree above this one is decided in its regency or below.
    pub fn highest_proposed(&self) -> Decree {
        let proposed = self.proposer.as_ref().map(Proposer::proposed);
        let certified = self.checkpoints.certified.newest();
        let certified = certified.map_or(Decree::NONE, |newest| newest.decree);
        proposed.unwrap_or_default().max(certified)
    }

    pub fn answers_questions(&self) -> bool {
        self.learner.is_some() && self.execution.diverged.is_none()
    }

    /// A body, if any role of this node holds it.
    pub fn body(&self, decree: Decree, value: Value) -> Option<&Batch> {
        let learned = || self.learner.as_ref()?.body(decree, value);
        let voted = || self.acceptor.as_ref()?.body(decree, value);
        let proposed = || self.proposer.as_ref()?.body(decree, value);
        let verified = || self.verified.get(&(decree, value));
        learned().or_else(voted).or_else(proposed).or_else(verified)
    }

    /// Mode `lean`: keeps a body until its decree is certified, so that a leader change does not
    /// verify it again. Keeps two windows of them at most.
    pub fn keep_verified(&mut self, decree: Decree, batch: &Batch, member: &Member) {
        let room = self.verified.len() as u64 <= 2 * member.window();
        if member.is_lean() && room && self.body(decree, batch.value()).is_none() {
            self.verified.insert((decree, batch.value()), batch.clone());
        }
    }

    pub fn advance(&mut self, low: Decree) {
        // The certificate of the window says where the epoch ends.
        let end = self.checkpoints.ending().end;
        self.early.advance(low);
        self.early.cut(end);
        self.verified.retain(|(decree, _), _| *decree > low);
        self.senders.retain(|(decree, _), _| *decree > low);
        if let Some(acceptor) = &mut self.acceptor {
            acceptor.advance(low, end);
        }
        if let Some(proposer) = &mut self.proposer {
            proposer.advance(low, end);
        }
    }

    pub fn status(&self, member: &Member, now: Time, journal_stuck: bool) -> Status {
        Status {
            regency: self.regency,
            plan_held: self.acceptor.as_ref().is_none_or(Acceptor::plan_held),
            abstaining: self.disk_history == DiskHistory::LostDisk,
            went_back: self.went_back,
            restarted: self.restarted,
            voted: self.own_votes().decree,
            journal_stuck,
            diverged: self.execution.diverged.is_some(),
            low: self.checkpoints.low,
            learned: self.acknowledged(),
            changes: member.verifier.directory().changes(),
            time: self.time(),
            clock: self.agreed_time.clocks.own(now),
            wake: self.agreed_time.own_wake.unwrap_or(Timestamp::NONE),
        }
    }

    /// Sends this node's status to one that is ahead or behind, at most four times per interval.
    pub fn answer_with_status(&self, node: NodeId, turn: &mut Turn<'_>) {
        if turn.may_answer(node) {
            let status = self.status(turn.member, turn.now, turn.is_in_trouble());
            turn.send_to(node, &Message::Status(status));
        }
    }

    pub fn on_ack(&mut self, from: NodeId, learned: Decree, time: Timestamp, now: Time) {
        self.acks.take(from, learned);
        self.agreed_time.on_ack(from, learned, time, now);
    }

    /// A node, perhaps this one, sent its status.
    pub fn on_status(&mut self, from: NodeId, status: &Status, now: Time, member: &Member) {
        self.acks.take_status(from, status.learned);
        let agreed_time = &mut self.agreed_time;
        agreed_time.on_status(from, status, now, (member, &*self.rules));
    }

    /// The wall clock shows another time than this node expects.
    pub fn on_clock(&mut self, clock: Timestamp, now: Time, member: &Member) {
        let voted = self.reported_time(member);
        let clocks = &mut self.agreed_time.clocks;
        clocks.set(clock, now, member, &*self.rules);
        if let Some(voted) = voted {
            clocks.keep_vote(voted, now);
        }
    }

    /// Mode `lean`: the time that a new leader must accept before it counts the report of this
    /// node.
    pub fn reported_time(&self, member: &Member) -> Option<Timestamp> {
        let acceptor = self.acceptor.as_ref().filter(|_| member.is_lean());
        acceptor?.latest_time()
    }

    /// Whether this acceptor does not vote for a batch yet, because its time is too far ahead, or because
    /// it needs a later protocol version.
    fn is_early(&self, decree: Decree, batch: &Batch, turn: &Turn<'_>) -> bool {
        let model = turn.member.configuration.model();
        let acceptor = self.acceptor.as_ref();
        let bound = acceptor.is_some_and(|acceptor| acceptor.is_bound(decree));
        let early = self.agreed_time.is_early(batch, turn.now);
        early && self.rules.looks_at_clock(model, bound) || !self.agreed_time.is_readable(batch)
    }

    pub fn deadline(&self) -> Option<Time> {
        let deadlines = [
            self.proposer.as_ref().and_then(Proposer::deadline),
            self.acceptor.as_ref().and_then(Acceptor::deadline),
            self.checkpoints.deadline(),
            self.ack_progress.due,
        ];
        deadlines.into_iter().fold(None, earlier)
    }
}
