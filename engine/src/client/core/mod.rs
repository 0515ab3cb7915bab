//! The rules of the client (protocol.md sections 5.1, 5.2).
//!
//! | event | the client |
//! |---|---|
//! | flush | puts new calls into bundles with one proof each, and sends them to the leader, as the pacer allows (`timing/pacer.rs`) |
//! | replies of a learner to a decree, or their digest | ends the calls once f+1 learners agree |
//! | votes with replies, before a decree is decided | ends the calls once n − f acceptors agree (`tentative.rs`) |
//! | reply of a learner to a retry | ends the call once f+1 learners agree |
//! | regency in a reply | believes in the newest regency that f+1 replicas have reached, and in its leader |
//! | `Status` of a node | believes in the newest decree that f+1 replicas have reached, and names it in its Opens |
//! | an Open is refused as too old | opens the session again with the newest decree |
//! | `Busy` of the leader | holds new calls and retries back, for at most one time-out |
//! | `Busy` because a bundle is too early | asks all nodes, and goes by their clocks if f+1 say the same (`dates.rs`) |
//! | `Grant` of the leader | has at most this much in flight |
//! | `WantSignature` for a bundle sent with tags | sends the signature. If the leader asks, it signs all bundles until the leader changes, and retransmits what it had sent with tags |
//! | time-out of a call | retransmits it, *signed*, to all proposers and learners, at growing intervals |
//! | a large call, reply or retry may still wait on the links | holds retries back until receipts show otherwise (`holding.rs`) |
//! | no link to the leader | signs new bundles, and sends them through another proposer |
//! | a slow call | retries some calls early, so that the nodes judge the leader (`hurry.rs`) |
//! | the link to the leader ends | retransmits all calls at once |
//! | deadline of a call | ends it as `Unknown`. One that waits for room ends as `Busy` once its answer would be too late |
//!
//! This file has sessions, calls and flushes. `sending.rs` sends new calls, and `answers.rs` handles messages; `retries.rs` has
//! retries and ends without an answer, `epochs.rs` follows the cluster into its next epoch, `reading.rs` has
//! reads without an order.
//!
//! *Cost per call* in steady state: its bytes are copied into the session and into the bundle, and
//! its reply is read once. There is no allocation, hash or signature per call.

mod answers;
mod claiming;
mod epochs;
mod holding;
mod hurrying;
mod reading;
mod retries;
mod sending;
mod sessionless;
mod tentative;
mod turns;
mod withdrawing;

use std::collections::BTreeMap;
use std::time::Duration;

use twostep_crypto::Scope;
use twostep_protocol::__private::Pacer;

use self::claiming::DueClaims;
use self::reading::Reads;
use self::tentative::TentativeAnswers;
use self::turns::Turns;
use super::belief::Belief;
use super::dates::Dates;
use super::hurry::Hurry;
use super::late_replies::LateReplies;
use super::matching::Matching;
use super::receipts::Receipts;
use super::sender::{Sender, fits_with_annex};
use super::session::{Session, State};
use super::setup::{ClientSetup, ClientTuning};
use super::{CallRefused, ClientEffects, SessionHandle};
use crate::message::batch::{Request, RequestKind, request_bytes};
use crate::message::wire::Bounds;
use crate::timing::round_trip::RetryTime;
use crate::types::{
    ClientId, Decree, NodeId, NodeSet, Regency, Seq, SessionId, Time, Timestamp, earlier,
};

/// How many messages of the largest size the client keeps for each learner until others agree.
const KEPT_MESSAGES: usize = 4;

/// The counters of a client since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientCounters {
    /// Bundles sent for the first time.
    pub bundles: u64,
    /// Bundles retransmitted.
    pub retries: u64,
    /// `Busy` messages of the leader.
    pub busy: u64,
    /// Replies to calls that had ended.
    pub late: u64,
    /// Replies of nodes that are not learners, replies that do not fit a sent call, and requests to
    /// sign a bundle that the client did not send lately.
    pub refused: u64,
    /// Signatures that nodes asked for.
    pub signed: u64,
    /// Malformed messages, and messages that are not for clients.
    pub malformed: u64,
}

/// A call: the index of its session, and its place there.
#[derive(Clone, Copy)]
struct CallPlace {
    session: u32,
    place: usize,
}

