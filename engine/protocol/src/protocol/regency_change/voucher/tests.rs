use twostep_crypto::{Signable, Signature};

use super::*;
use crate::configuration::{Admission, Limits};
use crate::message::{Checkpoint, CheckpointSignature, ReportedVote};
use crate::protocol::ordering::rules::Standard;
use crate::protocol::testing::{self, cluster, identity};
use crate::types::{Digest, Epoch};

const W: u64 = 8;
const K: u64 = 4;
const R: Regency = Regency(3);
const A: Value = Value(Digest([1; 32]));
const B: Value = Value(Digest([2; 32]));

/// Mode `fab` with f = 1: six acceptors. The first four also propose and learn.
struct World {
    scope: Scope,
    quorums: Quorums,
    verifier: ProofVerifier,
    checkpoints: Checkpoints,
}

fn world() -> World {
    world_of(Admission::Mac)
}

/// The same nodes in another cluster.
fn another_world() -> World {
    world_of(Admission::Signed)
}

fn world_of(admission: Admission) -> World {
    let limits = Limits {
        window: W,
        checkpoint_every: K,
        snapshot_every: K,
        ..Limits::default()
    };
    let configuration = cluster(FaultModel::Fab, 1, admission, limits);
    World {
        scope: configuration.scope(),
        quorums: *configuration.quorums(),
        verifier: ProofVerifier::new(&configuration),
        checkpoints: Checkpoints::new(&configuration),
    }
}

fn sign<T: Signable>(scope: &Scope, node: u8, content: T) -> Signed<T> {
    testing::sign(scope, node, content).into_signed()
}

/// A report for [`R`] with these votes (decree, psn, value), without a checkpoint.
fn report(votes: &[(u64, u64, Value)]) -> Report {
    let vote = |(decree, psn, value): &(u64, u64, Value)| ReportedVote {
        decree: Decree(*decree),
        psn: Regency(*psn),
        value: *value,
        seal: None,
    };
    Report {
        regency: R,
        low: None,
        plan: None,
        votes: votes.iter().map(vote).collect(),
    }
}

fn five_empty() -> Vec<(u8, Report)> {
    five([(); 5].map(|()| report(&[])))
}

impl World {
    fn certificate(&self, decree: u64) -> Certificate {
        let (decree, chain, results) = (Decree(decree), Digest([7; 32]), Digest([8; 32]));
        let sign = |learner: u8| {
            let checkpoint = Checkpoint {
                decree,
                chain,
                ending: Ending::OPEN,
                results,
            };
            let (identity, learner) = (identity(learner), NodeId(u16::from(learner)));
            let signed = self
                .checkpoints
                .sign(checkpoint, learner, identity.signing());
            CheckpointSignature {
                learner,
                results,
                signature: signed.signature,
            }
        };
        Certificate {
            decree,
            chain,
            ending: Ending::OPEN,
            signatures: (0..3).map(sign).collect(),
        }
    }

    fn check(&self, report: Report) -> Result<CheckedReport, Refusal> {
        self.check_signed(sign(&self.scope, 5, report))
    }

    fn check_signed(&self, report: Signed<Report>) -> Result<CheckedReport, Refusal> {
        self.verifier.report(report, R, &self.checkpoints)
    }

    fn proof(&self, regencies: &[(u8, u64)]) -> ProofOfLeadership {
        let vote = |(node, regency): &(u8, u64)| {
            let regency = Regency(*regency);
            sign(&self.scope, *node, RegencyVote { regency })
        };
        ProofOfLeadership {
            votes: regencies.iter().map(vote).collect(),
        }
    }

    /// What a correct leader shows if these acceptors made these reports.
    fn shown(&self, reports: &[(u8, Report)]) -> NewRegency {
        let sign = |(node, report): &(u8, Report)| sign(&self.scope, *node, report.clone());
        NewRegency {
            regency: R,
            proof: self.proof(&[(0, 3), (1, 4), (2, 3)]),
            voucher: reports.iter().map(sign).collect(),
            verdicts: Vec::new(),
        }
    }

    fn plan(&self, shown: &NewRegency) -> Result<Plan, Refusal> {
        self.verifier
            .new_regency(&Standard, shown, &self.checkpoints)
    }
}

fn five(reports: [Report; 5]) -> Vec<(u8, Report)> {
    (1..).zip(reports).collect()
}

#[test]
fn a_report_at_the_edges_is_valid() {
    let world = world();
    assert!(world.check(report(&[])).is_ok());
    let all: Vec<_> = (1..=W).map(|decree| (decree, 2, A)).collect();
    let checked = world.check(report(&all)).unwrap();
    let first = Reported {
        psn: Regency(2),
        value: A,
    };
    assert_eq!(checked.vote(Decree(1)), Some(first));
    assert_eq!(checked.vote(Decree(W + 1)), None);
    let above = Report {
        low: Some(world.certificate(K)),
        ..report(&[(K + 1, 0, A), (K + W, 2, B)])
    };
    assert!(world.check(above).is_ok());
}

