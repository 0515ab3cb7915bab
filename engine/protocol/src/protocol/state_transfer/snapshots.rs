//! The snapshots that a learner signs, certifies, keeps and serves (protocol.md section 5.4).
//!
//! ```text
//! executed s ──► Imaged(root), from the host ──► Snapshot, to the learners ──► f+1 equal: certified
//!                                                  └─ the host keeps it, and the log below the one before goes
//! ```
//!
//! This node keeps a snapshot while a learner receives it, with the log above it. New snapshots may
//! come faster than a transfer ends. A learner that began anew with each would never finish.
//!
//! If this learner's root differs from a certified one, its state has diverged, although its
//! results were equal.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::configuration::Configuration;
use crate::machine::signature_counts::SignatureCounts;
use crate::machine::{Event, Question, Refusal, Retransmission, SnapshotTask};
use crate::marks::mark_if;
use crate::message::{Checkpoint, Message, SignedSnapshot, Snapshot, SnapshotCertificate};
use crate::protocol::ordering::Ordering;
use crate::protocol::outbox::PendingSend;
use crate::protocol::state_transfer::transfer::{Offer, STALLED_T0, Transfer};
use crate::protocol::turn::Turn;
use crate::quorum::FaultModel;
use crate::snapshot::opening::OpeningSnapshots;
use crate::snapshot::{Certification, apart_max};
use crate::timing::retransmission::Resend;
use crate::types::{Decree, Digest, NodeId, NodeSet, Time, earlier};

/// How many certified snapshots the host keeps, in addition to those that others receive.
const HELD_MAX: usize = 2;
/// A learner with an external state tolerates this number of differing snapshots in a row. Its
/// journal grows meanwhile.
const DIFFERING_MAX: u64 = 8;

/// How long a learner without a state waits until it signs what others say. In T0.
const SUPPORT_T0: u32 = 4;

/// How long a snapshot is kept for a learner that asks for no chunk of it. In intervals.
const TAKING_INTERVALS: u32 = 64;

/// The same if that learner has acknowledged the newest snapshot. It may still execute older decrees again.
const REPLAYING_INTERVALS: u32 = 8;

pub(crate) struct Snapshots {
    pub(super) certification: Certification,
    /// The bound of `open` and `own`: how many snapshots learners can be apart.
    own_max: usize,
    opening: OpeningSnapshots,
    /// Executed, but the host has not computed the root yet.
    open: VecDeque<Snapshot>,
    own: VecDeque<Snapshot>,
    /// The newest of them, and those that open the epoch. They are retransmitted until they are certified.
    signed: Vec<(SignedSnapshot, Resend)>,
    /// Signed snapshots of decrees that the journal does not have yet.
    postponed: Vec<SignedSnapshot>,
    /// When a learner without a state first heard of a snapshot that is still not certified.
    uncertified_since: Option<Time>,
    /// Certified and complete, ascending. At most [`HELD_MAX`], and those that others receive.
    held: VecDeque<SnapshotCertificate>,
    /// The newest installed snapshot that was above the log. The journal leads from no older one to it.
    pub(super) skipped_to: Decree,
    /// Whether the host holds only that one, because the journal needed the space.
    has_dropped_skipped: bool,
    /// By learner: the snapshot that it was offered or took a chunk of last, and when.
    taking: BTreeMap<NodeId, (Decree, Time)>,
    pub(super) offer: Option<Offer>,
    pub(super) transfer: Option<Transfer>,
    pub(super) ask_at: Option<Time>,
}

impl Snapshots {
    pub fn new(configuration: &Configuration) -> Snapshots {
        Snapshots {
            certification: Certification::new(configuration),
            own_max: apart_max(configuration.limits()),
            open: VecDeque::new(),
            own: VecDeque::new(),
            opening: OpeningSnapshots::of(configuration),
            signed: Vec::new(),
            postponed: Vec::new(),
            uncertified_since: None,
            held: VecDeque::new(),
            skipped_to: Decree::NONE,
            has_dropped_skipped: false,
            taking: BTreeMap::new(),
            offer: None,
            transfer: None,
            ask_at: None,
        }
    }

    pub fn held(&self) -> Decree {
        let newest = self.held.back();
        newest.map_or(Decree::NONE, |newest| newest.snapshot.decree)
    }

