//! Reports, vouchers and plans: what acceptors tell a new leader, and what follows from it.
//!
//! ```text
//! Report(r, a)   a's newest certified low, and its votes above it       valid if signature and certificate verify,
//!                                                                        low < d ≤ low + W ascending, every psn < r
//! Voucher(r)     exactly n − f reports for r, distinct signers
//! plan_r         H := the highest low; for every d in (H, top]: select(what the reports say of d); Free above
//! ```
//!
//! A plan depends on the voucher's bytes and the configuration alone, so each acceptor computes the
//! leader's plan for itself (protocol.md section 3). A report promises for all decrees at once, so
//! one signature per acceptor covers the whole window. Mode `crash` signs and shows nothing:
//! acceptors trust the leader's plan (section 2).

use std::collections::{BTreeMap, BTreeSet};

use twostep_crypto::{Scope, Signed, Verified, VerifyingKey, verify_batch};

use crate::configuration::{Configuration, Leaders};
use crate::machine::Refusal;
use crate::machine::signature_counts::{Checked, SignatureCounts};
use crate::message::{
    BoundPlan, Certificate, Ending, EndorsedPlan, Endorsement, HandOver, NewRegency,
    ProofOfLeadership, RegencyVote, Report, ReportedVote,
};
use crate::protocol::ordering::checkpoint::Checkpoints;
use crate::protocol::ordering::rules::Rules;
use crate::protocol::window;
use crate::quorum::{Choice, FaultModel, Quorums, Reported};
use crate::types::{Decree, NodeId, NodeSet, Party, Regency, Value};

pub use crate::protocol::plan::Plan;

impl Plan {
    pub fn of(
        rules: &dyn Rules,
        quorums: &Quorums,
        window: u64,
        reports: &[CheckedReport],
        genuine: &BTreeMap<Decree, Vec<Value>>,
    ) -> Plan {
        let lows = reports.iter().filter_map(|report| report.low());
        let low = lows.max_by_key(|low| low.decree).cloned();
        let base = base(low.as_ref());
        let plans = plans(reports);
        let counts = |report: &&CheckedReport| rules.is_newest(report.plan_regency(), &plans);
        let votes = reports.iter().filter(counts);
        let votes = votes.flat_map(|report| &report.0.content.votes);
        // A decree above H + W cannot have been chosen (section 3, "Window").
        let open = |decree: &Decree| *decree <= base.plus(window);
        let top = votes.map(|vote| vote.decree).filter(open).max();
        let top = top.unwrap_or(base).max(base);
        let choices = (base.0 + 1..=top.0).map(Decree).map(|decree| {
            let genuine = genuine.get(&decree).map_or(&[][..], Vec::as_slice);
            let reports = named(rules, reports, decree);
            (decree, rules.select(quorums, &reports, genuine))
        });
        Plan {
            choices: choices.collect(),
            low,
            top,
        }
    }
}

/// The regencies whose votes these reports hold.
fn plans(reports: &[CheckedReport]) -> Vec<Regency> {
    reports.iter().map(CheckedReport::plan_regency).collect()
}

/// The decrees above the highest low that the reports name.
pub(super) fn decrees(reports: &[CheckedReport]) -> impl Iterator<Item = Decree> {
    let base = reports.iter().map(|report| base(report.low())).max();
    let base = base.unwrap_or(Decree::NONE);
    let named = reports.iter().flat_map(|report| report.values(base));
    let named: BTreeSet<Decree> = named.map(|(decree, _)| decree).collect();
    named.into_iter()
}

/// What the reports that count say of a decree.
pub(super) fn named(
    rules: &dyn Rules,
    reports: &[CheckedReport],
    decree: Decree,
) -> Vec<Option<Reported>> {
    let plans = plans(reports);
    let vote = |report: &CheckedReport| {
        let counts = rules.is_newest(report.plan_regency(), &plans);
        counts.then(|| report.vote(decree))?
    };
    reports.iter().map(vote).collect()
}

fn base(low: Option<&Certificate>) -> Decree {
    low.map_or(Decree::NONE, |certificate| certificate.decree)
}

/// A valid report. Only a [`ProofVerifier`] makes one.
#[derive(Clone, Debug, PartialEq)]
pub struct CheckedReport(Signed<Report>);

