//! Mode `lean`: acceptors agree on what a new leader is bound to before they vote in its regency
//! (engine/docs/lean.md).
//!
//! ```text
//!  leader(r)              acceptor                 the others
//!    │ NewRegency, Endorse   │                        │
//!    ├──────────────────────►│ computes the plan      │
//!    │ Propose …             ├──────── Endorse ──────►│
//!    ├──────────────────────►│◄─────── Endorse ───────┤
//!    │                       │ f+1 equal ones: it stores the votes for all that the plan binds,
//!    │                       │ then the plan, and only then sends these votes
//! ```
//!
//! With 5f−1 acceptors, a voucher alone is not enough: a lying leader could show each acceptor another
//! valid one. So f+1 acceptors must sign the same plan before anybody votes. One of them is correct, so the
//! plan follows from a valid voucher. The next leader uses only the reports with the newest endorsed plan.
//!
//! An acceptor needs a proposal for each bound decree, up to a whole window of them. It asks the leader for
//! those that it still lacks once none has come for T0/4.
//!
//! Cost: one signature of each acceptor per leader change, and one delay for the leader's own vote (with
//! f ≥ 2, for all votes).

use std::collections::BTreeMap;
use std::sync::Arc;

use twostep_crypto::Signed;

use crate::machine::Refusal;
use crate::marks::mark;
use crate::message::{BoundPlan, EndorsedPlan, Endorsement, Message};
use crate::protocol::ordering::Ordering;
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::turn::Turn;
use crate::protocol::vote::{Proposal, Vote};
use crate::timing::retransmission::Resend;
use crate::types::{Decree, NodeId, Party, Regency, Time};

#[derive(Debug, Default)]
pub(crate) struct Endorsements {
    /// What follows from the voucher of this regency.
    computed: Option<(BoundPlan, Endorsement)>,
    /// The newest one of each acceptor. They stay when the regency changes: others may enter it first.
    received: BTreeMap<NodeId, Signed<Endorsement>>,
    /// The plan that f+1 acceptors endorsed.
    endorsed: Option<Arc<EndorsedPlan>>,
    /// The proposals for what it binds, as far as this node has verified them.
    verified: BTreeMap<Decree, Proposal>,
    /// When to ask for the proposals that it lacks.
    resend: Resend,
}

impl Endorsements {
    /// Another regency begins.
    pub fn on_regency(&mut self) {
        (self.computed, self.endorsed) = (None, None);
        self.verified.clear();
        self.resend.stop();
    }

    pub fn deadline(&self) -> Option<Time> {
        self.resend.at()
    }

    /// After a restart, this node can still show the plan that it adopted.
    pub fn restore(&mut self, endorsed: EndorsedPlan, regency: Regency) {
        let current = endorsed.plan.regency == regency;
        self.endorsed = current.then(|| Arc::new(endorsed));
    }

    pub fn has_plan(&self) -> bool {
        self.computed.is_some() || self.endorsed.is_some()
    }

    /// What helps an acceptor that lacks the plan of this regency: the endorsed plan, or at least this
    /// node's own endorsement.
    pub fn message_for_laggard(&self, me: NodeId, regency: Regency) -> Option<Message<'static>> {
        if let Some(endorsed) = &self.endorsed {
            return Some(Message::Endorsed(Box::new((**endorsed).clone())));
        }
        let own = self.received.get(&me);
        let own = own.filter(|signed| signed.content.regency == regency);
        own.map(|signed| Message::Endorse(signed.clone()))
    }

    /// The plan is endorsed if f+1 acceptors signed what this node computed.
    fn count(&mut self, needed: usize) {
        let Some((plan, wanted)) = &self.computed else {
            return;
        };
        let equal = self.received.values();
        let equal = equal.filter(|signed| signed.content == *wanted);
        let signature = |signed: &Signed<Endorsement>| {
            let signer = signed.signer.node();
            (signer.expect("acceptors endorse"), signed.signature)
        };
        let endorsements: Vec<_> = equal.take(needed).map(signature).collect();
        if endorsements.len() == needed && self.endorsed.is_none() {
            let plan = plan.clone();
            self.endorsed = Some(Arc::new(EndorsedPlan { plan, endorsements }));
        }
    }

    /// Asks for the proposals that it lacks, unless one `arrived` lately: more may be on their way.
    fn ask(&mut self, plan: &BoundPlan, arrived: bool, ordering: &Ordering, turn: &mut Turn<'_>) {
        let (now, t0, low) = (turn.now, turn.member.t0(), ordering.checkpoints.low);
        if arrived || self.resend.at().is_none() {
            self.resend = Resend::said(now, t0);
        }
        if !self.resend.due(now, t0) {
            return;
        }
        let leader = turn.member.configuration.leader(plan.regency);
        let open = plan.bound.iter().filter(|(decree, _)| *decree > low);
        let lacking = open.filter(|(decree, _)| !self.verified.contains_key(decree));
        for &(decree, value) in lacking {
            let holds_body = ordering.body(decree, value).is_some();
            mark("acceptor asks for a bound proposal");
            turn.send_to(leader, &Message::AskProposal { decree, holds_body });
        }
    }
}