#[test]
fn a_report_that_its_acceptor_cannot_have_made_is_refused() {
    let world = world();
    let with_low = |votes: &[(u64, u64, Value)]| Report {
        low: Some(world.certificate(K)),
        ..report(votes)
    };
    let elsewhere = Report {
        regency: Regency(2),
        ..report(&[])
    };
    let wrong = [
        ("a vote in its own regency", report(&[(1, 3, A)])),
        ("the largest regency", report(&[(1, u64::MAX, A)])),
        ("descending", report(&[(2, 0, A), (1, 0, A)])),
        ("two votes for one decree", report(&[(1, 0, A), (1, 1, B)])),
        ("decree 0", report(&[(0, 0, A)])),
        ("above the window", report(&[(W + 1, 0, A)])),
        ("the largest decree", report(&[(u64::MAX, 0, A)])),
        ("at its low", with_low(&[(K, 0, A)])),
        ("above its own window", with_low(&[(K + W + 1, 0, A)])),
        ("another regency", elsewhere),
    ];
    for (what, report) in wrong {
        assert_eq!(world.check(report), Err(Refusal::BadReport), "{what}");
    }
}

#[test]
fn a_report_with_a_foreign_signature_or_certificate_is_refused() {
    let (world, foreign) = (world(), another_world());
    let valid = sign(&world.scope, 5, report(&[(1, 0, A)]));
    let spoilt = Signed {
        signature: Signature([0; 64]),
        ..valid.clone()
    };
    let stolen = Signed {
        signer: Party::Node(NodeId(4)),
        ..valid.clone()
    };
    let mut changed = valid.clone();
    changed.content.votes[0].value = B;
    let of_another_cluster = sign(&foreign.scope, 5, report(&[]));
    let next_epoch = Scope::new(world.scope.cluster(), Epoch(1));
    let of_another_epoch = sign(&next_epoch, 5, report(&[]));
    for report in [
        spoilt,
        stolen,
        changed,
        of_another_cluster,
        of_another_epoch,
    ] {
        assert_eq!(world.check_signed(report), Err(Refusal::BadSignature));
    }
    let no_member = Signed {
        signer: Party::Node(NodeId(6)),
        ..valid
    };
    assert_eq!(world.check_signed(no_member), Err(Refusal::Role));

    let mut few = world.certificate(K);
    few.signatures.pop();
    let mut twice = world.certificate(K);
    twice.signatures[2] = twice.signatures[1];
    for low in [foreign.certificate(K), few, twice] {
        let report = Report {
            low: Some(low),
            ..report(&[])
        };
        assert_eq!(world.check(report), Err(Refusal::BadCheckpoint));
    }
}

#[test]
fn a_voucher_has_exactly_a_quorum_of_distinct_signers() {
    let world = world();
    let good = five_empty();
    assert_eq!(world.plan(&world.shown(&good)), Ok(Plan::open()));

    // protocol.md section 6, S3: one Byzantine key must not sign all of a voucher.
    let one_key: Vec<_> = (0..5).map(|_| (5, report(&[]))).collect();
    let mut repeated = good.clone();
    repeated[0].0 = 2;
    let mut all = good.clone();
    all.push((0, report(&[])));
    for voucher in [&one_key, &repeated, &all, &good[1..].to_vec(), &Vec::new()] {
        let shown = world.shown(voucher);
        assert_eq!(world.plan(&shown), Err(Refusal::BadVoucher));
    }
}

#[test]
fn a_voucher_serves_one_regency_of_one_cluster() {
    // protocol.md section 6, S2: a report for one regency proves nothing in another.
    let (world, foreign) = (world(), another_world());
    let good = five_empty();
    let mut replayed = good.clone();
    replayed[3].1.regency = Regency(R.0 - 1);
    let shown = world.shown(&replayed);
    assert_eq!(world.plan(&shown), Err(Refusal::BadReport));

    let mut mixed = world.shown(&good);
    mixed.voucher[2] = foreign.shown(&good).voucher[2].clone();
    assert_eq!(world.plan(&mixed), Err(Refusal::BadSignature));

    let mut later = world.shown(&good);
    let epoch = Scope::new(world.scope.cluster(), Epoch(1));
    later.voucher[2] = sign(&epoch, 3, report(&[]));
    assert_eq!(world.plan(&later), Err(Refusal::BadSignature));
}

#[test]
fn a_leader_shows_a_proof_of_its_own_regency() {
    let world = world();
    let good = five_empty();
    let with = |votes: &[(u8, u64)]| {
        let mut shown = world.shown(&good);
        shown.proof = world.proof(votes);
        world.plan(&shown)
    };
    assert!(with(&[(0, 3), (1, 3), (3, 9)]).is_ok());
    let wrong: [&[(u8, u64)]; 5] = [
        &[],
        &[(0, 3), (1, 3)],
        &[(0, 3), (1, 3), (1, 3)],
        &[(0, 3), (1, 3), (2, 2)],
        &[(0, 3), (1, 3), (2, 3), (3, 3)],
    ];
    for votes in wrong {
        assert_eq!(with(votes), Err(Refusal::BadProof), "{votes:?}");
    }
    let no_proposer = with(&[(0, 3), (1, 3), (4, 3)]);
    assert_eq!(no_proposer, Err(Refusal::Role));
    let mut forged = world.shown(&good);
    forged.proof.votes[0].content.regency = Regency(5);
    assert_eq!(world.plan(&forged), Err(Refusal::BadSignature));
}

