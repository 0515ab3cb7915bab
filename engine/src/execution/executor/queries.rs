//! Answers questions about the state, from decided decrees only (protocol.md section 12).

use std::panic::{AssertUnwindSafe, catch_unwind};

use twostep_protocol::__private::Rule;

use super::Executor;
use crate::execution::cluster_request::ClusterRequest;
use crate::execution::key_question::KeyQuestion;
use crate::execution::management;
use crate::execution::producers::PAGE_NAMES;
use crate::execution::producers::wire::ProducerRequest;
use crate::execution::retention::groups::wire::GroupRequest;
use crate::execution::retention::wire::RetentionRequest;
use crate::execution::state_machine::{StateMachine, Unsupported};
use crate::execution::stream::PageQuestion;
use crate::machine::Input;
use crate::types::ClientId;

impl<S: StateMachine> Executor<S> {
    /// Asks the state machine of a mirror. None if it has no answer.
    pub(crate) fn query(&self, question: &[u8]) -> Option<Vec<u8>> {
        let mut reply = Vec::new();
        let answers = answers(|| self.machine.query_at(self.time, question, &mut reply));
        (answers && self.trouble().is_none()).then_some(reply)
    }

    /// Answers a client's unordered query. None if the state machine has failed.
    pub(super) fn answer_query(
        &mut self,
        keys: ClientId,
        number: u64,
        question: &[u8],
    ) -> Option<Input<'_>> {
        let client = self.actor(keys);
        self.reply.clear();
        let answers = if let Some(page) = PageQuestion::parse(question) {
            let recent = self.recent.shared().lock();
            page.answer(&recent, keys, self.reply_bytes_max, &mut self.reply);
            true
        } else if Rule::AgreedRetention.holds_in(self.version)
            && let Some(KeyQuestion { key, checksum }) = KeyQuestion::parse(question)
        {
            let reply = self.answer_for_key(client, &key, checksum, true);
            KeyQuestion::write_answer(reply.as_deref(), &mut self.reply);
            true
        } else if let Some(request) = ProducerRequest::parse_question(question)
            && request.is_known_in(self.version)
        {
            self.transactions
                .producers
                .read(client, request, PAGE_NAMES)
                .write(self.reply_bytes_max, &mut self.reply);
            true
        } else if Rule::AgreedRetention.holds_in(self.version)
            && let Some(request) = RetentionRequest::parse_question(question)
            && request.is_known_in(self.version)
        {
            let table = self.recent.shared().retention();
            table
                .read(client, self.registry.roster(), &request)
                .write(self.reply_bytes_max, &mut self.reply);
            true
        } else if Rule::Groups.holds_in(self.version)
            && let Some(request) = GroupRequest::parse_question(question)
        {
            let table = self.recent.shared().retention();
            table
                .read_for_group(client, self.registry.roster(), &request)
                .write(self.reply_bytes_max, &mut self.reply);
            true
        } else if Rule::ClusterRequests.holds_in(self.version)
            && let Some(request) = ClusterRequest::bytes_in(question)
        {
            management::read(&self.registry, self.recent.shared(), client, request)
                .write(self.reply_bytes_max, &mut self.reply);
            true
        } else {
            // Only the state machine has tentative state.
            self.undo_tentative();
            self.reply.clear();
            answers(|| self.machine.query_at(self.time, question, &mut self.reply))
        };
        let answers = answers && self.reply.len() <= self.reply_bytes_max;
        if self.machine.trouble().is_some() {
            return None;
        }
        Some(Input::Answered {
            client: keys,
            number,
            decree: self.executed,
            reply: answers.then_some(&self.reply),
        })
    }
}

/// Runs a query, and returns whether the state machine has answered. A panic counts as no answer: a
/// query cannot change the state, and an unordered request must not stop the learners.
pub(super) fn answers(query: impl FnOnce() -> Result<(), Unsupported>) -> bool {
    matches!(catch_unwind(AssertUnwindSafe(query)), Ok(Ok(())))
}
