//! What a node without its disk must learn before it takes part again (protocol.md section 5.5).
//!
//! It does not know what it promised, voted for and proposed. So it asks all others
//! (`AskPromises`), and counts the proved answers (`Promises`):
//!
//! | asked | how many must answer | what follows |
//! |---|---|---|
//! | proposers: the highest regency for which they voted, proved by `Pol(x − 1)` or by f+1 votes for x or higher | 2f+1 others | the node takes part in no regency below x, the [floor](regency_floor) |
//! | acceptors: their newest certified checkpoint | n − f others | the node abstains until one at or above C + 2W is certified, where C is the highest. Its own low may have been W above C, and its votes W above that |
//! | acceptors: their newest proof of leadership | the same | as a proposer it enters that regency, and does not propose in it |
//!
//! All votes that it ever made are at or below C + 2W then, so it votes for nothing twice, not even
//! in x.
//!
//! *Why x is high enough.* The node promised a regency p only with `Pol(p)`: 2f+1 proposers voted
//! for p or higher. Correct ones never deny that. So those that say less are the f others at most,
//! and liars among the 2f+1. If the node proposes itself, one of the 2f+1 may be itself, but it is
//! also one of the f faulty nodes. That makes 2f at most, or 2f − 1. If one more says less than y,
//! no proof of y existed. x is the highest answer that is not refuted in this way.
//!
//! *Why a minority does not keep the node out.* The highest answer would be a safe floor too, but a
//! lone vote for the next regency stands until that regency begins, in a healthy cluster for ever.
//! If f+1 correct proposers voted for it, all others follow, and it begins. With f ≥ 2, some lone
//! votes and some silent proposers together can still keep the node out until then.
//!
//! *Why nobody denies a vote.* A proposer that lost its disk forgot its votes. It voted at most for
//! x + 1: before the first correct vote for a regency there was a proof of the one below. So when
//! it returns it votes for the next regency, and its later answers name that vote. `tests/model`
//! visits all states of these rules for f = 1.
//!
//! In mode `crash` nothing is proved, and any proposer may have led. So all other proposers and
//! acceptors with disks must answer. A proposer without its disk is no danger: it also lost what it
//! had gathered. If more than f acceptors lose their disks at once, the cluster cannot recover.
//!
//! Answers to an earlier run cannot arrive, because each run makes its links anew. But a proposal of
//! an earlier run may wait in one queue of a node while another queue brings the question. In mode
//! `fab` this does no harm, since proposers voted for its regency before. In mode `crash` the
//! answer leaves that regency out, and the node may lead it again. So there a proposer abstains
//! until C + 2W as well: all old proposals are at or below that, and it proposes only above its
//! newest checkpoint.
//!
//! Bounded: one answer of each node, with as many signatures as three certificates.

use crate::configuration::Configuration;
use crate::quorum::{FaultModel, Quorums};
use crate::timing::retransmission::Resend;
use crate::types::{Decree, NodeId, NodeSet, Regency};

/// What one node remembers, as far as it is proved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PromiseBound {
    /// The highest regency for which it voted, or that it entered.
    pub regency: Regency,
    pub low: Decree,
}

/// Until when a node abstains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RejoinPoint {
    /// The lowest regency in which it takes part.
    pub regency: Regency,
    /// A checkpoint at or above this decree must be certified first.
    pub decree: Decree,
}

#[derive(Debug)]
pub struct PromiseRecovery {
    pub resend: Resend,
    me: NodeId,
    quorums: Quorums,
    proposers: NodeSet,
    /// The other proposers and acceptors. Learners promise nothing.
    others: NodeSet,
    answered: NodeSet,
    /// What the proposers answered; in mode `crash` what all nodes did.
    regencies: Vec<Regency>,
    /// The highest certified checkpoint of the answers.
    low: Decree,
    found: Option<RejoinPoint>,
}

impl PromiseRecovery {
    pub fn new(configuration: &Configuration, me: NodeId) -> PromiseRecovery {
        let proposers: NodeSet = configuration.proposers().iter().copied().collect();
        let remember = proposers.union(configuration.acceptors());
        PromiseRecovery {
            resend: Resend::overdue(),
            me,
            quorums: *configuration.quorums(),
            proposers,
            others: remember.minus(NodeSet::one(me)),
            answered: NodeSet::EMPTY,
            regencies: Vec::new(),
            low: Decree::NONE,
            found: None,
        }
    }