/// One client identity with its sessions. See the module's table.
///
/// The host reports links with [`link_up`](ClientCore::link_up), opens sessions, makes calls, and
/// passes messages on. It calls [`flush`](ClientCore::flush) at the end of each turn and at the
/// [`deadline`](ClientCore::deadline).
#[derive(Debug)]
pub struct ClientCore {
    client: ClientId,
    scope: Scope,
    sender: Sender,
    tuning: ClientTuning,
    request_bytes_max: usize,
    reply_bytes_max: usize,
    learners: NodeSet,
    proposers: NodeSet,
    /// All proposers and learners. They get the retries.
    contacts: NodeSet,
    /// The contacts, and the further acceptors that fresh reads need.
    needed_links: NodeSet,
    reply_quorum: usize,
    /// The regency, and so the leader.
    belief: Belief<Regency>,
    /// The newest decree. Opens name it.
    newest: Belief<Decree>,
    dates: Dates,
    links: NodeSet,
    /// How many proposers have failed to forward bundles, and the first bundle that the present one got.
    forwarder: (usize, u64),
    nonces: u64,
    sessions: Vec<Session>,
    free: Vec<u32>,
    by_id: BTreeMap<SessionId, u32>,
    by_nonce: BTreeMap<Seq, u32>,
    /// The session of the last reply. The next reply is often for the same session.
    last: (SessionId, u32),
    /// Sessions with calls that were never sent.
    fresh: Turns,
    /// Requests to close sessions, for the next flush.
    closing: Vec<Request<'static>>,
    /// When it last closed sessions because the quota is full.
    withdrawn_at: Time,
    claims: DueClaims,
    unresolved: usize,
    /// The earliest time at which a call is due or reaches its deadline.
    sweep_at: Option<Time>,
    pacer: Pacer,
    /// About how many bytes the calls in `fresh` have.
    fresh_bytes: usize,
    /// When they may leave at the latest. None if they wait for an answer.
    room_at: Option<Time>,
    /// When the leader alone got a bundle last.
    tried_at: Time,
    /// The number of the next bundle, and of the newest one with a call that has ended.
    next_bundle: u64,
    ended_bundle: u64,
    /// Whether overdue calls are unsent because the congestion window is full.
    is_window_blocked: bool,
    /// The session with which the next sweep begins. Sessions take turns while room is short.
    first_swept: usize,
    /// When the last call was answered. None if the leader has changed since then.
    answered_at: Option<Time>,
    /// The bundle whose time was measured last, and its decree.
    measured: (u64, Decree),
    /// Whether this leader has served a call that only it got.
    is_served: bool,
    matching: Matching,
    late_replies: LateReplies,
    tentative: TentativeAnswers,
    /// Whether learners have answered tentatively, in any epoch.
    counts_votes: bool,
    reads: Reads,
    retry_time: RetryTime,
    hurry: Hurry,
    receipts: Receipts,
    /// Whether the last sweep held a retry back.
    awaits_receipts: bool,
    counters: ClientCounters,
    /// Of all executed calls: their number, and their time from the first copy to the answer.
    pub(crate) flights: (u64, Duration),
}

