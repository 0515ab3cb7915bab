//! How a leader that does not serve is replaced (protocol.md section 4).
//! `engine/docs/leader_change.md` is a tour.
//!
//! ```text
//!  proposers          leader(r)              acceptors            learners
//!   │ RegencyVote ×2f+1  │                       │                    │
//!   ├──── proof of r ───►│        Gather(r)      │                    │
//!   │                    ├──────────────────────►│                    │
//!   │                    │◄───── Report ×(n−f) ──┤                    │
//!   │                    │ NewRegency(r)+Propose │     Accepted       │
//!   │                    ├──────────────────────►├───────────────────►│
//! ```
//!
//! | file | what |
//! |---|---|
//! | [`pacemaker`], `suspicion`, `voting` | when a proposer suspects its leader, and how votes become a proof |
//! | `open_votes` | the votes that a leader must not leave undecided |
//! | `turn_around`, `long_waits` | whether a leader that makes progress is too slow |
//! | `hand_over` | a leader lets another proposer lead |
//! | [`waiting_requests`], `retries`, `settling` | the requests that a leader must not ignore |
//! | this one | how a node enters a regency: its promise and its report |
//! | [`voucher`] | what reports prove, and the plan that follows from them |
//! | `disputes`, `verdicts` | mode `lean`: which of two reported values the leader proposed |
//! | `endorsements` | mode `lean`: how acceptors agree on that plan |
//! | [`new_leader`], `leading` | how a new leader collects reports and bodies, and begins to propose |

mod disputes;
pub(crate) mod endorsements;
mod hand_over;
mod lacking_retries;
mod leading;
pub mod lease;
mod long_waits;
pub mod new_leader;
mod open_votes;
pub mod pacemaker;
mod relay_counts;
pub(super) mod retries;
pub(super) mod settling;
mod suspicion;
mod turn_around;
mod unordered_retries;
mod verdicts;
mod voting;
pub mod voucher;
pub mod waiting_requests;

use std::sync::Arc;
use std::time::Duration;

use twostep_crypto::{Signature, Signed};

use self::endorsements::Endorsements;
use self::hand_over::HandOvers;
use self::lease::Lease;
use self::new_leader::{Gathering, Stage};
pub(crate) use self::suspicion::Suspicion;
use self::voucher::{Plan, ProofVerifier};
use crate::configuration::Configuration;
use crate::machine::{Event, Record, Refusal};
use crate::message::{Message, NewRegency, ProofOfLeadership, Report};
use crate::protocol::member::Member;
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::acceptor::Acceptor;
use crate::protocol::outbox::PendingSend;
use crate::protocol::turn::Turn;
use crate::timing::retransmission::Resend;
use crate::types::{NodeId, Regency, Time, earlier};

pub(crate) struct RegencyChange {
    pub stage: Stage,
    /// The proof of the current regency. Empty in regency 0 and in mode `crash`.
    pub proof: ProofOfLeadership,
    /// This node's report for the regency, once it is stored.
    pub report: Option<Box<Signed<Report>>>,
    /// The leader's voucher, for nodes that lack it.
    pub shown: Option<Arc<NewRegency>>,
    pub endorsements: Endorsements,
    pub verifier: ProofVerifier,
    /// None if this node is no proposer, or abstains.
    pub suspicion: Option<Suspicion>,
    hand_overs: HandOvers,
    /// The newest regency in the journal, for a proposer that is no acceptor.
    pub recorded: Regency,
    pub lease: Lease,
}

impl RegencyChange {
    pub fn new(configuration: &Configuration, lease: Option<Duration>) -> RegencyChange {
        RegencyChange {
            stage: Stage::Following,
            proof: ProofOfLeadership::default(),
            report: None,
            shown: None,
            endorsements: Endorsements::default(),
            verifier: ProofVerifier::new(configuration),
            suspicion: None,
            hand_overs: HandOvers::default(),
            recorded: Regency(0),
            lease: Lease::new(lease),
        }
    }

