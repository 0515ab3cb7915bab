//! When a proposer suspects its leader. `voting` has what follows.
//!
//! | event | rule (protocol.md section 4; see [`pacemaker`](super::pacemaker)) |
//! |---|---|
//! | the timer fires with work waiting | suspect |
//! | a waiting request is overdue | suspect |
//! | the leader is slow ([`turn_around`](super::turn_around)) | suspect |
//! | the leader has held back the agreed time for T and the allowance (`agreed_time`) | suspect |
//! | the leader says that it lost its disk, is silent while a node needs NOOPs, or a vote stays open (`open_votes`) | the timer runs as if work were waiting |
//! | a client does not sign a bundle that f+1 acceptors cannot verify ([`auth_failures`](crate::protocol::client_auth::auth_failures)) | the leader suspects itself |
//! | the leader proposes two values for one decree | suspect at once |
//!
//! Other faults do not convict a leader, because a liar could fake them. A proposal against the
//! plan: a liar that signed two reports can make a second valid voucher. A body that does not fit
//! its value: the tag of the link leaves bodies out ([`crate::message::wire::gaps`]), so an
//! attacker on the way can change them. The timer finds a leader that does such things.

use std::time::Duration;

use twostep_crypto::{Signed, Verified};

use crate::machine::{Event, Refusal};
use crate::message::RegencyVote;
use crate::protocol::client_auth::ClientAuth;
use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::regency_change::lacking_retries::LackingRetries;
use crate::protocol::regency_change::open_votes::OpenVotes;
use crate::protocol::regency_change::pacemaker::{Pacemaker, RegencyVotes};
use crate::protocol::regency_change::relay_counts::RelayCounts;
use crate::protocol::regency_change::turn_around::{Measured, TurnAround};
use crate::protocol::regency_change::unordered_retries::UnorderedRetries;
use crate::protocol::regency_change::waiting_requests::{OverdueLimits, WaitingRequests};
use crate::protocol::round_trips::RecentRoundTrips;
use crate::protocol::turn::Turn;
use crate::timing::retransmission::Resend;
use crate::types::{Decree, NodeId, Regency, Time, earlier};

/// The shortest time between two ticks for a postponed wait.
const POSTPONED_MIN: Duration = Duration::from_millis(1);

pub(crate) struct Suspicion {
    pub pacemaker: Pacemaker,
    pub waiting: WaitingRequests,
    /// The votes of all proposers. None in mode `crash`.
    pub(super) votes: Option<RegencyVotes>,
    /// The highest regency for which it voted. The vote may not be durable yet.
    pub(super) voted: Regency,
    pub(super) sent: Option<Signed<RegencyVote>>,
    pub(super) resend: Resend,
    pub progress: Decree,
    /// What n_l − f learners acknowledged. f+1 of them are correct, and the others can pull from
    /// these. The leader is judged by this: otherwise, with f lying learners, it could serve a
    /// single correct one.
    common: Decree,
    /// What this node had learned at the end of the last turn.
    learned: Decree,
    /// What f+1 learners had acknowledged when the regency began.
    inherited: Decree,
    /// Whether the leader owed other work than tracked requests at the end of the last turn.
    owed: bool,
    /// Whether it has suspected the leader of this regency.
    pub(super) has_suspected: bool,
    /// When to ask the learners what is settled, and how far they must be to answer.
    pub(super) ask_at: Option<(Time, Decree)>,
    /// When to send the waiting requests to the leader again. None while nothing waits.
    pub(super) relay_at: Option<Time>,
    /// When it last asked the learners, and when it last sent the leader all waiting requests.
    pub(super) asked_at: Time,
    pub(super) relayed_at: Time,
    /// When to look at the waiting requests again, and what was executed at the last look.
    pub(super) review_at: Option<(Time, Decree)>,
    pub(super) relay_counts: RelayCounts,
    pub(super) lacking: LackingRetries,
    pub(super) unordered: UnorderedRetries,
    pub(super) open_votes: OpenVotes,
    pub(super) turn_around: TurnAround,
    /// Since when the leader holds back the agreed time.
    late_since: Option<Time>,
    /// The last turn, if a slow execution was under way in it.
    executed_at: Option<Time>,
    /// The time-out that it reported last.
    timeout: Duration,
    /// See [`Suspicion::request_patience`].
    request_patience_min: Duration,
}

