//! How a new leader collects reports, then bodies, and proposes what the plan says.

use std::sync::Arc;
use std::time::Duration;

use twostep_crypto::Signed;

use crate::machine::{Record, Refusal, Retransmission};
use crate::message::batch::Batch;
use crate::message::{Message, NewRegency, Report};
use crate::protocol::ordering::Ordering;
use crate::protocol::outbox::PendingSend;
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::regency_change::new_leader::{Gathering, Stage};
use crate::protocol::regency_change::voucher::{CheckedReport, Plan, bound};
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeId, Party, Regency, Value};

impl RegencyChange {
    pub(super) fn send_gather(&self, regency: Regency, turn: &mut Turn<'_>) {
        let proof = self.proof.clone();
        turn.send(turn.member.acceptors(), &Message::Gather { regency, proof });
    }

    pub fn on_report(
        &mut self,
        from: NodeId,
        report: Signed<Report>,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let Stage::Gathering(gathering) = &mut self.stage else {
            return Ok(());
        };
        if report.signer != Party::Node(from) || !turn.member.acceptors().contains(from) {
            return Err(Refusal::Role);
        }
        if report.content.regency != gathering.regency {
            return Err(Refusal::BadReport);
        }
        ordering.witness.see(from, gathering.regency, Decree::NONE);
        if !gathering.wants(from) {
            return Ok(());
        }
        let certified = &ordering.checkpoints.certified;
        gathering.take(self.verifier.report(report, gathering.regency, certified)?);
        if turn.member.is_lean() {
            self.gather_bodies(ordering, turn);
        }
        self.plan_if_ready(ordering, turn)
    }

    /// Computes the plan as soon as enough reports make a voucher.
    fn plan_if_ready(
        &mut self,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let Stage::Gathering(gathering) = &mut self.stage else {
            return Ok(());
        };
        let (rules, quorums) = (&*ordering.rules, turn.member.quorums());
        let mut reports = if turn.member.is_lean() {
            let time = &ordering.agreed_time;
            let early = |batch: &Batch| time.is_early(batch, turn.now) || !time.is_readable(batch);
            gathering.with_bodies(ordering.checkpoints.low, early)
        } else {
            gathering.reports().to_vec()
        };
        if gathering.plan().is_some() {
            return Ok(());
        }
        let voucher = loop {
            let first = &reports[..reports.len().min(quorums.report)];
            let signers: Vec<NodeId> = first.iter().map(CheckedReport::signer).collect();
            if !rules.voucher(quorums, &signers) {
                return Ok(());
            }
            match self.verifier.disputed_leader(rules, first) {
                Some(leader) => reports.retain(|report| report.signer() != leader),
                None => break first.to_vec(),
            }
        };
        let Some(verdicts) = self.verdicts_for(&voucher, rules, turn) else {
            return Ok(());
        };
        let genuine = self.verifier.genuine(rules, &voucher, &verdicts)?;
        let plan = Plan::of(rules, quorums, turn.member.window(), &voucher, &genuine);
        let low = plan.low.clone();
        if let Stage::Gathering(gathering) = &mut self.stage {
            gathering.set_plan(voucher, verdicts, plan);
        }
        if let Some(certificate) = low {
            ordering.on_certificate(certificate, turn)?;
        }
        self.gather_bodies(ordering, turn);
        Ok(())
    }

    /// Takes the missing bodies that this node holds, and asks f+1 reporters for each of the
    /// others. One of these is correct. The next call asks other reporters.
    pub fn gather_bodies(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let Stage::Gathering(gathering) = &mut self.stage else {
            return;
        };
        let low = ordering.checkpoints.low;
        if turn.member.is_lean() && gathering.plan().is_none() {
            gathering.needs_bodies(low);
        }
        let lacking: Vec<(Decree, Value)> = gathering.lacking(low).collect();
        for (decree, value) in lacking {
            if let Some(batch) = ordering.body(decree, value) {
                gathering.keep(decree, batch.clone());
            }
        }
        let enough = turn.member.configuration.f() + 1;
        for missing in gathering.ask(low, enough, turn.member.me) {
            let (decree, value) = (missing.decree, missing.value);
            turn.send(missing.ask, &Message::Fetch { decree, value });
        }
        turn.agenda.lead = true;
    }

