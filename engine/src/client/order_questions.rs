//! The questions about the order that wait for their answers on the client's loop.

use std::collections::BTreeMap;

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::host::ClientTurn;
use crate::order::messages::{Answer, set_id};
use crate::types::NodeId;

pub(super) struct OrderQuestion {
    pub node: NodeId,
    /// Encoded, with any id.
    pub question: Vec<u8>,
    pub answer: oneshot::Sender<Answer>,
    #[expect(dead_code, reason = "it bounds the questions that wait")]
    pub permit: OwnedSemaphorePermit,
}

#[derive(Default)]
pub(super) struct OrderQuestions {
    /// By id. An answer comes over the link that asked, so no other process has a part in the ids.
    waiting: BTreeMap<u64, OrderQuestion>,
    next: u64,
}

impl OrderQuestions {
    pub fn ask(&mut self, client: &mut ClientTurn<'_>, mut asked: OrderQuestion) {
        self.waiting.retain(|_, one| !one.answer.is_closed());
        self.next += 1;
        set_id(&mut asked.question, self.next);
        if client.ask_about_order(asked.node, &std::mem::take(&mut asked.question)) {
            self.waiting.insert(self.next, asked);
        }
    }

    pub fn on_answer(&mut self, node: NodeId, message: &[u8]) {
        if let Some((id, answer)) = Answer::parse(message)
            && self
                .waiting
                .get(&id)
                .is_some_and(|asked| asked.node == node)
            && let Some(asked) = self.waiting.remove(&id)
        {
            // The future may be gone.
            let _ = asked.answer.send(answer);
        }
    }
}
