//! The answers to a held question, on their way from the client's loop to the one who waits.

#![expect(clippy::disallowed_types, reason = "this is a host, with a clock")]

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use tokio::sync::Notify;

use crate::disk::lock;
use crate::order::messages::{Answer, Content};
use crate::order::tail::WINDOW_BYTES;
use crate::platform;
use crate::types::NodeId;

/// What an answer costs beside its bytes.
const ANSWER_BYTES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Inbox {
    waiting: Mutex<Waiting>,
    pub filled: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    answers: Vec<(NodeId, Option<Answer>, Instant)>,
    bytes: BTreeMap<NodeId, usize>,
}

impl Inbox {
    /// None stands for a lost link. Returns false if the learner has sent too much, which counts as the same.
    pub fn put(&self, node: NodeId, answer: Option<Answer>) -> bool {
        let mut waiting = lock(&self.waiting);
        let bytes = waiting.bytes.entry(node).or_default();
        *bytes += match answer.as_ref().map(|one| &one.content) {
            Some(Content::Bytes(bytes)) => ANSWER_BYTES + bytes.len(),
            _ => ANSWER_BYTES,
        };
        let fits = *bytes <= 2 * WINDOW_BYTES;
        waiting
            .answers
            .push((node, answer.filter(|_| fits), platform::now()));
        drop(waiting);
        self.filled.notify_one();
        fits
    }

    pub fn take(&self) -> Vec<(NodeId, Option<Answer>, Instant)> {
        let mut waiting = lock(&self.waiting);
        waiting.bytes.values_mut().for_each(|bytes| *bytes = 0);
        std::mem::take(&mut waiting.answers)
    }
}
