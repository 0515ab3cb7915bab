//! The way of a new leader: Following → Gathering → Leading.
//!
//! | state | event | rule (protocol.md section 3) |
//! |---|---|---|
//! | Following | `Pol(r)`, and this node leads r | send `Gather(r, Pol)` to the acceptors |
//! | Gathering | n − f reports | compute the plan, and fetch the bodies that it binds |
//! | Gathering | all these bodies are held | store and send `NewRegency(r)`, then propose `select(d)` for each d in `(H, top]` |
//! | Leading | | propose ordinary batches from top + 1 on |
//! | any | a higher regency | Following |
//!
//! A leader computes its plan once, from the first n − f valid reports, and proposes nothing before
//! that. So it proposes one value per (r, d), ever. Cost: one gather, one signed report per
//! acceptor and one voucher, whatever the size of the window.

use std::collections::BTreeMap;

use twostep_crypto::Signed;

use crate::message::Verdict;
use crate::message::batch::Batch;
use crate::protocol::regency_change::verdicts::Dispute;
use crate::protocol::regency_change::voucher::{CheckedReport, Plan, bound};
use crate::quorum::Choice;
use crate::timing::retransmission::Resend;
use crate::types::{Decree, NodeId, NodeSet, Regency, Value};

/// What a proposer does in its regency.
#[derive(Debug, Default)]
pub enum Stage {
    /// Another node leads, or none yet.
    #[default]
    Following,
    /// It is to lead, and collects reports and bodies.
    Gathering(Box<Gathering>),
    Leading,
}

#[derive(Debug)]
pub struct Gathering {
    /// NOOPs to propose for free decrees. A decree without one gets a new NOOP.
    pub noops: BTreeMap<Decree, Batch>,
    pub regency: Regency,
    /// When to ask again for missing reports or bodies.
    pub resend: Resend,
    /// Ascending by acceptor. They are a voucher once there is a plan.
    reports: Vec<CheckedReport>,
    /// Mode `lean`: what referees must settle before there is a plan.
    pub dispute: Option<Dispute>,
    plan: Option<Plan>,
    /// What referees said of the voucher.
    verdicts: Vec<Signed<Verdict>>,
    /// The values whose bodies are needed and not held, with the acceptors that reported them.
    lacking: BTreeMap<(Decree, Value), NodeSet>,
    /// The bodies of the others.
    bodies: BTreeMap<(Decree, Value), Batch>,
    asked: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingBody {
    pub decree: Decree,
    pub value: Value,
    /// The acceptors to ask this time.
    pub ask: NodeSet,
}

impl Gathering {
    pub fn new(regency: Regency, resend: Resend) -> Gathering {
        Gathering {
            noops: BTreeMap::new(),
            regency,
            resend,
            reports: Vec::new(),
            dispute: None,
            plan: None,
            verdicts: Vec::new(),
            lacking: BTreeMap::new(),
            bodies: BTreeMap::new(),
            asked: 0,
        }
    }

    /// Whether a report of this acceptor is of use. If not, its signature need not be checked.
    pub fn wants(&self, acceptor: NodeId) -> bool {
        self.plan.is_none() && !self.signers().contains(&acceptor)
    }

    pub fn take(&mut self, report: CheckedReport) {
        let before = |other: &CheckedReport| other.signer() < report.signer();
        let place = self.reports.partition_point(before);
        self.reports.insert(place, report);
    }

    /// Mode `lean`: a report counts only once the leader holds the bodies of all values that it
    /// names above `low`. So a liar that names a value which no client asked for holds up nobody.
    pub fn needs_bodies(&mut self, low: Decree) {
        for report in &self.reports {
            for named in report.values(low) {
                if !self.bodies.contains_key(&named) {
                    self.lacking
                        .entry(named)
                        .or_default()
                        .insert(report.signer());
                }
            }
        }
    }

    /// The reports without missing bodies above `low`, and without `early` ones: acceptors would not vote for
    /// these yet.
    pub fn with_bodies(&self, low: Decree, early: impl Fn(&Batch) -> bool) -> Vec<CheckedReport> {
        let whole = |report: &&CheckedReport| {
            let mut values = report.values(low);
            values.all(|named| self.bodies.get(&named).is_some_and(|batch| !early(batch)))
        };
        self.reports.iter().filter(whole).cloned().collect()
    }

    /// The acceptors that reported, ascending.
    pub fn signers(&self) -> Vec<NodeId> {
        self.reports.iter().map(CheckedReport::signer).collect()
    }

    pub fn reports(&self) -> &[CheckedReport] {
        &self.reports
    }