impl CheckedReport {
    pub fn signed(&self) -> &Signed<Report> {
        &self.0
    }

    pub fn signer(&self) -> NodeId {
        let signer = self.0.signer.node();
        signer.expect("checked: an acceptor signed it")
    }

    pub fn low(&self) -> Option<&Certificate> {
        self.0.content.low.as_ref()
    }

    /// The regency of the newest plan that the acceptor adopted. Only mode `lean` has such plans.
    fn plan_regency(&self) -> Regency {
        let plan = self.0.content.plan.as_ref();
        plan.map_or(Regency(0), |plan| plan.plan.regency)
    }

    /// The values that it names above `low`.
    pub fn values(&self, low: Decree) -> impl Iterator<Item = (Decree, Value)> + '_ {
        let votes = self.0.content.votes.iter();
        let above = votes.filter(move |vote| vote.decree > low);
        above.map(|vote| (vote.decree, vote.value))
    }

    pub fn vote(&self, decree: Decree) -> Option<Reported> {
        let ReportedVote { psn, value, .. } = *self.reported(decree)?;
        Some(Reported { psn, value })
    }

    pub(super) fn reported(&self, decree: Decree) -> Option<&ReportedVote> {
        let votes = &self.0.content.votes;
        let place = votes.binary_search_by_key(&decree, |vote| vote.decree);
        place.ok().map(|place| &votes[place])
    }
}

/// Verifies what proposers and acceptors send each other during a leader change.
#[derive(Debug)]
pub struct ProofVerifier {
    pub(super) scope: Scope,
    signed: bool,
    pub(super) quorums: Quorums,
    window: u64,
    leaders: Leaders,
    proposers: BTreeMap<NodeId, VerifyingKey>,
    pub(super) acceptors: BTreeMap<NodeId, VerifyingKey>,
    pub(super) checked: Checked,
}

impl ProofVerifier {
    pub fn new(configuration: &Configuration) -> ProofVerifier {
        let key = |node: NodeId| {
            let member = configuration.member(node).expect("agents are members");
            (node, member.public.sign)
        };
        ProofVerifier {
            scope: configuration.scope(),
            signed: configuration.model() != FaultModel::Crash,
            quorums: *configuration.quorums(),
            window: configuration.limits().window,
            leaders: configuration.leaders().clone(),
            proposers: configuration.proposers().iter().copied().map(key).collect(),
            acceptors: configuration.acceptors().iter().map(key).collect(),
            checked: Checked::default(),
        }
    }

    pub fn checked(&self) -> SignatureCounts {
        self.checked.get()
    }

    /// Verifies a proposer's vote.
    pub fn vote(&self, vote: Signed<RegencyVote>) -> Result<Verified<RegencyVote>, Refusal> {
        let key = key_of(&self.proposers, vote.signer)?;
        self.checked.count(|checked| checked.votes += 1);
        vote.verify(&self.scope, &key)
            .map_err(|_| Refusal::BadSignature)
    }

    /// Verifies a leader's hand-over.
    pub fn hand_over(&self, signed: Signed<HandOver>) -> Result<Signed<HandOver>, Refusal> {
        let key = key_of(&self.proposers, signed.signer)?;
        self.checked.count(|checked| checked.votes += 1);
        let verified = signed.verify(&self.scope, &key);
        let verified = verified.map_err(|_| Refusal::BadSignature)?;
        Ok(verified.into_signed())
    }

    /// The regency that exactly 2f+1 votes of different proposers prove: the smallest in them.
    pub fn proof(&self, proof: &ProofOfLeadership) -> Result<Regency, Refusal> {
        let votes = &proof.votes;
        let needed = self.quorums.leadership.ok_or(Refusal::BadProof)?;
        if votes.len() != needed || signers(votes).len() != needed {
            return Err(Refusal::BadProof);
        }
        let keys = votes
            .iter()
            .map(|vote| key_of(&self.proposers, vote.signer));
        let keys = keys.collect::<Result<Vec<_>, Refusal>>()?;
        self.checked
            .count(|checked| checked.proofs += keys.len() as u64);
        let verified = verify_batch(&self.scope, votes.iter().cloned().zip(keys).collect());
        if verified.iter().any(Result::is_err) {
            return Err(Refusal::BadSignature);
        }
        let regencies = votes.iter().map(|vote| vote.content.regency);
        regencies.min().ok_or(Refusal::BadProof)
    }