impl Suspicion {
    pub fn new(member: &Member) -> Suspicion {
        let quorums = member.quorums();
        let nodes = member.configuration.members().len();
        Suspicion {
            pacemaker: Pacemaker::new(member.t0(), member.window()),
            waiting: WaitingRequests::new(member.tuning.waiting_bytes_max, quorums.f + 1),
            votes: quorums
                .leadership
                .map(|_| RegencyVotes::new(quorums, nodes)),
            voted: Regency(0),
            sent: None,
            resend: Resend::default(),
            progress: Decree::NONE,
            common: Decree::NONE,
            learned: Decree::NONE,
            inherited: Decree::NONE,
            owed: false,
            has_suspected: false,
            ask_at: None,
            relay_at: None,
            asked_at: Time(0),
            relayed_at: Time(0),
            review_at: None,
            relay_counts: RelayCounts::default(),
            lacking: LackingRetries::default(),
            unordered: UnorderedRetries::default(),
            open_votes: OpenVotes::default(),
            turn_around: TurnAround::default(),
            late_since: None,
            executed_at: None,
            timeout: member.t0(),
            request_patience_min: member.interval() * 4,
        }
    }

    /// Restores the newest vote of an earlier run, which is retransmitted.
    pub fn restore(&mut self, vote: Verified<RegencyVote>) {
        self.voted = vote.content().regency;
        self.sent = Some(vote.signed().clone());
        self.resend = Resend::overdue();
        if let Some(votes) = &mut self.votes {
            votes.take(vote);
        }
    }

    /// Takes part from this regency on. The node may have voted for it before it lost its disk.
    pub fn rejoin(&mut self, regency: Regency) {
        self.voted = regency;
    }

    /// How long a request may wait at a leader that serves nobody. Not less if the nodes are near each
    /// other: on full links a request waits for those before it, not for messages.
    pub(super) fn request_patience(&self) -> Duration {
        (self.pacemaker.timeout() * 4).max(self.request_patience_min) + self.pacemaker.allowance()
    }

    /// Whether to repeat messages about all waiting requests. Their number grows with an overload, so the
    /// pause between them must grow, too.
    pub(super) fn may_repeat(&self, sent_at: Time, now: Time) -> bool {
        now.since(sent_at) >= self.pacemaker.allowance() / 3
    }

    /// Whether the leader is too slow, although it may make progress. A leader hurries instead.
    fn is_slow(&mut self, regency: Regency, own: Measured, turn: &Turn<'_>) -> bool {
        let judge = &mut self.turn_around;
        // A late request stays late, and one vote is enough.
        let has_voted = self.voted > regency;
        // Nobody lies in mode `crash`, and one proposer with a slow link could depose leader after leader.
        if turn.member.crash_only() {
            return false;
        }
        // The leader keeps the figures too, because it will judge its successors by them.
        let stays_slow = judge.waits_stay_long(&self.waiting, own, turn);
        if turn.member.leads(regency) {
            let is_urgent = judge.must_hurry(&self.waiting, turn) && own.executed.is_some();
            self.unordered.set_urgent(is_urgent);
            return false;
        }
        let is_slow = judge.is_slow(&self.waiting, &self.pacemaker, own, turn);
        !has_voted && (stays_slow || is_slow)
    }

    /// Whether work waits that the leader must do before it may hand its place over.
    pub(super) fn is_owed_work(&self) -> bool {
        self.owed || self.common < self.inherited || !self.waiting.is_empty()
    }