impl RegencyChange {
    /// Tells all acceptors what follows from the voucher of this regency.
    pub fn endorse(&mut self, plan: BoundPlan, ordering: &Ordering, turn: &mut Turn<'_>) {
        let member = turn.member;
        let content = Endorsement {
            regency: plan.regency,
            plan: plan.digest(&member.scope),
        };
        self.endorsements.computed = Some((plan, content));
        if ordering.acceptor.is_some() {
            member.signed.count(|signed| signed.vouchers += 1);
            let signed = member.sign(content);
            turn.send(member.acceptors(), &Message::Endorse(signed.clone()));
            self.endorsements.received.insert(member.me, signed);
        }
        self.count_endorsements(turn);
    }

    fn count_endorsements(&mut self, turn: &mut Turn<'_>) {
        let needed = turn.member.quorums().endorse.expect("mode lean");
        self.endorsements.count(needed);
        turn.agenda.adopt_plan = true;
    }

    pub fn on_endorse(
        &mut self,
        from: NodeId,
        signed: Signed<Endorsement>,
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if signed.signer != Party::Node(from) || turn.member.quorums().endorse.is_none() {
            return Err(Refusal::Role);
        }
        let newest = self.endorsements.received.get(&from);
        let known = newest.is_some_and(|known| known.content.regency >= signed.content.regency);
        if known || signed.content.regency < ordering.regency {
            return Ok(());
        }
        self.verifier.endorsement(&signed)?;
        self.endorsements.received.insert(from, signed);
        self.count_endorsements(turn);
        Ok(())
    }

    /// An acceptor shows an endorsed plan to one that lacks it.
    pub fn on_endorsed(
        &mut self,
        endorsed: EndorsedPlan,
        ordering: &Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        if endorsed.plan.regency != ordering.regency || self.endorsements.endorsed.is_some() {
            return Ok(());
        }
        self.verifier.endorsed(&endorsed)?;
        self.endorsements.endorsed = Some(Arc::new(endorsed));
        turn.agenda.adopt_plan = true;
        Ok(())
    }

    /// Adopts the endorsed plan, once this node may vote for all that it binds.
    pub fn adopt_plan(&mut self, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        let Some(endorsed) = self.endorsements.endorsed.clone() else {
            return;
        };
        let (plan, low) = (&endorsed.plan, ordering.checkpoints.low);
        let acceptor = ordering.acceptor.as_ref();
        let lacks_plan = acceptor.is_some_and(|acceptor| !acceptor.plan_held());
        if !lacks_plan || low < plan.low || !turn.outbox.is_writable() {
            self.endorsements.resend.stop();
            return;
        }
        let verified = &mut self.endorsements.verified;
        let before = verified.len();
        let open = plan.bound.iter().filter(|(decree, _)| *decree > low);
        for (decree, value) in open.clone() {
            if !verified.contains_key(decree)
                && let Some(proposal) =
                    ordering.take_verified(Vote::new(plan.regency, *decree, *value), turn)
            {
                verified.insert(*decree, proposal);
            }
        }
        if open
            .clone()
            .all(|(decree, _)| verified.contains_key(decree))
        {
            let above = verified.split_off(&low.next());
            verified.clear();
            self.endorsements.resend.stop();
            ordering.adopt_endorsed(&endorsed, above.into_values().collect(), turn);
            turn.agenda.replay_early = true;
            if self.is_leading() {
                ordering.vote_for_proposals(turn);
            }
        } else {
            let arrived = verified.len() > before;
            self.endorsements.ask(plan, arrived, ordering, turn);
        }
    }
}
