//! How a proposer finds out which of the waiting requests are settled (protocol.md section 4).
//!
//! It asks its own session table. If it does not learn, or lags, it asks the learners.

use crate::machine::{Question, Refusal, Replies};
use crate::message::{Message, RequestNames};
use crate::protocol::ordering::Ordering;
use crate::protocol::regency_change::RegencyChange;
use crate::protocol::regency_change::unordered_retries::{Lookup, UnorderedRetries};
use crate::protocol::regency_change::waiting_requests::WaitingRequests;
use crate::protocol::turn::Turn;
use crate::types::{ClientId, NodeId, Seq, SessionId};

/// The first name of a receipt. Names without a session are always settled, and those of forwarded bundles
/// count from 1.
const RECEIPT: (SessionId, Seq) = (SessionId::NONE, Seq(0));

impl RegencyChange {
    /// It begins to lead. Another proposer may have replayed what waits, and a busy session table may
    /// not have answered the first lookups.
    pub(super) fn inherit_waiting(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let Some(suspicion) = &mut self.suspicion else {
            return;
        };
        let lookup = match ordering.answers_questions() {
            true => Lookup::Required,
            false => Lookup::Done,
        };
        for bundle in suspicion.waiting.bundles() {
            suspicion.unordered.add(bundle.clone(), 0, lookup);
        }
        if lookup == Lookup::Required {
            look_up_all(&suspicion.waiting, &mut suspicion.unordered, turn);
        }
    }

    /// The session table has said which requests of a client are settled.
    pub fn on_looked_up(&mut self, client: ClientId) {
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.unordered.on_looked_up(client);
        }
    }

    /// Returns whether this answer of the session table is a receipt.
    pub(crate) fn on_receipt(&mut self, settled: RequestNames<'_>) -> bool {
        let mut names = settled.iter();
        let (Some(RECEIPT), Some((_, number))) = (names.next(), names.next()) else {
            return false;
        };
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.unordered.on_receipt(settled.client, number.0);
        }
        true
    }

    /// A proposer that does not learn, or is behind, asks the learners what is settled.
    pub fn ask_learners(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let common = ordering.answers_questions().then(|| self.common());
        let Some(suspicion) = &mut self.suspicion else {
            return;
        };
        let progress = common.unwrap_or(suspicion.progress);
        let sees = ordering.answers_questions() && ordering.execution.executed >= progress;
        if sees || suspicion.waiting.is_empty() {
            suspicion.ask_at = None;
            return;
        }
        let next = (turn.now + turn.member.t0() / 4, progress);
        let (due, executed) = *suspicion.ask_at.get_or_insert(next);
        if due > turn.now {
            return;
        }
        suspicion.ask_at = Some(next);
        if !suspicion.may_repeat(suspicion.asked_at, turn.now) {
            return;
        }
        suspicion.asked_at = turn.now;
        for (client, names) in suspicion.waiting.names() {
            let names = RequestNames::new(client, &names).expect("they were written as names");
            // Busy learners may never be as far as the newest progress, but they settle most by it.
            let newest = Some(progress).filter(|newest| *newest > executed);
            for executed in [executed].into_iter().chain(newest) {
                turn.send(
                    turn.member.learners(),
                    &Message::AskSettled { executed, names },
                );
            }
        }
    }

    /// Executed requests do not wait any more.
    pub fn on_replies(&mut self, replies: &Replies) {
        let suspicion = self.suspicion.as_mut();
        if let Some(suspicion) = suspicion.filter(|suspicion| !suspicion.waiting.is_empty()) {
            for (client, entries) in replies.groups() {
                suspicion.waiting.on_replies(client, entries);
            }
        }
    }

    /// A learner says that these requests are settled. This counts once `quorum` learners say so.
    pub fn on_settled(
        &mut self,
        from: NodeId,
        names: RequestNames<'_>,
        quorum: usize,
    ) -> Result<(), Refusal> {
        let suspicion = self.suspicion.as_mut().ok_or(Refusal::Role)?;
        suspicion.waiting.on_settled(from, names, quorum);
        Ok(())
    }
}

/// Asks this node's session table which of these requests are settled.
pub(in crate::protocol) fn look_up(client: ClientId, names: Vec<u8>, turn: &mut Turn<'_>) {
    let asker = turn.member.me;
    turn.ask(Question::Settled {
        asker,
        client,
        names,
    });
}

/// Asks the session table about all that waits.
pub(super) fn look_up_all(
    waiting: &WaitingRequests,
    unordered: &mut UnorderedRetries,
    turn: &mut Turn<'_>,
) {
    let mut lists = waiting.names().peekable();
    while let Some((client, names)) = lists.next() {
        look_up(client, names, turn);
        if lists.peek().is_none_or(|(next, _)| *next != client) {
            ask_for_receipt(client, unordered, turn);
        }
    }
}

/// Call it in the step that has looked up all tracked requests of the client.
pub(super) fn ask_for_receipt(
    client: ClientId,
    unordered: &mut UnorderedRetries,
    turn: &mut Turn<'_>,
) {
    if let Some(number) = unordered.next_receipt(client) {
        let mut names = Vec::new();
        RequestNames::write(RECEIPT.0, RECEIPT.1, &mut names);
        RequestNames::write(SessionId::NONE, Seq(number), &mut names);
        look_up(client, names, turn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Admission;
    use crate::machine::Input;
    use crate::message::batch::{Request, RequestKind};
    use crate::message::{RegencyVote, Report};
    use crate::protocol::testing::{Effect, TestNode, bundle, client, sign, six};
    use crate::types::{Decree, Regency};

    #[test]
    fn a_new_leader_orders_an_inherited_retry_only_after_its_lookup() {
        let mut node = TestNode::one_of_six(1, Admission::Mac, |proposals: &mut u32, effect| {
            *proposals += u32::from(matches!(effect, Effect::Send(_, Message::Propose { .. })));
        });
        let scope = six(Admission::Mac).scope();
        let id = client().public().client_id();
        let open = Request {
            kind: RequestKind::Open,
            session: SessionId::opening(Decree(0)),
            seq: Seq(1),
            operation: b"",
        };
        let retry = bundle(&scope, id, [open], |writer| {
            writer.finish_signed(&scope, client().signing());
        });
        let relayed = Message::Submit {
            retry: true,
            bundle: retry.bytes(),
        };
        node.receive(2, relayed);
        let regency = Regency(1);
        for from in [0, 2, 3] {
            let vote = sign(&scope, from, RegencyVote { regency });
            node.receive(from.into(), Message::RegencyVote(vote.signed().clone()));
        }
        for from in [0, 2, 3, 4, 5] {
            let report = Report {
                regency,
                low: None,
                plan: None,
                votes: Vec::new(),
            };
            let report = sign(&scope, from, report).signed().clone();
            node.receive(from.into(), Message::Report(Box::new(report)));
        }
        node.step(Input::Tick);
        assert_eq!(node.take_notes(), (0, vec![]));

        let mut receipt = Vec::new();
        RequestNames::write(RECEIPT.0, RECEIPT.1, &mut receipt);
        RequestNames::write(SessionId::NONE, Seq(1), &mut receipt);
        node.step(Input::Settled {
            asker: NodeId(1),
            names: RequestNames::new(id, &receipt).expect("names"),
        });
        node.step(Input::Tick);
        assert_eq!(node.take_notes(), (1, vec![]));
    }
}