    pub fn retransmit_gather(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let Stage::Gathering(gathering) = &mut self.stage else {
            return;
        };
        if !gathering.resend.due(turn.now, turn.member.t0()) {
            return;
        }
        turn.retransmitted(Retransmission::Gather);
        let planned = gathering.plan().is_some();
        if planned || turn.member.is_lean() {
            self.gather_bodies(ordering, turn);
        }
        if !planned {
            self.send_gather(ordering.regency, turn);
            self.repeat_dispute(turn);
        }
    }

    pub fn lacks(&self, decree: Decree, value: Value) -> bool {
        matches!(&self.stage, Stage::Gathering(gathering) if gathering.lacks(decree, value))
    }

    pub fn keep_body(&mut self, decree: Decree, batch: Batch, turn: &mut Turn<'_>) {
        if let Stage::Gathering(gathering) = &mut self.stage {
            gathering.keep(decree, batch);
            turn.agenda.lead = true;
        }
    }

    pub fn body(&self, decree: Decree, value: Value) -> Option<&Batch> {
        let Stage::Gathering(gathering) = &self.stage else {
            return None;
        };
        gathering.body(decree, value)
    }

    /// Shows the voucher and proposes what the plan says, once no body is missing.
    pub fn lead_if_ready(&mut self, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        if let Err(why) = self.plan_if_ready(ordering, turn) {
            turn.refuse(turn.member.me, why);
        }
        let low = ordering.checkpoints.low;
        let ready = |gathering: &Gathering| {
            let planned = gathering.plan().is_some_and(|plan| low >= plan.base());
            planned && gathering.lacking(low).next().is_none()
        };
        if !matches!(&self.stage, Stage::Gathering(gathering) if ready(gathering))
            || !turn.outbox.is_writable()
        {
            return;
        }
        let Stage::Gathering(gathering) = std::mem::replace(&mut self.stage, Stage::Leading) else {
            unreachable!("it was gathering a line ago")
        };
        let plan = gathering.plan().expect("a ready leader has a plan").clone();
        if !turn.member.crash_only() {
            let reports = gathering.reports().iter().map(CheckedReport::signed);
            let shown = NewRegency {
                regency: ordering.regency,
                proof: self.proof.clone(),
                voucher: reports.cloned().collect(),
                verdicts: gathering.verdicts().to_vec(),
            };
            turn.store(&Record::NewRegency(Box::new(shown.clone())));
            turn.outbox.hold_proposals();
            turn.send_after_sync(PendingSend::NewRegency(Arc::new(shown), plan.clone()));
        }
        let noop = Batch::noop_at(ordering.agreed_time.choose(turn.now), &turn.member.scope);
        for decree in (low.max(plan.base()).0 + 1..=plan.top.0).map(Decree) {
            let noop = gathering.noops.get(&decree).unwrap_or(&noop);
            let batch = gathering.bound_body(decree).unwrap_or(noop).clone();
            if let Some(proposer) = &mut ordering.proposer {
                proposer.propose_again(decree, batch.clone());
            }
            ordering.propose(decree, batch, Duration::ZERO, turn);
        }
        if let Some(proposer) = &mut ordering.proposer {
            for (decree, _, reporters) in bound(&plan, gathering.reports()) {
                proposer.note_reporters(decree, reporters);
            }
            proposer.begin(plan.top.max(low));
        }
        self.hand_overs.on_lead(plan.top.max(low));
        self.inherit_waiting(ordering, turn);
        turn.agenda.propose = true;
    }

    /// The voucher is durable: sends it to all acceptors, that of this node too.
    pub fn send_new_regency(
        &mut self,
        shown: Arc<NewRegency>,
        plan: Plan,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) {
        if shown.regency == ordering.regency {
            let message = Message::NewRegency(Box::new((*shown).clone()));
            turn.send(turn.member.acceptors(), &message);
            self.shown = Some(shown);
            self.adopt(plan, ordering, turn);
        }
    }
}
