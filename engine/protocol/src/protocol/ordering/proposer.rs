//! The proposer that leads: it puts waiting bundles into the next decree.
//!
//! | event | rule |
//! |---|---|
//! | a bundle arrives | it waits for the turn of its client (`waiting_bundles`) |
//! | end of a turn | while a pipeline slot is free and bundles wait: put as many as fit into the next decree, store it, then send `Propose` to acceptors and learners |
//! | acknowledgements are overdue, after T0/4 to T0 | retransmit `Propose` until n_l − f learners have acknowledged it |
//! | f+1 learners acknowledge, or on a LAN the leader learns a small decree | slots become free |
//!
//! A lone bundle leaves at the end of its turn. Batches grow while no slot is free, and while the pacer
//! holds them back (`timing/pacer.rs`). A slot is free while the decree is open and fewer than
//! `in_flight_max` proposals wait for f+1 acknowledgements.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::configuration::Tuning;
use crate::machine::Refusal;
use crate::message::batch::{Authenticator, Batch, Bundle, BundleView};
use crate::protocol::dispersal::benefit::ShardBenefit;
use crate::protocol::member::Member;
use crate::protocol::ordering::grants::Grants;
use crate::protocol::ordering::spacing::Spacing;
use crate::protocol::ordering::waiting_bundles::{Waiting, WaitingBundles};
use crate::protocol::round_trips::RoundTrips;
use crate::protocol::window::Window;
use crate::timing::pacer::{BATCHES_MAX, Pacer, Room};
use crate::timing::retransmission::{Earliest, Pace, Resend};
use crate::types::{
    ClientId, Decree, Digest, NodeSet, Seq, SessionId, Time, Timestamp, Value, earlier,
};

const SEEN_MAX: usize = 16_384;
/// All copies that are retransmitted at once have no more bytes than the window, or than this.
const REPEATED_MIN: u64 = 64 << 10;
/// The leader waits T0/4 before it repeats a proposal whose copies would fill this many windows.
const COSTLY_WINDOWS: u64 = 4;

#[derive(Debug)]
pub struct Proposer {
    waiting: WaitingBundles,
    grants: Grants,
    /// The bundles of the next batch. It keeps its memory.
    next: VecDeque<Waiting>,
    proposed: Decree,
    /// The decrees above this one are new in its regency.
    began_above: Decree,
    proposals: Window<Option<OpenProposal>>,
    /// When the first proposal is due for retransmission.
    resend: Earliest,
    /// How long acknowledgements take.
    pace: Pace,
    /// While execution is slow: for how long a batch has the links to itself.
    pub(super) alone_for: Option<Duration>,
    /// How long it waits for them before it has measured that.
    patience: Duration,
    nodes: u64,
    /// What n_l − f learners acknowledged, as far as `pace` knows.
    acknowledged: Decree,
    acknowledged_at: Time,
    /// The newest decree that the leader has learned while acknowledgements may be delayed.
    learned: Decree,
    /// How long it waits for those.
    delayed_within: Duration,
    pacer: Pacer,
    pub(super) spacing: Spacing,
    shards: ShardBenefit,
    /// When there will be room on the links.
    next_at: Option<Time>,
    /// The digests of retries and forwarded bundles that it took in this regency.
    seen: BTreeSet<Digest>,
}

#[derive(Debug)]
struct OpenProposal {
    batch: Batch,
    /// Whether an earlier leader may have proposed the same.
    again: bool,
    /// The acceptors that have reported a vote for this value.
    reporters: NodeSet,
    sent_at: Time,
    resend: Resend,
}

impl Proposer {
    pub fn new(window: u64, t0: Duration) -> Proposer {
        Proposer::among(0, window, t0)
    }

    /// A proposer in a cluster of this many nodes.
    pub(crate) fn among(nodes: usize, window: u64, t0: Duration) -> Proposer {
        Proposer {
            waiting: WaitingBundles::default(),
            grants: Grants::default(),
            next: VecDeque::new(),
            proposed: Decree::NONE,
            began_above: Decree::NONE,
            proposals: Window::empty(Decree::NONE, window),
            resend: Earliest::default(),
            pace: Pace::new(t0),
            alone_for: None,
            patience: Pace::new(t0).wait(0),
            nodes: nodes as u64,
            acknowledged: Decree::NONE,
            acknowledged_at: Time(0),
            learned: Decree::NONE,
            delayed_within: Duration::ZERO,
            pacer: Pacer::of_leader(nodes),
            spacing: Spacing::default(),
            shards: ShardBenefit::default(),
            next_at: None,
            seen: BTreeSet::new(),
        }
    }