    /// Sets the plan that follows from these reports and verdicts, once.
    pub fn set_plan(
        &mut self,
        reports: Vec<CheckedReport>,
        verdicts: Vec<Signed<Verdict>>,
        plan: Plan,
    ) {
        assert!(self.plan.is_none(), "one plan per regency");
        (self.reports, self.verdicts) = (reports, verdicts);
        let bound = bound(&plan, &self.reports);
        let lacking = bound.map(|(decree, value, holders)| ((decree, value), holders));
        let lacking = lacking.filter(|(named, _)| !self.bodies.contains_key(named));
        self.lacking = lacking.collect();
        self.plan = Some(plan);
    }

    pub fn verdicts(&self) -> &[Signed<Verdict>] {
        &self.verdicts
    }

    pub fn plan(&self) -> Option<&Plan> {
        self.plan.as_ref()
    }

    /// The missing bodies above `low`, ascending. Acceptors may have pruned those below.
    pub fn lacking(&self, low: Decree) -> impl Iterator<Item = (Decree, Value)> + '_ {
        let lacking = self.lacking.keys().copied();
        lacking.filter(move |(decree, _)| *decree > low)
    }

    /// Chooses `count` reporters to ask for each missing body above `low`, but not `me`. They take
    /// turns.
    pub fn ask(&mut self, low: Decree, count: usize, me: NodeId) -> Vec<MissingBody> {
        let turn = self.asked * count as u64;
        self.asked += 1;
        let lacking = self.lacking.iter();
        lacking
            .filter(|((decree, _), _)| *decree > low)
            .map(|((decree, value), holders)| MissingBody {
                decree: *decree,
                value: *value,
                ask: some_of(holders.minus(NodeSet::one(me)), turn + decree.0, count),
            })
            .collect()
    }

    pub fn lacks(&self, decree: Decree, value: Value) -> bool {
        self.lacking.contains_key(&(decree, value))
    }

    pub fn keep(&mut self, decree: Decree, batch: Batch) {
        let named = (decree, batch.value());
        self.lacking.remove(&named);
        self.bodies.insert(named, batch);
    }

    pub fn body(&self, decree: Decree, value: Value) -> Option<&Batch> {
        self.bodies.get(&(decree, value))
    }

    /// The body that the plan binds a decree to, if it is held.
    pub fn bound_body(&self, decree: Decree) -> Option<&Batch> {
        match self.plan.as_ref()?.choice(decree) {
            Choice::Must(value) => self.body(decree, value),
            Choice::Free => None,
        }
    }
}

