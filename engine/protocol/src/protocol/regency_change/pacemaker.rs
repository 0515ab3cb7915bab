//! The pacemaker: when a proposer suspects its leader, and how votes become a proof of leadership.
//!
//! | event | rule (protocol.md section 4) |
//! |---|---|
//! | the timer fires while work waits, a request is overdue, or the leader provably lied | *suspect*: vote for `max(voted, cur + 1)` |
//! | f+1 proposers vote for x or higher, x > voted | *amplify*: vote for the highest such x |
//! | 2f+1 proposers vote for x or higher | `Pol(x)` for the highest such x |
//! | `Pol(r)`, r > cur | *enter*: `cur := r`; `k := k + 1` if it has suspected the leader, or if work waits |
//! | W decrees or 10·T of good service | *relax*: `k := max(0, k − 1)`; nothing else lowers k |
//!
//! `T = min(T0·2^k, Tmax)`. The timer runs only while work waits, so the first request after a
//! quiet hour gets a full T. Nodes compare regencies, never leaders, whose numbers wrap (section 6,
//! L5). f liars that vote for huge regencies are never enough to follow.
//!
//! Mode `crash` has no votes: a proposer that suspects takes the next regency of its own (section
//! 2).

use std::time::Duration;

use twostep_crypto::{Signed, Verified};

use crate::message::{ProofOfLeadership, RegencyVote};
use crate::quorum::Quorums;
use crate::types::{Decree, Party, Regency, Time};

/// The largest exponent of the time-out: `Tmax = 64·T0` (protocol.md section 5.8).
const BACKOFF_MAX: u32 = 6;

#[derive(Debug)]
pub struct Pacemaker {
    t0: Duration,
    window: u64,
    /// The time-out is `t0 << k`.
    k: u32,
    /// What the timer adds for slow disks and queues.
    allowance: Duration,
    /// When the timer started. None while no work waits.
    armed_at: Option<Time>,
    /// Since when, and from which decree on, the leader has served well.
    good_since: (Time, Decree),
    /// How many regencies have begun while work waited in vain.
    fruitless: u32,
}

impl Pacemaker {
    pub fn new(t0: Duration, window: u64) -> Pacemaker {
        Pacemaker {
            t0,
            window,
            k: 0,
            allowance: Duration::ZERO,
            fruitless: 0,
            armed_at: None,
            good_since: (Time(0), Decree::NONE),
        }
    }

    /// T0 was measured anew. A running timer follows it.
    pub fn set_t0(&mut self, t0: Duration) {
        self.t0 = t0;
    }

    pub(super) fn set_allowance(&mut self, allowance: Duration) {
        self.allowance = allowance;
    }

    pub(super) fn allowance(&self) -> Duration {
        self.allowance
    }

    pub fn timeout(&self) -> Duration {
        self.t0 * (1 << self.k)
    }

    pub fn deadline(&self) -> Option<Time> {
        self.armed_at.map(|at| at + self.timeout() + self.allowance)
    }

    /// For how long the timer has run.
    pub(super) fn waited(&self, now: Time) -> Duration {
        self.armed_at.map_or(Duration::ZERO, |at| now.since(at))
    }

    /// Starts the timer if work begins to wait, and stops it if none waits any more.
    pub fn set_waiting(&mut self, now: Time, waiting: bool) {
        let armed_at = self.armed_at.unwrap_or(now);
        self.armed_at = waiting.then_some(armed_at);
        if !waiting {
            self.fruitless = 0;
        }
    }

    /// Whether more leaders in a row have failed than can be faulty. It only informs the operator.
    pub fn is_stalled(&self, f: usize) -> bool {
        self.fruitless as usize > f + 1
    }

    /// n_l − f learners acknowledged something new (why not f+1: the guide's list of deviations).
    pub fn on_progress(&mut self, now: Time, progress: Decree) {
        self.fruitless = 0;
        self.rearm(now);
        let (since, from) = self.good_since;
        let served = progress.since(from) >= self.window || now.since(since) >= self.timeout() * 10;
        if served {
            self.k = self.k.saturating_sub(1);
            self.good_since = (now, progress);
        }
    }

    pub fn on_regency(&mut self, now: Time, progress: Decree) {
        self.fruitless = self.fruitless.saturating_add(1);
        self.k = (self.k + 1).min(BACKOFF_MAX);
        self.restart(now, progress);
    }

    /// A new leader gets a full time-out.
    pub(super) fn restart(&mut self, now: Time, progress: Decree) {
        self.good_since = (now, progress);
        self.rearm(now);
    }

    /// Whether the timer fires now. If so, it starts again.
    pub fn fires(&mut self, now: Time) -> bool {
        let fires = self.deadline().is_some_and(|at| at <= now);
        if fires {
            self.rearm(now);
        }
        fires
    }

    pub(super) fn rearm(&mut self, now: Time) {
        self.armed_at = self.armed_at.map(|_| now);
    }
}

/// The proposers' votes for regencies: the highest one of each.
#[derive(Debug)]
pub struct RegencyVotes {
    amplify_quorum: usize,
    leadership_quorum: usize,
    votes: Vec<Option<Verified<RegencyVote>>>,
}

/// What follows from the votes of all proposers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegencyVoteTally {
    /// f+1 proposers, a correct one among them, want this regency or a higher one.
    pub amplify: Regency,
    /// 2f+1 proposers do, which proves the regency.
    pub proved: Regency,
}

impl RegencyVotes {
    /// Panics in mode `crash`, which has no votes.
    pub fn new(quorums: &Quorums, nodes: usize) -> RegencyVotes {
        let leadership = quorums.leadership;
        RegencyVotes {
            amplify_quorum: quorums.f + 1,
            leadership_quorum: leadership.expect("votes exist in Byzantine modes"),
            votes: (0..nodes).map(|_| None).collect(),
        }
    }