    pub fn voted(&self) -> Regency {
        self.voted
    }

    pub fn support(&self, regency: Regency) -> Vec<Signed<RegencyVote>> {
        let votes = self.votes.as_ref();
        votes.map_or_else(Vec::new, |votes| votes.support(regency))
    }

    /// A regency follows that of `leader`. One that was `handed` over gets no new time.
    pub(super) fn on_regency(&mut self, leader: NodeId, handed: bool, turn: &Turn<'_>) {
        let now = turn.now;
        let has_failed = std::mem::take(&mut self.has_suspected) || self.is_owed_work();
        if !handed {
            // Otherwise an operator or other proposers wanted this, and nothing says that T is too short.
            if has_failed {
                self.pacemaker.on_regency(now, self.progress);
            } else {
                self.pacemaker.restart(now, self.progress);
            }
            self.waiting.restart(now, self.progress);
            self.turn_around.on_replaced(leader, turn);
        }
        self.inherited = self.progress;
        self.unordered.clear();
        self.open_votes = OpenVotes::default();
        self.turn_around.restart();
    }

    pub(super) fn deadline(&self, current: Regency) -> Option<Time> {
        let wants = |vote: &Signed<RegencyVote>| vote.content.regency > current;
        let resend = self
            .resend
            .at()
            .filter(|_| self.sent.as_ref().is_some_and(wants));
        let overdue = self
            .waiting
            .deadline(self.progress, self.request_patience());
        // While this node executes, each tick postpones the waits. A deadline just ahead would never be reached.
        let least = self.executed_at.map_or(Time(0), |at| at + POSTPONED_MIN);
        let waits = earlier(overdue, self.turn_around.deadline()).map(|at| at.max(least));
        let ask_at = self.ask_at.map(|(at, _)| at);
        [
            waits,
            resend,
            ask_at,
            self.relay_at,
            self.review_at.map(|(at, _)| at),
            self.lacking.deadline(),
        ]
        .into_iter()
        .fold(self.pacemaker.deadline(), earlier)
    }
}