impl ClientCore {
    /// Makes a client without links and sessions.
    pub fn new(setup: ClientSetup) -> ClientCore {
        let ClientSetup {
            configuration,
            identity,
            keys,
            mut tuning,
            seed,
        } = setup;
        tuning.window = tuning.window.clamp(1, 64);
        let client = identity.public().client_id();
        let limits = *configuration.limits();
        let quorums = *configuration.quorums();
        let proposers: NodeSet = configuration.proposers().iter().copied().collect();
        let contacts = proposers.union(configuration.learners());
        let (nodes, classes) = (
            configuration.members().len(),
            [configuration.learners(), proposers],
        );
        ClientCore {
            client,
            scope: configuration.scope(),
            tuning,
            request_bytes_max: limits.request_bytes_max as usize,
            reply_bytes_max: limits.reply_bytes_max as usize,
            learners: configuration.learners(),
            proposers,
            contacts,
            needed_links: reading::with_frontier_sources(contacts, &configuration),
            reply_quorum: quorums.reply,
            belief: Belief::new(nodes, classes, quorums.reply),
            newest: Belief::new(nodes, classes, quorums.reply),
            dates: Dates::new(&configuration, classes, tuning.retry_max),
            links: NodeSet::EMPTY,
            forwarder: (0, 0),
            nonces: seed,
            sessions: Vec::new(),
            free: Vec::new(),
            by_id: BTreeMap::new(),
            by_nonce: BTreeMap::new(),
            last: (SessionId::NONE, 0),
            fresh: Turns::default(),
            closing: Vec::new(),
            withdrawn_at: Time(0),
            claims: DueClaims::default(),
            unresolved: 0,
            sweep_at: None,
            pacer: Pacer::of_client(nodes),
            fresh_bytes: 0,
            room_at: None,
            next_bundle: 1,
            ended_bundle: 0,
            is_window_blocked: false,
            tried_at: Time(0),
            first_swept: 0,
            answered_at: None,
            measured: (0, Decree::NONE),
            is_served: false,
            late_replies: LateReplies::default(),
            matching: Matching::new(
                configuration.learners(),
                quorums.reply,
                KEPT_MESSAGES * Bounds::of(&configuration).replies_bytes_max(),
            ),
            tentative: TentativeAnswers::new(&configuration),
            counts_votes: false,
            reads: Reads::new(mix(seed), &tuning),
            retry_time: RetryTime::new(tuning.retry, tuning.retry, tuning.retry_max),
            hurry: Hurry::new(tuning.retry),
            receipts: Receipts::new(&configuration, &tuning),
            awaits_receipts: false,
            counters: ClientCounters::default(),
            flights: (0, Duration::ZERO),
            sender: Sender::new(configuration, identity, keys, client, &tuning),
        }
    }

    /// The id of this client.
    pub fn client(&self) -> ClientId {
        self.client
    }

    /// The regency that the client believes in.
    pub fn regency(&self) -> Regency {
        self.belief.get()
    }

    /// The leader of that regency.
    pub fn leader(&self) -> NodeId {
        self.sender.configuration.leader(self.belief.get())
    }

    /// The nodes with a link to this client.
    pub fn links(&self) -> NodeSet {
        self.links
    }

    /// The nodes that get its retries: all proposers and learners.
    pub fn contacts(&self) -> NodeSet {
        self.contacts
    }

    /// The nodes without which this client tolerates fewer faults.
    pub(crate) fn needed_links(&self) -> NodeSet {
        self.needed_links
    }

    /// Whether a call can commit: there are links to enough learners to answer, and to a correct
    /// proposer. The leader may be missing, because a correct proposer passes each retry on, and
    /// has the leader replaced if it does not order it.
    pub fn reachable(&self) -> bool {
        let linked = |class: NodeSet| class.minus(class.minus(self.links)).len();
        [self.learners, self.proposers]
            .into_iter()
            .all(|class| linked(class) >= self.reply_quorum)
    }

    pub(super) fn note_malformed(&mut self) {
        self.counters.malformed += 1;
    }

    /// The counters since the start.
    pub fn counters(&self) -> ClientCounters {
        self.counters
    }

    /// Calls, Opens and reads that have not ended.
    pub fn unresolved(&self) -> usize {
        self.unresolved + self.reads.len()
    }

    /// The number of calls that the session can take now. 0 unless it is open.
    pub fn room(&self, handle: SessionHandle) -> usize {
        match self.session(handle) {
            Some(session) if matches!(session.state, State::Open(_)) => session.room(),
            _ => 0,
        }
    }

    /// The host says what its wall clock shows: at the start, and when that clock jumps. Requests then run
    /// at no agreed time that is more than 2·D older than this clock (protocol.md section 11).
    pub fn set_clock(&mut self, clock: Timestamp, now: Time) {
        self.dates.set_clock(clock, now);
    }

    /// The host has a link to `node` now.
    pub fn link_up(&mut self, node: NodeId) {
        self.links.insert(node);
        self.claims.nodes.insert(node);
    }

    /// The host has lost its link to `node`. If new calls went there, the client sends its calls to
    /// all others at once.
    pub fn link_down(&mut self, node: NodeId, now: Time) {
        let was_first_hop = self.first_hop() == Some(node);
        self.links.remove(node);
        self.reads.on_link_down(node);
        self.dates.forget(node);
        if was_first_hop {
            self.retransmit_all(now);
        }
    }