    /// The oldest snapshot that the host holds, if it holds a newer one too: the log need not go
    /// below.
    pub fn covered(&self) -> Decree {
        let is_enough = self.held.len() >= HELD_MAX || self.has_dropped_skipped;
        let oldest = self.held.front().filter(|_| is_enough);
        oldest.map_or(Decree::NONE, |oldest| oldest.snapshot.decree)
    }

    /// The snapshot that this node receives, and its [progress](Transfer::progress).
    pub fn transfer(&self) -> Option<(Decree, Option<(usize, usize)>)> {
        let transfer = self.transfer.as_ref()?;
        Some((transfer.decree(), transfer.progress()))
    }

    /// The snapshot of which this node has received all chunks.
    pub(super) fn received(&self) -> Option<Decree> {
        let transfer = self.transfer.as_ref();
        transfer
            .filter(|transfer| transfer.is_complete())
            .map(Transfer::decree)
    }

    /// Whether this is the newest certificate, whose signatures this node does not check again.
    pub fn knows(&self, certificate: &SnapshotCertificate) -> bool {
        self.certification.newest() == Some(certificate)
    }

    pub fn checked(&self) -> SignatureCounts {
        self.certification.checked()
    }

    /// Whether the executor installs a snapshot. Until that ends, it gets no decrees.
    pub fn is_installing(&self) -> bool {
        self.transfer.as_ref().is_some_and(Transfer::is_installing)
    }

    /// An installed snapshot replaced the state that this learner's own snapshots are about.
    pub(super) fn forget_own(&mut self) {
        self.open.clear();
        self.own.clear();
        self.signed.clear();
    }

    pub fn deadline(&self, t0: Duration) -> Option<Time> {
        let signed = self
            .signed
            .iter()
            .filter_map(|(_, resend)| resend.at())
            .min();
        let transfer = self.transfer.as_ref();
        let transfer = transfer.and_then(|transfer| transfer.deadline(t0));
        earlier(earlier(signed, transfer), self.ask_at)
    }

    /// The host makes an image of the state at this checkpoint.
    pub fn on_imaging(&mut self, checkpoint: &Checkpoint) {
        let snapshot = Snapshot {
            decree: checkpoint.decree,
            chain: checkpoint.chain,
            results: checkpoint.results,
            root: Digest::ZERO,
        };
        // The host reads one image while up to two others wait.
        push_bounded(&mut self.open, snapshot, self.own_max + 2, self.opening);
    }

    /// The host has an image of the state with which the epoch began. It reads that one before all others.
    pub fn on_base_imaged(&mut self, results: Digest, configuration: &Configuration) {
        if let Some(origin) = configuration
            .origin()
            .filter(|_| self.opening.base.is_some())
        {
            self.open.push_front(Snapshot {
                decree: origin.decree,
                chain: origin.chain,
                results,
                root: Digest::ZERO,
            });
        }
    }

    /// The host has no image of the state after `decree`. It may still read an older one.
    pub(super) fn on_failed(&mut self, decree: Decree) {
        self.open.retain(|open| open.decree != decree);
    }

    /// The host made an image of the state after `decree`. This learner signs it.
    pub(super) fn sign(
        &mut self,
        decree: Decree,
        root: Digest,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) {
        while self.open.front().is_some_and(|open| open.decree < decree) {
            self.open.pop_front();
        }
        let executed = self.open.pop_front_if(|open| open.decree == decree);
        let Some(executed) = executed.filter(|_| ordering.execution.diverged.is_none()) else {
            return;
        };
        let snapshot = Snapshot { root, ..executed };
        // The host makes the base image again if it cannot store its certificate.
        self.own.retain(|own| own.decree != decree);
        push_bounded(&mut self.own, snapshot, self.own_max, self.opening);
        if decree > self.certification.decree() {
            let member = turn.member;
            let signs = u64::from(!member.crash_only());
            member.signed.count(|signed| signed.snapshots += signs);
            let signed = self
                .certification
                .sign(snapshot, member.me, member.signing_key());
            if decree > ordering.execution.recorded {
                self.postponed.push(signed);
            } else {
                turn.send_after_sync(PendingSend::Snapshot(signed));
            }
        }
        self.compare(ordering, turn);
    }

    /// The journal works again, and has the decrees for which signed snapshots waited.
    pub fn resume(&mut self, turn: &mut Turn<'_>) {
        for signed in std::mem::take(&mut self.postponed) {
            turn.send_after_sync(PendingSend::Snapshot(signed));
        }
    }