    /// Refuses the bundle if too much waits already.
    pub fn submit(&mut self, bundle: Bundle, now: Time, tuning: &Tuning) -> Result<(), Refusal> {
        self.waiting.add(bundle, false, now, tuning)
    }

    /// Takes a retry or a relay of one. Many nodes send the same, so it counts once in a regency.
    /// `tracked`: whether the other proposers judge this leader by it.
    pub fn submit_once(
        &mut self,
        bundle: Bundle,
        tracked: bool,
        now: Time,
        tuning: &Tuning,
    ) -> Result<(), Refusal> {
        let digest = bundle.digest();
        if self.seen.contains(&digest) {
            return Ok(());
        }
        self.waiting.add(bundle, tracked, now, tuning)?;
        self.note_taken(digest);
        Ok(())
    }

    /// Takes a tracked retry in place of the waiting bundles that have no other requests.
    pub(crate) fn replace_by(
        &mut self,
        retry: Bundle,
        now: Time,
        tuning: &Tuning,
    ) -> Result<(), Refusal> {
        let view = retry.view();
        let names: BTreeSet<_> = view.requests().map(|one| (one.session, one.seq)).collect();
        self.drop_waiting(view.client, |bundle| {
            let view = bundle.view();
            view.requests()
                .all(|one| names.contains(&(one.session, one.seq)))
        });
        self.submit_once(retry, true, now, tuning)
    }

    /// Whether tracked retries go before the bundles of all clients.
    pub(crate) fn put_retries_first(&mut self, are_first: bool) {
        self.waiting.retries_first = are_first;
    }

    /// The decree by which it has proposed all of these requests, if it has done so above `above`.
    pub(crate) fn proposed_in(
        &self,
        client: ClientId,
        mut names: BTreeSet<(SessionId, Seq)>,
        above: Decree,
    ) -> Option<Decree> {
        let mut open = self.proposals().filter(|(decree, _)| *decree > above);
        open.find_map(|(decree, batch)| {
            let own = batch
                .bundles()
                .map(BundleView::by_keys)
                .filter(|bundle| bundle.client == client);
            for request in own.flat_map(|bundle| bundle.requests()) {
                names.remove(&(request.session, request.seq));
            }
            names.is_empty().then_some(decree)
        })
    }

    pub(crate) fn note_taken(&mut self, digest: Digest) {
        if self.seen.len() >= SEEN_MAX {
            self.seen.clear();
        }
        self.seen.insert(digest);
    }

    pub(crate) fn has_taken(&self, retry: &Digest) -> bool {
        self.seen.contains(retry)
    }

    /// Forgets that it took a retry, so that it takes it again. Returns whether it had taken it.
    pub fn forget(&mut self, digest: &Digest) -> bool {
        self.seen.remove(digest)
    }

    /// How many bundles of a client it has taken in this regency, and how many of these are done.
    pub fn progress_of(&self, client: ClientId) -> (u64, u64) {
        (self.waiting.taken(client), self.waiting.done(client))
    }

    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Whether bundles wait, other than those of clients that lack credit.
    pub(super) fn has_work(&self) -> bool {
        self.waiting.ready_bytes() > 0
    }

    /// A client gets no turn while its next bundle would bring its unmetered bytes above `bytes`. One
    /// bundle may always go alone. This holds only while there is a default credit.
    pub(crate) fn set_credit(&mut self, client: ClientId, bytes: u64) {
        self.waiting.set_credit(client, bytes);
    }

    /// The credit of the clients that have none of their own. It outlasts a regency. None ends the
    /// metering, and forgets all credits and counts.
    pub(crate) fn set_default_credit(&mut self, bytes: Option<u64>) {
        self.waiting.set_default_credit(bytes);
    }

    /// The gate has seen what became of this many bytes of a client's bundles.
    pub(crate) fn on_metered(&mut self, client: ClientId, bytes: u64) {
        self.waiting.on_metered(client, bytes);
    }

    /// The bytes of a client's bundles that it has proposed in this regency, and that are not metered.
    pub(crate) fn unmetered_bytes(&self, client: ClientId) -> u64 {
        self.waiting.unmetered_bytes(client)
    }

    pub fn proposed(&self) -> Decree {
        self.proposed
    }