    /// Starts to open a session. [`ClientEffects::opened`] reports the outcome.
    pub fn open_session(&mut self, token: u64, now: Time) -> Result<SessionHandle, CallRefused> {
        self.open_with_window(None, token, now)
    }

    /// The same with another window than that of the client's tuning.
    pub(super) fn open_with_window(
        &mut self,
        window: Option<usize>,
        token: u64,
        now: Time,
    ) -> Result<SessionHandle, CallRefused> {
        let index = match self.free.pop() {
            Some(index) => index,
            None if self.sessions.len() < self.tuning.sessions_max as usize => {
                self.sessions.push(Session::new(self.tuning.window));
                u32::try_from(self.sessions.len() - 1).expect("below sessions_max")
            }
            None => return Err(CallRefused::TooManySessions),
        };
        let nonce = self.nonce();
        self.by_nonce.insert(nonce, index);
        let session = &mut self.sessions[index as usize];
        session.set_window(window.unwrap_or(self.tuning.window));
        let place = session.begin(nonce);
        let handle = session.handle(index);
        self.begin_call(index, place, token, now);
        Ok(handle)
    }

    /// Makes a call. The next [`flush`](Self::flush) sends it, and [`ClientEffects::done`] reports
    /// its outcome.
    pub fn call(
        &mut self,
        handle: SessionHandle,
        operation: &[u8],
        token: u64,
        now: Time,
    ) -> Result<Seq, CallRefused> {
        self.call_with(
            handle,
            RequestKind::Operation,
            operation,
            token,
            now,
            Session::take_next,
        )
    }

    /// Lets the cluster order a question and answer it, for a [read](Self::read) that too few learners
    /// answered equally. It ends as a call does.
    pub fn ask(
        &mut self,
        handle: SessionHandle,
        question: &[u8],
        token: u64,
        now: Time,
    ) -> Result<Seq, CallRefused> {
        self.call_with(
            handle,
            RequestKind::Query,
            question,
            token,
            now,
            Session::take_next,
        )
    }

    /// Sends a request of an admin ([`AdminRequest`](crate::message::admin::AdminRequest)) like a call.
    pub fn administer(
        &mut self,
        handle: SessionHandle,
        request: &[u8],
        token: u64,
        now: Time,
    ) -> Result<Seq, CallRefused> {
        let take = Session::take_next;
        self.call_with(handle, RequestKind::Admin, request, token, now, take)
    }

    /// Sends an encoded [`Part`](crate::message::part::Part) of a large operation like a call.
    ///
    /// Send an append with a key only after the call before it in its session has committed.
    /// Learners recognise a late copy by the decree of that call.
    pub fn send_part(
        &mut self,
        handle: SessionHandle,
        part: &[u8],
        token: u64,
        now: Time,
    ) -> Result<Seq, CallRefused> {
        self.call_with(
            handle,
            RequestKind::Part,
            part,
            token,
            now,
            Session::take_next,
        )
    }

    /// Repeats one of the last 64 calls, which ended as unknown, under its old number. If it was
    /// executed, the stored reply comes back. With another operation the call may end as
    /// [`Rejection::SeqReused`](super::Rejection::SeqReused).
    pub fn call_again(
        &mut self,
        handle: SessionHandle,
        seq: Seq,
        operation: &[u8],
        token: u64,
        now: Time,
    ) -> Result<Seq, CallRefused> {
        let kind = RequestKind::Operation;
        self.call_with(handle, kind, operation, token, now, |session| {
            session.take_again(seq)
        })
    }

    /// Ends all calls of a session as `Unknown` or `NeverSent`, and forgets the session. The next
    /// [`flush`](Self::flush) asks the cluster to close it. If that request is lost, the learners
    /// drop the session by age.
    pub fn close_session(&mut self, handle: SessionHandle, fx: &mut dyn ClientEffects) {
        let Some(session) = self.session(handle) else {
            return;
        };
        let (request, calls) = (session.closing(), session.in_order(session.active));
        if self.closing.len() < self.tuning.sessions_max as usize {
            self.closing.extend(request);
        }
        for place in calls {
            let session = handle.index;
            self.give_up(CallPlace { session, place }, true, fx);
        }
        // Giving an Open up releases the session, too.
        if self.session(handle).is_some() {
            self.release(handle.index);
        }
    }