    /// The log below this learner's snapshot is durable: sends the signed snapshot, and counts it.
    pub fn send(&mut self, signed: SignedSnapshot, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        let decree = signed.snapshot.decree;
        // After an installation, it may execute a decree for the first time that it has learned long ago.
        let is_first = self.own.contains(&signed.snapshot)
            && self.certification.said(turn.member.me, decree).is_none();
        let is_superseded = decree <= ordering.execution.superseded && !is_first;
        if is_superseded || decree <= self.certification.decree() {
            // Its state was replaced, or it was certified meanwhile.
            return;
        }
        turn.send(turn.member.learners(), &Message::Snapshot(signed));
        self.signed.retain(|(older, _)| {
            older.snapshot.decree < decree && self.opening.contains(older.snapshot.decree)
        });
        self.signed
            .push((signed, Resend::said(turn.now, turn.member.t0())));
        // It is this learner's first one for the decree, so it is not refused.
        let _ = self.on_signed(signed, ordering, turn);
    }

    pub fn retransmit(&mut self, turn: &mut Turn<'_>) {
        let certified = self.certification.decree();
        self.signed
            .retain(|(signed, _)| signed.snapshot.decree > certified);
        for (signed, resend) in &mut self.signed {
            if resend.due(turn.now, turn.member.t0()) {
                turn.send(turn.member.learners(), &Message::Snapshot(*signed));
                turn.retransmitted(Retransmission::Snapshot);
            }
        }
    }

    pub fn on_signed(
        &mut self,
        signed: SignedSnapshot,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if ordering.learner.is_none() {
            return Err(Refusal::Role);
        }
        let before = self.certification.decree();
        if signed.snapshot.decree <= before {
            // The learner retransmits it until it gets the certificate.
            self.tell_certificate(signed.learner, ordering, turn);
            return Err(Refusal::OutsideWindow);
        }
        if self.certification.claim(signed)?.is_some() {
            self.on_certified(before, ordering, turn);
        } else if ordering.execution.diverged.is_some() {
            self.support(signed, ordering, turn);
        }
        Ok(())
    }

    /// The learners whose word proves a snapshot without a certificate, and how many of them may
    /// lie. In mode `crash` these are all. Before the first snapshot of an epoch, they are those
    /// that brought the state along.
    fn trusted(&self, decree: Decree, configuration: &Configuration) -> (NodeSet, usize) {
        let first_decrees = configuration.base().plus(3 * configuration.limits().window);
        if configuration.model() == FaultModel::Crash {
            (configuration.learners(), 0)
        } else if self.certification.newest().is_none() && decree <= first_decrees {
            configuration.state_holders()
        } else {
            (NodeSet::EMPTY, 0)
        }
    }

    /// At a learner without a state: fewer than f+1 learners may be left that have one, if others failed soon
    /// after an epoch began. Then nobody could ever certify it. So this learner signs what trusted learners
    /// sign, once it has the log up to there.
    fn support(&mut self, signed: SignedSnapshot, ordering: &Ordering, turn: &mut Turn<'_>) {
        let (member, snapshot) = (turn.member, signed.snapshot);
        let trusted = self.trusted(snapshot.decree, &member.configuration);
        if !trusted.0.contains(signed.learner) {
            return;
        }
        let since = *self.uncertified_since.get_or_insert(turn.now);
        let patient = turn.now.since(since) >= member.t0() * SUPPORT_T0;
        let decree = snapshot.decree;
        let agreed = self.certification.agree_on(&snapshot, trusted);
        let signed_before = self.certification.said(member.me, decree).is_some();
        if patient && agreed && !signed_before && decree <= ordering.execution.recorded {
            let signed = self
                .certification
                .sign(snapshot, member.me, member.signing_key());
            turn.send_after_sync(PendingSend::Snapshot(signed));
        }
    }

    /// A new snapshot is certified. The host keeps it, and the log may drop what the one before it
    /// holds.
    pub(super) fn on_certified(
        &mut self,
        before: Decree,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) {
        let newest = self.certification.newest();
        let certificate = newest.expect("a snapshot was just certified").clone();
        let decree = certificate.snapshot.decree;
        self.uncertified_since = None;
        turn.observe(Event::SnapshotCertified { decree });
        let task = SnapshotTask::Certified(Box::new(certificate));
        turn.ask(Question::Snapshot(task));
        let taken = self.taken(ordering, turn).into_iter();
        if let Some(learner) = &mut ordering.learner {
            learner.log.cover(taken.fold(before, Ord::min));
        }
        self.compare(ordering, turn);
    }