impl RegencyChange {
    /// Judges the leader at the end of each turn.
    pub fn watch_leader(
        &mut self,
        ordering: &mut Ordering,
        auth: &mut ClientAuth,
        trips: RecentRoundTrips,
        lacks_filler: bool,
        fill_time: Duration,
        turn: &mut Turn<'_>,
    ) {
        let (now, member) = (turn.now, turn.member);
        let Some(suspicion) = &mut self.suspicion else {
            return;
        };
        suspicion.pacemaker.set_t0(member.t0());
        let work = turn.outbox.sync_time(now) + ordering.execution.pace.slow_time(now);
        let step = work + trips.quorum.unwrap_or_default();
        let judge = &mut suspicion.turn_around;
        let learned = std::mem::take(&mut ordering.learned_bytes);
        judge.on_learned(learned, suspicion.waiting.oldest_told(), turn);
        judge.on_proposed(std::mem::take(&mut ordering.proposed_bytes) as u64, now);
        let allowance = judge.allowance(step, turn);
        if let Some(proposer) = &mut ordering.proposer {
            proposer.set_backoff_max(member.t0() + judge.own_allowance());
        }
        // Only a T0 far below the default is shorter than the pace of empty decrees.
        let for_fill = fill_time.saturating_sub(member.t0());
        let for_fill = for_fill * u32::from(suspicion.waiting.is_empty());
        suspicion.pacemaker.set_allowance(allowance.max(for_fill));
        let progress = ordering.progress(member);
        let common = if member.crash_only() {
            progress
        } else {
            ordering.acks.reached_by(member.quorums().ack)
        };
        if progress > suspicion.progress {
            suspicion.progress = progress;
            auth.on_progress(now, progress);
        }
        if common > suspicion.common {
            suspicion.common = common;
            let timed = suspicion.pacemaker.waited(now);
            suspicion.turn_around.on_progress(timed, turn);
            suspicion.pacemaker.on_progress(now, common);
        }
        // It catches up, so newer acknowledgements may wait behind the decrees that it has asked for.
        let learned = std::mem::replace(&mut suspicion.learned, ordering.learned());
        let catches_up = learned < ordering.learned() && learned < common;
        if catches_up && member.quorums().pulls_suffice() && !member.crash_only() {
            suspicion.pacemaker.rearm(now);
        }
        let leader = member.configuration.leader(ordering.regency);
        let abstains = turn
            .peers
            .status(leader)
            .is_some_and(|(status, _)| status.abstaining);
        // A decree that most learners lack waits too: see `Suspicion::common`. So does a leader
        // without its disk: it recovers only if another leader fills the idle order.
        let lacks = common < progress;
        let wakes = ordering.agreed_time.keeps_waiting(now, member);
        let open = suspicion.open_votes.keep_waiting(common);
        let owed = ordering.keeps_waiting(turn) || auth.waits() || abstains || wakes || open;
        let owed = owed || lacks_filler;
        // The gate may have granted the leader time for a request.
        let is_due = suspicion.waiting.since().is_some_and(|since| since <= now);
        let waits = is_due || lacks || owed;
        // The leader waits for its own execution, which is about as slow.
        let executes = ordering.execution.pace.is_busy(member.t0(), now);
        if let Some(at) = std::mem::replace(&mut suspicion.executed_at, executes.then_some(now)) {
            suspicion.waiting.postpone(now.since(at), now);
        }
        suspicion.pacemaker.set_waiting(now, waits && !executes);
        suspicion.turn_around.set_waiting(now, waits && !executes);
        let timeout = suspicion.pacemaker.timeout();
        let limits = OverdueLimits {
            time: suspicion.request_patience(),
            decrees: member.window(),
            least: member.t0() / 2 + allowance,
        };
        let fired = suspicion.pacemaker.fires(now);
        // Such a leader may serve all requests, so progress does not excuse it.
        let late = ordering.agreed_time.is_late(timeout + allowance);
        let late_since = late.then(|| suspicion.late_since.unwrap_or(now));
        let held_back = late_since.is_some_and(|since| now.since(since) >= timeout + allowance);
        suspicion.late_since = if held_back { Some(now) } else { late_since };
        // In a busy cluster some learners always lack the newest decrees for a moment.
        let stands = lacks && suspicion.pacemaker.waited(now) >= member.t0() / 2;
        suspicion.owed = owed || late || stands;
        if !suspicion.is_owed_work() {
            self.hand_overs.on_served(now, limits.time);
        }
        let overdue = suspicion.waiting.is_overdue(now, progress, limits);
        let unsigned = auth.gives_up(now, timeout / 2);
        let own = Measured {
            leader,
            trips,
            executed: ordering
                .answers_questions()
                .then_some(ordering.execution.executed),
            common,
        };
        let slow = suspicion.is_slow(ordering.regency, own, turn);
        turn.agenda.suspect |=
            (fired || overdue || slow || unsigned || held_back) && turn.outbox.is_writable();
    }

    /// What n_l − f learners acknowledged, as far as this proposer knows.
    pub(super) fn common(&self) -> Decree {
        let suspicion = self.suspicion.as_ref();
        suspicion.map_or(Decree::NONE, |suspicion| suspicion.common)
    }

    /// Suspects the leader of `regency` at once if it proposed two values. Only a liar does that.
    pub fn judge_refused(
        &self,
        regency: Regency,
        why: Refusal,
        current: Regency,
        turn: &mut Turn<'_>,
    ) {
        let suspicion = self.suspicion.as_ref();
        let trusted = suspicion.is_some_and(|suspicion| suspicion.voted <= regency);
        let lied = why == Refusal::SecondValue && regency == current && !turn.member.crash_only();
        turn.agenda.suspect |= lied && trusted;
    }