    /// The next decree, if a slot is free. `progress` is what f+1 learners acknowledged.
    fn free_decree(&self, progress: Decree, in_flight_max: u64) -> Option<Decree> {
        let decree = self.proposed.next();
        // On long routes there is a slot for each millisecond of a round trip.
        let distant = u32::try_from(self.pacer.window.round_trip().as_millis()).unwrap_or(u32::MAX);
        let in_flight_max = in_flight_max.max(distant.min(BATCHES_MAX).into());
        let free = self.proposed.since(progress) < in_flight_max;
        (free && self.proposals.contains(decree)).then_some(decree)
    }

    /// f+1 learners acknowledged everything up to `progress`. This makes room for more.
    pub fn on_progress(&mut self, progress: Decree, now: Time) {
        self.waiting.on_progress(progress, now);
        self.pacer.window.on_acknowledged_up_to(progress.0, now);
    }

    /// Makes the next batch with this time, if bundles wait and a slot is free. Also returns since when its first
    /// bundle waited.
    pub(super) fn next(
        &mut self,
        now: Time,
        time: Timestamp,
        progress: Decree,
        member: &Member,
    ) -> Option<(Decree, Batch, Time)> {
        self.rest();
        let bytes_max = member.configuration.limits().body_bytes_max as usize;
        let decree = self.free_decree(progress, member.tuning.in_flight_max)?;
        if self.spacing.is_due() {
            let noop = Batch::noop_at(time, &member.scope);
            self.take_decree(decree, &noop);
            return Some((decree, noop, now));
        }
        if !self.waiting.has_turns() {
            return None;
        }
        let ready = self.waiting.ready_bytes();
        let room = match self.pacer.room(ready, now) {
            Room::Bytes(room) => room,
            Room::Until(at) => {
                self.next_at = at;
                if self.pacer.window.room_for(ready, now).is_none() {
                    self.shards.on_wait(&self.pacer.window, now);
                }
                return None;
            }
        };
        let alone = self
            .alone_for
            .map_or(0, |time| self.pacer.window.carried_in(time));
        let alone = usize::try_from(alone).unwrap_or(usize::MAX);
        let bytes = bytes_max.min(room.max(alone)) - Batch::HEADER_BYTES;
        self.waiting.take(decree, now, bytes, &mut self.next);
        let since = self.next.front()?.since;
        let (pool, scope) = (&member.pool, &member.scope);
        let batch = Batch::assemble(time, pool, scope, &mut self.next, bytes_max);
        assert!(self.next.is_empty(), "all of them fit");
        self.take_decree(decree, &batch);
        let busy = self.has_work();
        self.pacer.on_sent(decree.0, batch.bundles_len(), busy, now);
        Some((decree, batch, since))
    }

    fn take_decree(&mut self, decree: Decree, batch: &Batch) {
        self.proposed = decree;
        self.spacing.on_proposed(batch.bundles_len());
        self.recover(decree, batch.clone());
    }

    /// A ping was answered.
    pub(crate) fn on_round_trip(&mut self, trips: &RoundTrips) {
        self.shards.near = !trips.is_distant();
        if let Some(took) = trips.to_quorum().zip(trips.newest_to_quorum()) {
            self.waiting.on_ping(took.0);
            self.pacer.on_pings(took.into(), self.shards.near);
        }
    }

    /// It waits for no timer to propose more.
    pub fn rest(&mut self) {
        self.next_at = None;
    }

    /// Whether to send a new proposal in shards. What others may hold already is sent whole, since
    /// they would not pass it on.
    pub fn sends_shards(&mut self, decree: Decree, now: Time) -> bool {
        self.is_new(decree) && self.shards.choose(&mut self.pacer.window, now)
    }

    /// Whether no earlier leader may have proposed the same.
    pub(crate) fn is_new(&self, decree: Decree) -> bool {
        self.proposals.entry(decree).is_some_and(|open| !open.again)
    }

    #[cfg(test)]
    pub fn fill_links(&mut self, now: Time) {
        self.shards.fill_links(now);
    }

    /// How much a client may have in flight, if it is time to tell it.
    pub fn grant(&mut self, client: ClientId, now: Time) -> Option<u32> {
        self.grant_among(client, || 1, now)
    }