    /// The snapshots that other learners receive from here.
    fn taken(&mut self, ordering: &Ordering, turn: &Turn<'_>) -> Vec<Decree> {
        let newest = self.certification.decree();
        self.taking.retain(|node, (_, at)| {
            // A learner without a state acknowledges all decrees.
            let needs = ordering.acks.of(*node) < newest || lacks_state(*node, turn);
            let intervals = if needs {
                TAKING_INTERVALS
            } else {
                REPLAYING_INTERVALS
            };
            turn.now.since(*at) < turn.member.interval() * intervals
        });
        self.taking.values().map(|(decree, _)| *decree).collect()
    }

    /// Whether a learner took a snapshot from here and now pulls above it. It needs no newer one.
    pub(super) fn goes_on_above(&self, node: NodeId, first: Decree) -> bool {
        let taken = self.taking.get(&node);
        taken.is_some_and(|(taken, _)| *taken < first)
    }

    /// A learner pulls from `first` on. If it took a snapshot from here, the journal stays for it until it has
    /// caught up, however long that takes.
    pub(super) fn on_pull(
        &mut self,
        node: NodeId,
        first: Decree,
        needs_above: Decree,
        turn: &Turn<'_>,
    ) {
        let taken = self.taking.get_mut(&node);
        if let Some(taken) = taken.filter(|(taken, _)| *taken < first && !lacks_state(node, turn)) {
            let held = self.held.iter().map(|held| held.snapshot.decree);
            let below = held
                .filter(|decree| *decree <= needs_above)
                .fold(taken.0, Ord::max);
            *taken = (below, turn.now);
        }
    }

    fn compare(&self, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        let certified = self.certification.newest().map(|newest| newest.snapshot);
        let differs = |certified: &Snapshot| {
            let mut own = self.own.iter();
            own.any(|own| own.decree == certified.decree && own != certified)
        };
        let (member, held) = (turn.member, self.held.back());
        let held = held.map_or(member.configuration.base(), |held| held.snapshot.decree);
        let tolerated = member
            .configuration
            .limits()
            .snapshot_every
            .saturating_mul(DIFFERING_MAX);
        let is_tolerated = |certified: &Snapshot| {
            member.tuning.snapshots_may_differ && certified.decree.since(held) <= tolerated
        };
        if let Some(certified) = certified.filter(|one| differs(one) && !is_tolerated(one)) {
            ordering.diverge(certified.decree, turn);
        }
    }

    pub(super) fn on_held(
        &mut self,
        certificate: SnapshotCertificate,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) {
        let before = self.certification.decree();
        // After a restart the certificate may be new to this node. The host has verified it.
        if self.certification.certificate(&certificate) == Ok(true) {
            self.on_certified(before, ordering, turn);
        }
        self.on_dropped(certificate.snapshot.decree);
        self.held.push_back(certificate);
        let held = self.held.make_contiguous();
        held.sort_unstable_by_key(|held| held.snapshot.decree);
        self.drop_old(ordering, turn);
    }

    /// Keeps the newest snapshots, and those that others receive. The journal begins at the oldest one. So a
    /// node whose journal is full keeps none for others: without its votes there may be no newer one.
    /// Nor does it keep those below a snapshot to which it has skipped.
    pub fn drop_old(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        if turn.is_in_trouble() {
            self.taking.clear();
        }
        let taken = self.taken(ordering, turn);
        let holds_only_skipped = self.skipped_to > Decree::NONE && self.held() == self.skipped_to;
        self.has_dropped_skipped =
            holds_only_skipped && (self.has_dropped_skipped || turn.is_in_trouble());
        let kept = if self.has_dropped_skipped {
            1
        } else {
            HELD_MAX
        };
        let kept_from = self.held.len().saturating_sub(kept);
        let mut place = 0;
        self.held.retain(|held| {
            let decree = held.snapshot.decree;
            let keeps = place >= kept_from || taken.contains(&decree);
            place += 1;
            if !keeps {
                turn.ask(Question::Snapshot(SnapshotTask::Discard { decree }));
            }
            keeps
        });
        if let Some(oldest) = self.held.front().filter(|_| self.held.len() < place) {
            turn.ask(Question::OldestSnapshot(oldest.snapshot.decree));
        }
    }