    /// Whether an answer of this node is of use. If not, its signatures need not be checked.
    pub fn wants(&self, node: NodeId) -> bool {
        self.unanswered().contains(node)
    }

    /// The nodes to ask. Once enough have answered, the other proposers may still lower the floor.
    pub fn unanswered(&self) -> NodeSet {
        let unanswered = self.others.minus(self.answered);
        if self.found.is_none() {
            return unanswered;
        }
        unanswered.minus(unanswered.minus(self.proposers))
    }

    pub fn take(&mut self, node: NodeId, answer: PromiseBound) {
        self.answered.insert(node);
        if self.quorums.model == FaultModel::Crash || self.proposers.contains(node) {
            self.regencies.push(answer.regency);
        }
        self.low = self.low.max(answer.low);
        if let Some(found) = &mut self.found {
            let proposes = self.proposers.contains(self.me);
            found.regency = regency_floor(&self.quorums, proposes, &mut self.regencies);
        }
    }

    /// Until when to abstain, once enough nodes have answered. `lost`: the others without disks.
    pub fn rejoin_point(
        &mut self,
        configuration: &Configuration,
        lost: NodeSet,
    ) -> Option<RejoinPoint> {
        if self.found.is_none() && self.is_enough(configuration, lost) {
            let window = configuration.limits().window;
            let proposes = self.proposers.contains(self.me);
            self.found = Some(RejoinPoint {
                regency: regency_floor(&self.quorums, proposes, &mut self.regencies),
                decree: self.low.plus(2 * window),
            });
        }
        self.found
    }

    pub fn found(&self) -> Option<RejoinPoint> {
        self.found
    }

    fn is_enough(&self, configuration: &Configuration, lost: NodeSet) -> bool {
        let (quorums, acceptors) = (&self.quorums, configuration.acceptors());
        let count = |class: NodeSet, among: NodeSet| class.minus(class.minus(among)).len();
        if configuration.model() == FaultModel::Crash {
            let without_disks = lost.union(NodeSet::one(self.me));
            return self.unanswered().minus(lost).is_empty()
                && count(acceptors, without_disks) <= quorums.f;
        }
        count(self.proposers, self.answered) >= quorums.leadership.unwrap_or(0)
            && count(acceptors, self.answered) >= quorums.report
    }
}

