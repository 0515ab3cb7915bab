//! The learners, as a client reaches them with questions about the order.

use std::sync::Arc;

use super::facade::Client;
use super::timer;
use crate::configuration::Configuration;
use crate::order::Learners;
use crate::order::inquiry::Inquiry;
use crate::order::messages::{Answer, Question, Topic};
use crate::order::tail::PAUSE;
use crate::types::NodeId;

impl Learners for Client {
    fn view(&self) -> (Arc<Configuration>, NodeId) {
        self.epoch_and_leader()
    }

    async fn ask(&self, node: NodeId, question: Question) -> Option<Answer> {
        let answer = self.ask_about_order(node, question.to_bytes(0));
        // These go to all learners, and nobody waits for the slowest. So a liar cannot stretch the time-out.
        let is_measured = matches!(
            question.topic,
            Topic::Digests | Topic::Certificate | Topic::Snapshot
        );
        self.order_timeout.wait_for(answer, is_measured).await
    }

    async fn pause(&self) {
        timer::sleep(PAUSE).await;
    }
}

impl Client {
    /// None if no answer comes in time.
    pub(crate) async fn inquire(&self, node: NodeId, inquiry: Inquiry) -> Option<Answer> {
        let answer = self.ask_about_order(node, inquiry.to_bytes(0));
        self.order_timeout.wait_for(answer, false).await
    }

    /// So that clients do not all begin at the same learner.
    pub(super) fn random_turn() -> usize {
        getrandom::u32().unwrap_or_default() as usize
    }
}
