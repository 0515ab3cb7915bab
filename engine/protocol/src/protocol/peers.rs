//! What a node last heard of its peers, and how much it does for each of them.
//!
//! Every node sends its [`Status`] to every peer at each interval of half a second. A node that is
//! ahead answers with what the peer lacks (protocol.md section 3, "Retransmission"). All limits are
//! for one peer and a quarter interval, so no peer can keep this node busy. A correct peer retransmits
//! what was over its limit.

use std::time::Duration;

use crate::configuration::Configuration;
use crate::message::Status;
use crate::protocol::in_flight::InFlight;
use crate::types::{Decree, NodeId, Time};

/// The most bytes of bodies and values that one peer gets, give or take one body.
const SERVED_BYTES_MAX: usize = 16 << 20;

/// The most bytes of snapshots that one peer gets, give or take one chunk. A link carries more.
const CHUNK_BYTES_MAX: usize = 4 << 20;

/// The most bundles that one peer relays and this node verifies.
const RELAYS_MAX: usize = 128;

/// For how long a useless proposal counts against its sender, for each byte and for each verified bundle.
/// That is about ten times what the checks of signatures take.
const USELESS_BYTE: Duration = Duration::from_nanos(10);
const USELESS_BUNDLE: Duration = Duration::from_micros(500);

/// How many chunks of this length a node may ask of one peer in which time, with a margin for jitter.
pub(crate) fn chunk_rate(bytes: usize, interval: Duration) -> (usize, Duration) {
    (
        CHUNK_BYTES_MAX.div_ceil(bytes),
        interval / 4 + interval / 32,
    )
}

#[derive(Debug)]
pub struct Peers {
    interval: Duration,
    peers: Vec<Peer>,
    me: NodeId,
    /// The most signatures of one peer that this node verifies.
    checks_max: usize,
    pub(crate) in_flight: InFlight,
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    status: Status,
    heard_at: Option<Time>,
    /// Since when it has learned nothing, although others had more.
    behind_since: Option<Time>,
    /// The peer is about to ask for what is above this decree, as it showed at this time.
    needs: Option<(Decree, Time)>,
    answers: RateLimit,
    offers: RateLimit,
    served_bytes: RateLimit,
    chunk_bytes: RateLimit,
    repeated_bytes: RateLimit,
    signatures: RateLimit,
    relays: RateLimit,
    /// Until when the useless proposals of this peer count.
    useless_until: Time,
}

/// What one peer has used up since the last quarter interval began.
#[derive(Clone, Copy, Debug, Default)]
struct RateLimit {
    used: usize,
    since: Time,
}

impl RateLimit {
    fn is_over(&self, now: Time, interval: Duration) -> bool {
        now.since(self.since) >= interval / 4
    }

    /// Adds `amount` to the current period, or to a new one. Returns the sum.
    fn add(&mut self, amount: usize, now: Time, interval: Duration) -> usize {
        if self.is_over(now, interval) {
            *self = RateLimit {
                used: 0,
                since: now,
            };
        }
        self.used = self.used.saturating_add(amount);
        self.used
    }

    /// Uses `amount` if less than `max` was used before. So the sum may exceed `max` by one amount.
    fn take(&mut self, amount: usize, max: usize, now: Time, interval: Duration) -> bool {
        let may = self.add(0, now, interval) < max;
        if may {
            self.used += amount;
        }
        may
    }

    /// Whether a quarter interval has passed since this last returned true.
    fn once(&mut self, now: Time, interval: Duration) -> bool {
        let may = self.used == 0 || self.is_over(now, interval);
        if may {
            *self = RateLimit {
                used: 1,
                since: now,
            };
        }
        may
    }
}

impl Peers {
    pub fn new(configuration: &Configuration, me: NodeId, interval: Duration) -> Peers {
        let quorums = configuration.quorums();
        // The largest message is a `NewRegency`: a proof, and reports with their certificates, perhaps with
        // verdicts. A correct node sends fewer other signatures in a quarter interval.
        let proof = quorums.leadership.unwrap_or(0);
        let endorse = quorums.endorse.unwrap_or(0);
        let verdict = usize::from(quorums.has_seals());
        let largest = proof + quorums.report * (1 + quorums.checkpoint + endorse + verdict);
        Peers {
            interval,
            peers: vec![Peer::default(); configuration.members().len()],
            me,
            in_flight: InFlight::new(configuration.members().len()),
            // A referee also gets the voucher in the `Dispute`.
            checks_max: (2 + verdict) * largest,
        }
    }

    fn get(&self, node: NodeId) -> Option<&Peer> {
        self.peers.get(usize::from(node.0))
    }

    fn get_mut(&mut self, node: NodeId) -> Option<&mut Peer> {
        self.peers.get_mut(usize::from(node.0))
    }