    pub fn observe_timeout(&mut self, turn: &mut Turn<'_>) {
        if let Some(suspicion) = &mut self.suspicion {
            let timeout = suspicion.pacemaker.timeout();
            if std::mem::replace(&mut suspicion.timeout, timeout) != timeout {
                turn.observe(Event::Timeout { timeout });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use twostep_crypto::{Identity, Scope};
    use twostep_net::pool::Body;

    use super::*;
    use crate::configuration::Admission;
    use crate::machine::Input;
    use crate::machine::Replies;
    use crate::message::batch::Batch;
    use crate::message::{Message, Status};
    use crate::protocol::restart::rejoin::fill_window;
    use crate::protocol::testing::{
        Effect, TestNode, batch, bundle, client, identity, request, six,
    };
    use crate::types::{Digest, Timestamp, Value};

    fn scope() -> Scope {
        six(Admission::Signed).scope()
    }

    /// A node that takes notes of the regencies for which it votes.
    fn node() -> TestNode<Vec<Regency>> {
        TestNode::one_of_six(1, Admission::Signed, |votes: &mut Vec<_>, effect| {
            if let Effect::Send(_, Message::RegencyVote(vote)) = effect {
                votes.push(vote.content.regency);
            }
        })
    }

    fn signed_batch(client: &Identity, seq: u64) -> Batch {
        let id = client.public().client_id();
        let bundle = bundle(&scope(), id, [request(seq)], |writer| {
            writer.finish_signed(&scope(), client.signing());
        });
        batch(&scope(), &[bundle])
    }

    /// The leader proposes for decree 1 of regency 0. Returns the node's votes and refusals.
    fn propose(
        node: &mut TestNode<Vec<Regency>>,
        value: Value,
        body: &Body,
    ) -> (Vec<Regency>, Vec<Refusal>) {
        let message = Message::Propose {
            regency: Regency(0),
            decree: Decree(1),
            value,
            seal: None,
            body: body.clone(),
        };
        node.receive(0, message);
        node.take_notes()
    }

    #[test]
    fn a_leader_that_proposes_two_values_is_suspected_at_once_and_once() {
        let mut node = node();
        let (one, other) = (signed_batch(&client(), 1), signed_batch(&client(), 2));
        let mut propose = |batch: &Batch| propose(&mut node, batch.value(), batch.body());
        assert_eq!(propose(&one), (vec![], vec![]));
        assert_eq!(propose(&one), (vec![], vec![]), "the same again");
        let second = vec![Refusal::SecondValue];
        assert_eq!(propose(&other), (vec![Regency(1)], second.clone()));
        assert_eq!(propose(&other), (vec![], second));
    }

    /// The newer acknowledgements of node 3 wait behind the decrees that it sends this node.
    #[test]
    fn a_node_that_catches_up_does_not_suspect_the_leader() {
        let suspects = |learns: bool| {
            let mut node = node();
            for (from, learned) in [(0, 20), (2, 20), (3, 10)] {
                let (learned, time) = (Decree(learned), Timestamp::NONE);
                node.receive(from, Message::Ack { learned, time });
            }
            for decree in (1..=8).map(Decree) {
                let (regency, batch) = (Regency(0), signed_batch(&client(), decree.0));
                let value = batch.value();
                if learns {
                    let proposal = Message::Propose {
                        regency,
                        decree,
                        value,
                        seal: None,
                        body: batch.body().clone(),
                    };
                    node.receive(0, proposal);
                    let vote = Message::Accepted {
                        regency,
                        decree,
                        value,
                    };
                    for from in [0, 2, 3, 4, 5] {
                        node.receive(from, vote.clone());
                    }
                    node.step(Input::Executed {
                        decree,
                        replies: &Replies::default(),
                        results: Digest::ZERO,
                        imaged: false,
                    });
                }
                node.step(Input::Tick);
                node.now = node.now + node.replica.member.t0() / 2;
            }
            !node.take_notes().0.is_empty()
        };
        assert!(!suspects(true));
        assert!(suspects(false));
    }

    /// The leader abstains, so the timer runs from the start.
    #[test]
    fn a_large_proposal_that_arrives_late_buys_time_for_its_votes() {
        static OPERATION: [u8; 60_000] = [0; 60_000];
        let suspects = |bytes: usize, tenths: u32| {
            let mut node = node();
            let replica = &node.replica;
            let mut status = (replica.protocols.ordering).status(&replica.member, Time(0), false);
            status.abstaining = true;
            node.receive(0, Message::Status(status));
            node.step(Input::Tick);
            let mut large = request(1);
            large.operation = &OPERATION[..bytes];
            let id = client().public().client_id();
            let bundle = bundle(&scope(), id, [large], |writer| {
                writer.finish_signed(&scope(), client().signing());
            });
            let body = batch(&scope(), &[bundle]);
            for tenth in 0..tenths {
                if tenth == 8 {
                    propose(&mut node, body.value(), body.body());
                }
                node.now = node.now + node.replica.member.t0() / 10;
                node.step(Input::Tick);
            }
            !node.take_notes().0.is_empty()
        };
        assert!(suspects(100, 20));
        assert!(!suspects(OPERATION.len(), 20));
        assert!(suspects(OPERATION.len(), 50));
    }

    #[test]
    fn an_idle_cluster_replaces_a_silent_leader_for_a_node_that_needs_noops() {
        let is_suspected = |is_damaged, has_lost_disk, is_leader_up| {
            let mut node = node();
            let replica = &node.replica;
            let status = (replica.protocols.ordering).status(&replica.member, Time(0), false);
            if is_damaged {
                fill_window(replica);
            }
            let other = Status {
                abstaining: has_lost_disk,
                ..status
            };
            for tick in 0..50 {
                if is_leader_up || tick == 0 {
                    node.receive(0, Message::Status(status));
                }
                node.receive(4, Message::Status(other));
                node.now = node.now + Duration::from_millis(100);
                node.step(Input::Tick);
            }
            !node.take_notes().0.is_empty()
        };
        assert!(is_suspected(true, false, false));
        assert!(is_suspected(false, true, false));
        assert!(!is_suspected(true, true, true));
        assert!(!is_suspected(false, false, false));
    }

    #[test]
    fn a_node_that_needs_noops_counts_only_while_it_is_heard_and_the_leader_is_overdue() {
        // Node 4 has lost its disk. The leader is never heard.
        let is_suspected = |heard_ticks, ticks| {
            let mut node = node();
            let replica = &node.replica;
            let status = (replica.protocols.ordering).status(&replica.member, Time(0), false);
            let status = Status {
                abstaining: true,
                ..status
            };
            let tick_length = replica.member.interval() / 10;
            for tick in 0..ticks {
                if tick < heard_ticks {
                    node.receive(4, Message::Status(status));
                }
                node.now = node.now + tick_length;
                node.step(Input::Tick);
            }
            !node.take_notes().0.is_empty()
        };
        assert!(is_suspected(100, 100));
        assert!(!is_suspected(1, 100));
        assert!(!is_suspected(29, 29));
    }

    #[test]
    fn a_body_of_another_value_convicts_no_leader() {
        // The tag of the link leaves bodies out, so an attacker on the way may have changed them.
        let (one, other) = (signed_batch(&client(), 1), signed_batch(&client(), 2));
        let refused = (vec![], vec![Refusal::WrongBody]);
        assert_eq!(propose(&mut node(), one.value(), other.body()), refused);
    }

    #[test]
    fn a_request_that_does_not_verify_convicts_no_leader() {
        // The client may have made it so.
        let batch = signed_batch(&identity(98), 1);
        let refused = (vec![], vec![Refusal::UnknownClient]);
        assert_eq!(propose(&mut node(), batch.value(), batch.body()), refused);
    }
}