    /// Ends the calls past their deadline, retransmits those that are due, and sends the new ones.
    pub fn flush(&mut self, now: Time, fx: &mut dyn ClientEffects) {
        self.sender.least_time = self.dates.least_time(now);
        if self.sweep_at.is_some_and(|at| at <= now) {
            self.sweep(now, fx);
        }
        self.send_claims(fx);
        if self.reads.len() > 0 {
            self.flush_reads(now, fx);
        }
        let has_new = !self.fresh.is_empty() || !self.closing.is_empty();
        if has_new && let Some(first_hop) = self.first_hop() {
            self.send_new(first_hop, now, fx);
        }
    }

    /// The next time at which [`flush`](Self::flush) has work, if nothing happens before.
    pub fn deadline(&self) -> Option<Time> {
        let reads = self.reads.deadline(!self.linked(self.learners).is_empty());
        earlier(earlier(self.sends_at(), reads), self.sweep_at)
    }

    /// Until when the client collects calls, unless an answer comes before. A host may delay its
    /// calls until then, or until the turn after an answer.
    pub fn gathers_until(&self) -> Time {
        self.pacer.gathers_until()
    }

    fn call_with(
        &mut self,
        handle: SessionHandle,
        kind: RequestKind,
        operation: &[u8],
        token: u64,
        now: Time,
        take: impl FnOnce(&mut Session) -> Result<usize, CallRefused>,
    ) -> Result<Seq, CallRefused> {
        let place = self.place_call(handle, kind, operation, take)?;
        self.begin_call(handle.index, place, token, now);
        Ok(self.sessions[handle.index()].calls[place].seq)
    }

    /// Returns the call's place in its session.
    fn place_call(
        &mut self,
        handle: SessionHandle,
        kind: RequestKind,
        operation: &[u8],
        take: impl FnOnce(&mut Session) -> Result<usize, CallRefused>,
    ) -> Result<usize, CallRefused> {
        let (found, limit) = (operation.len(), self.request_bytes_max);
        let session = self.session_mut(handle).ok_or(CallRefused::Closed)?;
        match session.state {
            State::Open(_) => {}
            State::Opening(_) => return Err(CallRefused::Opening),
            State::Lapsed(_) => return Err(CallRefused::SessionLapsed),
            State::Closed => return Err(CallRefused::Closed),
        }
        if found > limit && !fits_with_annex(kind, operation, limit) {
            return Err(CallRefused::TooLarge { found, limit });
        }
        let place = take(session)?;
        let call = &mut session.calls[place];
        call.set_operation(operation);
        call.kind = kind;
        Ok(place)
    }

    /// Starts the timers of a call, and lists it for the next flush.
    fn begin_call(&mut self, index: u32, place: usize, token: u64, now: Time) {
        let (due, deadline) = (now + self.retry_time.wait(), now + self.tuning.deadline);
        let session = &mut self.sessions[index as usize];
        let call = &mut session.calls[place];
        (call.token, call.since, call.due, call.deadline) = (token, now, due, deadline);
        (call.begun, call.hurried_at, call.looked_up) = (now, None, false);
        self.fresh_bytes += request_bytes(call.bytes().len());
        self.list(index);
        self.unresolved += 1;
        if self
            .sweep_at
            .is_none_or(|at| at > deadline.min(now + self.tuning.retry))
        {
            let next = due.min(deadline).min(self.hurry.due(now, now));
            self.sweep_at = earlier(self.sweep_at, Some(next));
        }
    }

    fn session(&self, handle: SessionHandle) -> Option<&Session> {
        let session = self.sessions.get(handle.index())?;
        (session.generation == handle.generation && session.state != State::Closed)
            .then_some(session)
    }

    fn session_mut(&mut self, handle: SessionHandle) -> Option<&mut Session> {
        self.session(handle)?;
        self.sessions.get_mut(handle.index())
    }

    /// The next number of a sequence that visits all 2^64 numbers in an order that looks random
    /// (SplitMix64).
    fn nonce(&mut self) -> Seq {
        self.nonces = self.nonces.wrapping_add(0x9e37_79b9_7f4a_7c15);
        Seq(mix(self.nonces))
    }
}

/// Maps numbers one to one, and near ones far apart.
fn mix(mut mixed: u64) -> u64 {
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests;
