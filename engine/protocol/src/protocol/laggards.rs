//! What a node sends to one that is behind (protocol.md section 3, "Retransmission").

use crate::message::{Message, Status};
use crate::protocol::SubProtocols;
use crate::protocol::client_auth::ClientLists;
use crate::protocol::member::Member;
use crate::protocol::turn::Turn;
use crate::types::{NodeId, Regency};

impl SubProtocols {
    /// A peer sends its status. If it is behind, this node sends what it lacks.
    pub(super) fn on_status(&mut self, from: NodeId, status: Status, turn: &mut Turn<'_>) {
        let progress = self.ordering.progress(turn.member);
        turn.peers.on_status(from, status, progress, turn.now);
        self.ordering
            .on_status(from, &status, turn.now, turn.member);
        self.tell_votes(from, status, turn);
        if !self.ordering.answers_questions() {
            ClientLists::on_status(from, status, turn);
        }
        if turn.member.crash_only() && status.regency > self.ordering.regency {
            self.enter(status.regency, turn);
        }
        let (current, change) = (self.ordering.regency, &self.regency_change);
        let behind = status.regency < current && !change.proof.votes.is_empty();
        let lacks_plan = status.regency == current && !status.plan_held;
        let me = turn.member.me;
        let shows = lacks_plan && may_show(me, current, turn.member);
        let shown = change.shown.as_ref().filter(|_| shows);
        let help = lacks_plan.then(|| change.endorsements.message_for_laggard(me, current));
        let help = help.flatten();
        let newest = self.ordering.checkpoints.certified.newest();
        let newest = newest.filter(|newest| status.low < newest.decree);
        if (behind || shown.is_some() || help.is_some() || newest.is_some())
            && turn.may_answer(from)
        {
            if behind {
                turn.send_to(from, &Message::Proof(change.proof.clone()));
            }
            // An endorsed plan says what follows from the voucher.
            let endorsed = matches!(help, Some(Message::Endorsed(_)));
            if let Some(shown) = shown.filter(|_| !endorsed) {
                turn.send_to(from, &Message::NewRegency(Box::new((**shown).clone())));
            }
            if let Some(certificate) = newest {
                turn.send_to(from, &Message::Certificate(certificate.clone()));
            }
            if let Some(help) = help {
                turn.send_to(from, &help);
            }
        }
    }

    /// Tells a node that its regency is old, at most four times per interval.
    pub(super) fn deny(&self, node: NodeId, turn: &mut Turn<'_>) {
        if turn.member.crash_only() {
            self.ordering.answer_with_status(node, turn);
        } else if turn.may_answer(node) {
            turn.send_to(node, &Message::Denied(self.regency_change.proof.clone()));
        }
    }
}

/// Whether a node may show the voucher of a regency. Only the leader may: a liar that signs another report
/// has a second valid voucher. An acceptor that believed it would wait for proposals that never come.
pub(super) fn may_show(node: NodeId, regency: Regency, member: &Member) -> bool {
    member.configuration.leader(regency) == node
}