    /// Verifies that f+1 proposers, a correct one among them, voted for `regency` or a higher one.
    pub fn support(&self, support: &ProofOfLeadership, regency: Regency) -> Result<(), Refusal> {
        let (votes, needed) = (&support.votes, self.quorums.f + 1);
        let high = votes.iter().all(|vote| vote.content.regency >= regency);
        if votes.len() != needed || signers(votes).len() != needed || !high {
            return Err(Refusal::BadProof);
        }
        let mut votes = votes.iter().cloned();
        votes.try_for_each(|vote| self.vote(vote).map(drop))
    }

    /// Verifies an acceptor's report for `regency`. A report that convinces a leader convinces
    /// every node: only its bytes and the configuration count.
    pub fn report(
        &self,
        report: Signed<Report>,
        regency: Regency,
        checkpoints: &Checkpoints,
    ) -> Result<CheckedReport, Refusal> {
        self.check(report, regency, checkpoints, |checked| checked.reports += 1)
    }

    fn check(
        &self,
        report: Signed<Report>,
        regency: Regency,
        checkpoints: &Checkpoints,
        count: impl FnOnce(&mut SignatureCounts),
    ) -> Result<CheckedReport, Refusal> {
        let key = key_of(&self.acceptors, report.signer)?;
        let Report { low, votes, .. } = &report.content;
        let base = base(low.as_ref());
        let ascending = votes.is_sorted_by(|one, next| one.decree < next.decree);
        let end = low.as_ref().map_or(Ending::OPEN, |low| low.ending).end;
        let top = window::top(base, self.window, end);
        let possible = votes
            .iter()
            .all(|vote| base < vote.decree && vote.decree <= top && vote.psn < regency);
        if report.content.regency != regency || !ascending || !possible {
            return Err(Refusal::BadReport);
        }
        if let Some(certificate) = low {
            checkpoints.prove(certificate)?;
        }
        if self.quorums.endorse.is_some() {
            self.check_plan(&report.content, base)?;
        }
        if self.signed {
            self.checked.count(count);
            let valid = report.check(&self.scope, &key);
            valid.map_err(|_| Refusal::BadSignature)?;
        }
        Ok(CheckedReport(report))
    }

    /// Mode `lean`: the acceptor adopted an endorsed plan, voted for all that it binds, and all its
    /// votes are of the same regency.
    fn check_plan(&self, report: &Report, base: Decree) -> Result<(), Refusal> {
        let votes = &report.votes;
        let regency = match &report.plan {
            Some(endorsed) => {
                self.endorsed(endorsed)?;
                let BoundPlan {
                    regency,
                    low,
                    bound,
                } = &endorsed.plan;
                let has_vote = |(decree, value): &(Decree, Value)| {
                    let place = votes.binary_search_by_key(decree, |vote| vote.decree);
                    place.is_ok_and(|place| votes[place].value == *value)
                };
                let mut open = bound.iter().filter(|(decree, _)| *decree > base);
                if *regency >= report.regency || *low > base || !open.all(has_vote) {
                    return Err(Refusal::BadReport);
                }
                *regency
            }
            None => Regency(0),
        };
        let sealed = self.quorums.has_seals();
        let of_the_plan =
            |vote: &ReportedVote| vote.psn == regency && vote.seal.is_some() == sealed;
        let valid = votes.iter().all(of_the_plan);
        valid.then_some(()).ok_or(Refusal::BadReport)
    }

    /// Mode `lean`: verifies an acceptor's endorsement.
    pub fn endorsement(&self, signed: &Signed<Endorsement>) -> Result<(), Refusal> {
        let key = key_of(&self.acceptors, signed.signer)?;
        self.checked.count(|checked| checked.vouchers += 1);
        let valid = signed.check(&self.scope, &key);
        valid.map_err(|_| Refusal::BadSignature)
    }

