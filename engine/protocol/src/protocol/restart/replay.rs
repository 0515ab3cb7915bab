//! What the records of a journal say together (protocol.md section 5.5).
//!
//! The node reads its records in the order in which it wrote them, and keeps the newest of each
//! kind. Equal records are no contradiction, because a segment may repeat older ones. A record that
//! this node would never have written there stops the start. Bounded: at most W votes are kept.

use std::collections::BTreeMap;
use std::sync::Arc;

use thiserror::Error;
use twostep_crypto::{Signed, WeakKey};

use crate::configuration::{Configuration, Roles};
use crate::machine::Refusal;
use crate::message::batch::Batch;
use crate::message::record::Record;
use crate::message::{
    Certificate, EndorsedPlan, NewRegency, ProofOfLeadership, RegencyVote, Report, SeenVotes,
    SignedCheckpoint,
};
use crate::protocol::vote::Proposal;
use crate::quorum::FaultModel;
use crate::types::{Decree, NodeId, Party, Regency, Value};

/// Why a node must not start: it cannot be sure of what it promised.
#[derive(Debug, Error)]
pub enum RestoreError {
    #[error(transparent)]
    Key(#[from] WeakKey),
    #[error(
        "record {place} of the journal, counted from 1, contradicts the earlier records: {why}"
    )]
    Contradiction { place: u64, why: Contradiction },
    #[error("the newest {what} in the journal does not hold: {why}")]
    Unproven { what: &'static str, why: Refusal },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Contradiction {
    #[error("a {0}, though the node does not hold the role for it")]
    Role(&'static str),
    #[error("a {0} that another node made")]
    Foreign(&'static str),
    #[error("a {0}, though the node lost its disk and had not taken part again")]
    Abstained(&'static str),
    #[error("a {what} of {found} after one of {before}")]
    Falls {
        what: &'static str,
        found: u64,
        before: u64,
    },
    #[error("a {what} of regency {found} in regency {current}")]
    Regency {
        what: &'static str,
        found: Regency,
        current: Regency,
    },
    #[error("a second, different {what} for {of}")]
    Second { what: &'static str, of: u64 },
    #[error("a {what} for decree {decree}, though only ({low}, {top}] was open")]
    OutsideWindow {
        what: &'static str,
        decree: Decree,
        low: Decree,
        top: Decree,
    },
    #[error("decree {found} was learned, but decree {expected} is the next one")]
    Gap { found: Decree, expected: Decree },
}

#[derive(Debug)]
pub(crate) struct JournalReplay {
    configuration: Arc<Configuration>,
    me: NodeId,
    roles: Roles,
    pub(super) any: bool,
    /// Whether the node lost its disk and did not take part again.
    pub(super) abstains: bool,
    /// Whether it abstains because the journal was an old copy.
    pub(super) went_back: bool,
    /// Whether it took part again after a lost disk.
    pub(super) rejoined: bool,
    /// What this learner saw of the votes of others.
    pub(super) seen_votes: Vec<SeenVotes>,
    /// The regency that the node entered last, and why.
    pub(super) regency: Regency,
    pub(super) proof: ProofOfLeadership,
    pub(super) report: Option<Box<Signed<Report>>>,
    /// The newest regency that this node began to lead.
    pub(super) led: Option<Regency>,
    shown: Option<Box<NewRegency>>,
    pub(super) votes: BTreeMap<Decree, Proposal>,
    /// The highest decree for which it voted, also if that vote is no longer needed.
    pub(super) highest_vote: Decree,
    /// Mode `lean`: the newest plan that the acceptor adopted.
    pub(super) plan: Option<Box<EndorsedPlan>>,
    /// Mode `lean`: votes for what the next plan binds. They were not sent before the plan was
    /// stored.
    unplanned: BTreeMap<Decree, Proposal>,
    pub(super) regency_vote: Option<Signed<RegencyVote>>,
    pub(super) low: Option<Certificate>,
    pub(super) signed: Option<SignedCheckpoint>,
}

impl JournalReplay {
    /// `abstains`: the journal does not begin with the first start of the node.
    pub(super) fn new(
        configuration: &Arc<Configuration>,
        me: NodeId,
        abstains: bool,
    ) -> JournalReplay {
        let roles = configuration.member(me).map(|member| member.roles);
        JournalReplay {
            configuration: Arc::clone(configuration),
            me,
            roles: roles.unwrap_or_default(),
            any: false,
            abstains,
            went_back: false,
            rejoined: false,
            seen_votes: Vec::new(),
            regency: Regency(0),
            proof: ProofOfLeadership::default(),
            report: None,
            led: None,
            shown: None,
            votes: BTreeMap::new(),
            highest_vote: Decree::NONE,
            plan: None,
            unplanned: BTreeMap::new(),
            regency_vote: None,
            low: configuration.origin().map(Certificate::of_origin),
            signed: None,
        }
    }

    /// Takes the next record. Returns a learned decree, which the caller checks.
    pub(super) fn take(
        &mut self,
        record: Record,
    ) -> Result<Option<(Decree, Batch)>, Contradiction> {
        self.any = true;
        match record {
            Record::Lead(regency) => self.lead(regency)?,
            // Earlier releases stored proposals. A restarted leader does not use them.
            Record::Proposal { regency, .. } => self.takes_part(self.leads(regency), "proposal")?,
            Record::Vote {
                regency,
                decree,
                seal,
                batch,
            } => {
                let mut proposal = Proposal::new(regency, decree, batch);
                proposal.seal = seal;
                self.vote(proposal)?;
            }
            Record::Plan(plan) => self.adopt(plan)?,
            Record::Learned { decree, batch } => {
                self.needs(self.roles.learner, "learned decree")?;
                return Ok(Some((decree, batch)));
            }
            Record::Promise { proof, report } => self.promise(proof, report)?,
            Record::Entered { regency, proof } => {
                self.enter("regency entered", regency, proof)?;
            }
            Record::NewRegency(shown) => self.show(shown)?,
            Record::RegencyVote(vote) => self.vote_regency(vote)?,
            Record::Low(certificate) => self.advance(certificate)?,
            Record::Checkpoint(signed) => self.sign(signed)?,
            Record::Rejoined { regency, proof } => {
                self.enter("return after a lost disk", regency, proof)?;
                (self.abstains, self.went_back, self.rejoined) = (false, false, true);
            }
            Record::WentBack => self.abstain(),
            Record::SeenVotes(seen) => self.seen_votes = seen,
        }
        Ok(None)
    }

    /// What the node showed as the leader of its current regency.
    pub(super) fn shown(&mut self) -> Option<Box<NewRegency>> {
        let current = self.regency;
        self.shown.take_if(|shown| shown.regency == current)
    }

    pub(super) fn base(&self) -> Decree {
        self.low
            .as_ref()
            .map_or(Decree::NONE, |certificate| certificate.decree)
    }

    fn enter(
        &mut self,
        what: &'static str,
        regency: Regency,
        proof: ProofOfLeadership,
    ) -> Result<(), Contradiction> {
        rises(what, regency.0, self.regency.0)?;
        if regency > self.regency {
            self.regency = regency;
            self.proof = proof;
            self.report = None;
        }
        Ok(())
    }

    /// The journal was an old copy here. What it says of promises does not hold.
    fn abstain(&mut self) {
        (self.abstains, self.went_back) = (true, true);
        (self.report, self.led, self.shown, self.regency_vote) = (None, None, None, None);
        self.votes.clear();
        self.unplanned.clear();
        self.plan = None;
    }

    fn promise(
        &mut self,
        proof: ProofOfLeadership,
        report: Box<Signed<Report>>,
    ) -> Result<(), Contradiction> {
        self.takes_part(self.roles.acceptor, "promise")?;
        self.is_mine(report.signer, "promise")?;
        let regency = report.content.regency;
        self.enter("promise", regency, proof)?;
        if self.report.as_ref().is_some_and(|before| *before != report) {
            return Err(second("report", regency.0));
        }
        self.report = Some(report);
        Ok(())
    }

    fn lead(&mut self, regency: Regency) -> Result<(), Contradiction> {
        self.takes_part(self.leads(regency), "regency led")?;
        self.led = self.led.max(Some(regency));
        Ok(())
    }

    fn show(&mut self, shown: Box<NewRegency>) -> Result<(), Contradiction> {
        self.takes_part(self.leads(shown.regency), "voucher shown")?;
        let before = self.shown.as_ref();
        let before = before.map_or(Regency(0), |before| before.regency);
        if before == shown.regency && self.shown.as_ref() != Some(&shown) {
            return Err(second("voucher", before.0));
        }
        rises("voucher shown", shown.regency.0, before.0)?;
        self.shown = Some(shown);
        Ok(())
    }

    fn vote(&mut self, proposal: Proposal) -> Result<(), Contradiction> {
        let (regency, decree) = (proposal.regency, proposal.decree);
        self.takes_part(self.roles.acceptor, "vote")?;
        self.is_current("vote", regency)?;
        self.is_open("vote", decree)?;
        let planned = self.planned();
        let low = self.base();
        self.highest_vote = self.highest_vote.max(decree);
        if self.configuration.model() == FaultModel::Lean && regency > planned {
            // The plan of this vote may never have become durable. Then another one may follow.
            if decree > low {
                self.unplanned.insert(decree, proposal);
            }
            return Ok(());
        }
        let before = self.votes.get(&decree);
        let before = before.filter(|before| before.regency == regency);
        let before = before.map(|before| before.batch.value());
        once("vote", decree, before, proposal.batch.value())?;
        if decree > low {
            self.votes.insert(decree, proposal);
        }
        Ok(())
    }

    /// The regency of the newest plan that the acceptor adopted.
    fn planned(&self) -> Regency {
        let plan = self.plan.as_ref();
        plan.map_or(Regency(0), |plan| plan.plan.regency)
    }

    /// The votes for what the plan binds stand before it. It takes the place of all older ones. A
    /// preamble may name it before the promise of its regency.
    fn adopt(&mut self, plan: Box<EndorsedPlan>) -> Result<(), Contradiction> {
        self.takes_part(self.roles.acceptor, "plan adopted")?;
        rises("plan adopted", plan.plan.regency.0, self.planned().0)?;
        if plan.plan.regency > self.planned() {
            let bound: BTreeMap<Decree, Value> = plan.plan.bound.iter().copied().collect();
            self.votes = std::mem::take(&mut self.unplanned);
            self.votes.retain(|decree, vote| {
                let value = bound.get(decree);
                vote.regency == plan.plan.regency && value == Some(&vote.batch.value())
            });
            self.plan = Some(plan);
        }
        Ok(())
    }

    fn vote_regency(&mut self, vote: Signed<RegencyVote>) -> Result<(), Contradiction> {
        self.takes_part(self.roles.proposer, "vote for a regency")?;
        self.is_mine(vote.signer, "vote for a regency")?;
        let before = self.regency_vote.as_ref().map(|vote| vote.content.regency);
        let (found, before) = (vote.content.regency.0, before.unwrap_or_default().0);
        rises("vote for a regency", found, before)?;
        self.regency_vote = Some(vote);
        Ok(())
    }

    fn advance(&mut self, certificate: Certificate) -> Result<(), Contradiction> {
        rises(
            "checkpoint certificate",
            certificate.decree.0,
            self.base().0,
        )?;
        let above = certificate.decree.next();
        self.votes = self.votes.split_off(&above);
        self.unplanned = self.unplanned.split_off(&above);
        self.low = Some(certificate);
        Ok(())
    }

    fn sign(&mut self, signed: SignedCheckpoint) -> Result<(), Contradiction> {
        self.needs(self.roles.learner, "checkpoint")?;
        self.is_mine(Party::Node(signed.learner), "checkpoint")?;
        if let Some(before) = self.signed {
            let (found, last) = (signed.checkpoint.decree.0, before.checkpoint.decree.0);
            rises("checkpoint", found, last)?;
            if found == last && before != signed {
                return Err(second("checkpoint", found));
            }
        }
        self.signed = Some(signed);
        Ok(())
    }

    fn leads(&self, regency: Regency) -> bool {
        self.roles.proposer && self.configuration.leader(regency) == self.me
    }

    fn needs(&self, role: bool, what: &'static str) -> Result<(), Contradiction> {
        role.then_some(()).ok_or(Contradiction::Role(what))
    }

    fn takes_part(&self, role: bool, what: &'static str) -> Result<(), Contradiction> {
        self.needs(role, what)?;
        if self.abstains {
            return Err(Contradiction::Abstained(what));
        }
        Ok(())
    }

    fn is_mine(&self, signer: Party, what: &'static str) -> Result<(), Contradiction> {
        let mine = signer == Party::Node(self.me);
        mine.then_some(()).ok_or(Contradiction::Foreign(what))
    }

    fn is_current(&self, what: &'static str, found: Regency) -> Result<(), Contradiction> {
        let current = self.regency;
        let error = Contradiction::Regency {
            what,
            found,
            current,
        };
        (found == current).then_some(()).ok_or(error)
    }

    /// There is no lower bound: the window moves only after the record of a certificate is stored.
    fn is_open(&self, what: &'static str, decree: Decree) -> Result<(), Contradiction> {
        let low = self.base();
        let top = low.plus(self.configuration.limits().window);
        let error = Contradiction::OutsideWindow {
            what,
            decree,
            low,
            top,
        };
        (decree <= top).then_some(()).ok_or(error)
    }
}

fn rises(what: &'static str, found: u64, before: u64) -> Result<(), Contradiction> {
    let error = Contradiction::Falls {
        what,
        found,
        before,
    };
    (found >= before).then_some(()).ok_or(error)
}

fn once(
    what: &'static str,
    decree: Decree,
    before: Option<Value>,
    found: Value,
) -> Result<(), Contradiction> {
    let same = before.is_none_or(|before| before == found);
    same.then_some(()).ok_or(second(what, decree.0))
}

fn second(what: &'static str, of: u64) -> Contradiction {
    Contradiction::Second { what, of }
}