/// The lowest regency in which a node without its disk may take part. `voted` holds the answers of
/// at least 2f+1 other proposers; in mode `crash`, of all nodes. `proposes`: whether the node
/// itself is a proposer.
pub fn regency_floor(quorums: &Quorums, proposes: bool, voted: &mut [Regency]) -> Regency {
    voted.sort_unstable();
    let Some(leadership) = quorums.leadership else {
        // Nobody proves a regency, so the word of one node is enough.
        return voted.last().copied().unwrap_or_default();
    };
    // So many that voted for lower ones only refute each answer above theirs.
    let refuting = leadership - usize::from(proposes);
    voted[refuting - 1]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::{Admission, Limits, Member, Roles};
    use crate::protocol::testing::{cluster, identity, six};

    fn answer(regency: u64, low: u64) -> PromiseBound {
        PromiseBound {
            regency: Regency(regency),
            low: Decree(low),
        }
    }

    /// Whether these answers are enough for node `me`, while the `lost` nodes have no disks either.
    fn is_enough(configuration: &Configuration, me: u16, answered: &[u16], lost: &[u16]) -> bool {
        let mut recovery = PromiseRecovery::new(configuration, NodeId(me));
        for node in answered.iter().copied().map(NodeId) {
            assert!(recovery.wants(node));
            recovery.take(node, answer(1, 0));
        }
        let lost = lost.iter().copied().map(NodeId).collect();
        recovery.rejoin_point(configuration, lost).is_some()
    }

    #[test]
    fn it_takes_2f_and_1_proposers_and_n_minus_f_acceptors_besides_itself() {
        let configuration = six(Admission::Mac);
        let window = configuration.limits().window;
        let mut recovery = PromiseRecovery::new(&configuration, NodeId(1));
        assert!(!recovery.wants(NodeId(1)), "it knows nothing itself");
        let answers = [
            (4, answer(0, 7)),
            (5, answer(9, 0)),
            (0, answer(3, 128)),
            (2, answer(2, 0)),
        ];
        for (node, answer) in answers {
            recovery.take(NodeId(node), answer);
            assert!(!recovery.wants(NodeId(node)));
            let found = recovery.rejoin_point(&configuration, NodeSet::EMPTY);
            assert_eq!(found, None, "at most two proposers and four acceptors");
        }
        recovery.take(NodeId(3), answer(1, 0));
        let expected = RejoinPoint {
            regency: Regency(2),
            decree: Decree(128 + 2 * window),
        };
        let found = recovery.rejoin_point(&configuration, NodeSet::EMPTY);
        assert_eq!(found, Some(expected));
    }

    /// The floor that node `me` finds when these nodes answered in this order.
    fn floor(f: u8, me: u16, answers: &[(u16, u64)]) -> Regency {
        let (model, limits) = (FaultModel::Fab, Limits::default());
        let configuration = cluster(model, f, Admission::Mac, limits);
        let mut recovery = PromiseRecovery::new(&configuration, NodeId(me));
        let mut found = None;
        for (node, regency) in answers {
            assert!(recovery.wants(NodeId(*node)));
            recovery.take(NodeId(*node), answer(*regency, 0));
            found = recovery.rejoin_point(&configuration, NodeSet::EMPTY);
        }
        found.expect("enough nodes answered").regency
    }

    #[test]
    fn a_vote_that_2f_other_proposers_refute_is_not_a_floor() {
        let acceptors = [(4, 0), (5, 0)];
        let floor = |me, answers: &[(u16, u64)]| floor(1, me, &[&acceptors, answers].concat());
        assert_eq!(floor(1, &[(0, 7), (2, 3), (3, 3)]), Regency(3));
        assert_eq!(floor(1, &[(0, 7), (2, 7), (3, 3)]), Regency(7));
    }

    #[test]
    fn a_late_answer_of_a_proposer_still_lowers_the_floor() {
        // Node 10 of 11 proposes nothing, so 2f+1 of the seven proposers must refute a vote.
        let voted = [7, 7, 3, 3, 3, 3, 0, 0, 0];
        let first: Vec<(u16, u64)> = (0..).zip(voted).filter(|(node, _)| *node != 6).collect();
        let first = [first.as_slice(), &[(9, 0)]].concat();
        assert_eq!(floor(2, 10, &first), Regency(7));
        let all = [first.as_slice(), &[(6, 3)]].concat();
        assert_eq!(floor(2, 10, &all), Regency(3));
    }

    #[test]
    fn in_mode_crash_all_that_have_their_disks_must_answer() {
        let configuration = cluster(FaultModel::Crash, 2, Admission::Link, Limits::default());
        let is_enough = |answered, lost| is_enough(&configuration, 0, answered, lost);
        assert!(!is_enough(&[1, 2, 3], &[]));
        assert!(is_enough(&[1, 2, 3, 4], &[]));
        assert!(is_enough(&[1, 2, 3], &[4]), "two without their disks");
        assert!(!is_enough(&[1, 2], &[3, 4]), "three without their disks");
    }

    #[test]
    fn in_mode_crash_learners_need_not_answer_and_only_acceptors_without_disks_count() {
        let (model, limits) = (FaultModel::Crash, Limits::default());
        let member = |node: u8| Member {
            roles: match node {
                0..3 => Roles::PROPOSER,
                3..6 => Roles::ACCEPTOR,
                _ => Roles::LEARNER,
            },
            public: identity(node).public(),
        };
        let members = (0..9).map(member).collect();
        let configuration =
            Configuration::new(model, 1, members, limits, Admission::Link, [0; 16]).unwrap();
        let is_enough = |me, answered, lost| is_enough(&configuration, me, answered, &[lost]);
        assert!(is_enough(3, &[0, 1, 4, 5], 2));
        assert!(!is_enough(3, &[0, 4, 5], 2), "proposer 1 may have led");
        assert!(is_enough(2, &[0, 1, 4, 5], 3));
        assert!(!is_enough(3, &[0, 1, 2, 4], 5), "two acceptors");
    }
}