    /// As a proposer, this node judges its leader from now on.
    pub fn take_part(&mut self, member: &Member) {
        self.suspicion = member.roles.proposer.then(|| Suspicion::new(member));
    }

    /// The node has lost its disk: it judges and leads nobody any more.
    pub fn abstain(&mut self) {
        self.stage = Stage::Following;
        (self.suspicion, self.report, self.shown) = (None, None, None);
    }

    pub fn is_leading(&self) -> bool {
        matches!(self.stage, Stage::Leading)
    }

    /// Whether it leads, or gathers reports to do so. Bundles of clients may then wait here.
    pub fn takes_bundles(&self) -> bool {
        !matches!(self.stage, Stage::Following)
    }

    /// Enters a higher regency: promises, and gathers reports if this node leads it.
    pub fn enter(
        &mut self,
        regency: Regency,
        proof: ProofOfLeadership,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) {
        assert!(regency > ordering.regency, "regencies rise");
        let before = std::mem::replace(&mut ordering.regency, regency);
        (self.stage, self.proof) = (Stage::Following, proof);
        (self.report, self.shown) = (None, None);
        self.endorsements.on_regency();
        if self.hand_overs.began(regency) {
            ordering.agreed_time.on_hand_over();
        } else {
            ordering.agreed_time.on_regency();
        }
        self.lease.on_regency();
        turn.agenda.entered = true;
        turn.agenda.suspect = false;
        turn.observe(Event::Regency { regency });
        if let Some(proposer) = &mut ordering.proposer {
            proposer.step_down();
        }
        let handed = self
            .hand_overs
            .on_regency((before, regency), self.common(), turn.now);
        if let Some(suspicion) = &mut self.suspicion {
            let leader = turn.member.configuration.leader(before);
            suspicion.on_regency(leader, handed.is_some(), turn);
            if let Some(handed) = handed {
                turn.send(turn.member.proposers(), &Message::HandOver(handed));
            }
            if !self.proof.votes.is_empty() {
                turn.send(turn.member.others(), &Message::Proof(self.proof.clone()));
            }
        }
        let leads = ordering.proposer.is_some() && turn.member.leads(regency);
        if leads {
            let resend = Resend::said(turn.now, turn.member.t0());
            self.stage = Stage::Gathering(Box::new(Gathering::new(regency, resend)));
            self.send_gather(regency, turn);
        }
        self.promise(ordering, turn);
        if leads && turn.outbox.is_writable() {
            ordering.record_lead(turn);
        }
        self.relay_waiting(ordering.regency, turn);
        self.follow_hand_over(regency, turn);
    }

    /// Makes the acceptor's report, which promises never to vote in a lower regency.
    pub fn promise(&mut self, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        let (regency, member) = (ordering.regency, turn.member);
        if !turn.outbox.is_writable() {
            return;
        }
        let Some(acceptor) = &mut ordering.acceptor else {
            if ordering.proposer.is_some() {
                self.recorded = regency;
                let proof = self.proof.clone();
                turn.store(&Record::Entered { regency, proof });
            }
            return;
        };
        let votes = acceptor.promise(regency);
        let plan = acceptor.endorsed_plan().cloned().map(Box::new);
        // The votes are those above the stored low. A newer certificate may not be stored yet.
        let low = ordering.checkpoints.low_certificate.clone();
        let content = Report {
            regency,
            low,
            plan,
            votes,
        };
        let report = if member.crash_only() {
            acceptor.adopt(Plan::open());
            Signed {
                signer: member.party(),
                content,
                signature: Signature([0; 64]),
            }
        } else {
            member.signed.count(|signed| signed.reports += 1);
            member.sign(content)
        };
        let report = Box::new(report);
        turn.store(&Record::Promise {
            proof: self.proof.clone(),
            report: report.clone(),
        });
        turn.send_after_sync(PendingSend::Report(report));
    }

    /// The journal works again: records the promise that it could not take.
    pub fn resume(&mut self, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        let acceptor = ordering.acceptor.as_ref();
        if acceptor.map_or(self.recorded, Acceptor::promised) < ordering.regency {
            self.promise(ordering, turn);
        }
        if matches!(self.stage, Stage::Gathering(_)) {
            ordering.record_lead(turn);
        }
    }