    pub(super) fn on_dropped(&mut self, decree: Decree) {
        self.held.retain(|held| held.snapshot.decree != decree);
    }

    /// Offers a learner a snapshot that holds decree `lacking`: the one that it receives already,
    /// or else the newest, which this node keeps for it.
    pub fn offer(&mut self, to: NodeId, lacking: Decree, turn: &mut Turn<'_>) {
        let (now, patience) = (turn.now, turn.member.interval() * STALLED_T0);
        let taken = self.taking.get(&to);
        let taken = taken.filter(|(_, at)| now.since(*at) < patience);
        let taken = taken.map(|(decree, _)| *decree);
        let holds = |held: &&SnapshotCertificate| lacking <= held.snapshot.decree;
        let mut held = self.held.iter();
        let received = held.find(|held| taken == Some(held.snapshot.decree));
        let newest = self.held.back();
        let Some(certificate) = received.filter(holds).or(newest.filter(holds)) else {
            return;
        };
        if to != turn.member.me && turn.peers.may_offer(to, now) {
            turn.send_to(to, &Message::SnapshotCertificate(certificate.clone()));
            let decree = certificate.snapshot.decree;
            mark_if("older snapshot offered again", || {
                newest.is_some_and(|newest| newest.snapshot.decree > decree)
            });
            if taken != Some(decree) {
                self.taking.insert(to, (decree, now));
            }
        }
    }

    /// Sends a learner the newest certificate, if it may hold the snapshot without knowing that. One
    /// that has not learned its decree would take the certificate for an offer.
    pub(super) fn tell_certificate(&self, to: NodeId, ordering: &Ordering, turn: &mut Turn<'_>) {
        let (now, member) = (turn.now, turn.member);
        if let Some(certificate) = self.certification.newest()
            && to != member.me
            && ordering.acks.of(to) >= certificate.snapshot.decree
            && turn.peers.may_offer(to, now)
        {
            turn.send_to(to, &Message::SnapshotCertificate(certificate.clone()));
        }
    }

    pub fn on_fetch_chunk(
        &mut self,
        from: NodeId,
        decree: Decree,
        place: u32,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let mut held = self.held.iter();
        if !held.any(|held| held.snapshot.decree == decree) {
            return Ok(());
        }
        let (now, member) = (turn.now, turn.member);
        let bytes = crate::snapshot::chunk_bytes(member.configuration.limits());
        if !turn.peers.may_serve_chunk(from, bytes, now) {
            return Err(Refusal::Share);
        }
        self.taking.insert(from, (decree, now));
        turn.peers.needs_above(from, decree, now);
        turn.ask(Question::Snapshot(SnapshotTask::Serve {
            asker: from,
            decree,
            place,
        }));
        Ok(())
    }
}

fn lacks_state(node: NodeId, turn: &Turn<'_>) -> bool {
    let status = turn.peers.status(node);
    status.is_some_and(|(status, _)| status.diverged)
}

/// The snapshots that open the epoch stay, and do not count.
fn push_bounded(
    queue: &mut VecDeque<Snapshot>,
    snapshot: Snapshot,
    max: usize,
    opening: OpeningSnapshots,
) {
    let kept = queue
        .iter()
        .take_while(|it| opening.contains(it.decree))
        .count();
    if queue.len() >= kept + max {
        queue.remove(kept);
    }
    queue.push_back(snapshot);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::testing::cluster;
    use crate::configuration::{Admission, Limits};
    use crate::message::Ending;
    use crate::quorum::FaultModel;

    /// Once a large state was never signed: the replica forgot what the image was about.
    #[test]
    fn an_image_that_takes_long_is_still_known_when_it_is_read() {
        let configuration = cluster(FaultModel::Fab, 1, Admission::Mac, Limits::default());
        let mut snapshots = Snapshots::new(&configuration);
        for decree in (1..=20).map(Decree) {
            snapshots.on_imaging(&Checkpoint {
                decree,
                chain: Digest::ZERO,
                ending: Ending::OPEN,
                results: Digest::ZERO,
            });
            // The first one is being read, and each further one replaces the one that waits.
            if decree > Decree(2) {
                snapshots.on_failed(Decree(decree.0 - 1));
            }
        }
        let open: Vec<u64> = snapshots.open.iter().map(|open| open.decree.0).collect();
        assert_eq!(open, [1, 20]);
    }
}
