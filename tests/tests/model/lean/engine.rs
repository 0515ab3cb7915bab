//! The model believes and concludes what the engine does, with real signatures: which reports of liars
//! are valid, which leader a voucher excludes, and what it binds.

use std::iter::once;

use twostep_crypto::{Party, Signable, Signed};
use twostep_engine::configuration::{Configuration, Limits};
use twostep_engine::machine::Refusal;
use twostep_engine::message::{
    BoundPlan, EndorsedPlan, Endorsement, Report, ReportedVote, SEAL_BYTES, Seal,
};
use twostep_engine::protocol::ordering::checkpoint::Checkpoints;
use twostep_engine::protocol::ordering::rules::Standard;
use twostep_engine::protocol::regency_change::voucher::{self, CheckedReport, ProofVerifier};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, Regency};
use twostep_sim::testing::lean;
use twostep_sim::topology::{Topology, configuration, node_identity};

use super::super::acceptor::{ModelValue, Plan};
use super::super::voucher::Plans;
use super::acceptor;
use super::decree::{Leader, OneDecree};
use super::voucher::values;

const DECREE: Decree = Decree(1);
/// The reports are for this regency.
const REGENCY: Regency = Regency(2);

/// A report, and what others signed of it.
#[derive(Clone, Copy, Debug)]
struct Claim {
    /// What the plan of regency 1 binds, and how many acceptors endorsed it. None: it took up no plan.
    plan: Option<(Plan, usize)>,
    vote: Option<ModelValue>,
}

impl Claim {
    fn all() -> Vec<Claim> {
        let votes = [None, Some(ModelValue(0)), Some(ModelValue(1))];
        let bound = votes.map(|value| value.map_or(Plan::Free, Plan::Must));
        let endorsed = bound
            .iter()
            .flat_map(|plan| [1, 2].map(|by| Some((*plan, by))));
        let mut claims = Vec::new();
        for plan in once(None).chain(endorsed) {
            for vote in votes {
                claims.push(Claim { plan, vote });
            }
        }
        claims
    }

    /// What the model makes of a valid report.
    fn report(self) -> acceptor::Report {
        acceptor::Report {
            plan: u8::from(self.plan.is_some()),
            vote: self.vote,
        }
    }

    fn is_believed(self, model: &OneDecree) -> bool {
        let (mut state, report) = (model.start(), self.report());
        let regency = usize::from(report.plan);
        if let Some((plan, 2)) = self.plan {
            state.endorsed[regency] = Plans::of(plan);
        }
        model.can_lie(&state, report)
    }
}

struct Engine {
    configuration: Configuration,
    verifier: ProofVerifier,
    checkpoints: Checkpoints,
}

impl Engine {
    fn new() -> Engine {
        let limits = Limits::default();
        let configuration = configuration(FaultModel::Lean, 1, Topology::Shared, limits);
        let configuration = configuration.expect("the sizes of the model");
        Engine {
            verifier: ProofVerifier::new(&configuration),
            checkpoints: Checkpoints::new(&configuration),
            configuration,
        }
    }

    fn sign<T: Signable>(&self, node: NodeId, content: T) -> Signed<T> {
        let (identity, scope) = (
            node_identity(usize::from(node.0)),
            self.configuration.scope(),
        );
        let signed = identity.signing().sign(&scope, Party::Node(node), content);
        signed.into_signed()
    }

    /// The report of an acceptor that claims this.
    fn check(&self, node: NodeId, claim: Claim) -> Result<CheckedReport, Refusal> {
        let regency = Regency(u64::from(claim.report().plan));
        let vote = claim.vote.map(|value| ReportedVote {
            decree: DECREE,
            psn: regency,
            value: value.engine_value(),
            seal: Some(Seal([0; SEAL_BYTES])),
        });
        let plan = claim.plan.map(|(plan, by)| self.endorsed(plan, by));
        let report = Report {
            regency: REGENCY,
            low: None,
            plan: plan.map(Box::new),
            votes: vote.into_iter().collect(),
        };
        let report = self.sign(node, report);
        self.verifier.report(report, REGENCY, &self.checkpoints)
    }

    /// A plan of regency 1. The first `by` acceptors endorsed it.
    fn endorsed(&self, plan: Plan, by: usize) -> EndorsedPlan {
        let bound = match plan {
            Plan::Free => Vec::new(),
            Plan::Must(value) => vec![(DECREE, value.engine_value())],
        };
        let plan = BoundPlan {
            regency: Regency(1),
            low: Decree::NONE,
            bound,
        };
        let content = Endorsement {
            regency: plan.regency,
            plan: plan.digest(&self.configuration.scope()),
        };
        let signers = [0, 1].into_iter().take(by).map(NodeId);
        let sign = |node| (node, self.sign(node, content).signature);
        let endorsements = signers.map(sign).collect();
        EndorsedPlan { plan, endorsements }
    }
}

#[test]
fn the_same_reports_are_believed() {
    let (engine, model) = (
        Engine::new(),
        OneDecree::new(lean(1), &[Leader::Correct; 2]),
    );
    let mut believed = 0;
    for claim in Claim::all() {
        let valid = engine.check(NodeId(3), claim).is_ok();
        assert_eq!(valid, claim.is_believed(&model), "{claim:?}");
        believed += usize::from(valid);
    }
    assert_eq!(believed, 8);
}

#[test]
fn the_same_plans_follow_from_vouchers() {
    let (engine, model) = (Engine::new(), OneDecree::new(lean(1), &[Leader::Lying; 2]));
    let (quorums, window) = (*engine.configuration.quorums(), Limits::default().window);
    let valid = Claim::all().into_iter();
    let valid: Vec<Claim> = valid.filter(|claim| claim.is_believed(&model)).collect();
    for missing in 0..4 {
        let signers = (0..4).filter(|node| *node != missing).map(NodeId);
        let checked = signers.map(|node| {
            let check = |claim| engine.check(node, claim).expect("a valid report");
            valid.iter().copied().map(check).collect::<Vec<_>>()
        });
        let checked: Vec<_> = checked.collect();
        for order in 0..valid.len().pow(3) {
            let claims = [0, 1, 2].map(|place| order / valid.len().pow(place) % valid.len());
            let voucher = [0, 1, 2].map(|place| checked[place][claims[place]].clone());
            let expected = model
                .table(2)
                .voucher(&claims.map(|claim| valid[claim].report()));

            for (genuine, plans) in expected.plans.iter().enumerate() {
                let genuine = [(DECREE, values(model.kinds(), genuine))].into();
                let plan = voucher::Plan::of(&Standard, &quorums, window, &voucher, &genuine);
                let choice = Plan::of(plan.choice(DECREE));
                assert_eq!(*plans, Plans::of(choice), "{voucher:?}");
            }
            let disputed = expected
                .disputes()
                .map(|regency| Regency(u64::from(regency)));
            let disputed = disputed.map(|regency| engine.configuration.leader(regency));
            let excluded = disputed.filter(|leader| leader.0 != missing);
            assert_eq!(
                engine.verifier.disputed_leader(&Standard, &voucher),
                excluded,
                "{voucher:?}"
            );
        }
    }
}
