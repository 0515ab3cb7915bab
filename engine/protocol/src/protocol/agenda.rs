//! The end of a step: what handlers marked for other sub-protocols, and what waited for the journal.

use crate::machine::Event;
use crate::marks::mark_if;
use crate::protocol::SubProtocols;
use crate::protocol::outbox::PendingSend;
use crate::protocol::turn::Turn;
use crate::types::Decree;

impl SubProtocols {
    /// Does what handlers marked, always the first item that is marked, until none is.
    pub(super) fn work_off_agenda(&mut self, turn: &mut Turn<'_>) {
        let take = std::mem::take::<bool>;
        loop {
            if let Some(send) = turn.outbox.release() {
                self.send(send, turn);
            } else if take(&mut turn.agenda.entered) {
                self.auth.on_regency(turn);
                self.gate.on_regency(self.ordering.regency);
            } else if take(&mut turn.agenda.suspect) {
                self.regency_change.suspect(&mut self.ordering, turn);
            } else if take(&mut turn.agenda.follow_votes) {
                self.regency_change.follow_votes(&mut self.ordering, turn);
            } else if take(&mut turn.agenda.adopt_plan) {
                self.regency_change.adopt_plan(&mut self.ordering, turn);
            } else if take(&mut turn.agenda.replay_early) {
                self.ordering.replay_early(&mut self.auth, turn);
            } else if take(&mut turn.agenda.lead) {
                self.regency_change.lead_if_ready(&mut self.ordering, turn);
            } else if take(&mut turn.agenda.learn) {
                if !self.transfer.snapshots.is_installing() {
                    self.ordering.learn(turn);
                    self.ordering.execute_tentatively(turn);
                }
                self.reads.release(&self.ordering, turn);
                self.transfer.after_learning(&mut self.ordering, turn);
            } else if take(&mut turn.agenda.propose) {
                self.propose(turn);
            } else {
                return;
            }
        }
    }

    /// Sends what waited for the journal. The roles of this node get it as well.
    fn send(&mut self, send: PendingSend, turn: &mut Turn<'_>) {
        let (ordering, change) = (&mut self.ordering, &mut self.regency_change);
        match send {
            PendingSend::Propose(proposal) => {
                let quorums = turn.member.quorums();
                let done = ordering.acks.held_by(quorums.ack);
                // The leader does not repeat what enough learners acknowledged: the others pull it. With 2f+1
                // learners a pull may bring nothing. In mode `lean` acceptors get it below, without
                // the body.
                let done = if quorums.pulls_suffice() || turn.member.is_lean() {
                    done
                } else {
                    mark_if(
                        "acknowledged decree proposed again for few learners",
                        || {
                            let proposer = ordering.proposer.as_ref();
                            proposer.is_some_and(|one| {
                                !one.is_needed(proposal.decree, done)
                                    && one.is_needed(proposal.decree, Decree::NONE)
                            })
                        },
                    );
                    Decree::NONE
                };
                let proposer = ordering.proposer.as_ref();
                if proposer.is_none_or(|one| one.is_needed(proposal.decree, done)) {
                    self.send_proposal(&proposal, turn);
                } else if turn.member.is_lean() {
                    // Acceptors need all that is bound before they vote for anything. Most hold the body.
                    turn.send(turn.member.acceptors(), &proposal.without_body());
                }
                self.ordering.on_proposal_sent(proposal, turn);
            }
            PendingSend::Accepted(vote) => ordering.send_vote(vote, turn),
            PendingSend::Checkpoint(signed) => ordering.send_checkpoint(signed, turn),
            PendingSend::Snapshot(signed) => self.transfer.snapshots.send(signed, ordering, turn),
            PendingSend::RegencyVote(vote) => change.send_vote(vote, turn),
            PendingSend::Report(report) => change.send_report(report, ordering, turn),
            PendingSend::NewRegency(shown, plan) => {
                change.send_new_regency(shown, plan, ordering, turn);
            }
            PendingSend::Low(certificate) => {
                let decree = certificate.decree;
                if ordering.checkpoints.advance(certificate) {
                    ordering.advance(decree);
                    self.auth.advance(decree);
                    self.dispersal.advance(decree);
                    turn.observe(Event::Low { decree });
                    turn.agenda.lead = true;
                    turn.agenda.adopt_plan = true;
                }
            }
        }
    }
}
