//! How a proposer that suspects its leader votes until a regency is proved.
//!
//! | event | rule (protocol.md section 4) |
//! |---|---|
//! | suspect | make a signed vote, store it, then send it, and retransmit it until the regency is entered |
//! | votes of f+1 proposers | amplify them |
//! | votes of 2f+1 proposers | enter the regency |

use twostep_crypto::{Signed, Verified};

use crate::machine::{Event, Record, Refusal, Retransmission};
use crate::message::{Message, ProofOfLeadership, RegencyVote};
use crate::protocol::ordering::Ordering;
use crate::protocol::outbox::PendingSend;
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::turn::Turn;
use crate::timing::retransmission::Resend;
use crate::types::Regency;

impl RegencyChange {
    /// Votes for the next regency. In mode `crash` it enters one of its own instead.
    pub fn suspect(&mut self, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        let Some(suspicion) = &mut self.suspicion else {
            return;
        };
        suspicion.has_suspected = true;
        if turn.member.crash_only() {
            self.enter_own_regency(ordering, turn);
        } else {
            let regency = suspicion.voted.max(Regency(ordering.regency.0 + 1));
            turn.observe(Event::Suspected { regency });
            self.vote_for(regency, turn);
        }
    }

    /// Only in mode `crash`.
    pub(super) fn enter_own_regency(&mut self, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        if !self.lease.may_enter(turn.now) {
            self.lease.suspect_later();
            return;
        }
        let mut regencies = (ordering.regency.0 + 1..).map(Regency);
        let regency = regencies.find(|regency| turn.member.leads(*regency));
        let regency = regency.expect("this node is a proposer");
        turn.observe(Event::Suspected { regency });
        self.enter(regency, ProofOfLeadership::default(), ordering, turn);
    }

    pub(super) fn vote_for(&mut self, regency: Regency, turn: &mut Turn<'_>) {
        let suspicion = self.suspicion.as_mut();
        let Some(suspicion) = suspicion.filter(|suspicion| suspicion.voted < regency) else {
            return;
        };
        suspicion.voted = regency;
        let member = turn.member;
        member.signed.count(|signed| signed.votes += 1);
        let vote = RegencyVote { regency };
        let vote = member
            .signing_key()
            .sign(&member.scope, member.party(), vote);
        turn.store(&Record::RegencyVote(vote.signed().clone()));
        turn.send_after_sync(PendingSend::RegencyVote(vote));
    }

    /// This node's vote is durable: sends it to the other proposers, and counts it here.
    pub fn send_vote(&mut self, vote: Verified<RegencyVote>, turn: &mut Turn<'_>) {
        let Some(suspicion) = &mut self.suspicion else {
            return;
        };
        turn.send(
            turn.member.proposers(),
            &Message::RegencyVote(vote.signed().clone()),
        );
        suspicion.sent = Some(vote.signed().clone());
        suspicion.resend = Resend::said(turn.now, turn.member.t0());
        if let Some(votes) = &mut suspicion.votes {
            votes.take(vote);
        }
        turn.agenda.follow_votes = true;
    }

    pub fn retransmit_vote(&mut self, current: Regency, turn: &mut Turn<'_>) {
        if let Some(suspicion) = &mut self.suspicion
            && let Some(vote) = &suspicion.sent
            && vote.content.regency > current
            && suspicion.resend.due(turn.now, turn.member.t0())
        {
            turn.send(turn.member.proposers(), &Message::RegencyVote(vote.clone()));
            turn.retransmitted(Retransmission::Vote);
        }
    }

    pub fn on_vote(
        &mut self,
        vote: Signed<RegencyVote>,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let votes = self
            .suspicion
            .as_mut()
            .and_then(|suspicion| suspicion.votes.as_mut());
        let votes = votes.ok_or(Refusal::Role)?;
        // The signature of an old vote need not be checked.
        if votes.wants(vote.signer, vote.content.regency) {
            votes.take(self.verifier.vote(vote)?);
            turn.agenda.follow_votes = true;
        }
        Ok(())
    }

    /// Enters the regency that 2f+1 proposers want, and votes for the one that f+1 want.
    pub fn follow_votes(&mut self, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        let suspicion = self.suspicion.as_ref();
        let Some(votes) = suspicion.and_then(|suspicion| suspicion.votes.as_ref()) else {
            return;
        };
        let tally = votes.tally();
        if tally.proved > ordering.regency {
            self.enter(tally.proved, votes.proof(), ordering, turn);
        }
        if tally.amplify > ordering.regency && turn.outbox.is_writable() {
            self.vote_for(tally.amplify, turn);
        }
    }
}