    /// `progress`: what f+1 learners have learned.
    pub fn on_status(&mut self, node: NodeId, status: Status, progress: Decree, now: Time) {
        if let Some(peer) = self.get_mut(node) {
            let stays = status.learned == peer.status.learned && status.learned < progress;
            peer.behind_since = stays.then(|| peer.behind_since.unwrap_or(now));
            peer.status = status;
            peer.heard_at = Some(now);
        }
    }

    /// The newest status of a peer, and when it came.
    pub fn status(&self, node: NodeId) -> Option<(Status, Time)> {
        let peer = self.get(node)?;
        peer.heard_at.map(|at| (peer.status, at))
    }

    /// For how long a peer has said that it learned nothing, although others had more. Zero if it says nothing
    /// any more.
    pub fn behind_for(&self, node: NodeId, now: Time) -> Duration {
        let peer = self.get(node);
        let times = peer.and_then(|peer| peer.heard_at.zip(peer.behind_since));
        let times = times.filter(|(heard_at, _)| now.since(*heard_at) <= self.interval * 2);
        times.map_or(Duration::ZERO, |(heard_at, since)| heard_at.since(since))
    }

    pub fn is_complete(&self) -> bool {
        let mut peers = self.peers.iter().zip((0..).map(NodeId));
        peers.all(|(peer, node)| node == self.me || peer.heard_at.is_some())
    }

    pub fn may_answer(&mut self, node: NodeId, now: Time) -> bool {
        let interval = self.interval;
        let peer = self.get_mut(node);
        peer.is_some_and(|peer| peer.answers.once(now, interval))
    }

    pub fn may_offer(&mut self, node: NodeId, now: Time) -> bool {
        let interval = self.interval;
        let peer = self.get_mut(node);
        peer.is_some_and(|peer| peer.offers.once(now, interval))
    }

    pub fn may_serve(&mut self, node: NodeId, bytes: usize, now: Time) -> bool {
        let interval = self.interval;
        let peer = self.get_mut(node);
        peer.is_some_and(|peer| {
            peer.served_bytes
                .take(bytes, SERVED_BYTES_MAX, now, interval)
        })
    }

    pub fn may_serve_chunk(&mut self, node: NodeId, bytes: usize, now: Time) -> bool {
        let interval = self.interval;
        let peer = self.get_mut(node);
        peer.is_some_and(|peer| peer.chunk_bytes.take(bytes, CHUNK_BYTES_MAX, now, interval))
    }

    /// Whether a leader repeats a proposal of this length for a peer that may get `max` bytes.
    pub fn may_repeat(&mut self, node: NodeId, bytes: u64, max: u64, now: Time) -> bool {
        let [bytes, max] = [bytes, max].map(|number| usize::try_from(number).unwrap_or(usize::MAX));
        let interval = self.interval;
        let peer = self.get_mut(node);
        peer.is_some_and(|peer| peer.repeated_bytes.take(bytes, max, now, interval))
    }

    /// Whether this node looks at the body of a proposal. A correct leader repeats what it drops.
    pub(crate) fn may_read_proposal(&self, node: NodeId, now: Time) -> bool {
        let peer = self.get(node);
        peer.is_some_and(|peer| peer.useless_until <= now + self.interval / 4)
    }