    /// This node's report is durable: sends it to the leader.
    pub fn send_report(
        &mut self,
        report: Box<Signed<Report>>,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) {
        if report.content.regency != ordering.regency {
            return;
        }
        self.report = Some(report.clone());
        let leader = turn.member.configuration.leader(ordering.regency);
        if leader == turn.member.me {
            let taken = self.on_report(leader, *report, ordering, turn);
            assert!(taken.is_ok(), "the own report is valid: {taken:?}");
        } else {
            turn.send_to(leader, &Message::Report(report));
        }
    }

    pub fn on_proof(
        &mut self,
        proof: ProofOfLeadership,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let shown = proof.votes.iter().map(|vote| vote.content.regency).min();
        if shown.is_some_and(|regency| regency > ordering.regency) {
            let regency = self.verifier.proof(&proof)?;
            self.enter(regency, proof, ordering, turn);
        }
        Ok(())
    }

    /// A new leader asks for this node's report.
    ///
    /// # Errors
    /// [`Refusal::OldRegency`]: the leader gets a proof of this node's higher regency.
    pub fn on_gather(
        &mut self,
        from: NodeId,
        regency: Regency,
        proof: ProofOfLeadership,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if turn.member.configuration.leader(regency) != from {
            return Err(Refusal::NotLeader);
        }
        if regency < ordering.regency {
            return Err(Refusal::OldRegency);
        }
        if regency > ordering.regency {
            if !turn.member.crash_only() && self.verifier.proof(&proof)? < regency {
                return Err(Refusal::BadProof);
            }
            // The leader asks again.
            if self.lease.may_enter(turn.now) {
                self.enter(regency, proof, ordering, turn);
            }
        } else if let Some(report) = self.report.clone() {
            turn.send_to(from, &Message::Report(report));
        }
        Ok(())
    }

    /// A new leader shows its proof, and the voucher from which the plan follows.
    pub fn on_new_regency(
        &mut self,
        shown: NewRegency,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let plan_held = ordering.acceptor.as_ref().is_none_or(Acceptor::plan_held);
        let known = plan_held || self.endorsements.has_plan();
        if shown.regency < ordering.regency || (shown.regency == ordering.regency && known) {
            return Ok(());
        }
        if shown.regency > ordering.regency && !self.lease.may_enter(turn.now) {
            return Ok(());
        }
        let plan =
            self.verifier
                .new_regency(&*ordering.rules, &shown, &ordering.checkpoints.certified)?;
        if shown.regency > ordering.regency {
            self.enter(shown.regency, shown.proof.clone(), ordering, turn);
        }
        if let Some(certificate) = plan.low.clone() {
            ordering.on_certificate(certificate, turn)?;
        }
        self.shown = Some(Arc::new(shown));
        self.adopt(plan, ordering, turn);
        Ok(())
    }

    /// The plan of this regency follows from its voucher. In mode `lean`, others must endorse it
    /// first.
    pub(super) fn adopt(&mut self, plan: Plan, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        if turn.member.is_lean() {
            self.endorse(plan.bound(ordering.regency), ordering, turn);
            return;
        }
        if let Some(acceptor) = &mut ordering.acceptor {
            acceptor.adopt(plan);
        }
        turn.agenda.replay_early = true;
    }

    pub fn deadline(&self, regency: Regency) -> Option<Time> {
        let suspicion = self.suspicion.as_ref();
        let suspicion = suspicion.and_then(|suspicion| suspicion.deadline(regency));
        let suspicion = earlier(suspicion, self.hand_overs.deadline());
        let suspicion = earlier(suspicion, self.lease.deadline());
        let suspicion = earlier(suspicion, self.endorsements.deadline());
        match &self.stage {
            Stage::Gathering(gathering) => earlier(suspicion, gathering.resend.at()),
            Stage::Following | Stage::Leading => suspicion,
        }
    }
}