#[test]
fn a_plan_binds_the_value_that_2f_and_1_acceptors_reported_from_any_regencies() {
    let world = world();
    // Decree 1: three report A. Decree 2: two report A, two B. Decree 4: one reports B.
    let shown = world.shown(&five([
        report(&[(1, 0, A), (2, 0, A)]),
        report(&[(1, 1, A), (2, 2, A)]),
        report(&[(1, 2, A), (2, 0, B)]),
        report(&[(1, 2, B), (2, 0, B)]),
        report(&[(4, 0, B)]),
    ]));
    let plan = world.plan(&shown).unwrap();
    assert_eq!((plan.base(), plan.top), (Decree::NONE, Decree(4)));
    assert_eq!(plan.choice(Decree(1)), Choice::Must(A));
    for free in 2..=W {
        assert_eq!(plan.choice(Decree(free)), Choice::Free, "decree {free}");
    }
    let mut backwards = shown;
    backwards.voucher.reverse();
    let same = Ok(plan.clone());
    assert_eq!(world.plan(&backwards), same, "their order does not matter");

    let reports = backwards.voucher.into_iter();
    let checked = reports.map(|report| world.check_signed(report).unwrap());
    let checked: Vec<CheckedReport> = checked.collect();
    let voted_for_it: NodeSet = (1..4).map(NodeId).collect();
    let expected = [(Decree(1), A, voted_for_it)];
    assert!(bound(&plan, &checked).eq(expected));
}

#[test]
fn a_plan_starts_at_the_highest_certificate_and_ends_a_window_above_it() {
    let world = world();
    let above = |low: u64, votes: &[(u64, u64, Value)]| Report {
        low: Some(world.certificate(low)),
        ..report(votes)
    };
    // One acceptor is a window ahead. Votes up to its low do not matter any more.
    let old = report(&[(1, 0, B), (W, 0, A)]);
    let shown = world.shown(&five([
        old.clone(),
        old.clone(),
        old,
        above(K, &[(W + 1, 0, A)]),
        above(W, &[(W + 2, 1, B)]),
    ]));
    let plan = world.plan(&shown).unwrap();
    assert_eq!((plan.base(), plan.top), (Decree(W), Decree(W + 2)));
    assert_eq!(plan.low, Some(world.certificate(W)));
    let choices: Vec<Decree> = plan.choices.keys().copied().collect();
    assert_eq!(choices, [Decree(W + 1), Decree(W + 2)]);
    assert_eq!(plan.choice(Decree(W)), Choice::Free);
}

#[test]
fn votes_above_the_window_of_the_plan_are_ignored() {
    // No valid report holds such a vote. So the plan gets a smaller window than the reports.
    let world = world();
    let check = |node| {
        let report = report(&[(1, 0, A), (W, 0, B)]);
        let checked = world.check_signed(sign(&world.scope, node, report));
        checked.unwrap()
    };
    let reports: Vec<CheckedReport> = (1..=5).map(check).collect();
    let plan = Plan::of(&Standard, &world.quorums, W - 1, &reports, &BTreeMap::new());
    assert_eq!(plan.top, Decree(1));
    assert_eq!(plan.choice(Decree(W)), Choice::Free);
    let whole = Plan::of(&Standard, &world.quorums, W, &reports, &BTreeMap::new());
    assert_eq!(whole.top, Decree(W));
    assert_eq!(whole.choice(Decree(W)), Choice::Must(B));
}

/// The report of a leader that proposed two values could hide which one was chosen.
#[test]
fn in_a_later_epoch_the_disputed_leader_is_the_one_that_really_led() {
    use crate::configuration::{Origin, Successor};

    let first = cluster(FaultModel::Lean, 1, Admission::Signed, Limits::default());
    let addresses = Vec::from_iter((1..=4).map(|port| format!("127.0.0.1:{port}")));
    let successor = Successor::of(&first, addresses, NodeId(2)).to_bytes();
    let origin = Origin {
        decree: Decree(first.limits().checkpoint_every),
        chain: Digest::ZERO,
    };
    let later = first.succeed(&successor, origin, first.clients().clone());
    let later = later.unwrap();
    let decree = later.base().next().0;
    let reports = [(0, A), (1, B), (2, A)].map(|(node, value)| {
        let report = report(&[(decree, 0, value)]);
        CheckedReport(sign(&later.scope(), node, report))
    });
    let disputed = ProofVerifier::new(&later).disputed_leader(&Standard, &reports);
    assert_eq!(disputed, Some(NodeId(2)));
}