    /// The same in a cluster that lists this many clients. On a LAN bandwidth is seldom the limit, so a
    /// grant from before the first pings is lifted.
    pub(crate) fn grant_among(
        &mut self,
        client: ClientId,
        listed: impl Fn() -> usize,
        now: Time,
    ) -> Option<u32> {
        if self.pacer.is_on_lan == Some(true) {
            return self.grants.end(client).then_some(u32::MAX);
        }
        let every = self.pacer.window.expected();
        if !self.grants.take_due(client, every, now) {
            return None;
        }
        let (waiting, window) = (&self.waiting, &self.pacer.window);
        let total = window.bytes_of_clients(waiting.ready_bytes() as u64);
        let part = (self.grants).part_of(total, waiting.active(), waiting.loads(), every, now);
        // A client whose calls fill its part would stop after each one, and leave the links idle.
        let long = waiting.long_bytes(client) as u64;
        let is_queue_short = waiting.ready_bytes() as u64 <= window.bytes() + long;
        let extra = if long * 2 > part && is_queue_short {
            long
        } else {
            0
        };
        let bytes = (part + extra).max(self.pacer.first_grant(listed()));
        Some(u32::try_from(bytes).unwrap_or(u32::MAX))
    }

    /// Takes the next decree for a NOOP, if a slot is free.
    pub fn fill(&mut self, progress: Decree, in_flight_max: u64) -> Option<Decree> {
        let decree = self.free_decree(progress, in_flight_max)?;
        self.proposed = decree;
        Some(decree)
    }

    /// As a new leader, proposes again what an earlier one may have decided.
    pub fn propose_again(&mut self, decree: Decree, batch: Batch) {
        self.pacer
            .window
            .on_sent_again(decree.0, batch.bundles_len());
        self.recover(decree, batch);
        if let Some(open) = self.proposals.entry_mut(decree) {
            open.again = true;
        }
    }

    /// These acceptors have reported a vote for the value that it proposes again.
    pub(crate) fn note_reporters(&mut self, decree: Decree, reporters: NodeSet) {
        if let Some(open) = self.proposals.entry_mut(decree) {
            open.reporters = reporters;
        }
    }

    /// Empty unless the plan binds this decree.
    pub(crate) fn reporters(&self, decree: Decree) -> NodeSet {
        let open = self.proposals.entry(decree);
        open.map_or(NodeSet::EMPTY, |open| open.reporters)
    }

    /// Whether all need this proposal. What an earlier leader sent is not needed if n_l − f learners
    /// acknowledged it: the others pull it.
    pub fn is_needed(&self, decree: Decree, acknowledged: Decree) -> bool {
        let again = self.proposals.entry(decree).is_some_and(|open| open.again);
        decree > acknowledged || !again
    }

    /// Another proposer leads. It recovers the proposals, and the clients send their bundles to it.
    pub fn step_down(&mut self) {
        self.proposals.clear();
        let credit = self.waiting.default_credit();
        self.waiting = WaitingBundles::default();
        self.waiting.set_default_credit(credit);
        self.grants = Grants::default();
        self.seen.clear();
        self.resend = Earliest::default();
        self.pacer.window.clear();
        self.shards.step_down();
    }

    pub fn recover(&mut self, decree: Decree, batch: Batch) {
        if let Some(slot) = self.proposals.get_mut(decree) {
            *slot = Some(OpenProposal {
                batch,
                again: false,
                reporters: NodeSet::EMPTY,
                sent_at: Time(0),
                resend: Resend::default(),
            });
        }
    }

    /// A new leader goes on above `top`.
    pub fn begin(&mut self, top: Decree) {
        (self.proposed, self.began_above) = (top, top);
    }

    pub(crate) fn began_above(&self) -> Decree {
        self.began_above
    }

    /// Time-outs alone do not put off a retransmission for longer than this.
    pub(crate) fn set_backoff_max(&mut self, backoff_max: Duration) {
        self.pace.set_backoff_max(backoff_max);
    }

    pub fn mark_sent(&mut self, decree: Decree, now: Time) {
        if let Some(open) = self.proposals.entry_mut(decree) {
            (open.sent_at, open.resend) = (now, Resend::said(now, self.pace));
            self.resend.note(&open.resend);
        }
    }

    /// n_l − f learners acknowledged everything up to `decree`. This adjusts the pace.
    pub fn on_acknowledged(&mut self, decree: Decree, now: Time) {
        if decree <= self.acknowledged {
            return;
        }
        self.time_answer(decree, now);
        (self.acknowledged, self.acknowledged_at) = (decree, now);
    }

    /// The leader has learned everything up to `decree`. Acknowledgements of that may come late, so they
    /// neither set the pace nor count as overdue by it.
    pub(super) fn on_learned(&mut self, decree: Decree, t0_min: Duration, now: Time) {
        self.delayed_within = t0_min / 4;
        self.time_answer(decree, now);
        self.learned = self.learned.max(decree);
    }