    /// Mode `lean`: verifies that f+1 acceptors endorsed a plan.
    pub fn endorsed(&self, endorsed: &EndorsedPlan) -> Result<(), Refusal> {
        let EndorsedPlan { plan, endorsements } = endorsed;
        let content = Endorsement {
            regency: plan.regency,
            plan: plan.digest(&self.scope),
        };
        let signers: NodeSet = endorsements.iter().map(|(signer, _)| *signer).collect();
        let needed = self.quorums.endorse.ok_or(Refusal::BadReport)?;
        if signers.len() != needed || endorsements.len() != needed {
            return Err(Refusal::BadReport);
        }
        endorsements.iter().try_for_each(|(signer, signature)| {
            self.endorsement(&Signed {
                signer: Party::Node(*signer),
                content,
                signature: *signature,
            })
        })
    }

    /// Mode `lean`: the leader whose proposals these reports dispute, if its own report is among
    /// them. It lies, or a reporter does. They make no voucher: its report could hide which value
    /// was chosen.
    pub fn disputed_leader(&self, rules: &dyn Rules, reports: &[CheckedReport]) -> Option<NodeId> {
        self.quorums.endorse?;
        let leader = self.leaders.of(plans(reports).into_iter().max()?);
        reports.iter().find(|report| report.signer() == leader)?;
        let mut decrees = decrees(reports);
        decrees
            .any(|decree| rules.disputes(&named(rules, reports, decree)))
            .then_some(leader)
    }

    /// Verifies what a leader shows at the start of its regency, and computes the plan.
    ///
    /// # Errors
    /// A wrong proof, a voucher of another regency, repeated signers, a bad report, or a missing verdict.
    pub fn new_regency(
        &self,
        rules: &dyn Rules,
        shown: &NewRegency,
        checkpoints: &Checkpoints,
    ) -> Result<Plan, Refusal> {
        if self.proof(&shown.proof)? < shown.regency {
            return Err(Refusal::BadProof);
        }
        let reports = self.voucher(rules, shown.regency, &shown.voucher, checkpoints)?;
        let genuine = self.genuine(rules, &reports, &shown.verdicts)?;
        Ok(Plan::of(
            rules,
            &self.quorums,
            self.window,
            &reports,
            &genuine,
        ))
    }

    /// Verifies the reports of a voucher.
    pub(super) fn voucher(
        &self,
        rules: &dyn Rules,
        regency: Regency,
        voucher: &[Signed<Report>],
        checkpoints: &Checkpoints,
    ) -> Result<Vec<CheckedReport>, Refusal> {
        let signers = voucher.iter().map(|report| report.signer.node());
        let signers: Option<Vec<NodeId>> = signers.collect();
        if !signers.is_some_and(|signers| rules.voucher(&self.quorums, &signers)) {
            return Err(Refusal::BadVoucher);
        }
        let reports = voucher.iter().map(|report| {
            self.check(report.clone(), regency, checkpoints, |checked| {
                checked.vouchers += 1;
            })
        });
        let reports = reports.collect::<Result<Vec<_>, Refusal>>()?;
        match self.disputed_leader(rules, &reports) {
            Some(_) => Err(Refusal::BadVoucher),
            None => Ok(reports),
        }
    }
}

/// The values that a plan binds, each with the acceptors that reported it and so hold its body.
pub fn bound<'a>(
    plan: &'a Plan,
    reports: &'a [CheckedReport],
) -> impl Iterator<Item = (Decree, Value, NodeSet)> + 'a {
    plan.choices.iter().filter_map(|(decree, choice)| {
        let Choice::Must(value) = choice else {
            return None;
        };
        let voted = |report: &&CheckedReport| {
            let vote = report.vote(*decree);
            vote.is_some_and(|vote| vote.value == *value)
        };
        let holders = reports.iter().filter(voted).map(CheckedReport::signer);
        Some((*decree, *value, holders.collect()))
    })
}

fn signers(votes: &[Signed<RegencyVote>]) -> NodeSet {
    let signers = votes.iter().filter_map(|vote| vote.signer.node());
    signers.collect()
}

pub(super) fn key_of(
    keys: &BTreeMap<NodeId, VerifyingKey>,
    signer: Party,
) -> Result<VerifyingKey, Refusal> {
    let key = signer.node().and_then(|node| keys.get(&node));
    key.copied().ok_or(Refusal::Role)
}

#[cfg(test)]
mod tests;