    /// Whether a vote is higher than the last one of its signer.
    pub fn wants(&self, signer: Party, regency: Regency) -> bool {
        let node = signer.node().map(|node| usize::from(node.0));
        let last = node.and_then(|node| self.votes.get(node));
        last.is_some_and(|last| {
            let last = last.as_ref();
            last.is_none_or(|last| last.content().regency < regency)
        })
    }

    /// Takes a vote if it [wants](RegencyVotes::wants) it. Returns whether it does.
    pub fn take(&mut self, vote: Verified<RegencyVote>) -> bool {
        let node = vote.signer().node();
        let wants = self.wants(vote.signer(), vote.content().regency);
        if let Some(node) = node.filter(|_| wants) {
            self.votes[usize::from(node.0)] = Some(vote);
        }
        wants
    }

    pub fn tally(&self) -> RegencyVoteTally {
        let votes = self.votes.iter().flatten();
        let mut regencies: Vec<Regency> = votes.map(|vote| vote.content().regency).collect();
        regencies.sort_unstable_by(|one, other| other.cmp(one));
        let wanted_by = |count: usize| regencies.get(count - 1).copied().unwrap_or_default();
        RegencyVoteTally {
            amplify: wanted_by(self.amplify_quorum),
            proved: wanted_by(self.leadership_quorum),
        }
    }

    /// f+1 votes for `regency` or higher ones, or fewer if there are not as many.
    pub fn support(&self, regency: Regency) -> Vec<Signed<RegencyVote>> {
        self.votes_for(regency, self.amplify_quorum)
    }

    /// The proof for [`RegencyVoteTally::proved`].
    pub fn proof(&self) -> ProofOfLeadership {
        let votes = self.votes_for(self.tally().proved, self.leadership_quorum);
        ProofOfLeadership { votes }
    }

    fn votes_for(&self, regency: Regency, count: usize) -> Vec<Signed<RegencyVote>> {
        let votes = self.votes.iter().flatten();
        let high = votes.filter(|vote| vote.content().regency >= regency);
        high.take(count).map(|vote| vote.signed().clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::{scope, sign};
    use crate::quorum::FaultModel;

    const T0: Duration = Duration::from_millis(100);

    fn at(ms: u64) -> Time {
        Time(ms * 1_000_000)
    }

    fn vote(node: u8, regency: u64) -> Verified<RegencyVote> {
        let regency = Regency(regency);
        sign(&scope(), node, RegencyVote { regency })
    }

    fn votes() -> RegencyVotes {
        RegencyVotes::new(&Quorums::new(FaultModel::Fab, 1, 6, 4, 4).unwrap(), 6)
    }

    fn tally(votes: &RegencyVotes) -> (u64, u64) {
        let tally = votes.tally();
        (tally.amplify.0, tally.proved.0)
    }

    #[test]
    fn leaders_that_fail_in_a_row_are_a_stall_until_one_serves() {
        let mut pacemaker = Pacemaker::new(Duration::from_secs(1), 8);
        pacemaker.set_waiting(Time(0), true);
        let stalled = [(); 3].map(|()| {
            pacemaker.on_regency(Time(0), Decree(1));
            pacemaker.is_stalled(1)
        });
        assert_eq!(stalled, [false, false, true]);
        pacemaker.on_progress(Time(0), Decree(2));
        assert!(!pacemaker.is_stalled(1));
    }

    #[test]
    fn one_liar_neither_amplifies_nor_proves() {
        let mut votes = votes();
        votes.take(vote(0, u64::MAX));
        assert_eq!(tally(&votes), (0, 0));
        votes.take(vote(1, 1));
        assert_eq!(tally(&votes), (1, 0));
        votes.take(vote(2, 2));
        assert_eq!(tally(&votes), (2, 1));
        assert_eq!(votes.proof().votes.len(), 3);
    }

    #[test]
    fn a_proposer_counts_once_with_its_highest_vote() {
        let mut votes = votes();
        assert!(votes.take(vote(0, 3)));
        assert!(!votes.take(vote(0, 3)) && !votes.take(vote(0, 2)));
        assert!(votes.take(vote(0, 4)));
        assert_eq!(tally(&votes), (0, 0), "one proposer is no quorum");
    }

    #[test]
    fn the_timer_runs_only_while_work_waits() {
        let mut pacemaker = Pacemaker::new(T0, 8);
        assert!(!pacemaker.fires(at(3_600_000)));
        pacemaker.set_waiting(at(3_600_000), true);
        assert!(!pacemaker.fires(at(3_600_099)));
        assert!(pacemaker.fires(at(3_600_100)), "after a full time-out");
        assert!(!pacemaker.fires(at(3_600_199)), "it started again");
        pacemaker.set_waiting(at(3_600_150), false);
        assert!(!pacemaker.fires(at(3_700_000)));
    }

    #[test]
    fn timeouts_double_and_come_back() {
        let mut pacemaker = Pacemaker::new(T0, 8);
        for _ in 0..20 {
            pacemaker.on_regency(at(0), Decree::NONE);
        }
        assert_eq!(pacemaker.timeout(), T0 * 64, "bounded by Tmax");
        for windows in 1..=6 {
            pacemaker.on_progress(at(1), Decree(8 * windows));
        }
        let timeout = pacemaker.timeout();
        assert_eq!(timeout, T0, "each window of good service halves it");
    }

    #[test]
    fn progress_starts_the_timer_again() {
        let mut pacemaker = Pacemaker::new(T0, 8);
        pacemaker.set_waiting(at(0), true);
        pacemaker.on_progress(at(90), Decree(1));
        assert!(!pacemaker.fires(at(110)));
        assert!(pacemaker.fires(at(190)));
    }
}
