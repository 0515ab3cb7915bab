//! Mode `lean` with f = 1: which of two disputed values did the leader propose?
//!
//! Two acceptors report different values for one decree, and the third one reports none. Either their
//! leader proposed both, and no value was chosen. Or one of the two acceptors lies, and the value of the
//! other one may have been chosen. In both cases the third acceptor is correct, because only one node
//! lies. It is the *referee*: it checks its own tags in the seals that the two others show.
//!
//! ```text
//!  new leader                 referee
//!    │ Dispute: the voucher     │
//!    ├─────────────────────────►│ which of the values have a good tag for me?
//!    │◄───────────────── Verdict┤ signed
//!    │ NewRegency: the voucher, with the verdicts
//! ```
//!
//! Cost: one more round trip, and only if a node lies.

use twostep_crypto::Signed;

use crate::machine::{Refusal, Retransmission};
use crate::message::wire::voucher_digest;
use crate::message::{Message, Report, Verdict};
use crate::protocol::ordering::Ordering;
use crate::protocol::ordering::rules::Rules;
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::regency_change::new_leader::Stage;
use crate::protocol::regency_change::verdicts::{Dispute, signed};
use crate::protocol::regency_change::voucher::CheckedReport;
use crate::protocol::turn::Turn;
use crate::types::{NodeId, Party};

impl RegencyChange {
    /// Returns the verdicts that a voucher needs. Asks for them if some are missing.
    pub(super) fn verdicts_for(
        &mut self,
        voucher: &[CheckedReport],
        rules: &dyn Rules,
        turn: &mut Turn<'_>,
    ) -> Option<Vec<Signed<Verdict>>> {
        let referees = self.verifier.referees(rules, voucher);
        let Stage::Gathering(gathering) = &mut self.stage else {
            return None;
        };
        if referees.is_empty() {
            return Some(Vec::new());
        }
        let reports = signed(voucher);
        let digest = voucher_digest(&turn.member.scope, &reports);
        let known = gathering.dispute.as_ref();
        if known.is_none_or(|known| known.digest != digest) {
            let mut dispute = Dispute {
                voucher: reports,
                digest,
                referees,
                verdicts: Vec::new(),
            };
            if referees.contains(turn.member.me) {
                dispute.take(self.verifier.judge(rules, voucher, turn.member));
            }
            dispute.ask(turn);
            gathering.dispute = Some(dispute);
        }
        let dispute = gathering.dispute.as_ref()?;
        let settled = dispute.silent().is_empty();
        settled.then(|| dispute.verdicts.clone())
    }

    /// Asks the referees again that have not answered.
    pub(super) fn repeat_dispute(&self, turn: &mut Turn<'_>) {
        let Stage::Gathering(gathering) = &self.stage else {
            return;
        };
        if let Some(dispute) = &gathering.dispute {
            turn.retransmitted(Retransmission::Gather);
            dispute.ask(turn);
        }
    }

    /// A new leader asks which disputed values are genuine.
    pub fn on_dispute(
        &self,
        from: NodeId,
        voucher: &[Signed<Report>],
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let (regency, rules) = (ordering.regency, &*ordering.rules);
        if turn.member.configuration.leader(regency) != from {
            return Err(Refusal::NotLeader);
        }
        let certified = &ordering.checkpoints.certified;
        let reports = self.verifier.voucher(rules, regency, voucher, certified)?;
        let verdict = self.verifier.judge(rules, &reports, turn.member);
        turn.send_to(from, &Message::Verdict(verdict));
        Ok(())
    }

    pub fn on_verdict(
        &mut self,
        from: NodeId,
        verdict: Signed<Verdict>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let Stage::Gathering(gathering) = &mut self.stage else {
            return Ok(());
        };
        let dispute = gathering.dispute.as_mut();
        let dispute = dispute.filter(|dispute| dispute.silent().contains(from));
        if let Some(dispute) = dispute.filter(|_| verdict.signer == Party::Node(from)) {
            self.verifier.verdict(&verdict, dispute.digest)?;
            dispute.take(verdict);
            turn.agenda.lead = true;
        }
        Ok(())
    }
}
