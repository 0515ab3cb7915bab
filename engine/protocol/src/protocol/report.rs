//! What a replica reports about itself, for status pages and tests.

use std::time::Duration;

use super::lost_disk::{PromiseRecovery, RejoinPoint};
use crate::machine::JournalState;
use crate::machine::signature_counts::SignatureCounts;
use crate::message::Status;
use crate::protocol::ordering::learner::Learner;
use crate::protocol::ordering::proposer::Proposer;
use crate::protocol::restart::without_disks;
use crate::protocol::vote::Vote;
use crate::protocol::{DiskHistory, Replica};
use crate::types::{Decree, Digest, NodeId, NodeSet, Regency, Time};

#[derive(Clone, Debug)]
pub struct ReplicaReport {
    pub regency: Regency,
    pub leader: NodeId,
    pub abstaining: bool,
    /// Until when it abstains. None if it does not, or if too few others have answered yet.
    pub abstains_until: Option<RejoinPoint>,
    pub journal: JournalState,
    /// The nodes that say that they have lost their disks. More than f of them cannot come back.
    pub without_disks: NodeSet,
    pub low: Decree,
    /// Everything up to this decree is learned.
    pub learned: Decree,
    /// The running digest of the order up to `learned`.
    pub chain: Digest,
    pub executed: Decree,
    /// The checkpoint at which its results differed from those of the others.
    pub diverged: Option<Decree>,
    pub snapshot: Decree,
    /// The snapshot that it receives, with the number of chunks that it holds and of all, if known.
    pub transfer: Option<(Decree, Option<(usize, usize)>)>,
    /// As leader: the highest decree proposed.
    pub proposed: Decree,
    pub waiting: usize,
    pub made: SignatureCounts,
    /// The signatures that it checked, valid or not.
    pub checked: SignatureCounts,
    /// How far its clock is ahead of the time that a new batch would get. Nanoseconds.
    pub clock_offset: Option<i128>,
    /// The present T0 of this node.
    pub t0: Duration,
    /// The round trip to the nearest n − f acceptors, this node among them if it is one.
    pub to_quorum: Option<Duration>,
    /// The median round trip to the clients that it answered last.
    pub to_clients: Option<Duration>,
    /// The shortest recent round trip to each other node.
    pub round_trips: Vec<Option<Duration>>,
    /// The last status of each other node, and when it came.
    pub peers: Vec<(NodeId, Option<(Status, Time)>)>,
}

impl Replica {
    pub fn report(&self) -> ReplicaReport {
        let (member, protocols) = (&self.member, &self.protocols);
        let (ordering, snapshots) = (&protocols.ordering, &protocols.transfer.snapshots);
        let (learner, proposer) = (ordering.learner.as_ref(), ordering.proposer.as_ref());
        let recovery = protocols.restart.recovery.as_ref();
        let checked = member
            .verifier
            .checked()
            .plus(protocols.regency_change.verifier.checked())
            .plus(ordering.checkpoints.certified.checked())
            .plus(snapshots.checked());
        let others = member.others().iter();
        let peers = others.map(|node| (node, self.peers.status(node)));
        let round_trips = member.others().iter();
        let round_trips = round_trips.map(|node| protocols.round_trips.of(node));
        ReplicaReport {
            regency: ordering.regency,
            leader: member.configuration.leader(ordering.regency),
            abstaining: ordering.disk_history == DiskHistory::LostDisk,
            abstains_until: recovery.and_then(PromiseRecovery::found),
            journal: self.outbox.journal(),
            without_disks: without_disks(member, &self.peers, ordering.disk_history),
            low: ordering.checkpoints.low,
            learned: ordering.learned(),
            chain: learner.map_or(Digest::ZERO, Learner::chain),
            executed: ordering.execution.executed,
            diverged: ordering.execution.diverged,
            snapshot: snapshots.held(),
            transfer: snapshots.transfer(),
            proposed: proposer.map_or(Decree::NONE, Proposer::proposed),
            waiting: proposer.map_or(0, Proposer::waiting),
            made: member.signed.get(),
            checked,
            clock_offset: ordering.agreed_time.clocks.offset(),
            t0: member.t0(),
            to_quorum: protocols.round_trips.to_quorum(),
            to_clients: protocols.round_trips.to_clients(),
            round_trips: round_trips.collect(),
            peers: peers.collect(),
        }
    }
}

/// Mode `lean`: for how long at most new leaders refuse the reports of this node, because it has
/// voted for a time that is still ahead (protocol.md section 11).
pub fn vote_ahead(replica: &Replica, now: Time) -> Option<Duration> {
    let ordering = &replica.protocols.ordering;
    let voted = ordering.reported_time(&replica.member)?;
    ordering.agreed_time.clocks.wait_for(voted, now)
}

/// The vote of the newest tentative answer, with its chain in place of the value.
pub fn answered_vote(replica: &Replica) -> Option<Vote> {
    replica.protocols.ordering.answered_vote()
}

/// The shortest recent round trip to a quorum.
pub fn to_quorum(replica: &Replica) -> Option<Duration> {
    replica.protocols.round_trips.to_quorum()
}

/// Whether this learner holds a certified snapshot of its epoch.
pub fn holds_snapshot(replica: &Replica) -> bool {
    replica.protocols.transfer.snapshots.held() > Decree::NONE
}

/// Whether the epoch ends while a learner that stays may wait in it for a certified state.
pub fn leaves_late_learner(replica: &Replica) -> bool {
    let protocols = &replica.protocols;
    protocols
        .succession
        .has_late_learner(&protocols.ordering, &replica.member)
}

/// How many decrees this learner has yet to execute, if that number keeps growing.
pub fn growing_lag(replica: &Replica, now: Time) -> Option<u64> {
    let (ordering, lag) = (&replica.protocols.ordering, &replica.protocols.lag);
    let executed = ordering.execution.executed;
    let grows = lag.grows() && lag.behind(executed, now).is_some();
    grows.then(|| ordering.progress(&replica.member).since(executed))
}

/// Whether this node tracks a request that is not settled yet.
pub fn tracks_requests(replica: &Replica) -> bool {
    let mut suspicion = replica.protocols.regency_change.suspicion.iter();
    suspicion.any(|one| !one.waiting.is_empty())
}