/// Chooses `count` of these nodes, in a circle from the given place on.
fn some_of(nodes: NodeSet, first: u64, count: usize) -> NodeSet {
    let all: Vec<NodeId> = nodes.iter().collect();
    let first =
        usize::try_from(first % all.len().max(1) as u64).expect("below the number of nodes");
    let circle = all.iter().cycle().skip(first);
    circle.take(count.min(all.len())).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::{Admission, Configuration, Limits};
    use crate::message::{Report, ReportedVote};
    use crate::protocol::ordering::checkpoint::Checkpoints;
    use crate::protocol::ordering::rules::{Rules, Standard};
    use crate::protocol::regency_change::voucher::ProofVerifier;
    use crate::protocol::testing::cluster;
    use crate::quorum::FaultModel;
    use crate::types::{Digest, Party};
    use twostep_crypto::Signature;

    const R: Regency = Regency(1);

    /// Mode `crash` with f = 1: two reports make a voucher, and one vote binds.
    fn configuration() -> Configuration {
        cluster(FaultModel::Crash, 1, Admission::Link, Limits::default())
    }

    fn noop() -> Batch {
        Batch::noop(&configuration().scope())
    }

    /// A leader with a plan: two acceptors voted for a NOOP in these decrees.
    fn gathered(decrees: [&[u64]; 2]) -> Gathering {
        let configuration = configuration();
        let quorums = configuration.quorums();
        let verifier = ProofVerifier::new(&configuration);
        let checkpoints = Checkpoints::new(&configuration);
        let mut gathering = Gathering::new(R, Resend::default());
        for (node, decrees) in (1..).map(NodeId).zip(decrees) {
            let vote = |decree: &u64| ReportedVote {
                decree: Decree(*decree),
                psn: Regency(0),
                value: noop().value(),
                seal: None,
            };
            let report = Signed {
                signer: Party::Node(node),
                content: Report {
                    regency: R,
                    low: None,
                    plan: None,
                    votes: decrees.iter().map(vote).collect(),
                },
                signature: Signature([0; 64]),
            };
            let report = verifier.report(report, R, &checkpoints).unwrap();
            assert!(gathering.wants(node) && gathering.plan().is_none());
            gathering.take(report);
            let complete = Standard.voucher(quorums, &gathering.signers());
            assert_eq!(complete, node == NodeId(2), "two make a voucher");
            assert!(!gathering.wants(node), "each reports once");
        }
        let window = configuration.limits().window;
        let reports = gathering.reports().to_vec();
        let plan = Plan::of(&Standard, quorums, window, &reports, &BTreeMap::new());
        gathering.set_plan(reports, Vec::new(), plan);
        gathering
    }

    #[test]
    fn a_complete_voucher_wants_no_more_reports() {
        let gathering = gathered([&[], &[1]]);
        assert!((0..3).map(NodeId).all(|node| !gathering.wants(node)));
        assert_eq!(gathering.plan().map(|plan| plan.top), Some(Decree(1)));
    }

    #[test]
    #[should_panic(expected = "one plan per regency")]
    fn there_is_one_plan_per_regency() {
        gathered([&[], &[]]).set_plan(Vec::new(), Vec::new(), Plan::open());
    }

    #[test]
    fn a_bound_body_is_missing_until_it_comes() {
        let value = noop().value();
        let mut gathering = gathered([&[1, 3], &[3]]);
        let lacking = [(Decree(1), value), (Decree(3), value)];
        assert!(gathering.lacking(Decree::NONE).eq(lacking));
        assert!(gathering.lacks(Decree(1), value));
        assert!(!gathering.lacks(Decree(2), value), "free");
        let other = Value(Digest([9; 32]));
        assert!(!gathering.lacks(Decree(1), other), "bound to another value");

        gathering.keep(Decree(1), noop());
        assert!(!gathering.lacks(Decree(1), value));
        assert_eq!(
            gathering.bound_body(Decree(1)).map(Batch::value),
            Some(value)
        );
        assert!(gathering.lacking(Decree::NONE).eq(lacking[1..].to_vec()));
    }

    #[test]
    fn a_leader_does_not_wait_for_bodies_that_were_certified_meanwhile() {
        // Acceptors prune what is certified: a leader that asked them for it would never lead.
        let gathering = gathered([&[1, 2, 3], &[]]);
        let decrees = |low: u64| -> Vec<Decree> {
            let lacking = gathering.lacking(Decree(low));
            lacking.map(|(decree, _)| decree).collect()
        };
        assert_eq!(decrees(2), [Decree(3)]);
        assert!(decrees(3).is_empty());
    }

    #[test]
    fn a_leader_asks_some_reporters_for_a_body_and_then_others() {
        let mut gathering = gathered([&[1, 2], &[2]]);
        let mut ask = |count, me| -> Vec<Vec<u16>> {
            let missing = gathering.ask(Decree::NONE, count, NodeId(me));
            let nodes = |missing: &MissingBody| missing.ask.iter().map(|node| node.0).collect();
            missing.iter().map(nodes).collect()
        };
        // Only node 1 reported decree 1. Nodes 1 and 2 reported decree 2, and take turns.
        assert_eq!(ask(1, 0), [vec![1], vec![1]]);
        assert_eq!(ask(1, 0), [vec![1], vec![2]]);
        assert_eq!(ask(1, 0), [vec![1], vec![1]]);
        assert_eq!(ask(2, 0), [vec![1], vec![1, 2]]);
        assert_eq!(ask(2, 1), [vec![], vec![2]], "no node asks itself");

        gathering.keep(Decree(1), noop());
        let missing = gathering.ask(Decree::NONE, 2, NodeId(0));
        let decrees = missing.iter().map(|missing| missing.decree);
        assert!(decrees.eq([Decree(2)]), "it holds decree 1");
        let certified = gathering.ask(Decree(2), 2, NodeId(0));
        assert!(certified.is_empty());
    }

    #[test]
    fn a_circle_of_reporters_comes_round() {
        let nodes: NodeSet = [1, 4, 5].into_iter().map(NodeId).collect();
        let some = |first| -> Vec<u16> {
            let some = some_of(nodes, first, 2);
            some.iter().map(|node| node.0).collect()
        };
        let circle = [[1, 4], [4, 5], [1, 5], [1, 4]];
        assert_eq!([0, 1, 2, 3].map(some), circle.map(Vec::from));
        assert!(some_of(NodeSet::EMPTY, 7, 2).is_empty());
        assert_eq!(some_of(nodes, u64::MAX, 9), nodes, "no more than there are");
    }
}