    /// This node has checked a proposal, and has kept nothing of it.
    pub(crate) fn on_useless_proposal(
        &mut self,
        node: NodeId,
        bytes: usize,
        bundles: u32,
        now: Time,
    ) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let cost = USELESS_BYTE * bytes + USELESS_BUNDLE * bundles;
        if let Some(peer) = self.get_mut(node) {
            peer.useless_until = peer.useless_until.max(now) + cost;
        }
    }

    pub fn may_check_relay(&mut self, node: NodeId, now: Time) -> bool {
        let interval = self.interval;
        let peer = self.get_mut(node);
        peer.is_some_and(|peer| peer.relays.take(1, RELAYS_MAX, now, interval))
    }

    /// Whether this node verifies this many signatures of a peer: two of the largest messages.
    pub fn may_check(&mut self, node: NodeId, signatures: usize, now: Time) -> bool {
        let (interval, max) = (self.interval, self.checks_max);
        let peer = self.get_mut(node);
        peer.is_some_and(|peer| peer.signatures.add(signatures, now, interval) <= max)
    }

    /// Whether this node verifies no more signatures of this peer for now.
    pub fn has_spent_checks(&self, node: NodeId, now: Time) -> bool {
        let signatures = self.get(node).map(|peer| peer.signatures);
        signatures.is_some_and(|checks| {
            checks.used > self.checks_max && !checks.is_over(now, self.interval)
        })
    }

    /// This peer sent a bad signature. A correct one verifies what it passes on, so this node
    /// verifies nothing more of the peer for a quarter interval.
    pub fn on_bad_signature(&mut self, node: NodeId, now: Time) {
        if let Some(peer) = self.get_mut(node) {
            peer.signatures = RateLimit {
                used: usize::MAX,
                since: now,
            };
        }
    }

    /// This learner showed that it will need the decrees above this one.
    pub fn needs_above(&mut self, node: NodeId, decree: Decree, now: Time) {
        if let Some(peer) = self.get_mut(node) {
            peer.needs = Some((decree, now));
        }
    }

    /// The lowest decree above which some learner needs the log. Each need counts for two intervals.
    pub fn needed_above(&self, now: Time) -> Option<Decree> {
        let needs = self.peers.iter().filter_map(|peer| peer.needs);
        let fresh = needs.filter(|(_, at)| now.since(*at) <= self.interval * 2);
        fresh.map(|(decree, _)| decree).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Admission;
    use crate::protocol::testing::six;

    const T0: Duration = Duration::from_millis(100);

    fn at(ms: u64) -> Time {
        Time(ms * 1_000_000)
    }

    fn peers() -> Peers {
        Peers::new(&six(Admission::Mac), NodeId(0), T0)
    }

    #[test]
    fn a_peer_gets_two_of_the_largest_messages_checked_and_nothing_more_after_a_bad_signature() {
        let mut peers = peers();
        // A proof of 3 votes, and 5 reports, each with a certificate of 3 signatures.
        let largest = 3 + 5 * (1 + 3);
        let liar = NodeId(1);
        assert!(peers.may_check(liar, largest, at(0)));
        assert!(peers.may_check(liar, largest, at(1)));
        assert!(!peers.has_spent_checks(liar, at(24)), "just enough");
        assert!(!peers.may_check(liar, 1, at(24)));
        assert!(peers.has_spent_checks(liar, at(24)));
        assert!(!peers.has_spent_checks(liar, at(25)));
        assert!(peers.may_check(NodeId(2), largest, at(24)), "another");
        assert!(peers.may_check(liar, 1, at(25)), "the next period");
        peers.on_bad_signature(liar, at(25));
        assert!(!peers.may_check(liar, 1, at(49)));
        assert!(peers.has_spent_checks(liar, at(49)));
        assert!(peers.may_check(liar, 1, at(50)));
        peers.on_bad_signature(liar, at(200));
        let spent = peers.has_spent_checks(liar, at(224));
        assert!(spent, "a bad signature begins a period");
        assert!(!peers.may_check(NodeId(6), 1, at(50)), "not a member");

        let relays = |peers: &mut Peers, now: Time| {
            let all = (0..1000).map(|_| peers.may_check_relay(liar, now));
            all.filter(|may| *may).count()
        };
        assert_eq!(relays(&mut peers, at(300)), RELAYS_MAX);
        assert_eq!(relays(&mut peers, at(324)), 0);
        assert_eq!(relays(&mut peers, at(325)), RELAYS_MAX);
    }

    #[test]
    fn answers_are_a_quarter_of_t0_apart_and_bytes_exceed_their_limit_by_one_body_at_most() {
        let mut peers = peers();
        let peer = NodeId(1);
        let mut answers = [10, 34, 35, 59, 60].map(|ms| peers.may_answer(peer, at(ms)));
        assert_eq!(answers, [true, false, true, false, true]);
        answers = [10, 24, 24, 25, 49].map(|ms| {
            let bytes = SERVED_BYTES_MAX / 2 + 1;
            peers.may_serve(peer, bytes, at(ms))
        });
        assert_eq!(answers, [true, true, false, true, true]);
    }

    #[test]
    fn a_peer_is_behind_while_it_says_so_and_learns_nothing() {
        let mut peers = peers();
        let peer = NodeId(1);
        let mut behind = |learned, progress, ms| {
            let status = Status {
                learned: Decree(learned),
                ..Status::default()
            };
            peers.on_status(peer, status, Decree(progress), at(ms));
            peers.behind_for(peer, at(ms)).as_millis()
        };
        assert_eq!(behind(4, 5, 0), 0, "it has just learned something");
        assert_eq!(behind(4, 5, 100), 0);
        assert_eq!(behind(4, 6, 250), 150);
        assert_eq!(behind(5, 6, 350), 0, "it moves");
        assert_eq!(behind(5, 5, 450), 0, "it has what others have");
        assert_eq!(behind(5, 6, 550), 0);
        assert_eq!(behind(5, 6, 650), 100);
        let behind = |ms| peers.behind_for(peer, at(ms)).as_millis();
        assert_eq!([behind(850), behind(851)], [100, 0], "it is down");
    }

    #[test]
    fn a_node_remembers_for_two_t0_what_learners_need() {
        let mut peers = peers();
        assert_eq!(peers.needed_above(at(0)), None);
        peers.needs_above(NodeId(1), Decree(7), at(0));
        peers.needs_above(NodeId(2), Decree(9), at(50));
        assert_eq!(peers.needed_above(at(200)), Some(Decree(7)));
        assert_eq!(peers.needed_above(at(250)), Some(Decree(9)));
        assert_eq!(peers.needed_above(at(251)), None);
    }
}
