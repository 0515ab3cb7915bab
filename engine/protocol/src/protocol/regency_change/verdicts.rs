//! Mode `lean` with f = 1: which decrees of a voucher are disputed, and what their referees say.
//! [`super::disputes`] has the messages.

use std::collections::BTreeMap;

use twostep_crypto::Signed;

use crate::machine::Refusal;
use crate::message::wire::voucher_digest;
use crate::message::{Message, Report, Verdict};
use crate::protocol::member::Member;
use crate::protocol::ordering::rules::Rules;
use crate::protocol::regency_change::voucher::{
    CheckedReport, ProofVerifier, decrees, key_of, named,
};
use crate::protocol::turn::Turn;
use crate::protocol::vote::Vote;
use crate::quorum::referee;
use crate::types::{Decree, Digest, NodeId, NodeSet, Value};

/// What a new leader asks the referees of its voucher.
#[derive(Debug)]
pub struct Dispute {
    pub voucher: Vec<Signed<Report>>,
    pub digest: Digest,
    pub referees: NodeSet,
    /// Ascending by signer.
    pub verdicts: Vec<Signed<Verdict>>,
}

impl Dispute {
    pub fn silent(&self) -> NodeSet {
        let answered = self.verdicts.iter().filter_map(|one| one.signer.node());
        self.referees.minus(answered.collect())
    }

    pub(crate) fn ask(&self, turn: &mut Turn<'_>) {
        turn.send(self.silent(), &Message::Dispute(self.voucher.clone()));
    }

    pub fn take(&mut self, verdict: Signed<Verdict>) {
        let before = |other: &Signed<Verdict>| other.signer < verdict.signer;
        let place = self.verdicts.partition_point(before);
        self.verdicts.insert(place, verdict);
    }
}

impl ProofVerifier {
    /// The disputed decrees, each with its referee.
    fn disputed(&self, rules: &dyn Rules, reports: &[CheckedReport]) -> BTreeMap<Decree, NodeId> {
        if !self.quorums.has_seals() {
            return BTreeMap::new();
        }
        let referee = |decree| {
            let place = referee(&self.quorums, &named(rules, reports, decree))?;
            Some((decree, reports[place].signer()))
        };
        decrees(reports).filter_map(referee).collect()
    }

    /// The acceptors that must judge these reports before anything follows from them.
    pub fn referees(&self, rules: &dyn Rules, reports: &[CheckedReport]) -> NodeSet {
        self.disputed(rules, reports).into_values().collect()
    }

    /// By disputed decree: the values that its referee found to be genuine.
    ///
    /// # Errors
    /// A verdict is missing, bad, or about another voucher; or nobody needs it.
    pub fn genuine(
        &self,
        rules: &dyn Rules,
        reports: &[CheckedReport],
        verdicts: &[Signed<Verdict>],
    ) -> Result<BTreeMap<Decree, Vec<Value>>, Refusal> {
        let disputed = self.disputed(rules, reports);
        let referees: NodeSet = disputed.values().copied().collect();
        let signers: NodeSet = verdicts
            .iter()
            .filter_map(|one| one.signer.node())
            .collect();
        if signers != referees || verdicts.len() != referees.len() {
            return Err(Refusal::BadVoucher);
        }
        let mut genuine: BTreeMap<Decree, Vec<Value>> = BTreeMap::new();
        for verdict in verdicts {
            self.verdict(verdict, voucher_digest(&self.scope, &signed(reports)))?;
            for (decree, value) in &verdict.content.genuine {
                let referee = disputed.get(decree).copied();
                if referee.is_some() && referee == verdict.signer.node() {
                    genuine.entry(*decree).or_default().push(*value);
                }
            }
        }
        Ok(genuine)
    }

    pub fn verdict(&self, verdict: &Signed<Verdict>, voucher: Digest) -> Result<(), Refusal> {
        if verdict.content.voucher != voucher {
            return Err(Refusal::BadVoucher);
        }
        let key = key_of(&self.acceptors, verdict.signer)?;
        self.checked.count(|checked| checked.vouchers += 1);
        let valid = verdict.check(&self.scope, &key);
        valid.map_err(|_| Refusal::BadSignature)
    }

    /// What this node says of a voucher, as the referee of some decrees.
    pub(crate) fn judge(
        &self,
        rules: &dyn Rules,
        reports: &[CheckedReport],
        member: &Member,
    ) -> Signed<Verdict> {
        let disputed = self.disputed(rules, reports).into_iter();
        let mine = disputed.filter(|(_, referee)| *referee == member.me);
        let mut genuine = Vec::new();
        for (decree, _) in mine {
            // A report with an older plan does not count, even if its leader proposed the value.
            let counted = named(rules, reports, decree).into_iter().zip(reports);
            for report in counted.filter_map(|(named, report)| named.and(Some(report))) {
                let vote = report.reported(decree).expect("it is named");
                if member.is_genuine(Vote::new(vote.psn, decree, vote.value), vote.seal) {
                    genuine.push((decree, vote.value));
                }
            }
        }
        genuine.sort_unstable();
        member.signed.count(|signed| signed.vouchers += 1);
        member.sign(Verdict {
            voucher: voucher_digest(&self.scope, &signed(reports)),
            genuine,
        })
    }
}

pub fn signed(reports: &[CheckedReport]) -> Vec<Signed<Report>> {
    reports.iter().map(CheckedReport::signed).cloned().collect()
}