    fn time_answer(&mut self, decree: Decree, now: Time) {
        let is_news = decree > self.learned.max(self.acknowledged);
        let open = self.proposals.entry(decree).filter(|_| is_news);
        if let Some(open) = open.filter(|open| open.resend.is_first()) {
            self.pace.answered(open.sent_at, now);
        }
    }

    pub fn deadline(&self) -> Option<Time> {
        earlier(self.resend.at(), self.next_at)
    }

    /// Calls `send` with each proposal that is due, except for those up to `done`. It returns how many
    /// copies it sends.
    pub fn retransmit(
        &mut self,
        now: Time,
        done: Decree,
        mut send: impl FnMut(Decree, &Batch) -> usize,
    ) {
        let mut next = Earliest::default();
        // As long as acknowledgements come, the others are on their way. f+1 learners would not be
        // enough: f of them may lie.
        let restarted = self.acknowledged_at + self.pace.wait(0);
        // Links that are full, or recover lost packets, would get everything once more.
        let mut room = self.room_to_repeat();
        // Copies for many nodes would stop the order for longer than a late answer does.
        let (costly, patient) = (room * COSTLY_WINDOWS, self.acknowledged_at + self.patience);
        for decree in self.proposals.decrees() {
            let Some(open) = self.proposals.entry_mut(decree) else {
                continue;
            };
            let first = open.resend.is_first();
            if decree <= done {
                open.resend.stop();
            } else if first && decree <= self.learned && open.sent_at + self.delayed_within > now {
                open.resend.postpone(open.sent_at + self.delayed_within);
            } else if open.resend.is_first() && restarted > now {
                open.resend.postpone(restarted);
            } else if first && patient > now && message_bytes(&open.batch) * self.nodes > costly {
                open.resend.postpone(patient);
            } else if room == 0 {
                open.resend.postpone(now + self.pace.wait(0));
            } else if open.resend.due(now, self.pace) {
                let copies = send(decree, &open.batch);
                room = room.saturating_sub(message_bytes(&open.batch) * copies as u64);
                if first {
                    self.pace.timed_out(open.sent_at, now);
                }
            }
            next.note(&open.resend);
        }
        self.resend = next;
    }

    /// How many bytes it may repeat at once, to all nodes together.
    pub fn room_to_repeat(&self) -> u64 {
        self.pacer.window.bytes().max(REPEATED_MIN)
    }

    /// What it has proposed for an open decree, once that was sent.
    pub fn sent(&self, decree: Decree) -> Option<&Batch> {
        let open = self.proposals.entry(decree);
        let sent = open.filter(|open| open.sent_at > Time(0));
        sent.map(|open| &open.batch)
    }

    pub fn proposal(&self, decree: Decree) -> Option<&Batch> {
        self.proposals.entry(decree).map(|open| &open.batch)
    }

    /// What it proposed for open decrees in the current regency, ascending.
    pub fn proposals(&self) -> impl Iterator<Item = (Decree, &Batch)> {
        let open = self.proposals.entries();
        open.map(|(decree, open)| (decree, &open.batch))
    }

    /// Drops the tagged bundles of a client that wait. The client has to send them again, signed.
    pub fn drop_tagged(&mut self, client: ClientId) {
        self.drop_waiting(client, |bundle| {
            matches!(bundle.view().authenticator, Authenticator::Mac(_))
        });
    }

    /// Drops the waiting bundles of a client for which `is_unwanted` holds.
    pub(crate) fn drop_waiting(
        &mut self,
        client: ClientId,
        mut is_unwanted: impl FnMut(&Bundle) -> bool,
    ) {
        self.waiting.drop_of(client, |bundle| {
            let drops = is_unwanted(bundle);
            if drops {
                // A retry may have the same digest, also if it is signed.
                self.seen.remove(&bundle.digest());
            }
            drops
        });
    }

    pub fn body(&self, decree: Decree, value: Value) -> Option<&Batch> {
        self.proposal(decree).filter(|batch| batch.value() == value)
    }

    /// Proposes nothing above `end`: the epoch ends there.
    pub fn advance(&mut self, low: Decree, end: Decree) {
        self.proposals.advance(low);
        self.proposals.cut(end);
        self.proposed = self.proposed.max(low);
    }
}

/// About how many bytes a proposal without its body takes on a link. Hundreds of NOOPs fill a link, too.
pub const HEADER_BYTES: u64 = 128;

pub fn message_bytes(batch: &Batch) -> u64 {
    HEADER_BYTES + batch.body().len() as u64
}
