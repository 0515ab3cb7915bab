//! Fetches the pieces of a certified snapshot from any learners.

use std::io;

use super::Learners;
use super::messages::{Content, PIECE_BYTES_MAX, Question, Topic};
use crate::types::NodeId;

/// How often it asks each learner for a piece.
const ROUNDS_MAX: usize = 3;

pub(crate) struct SnapshotFetch<'a, L> {
    pub learners: &'a L,
    pub decree: u64,
    /// It asks the first one, until that fails.
    pub nodes: Vec<NodeId>,
}

impl<L: Learners> SnapshotFetch<'_, L> {
    /// What `check` makes of the first bytes that it accepts. `range` is their offset and greatest length.
    pub async fn checked<T>(
        &mut self,
        topic: Topic,
        range: (usize, usize),
        check: impl Fn(Vec<u8>) -> Option<T>,
    ) -> io::Result<T> {
        for attempt in 0..ROUNDS_MAX * self.nodes.len() {
            let bytes_max = PIECE_BYTES_MAX >> (3 * (attempt / self.nodes.len()));
            if let Some(good) = self.bytes(topic, range, bytes_max).await.and_then(&check) {
                return Ok(good);
            }
            self.nodes.rotate_left(1);
            self.learners.pause().await;
        }
        let what = format!("no learner sends the snapshot after decree {}", self.decree);
        Err(io::Error::new(io::ErrorKind::Interrupted, what))
    }

    /// `length` bytes from `offset` on, or those up to the end.
    async fn bytes(
        &self,
        topic: Topic,
        (offset, length): (usize, usize),
        piece_max: usize,
    ) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        while bytes.len() < length {
            let (offset, bytes_max) = (
                (offset + bytes.len()) as u64,
                piece_max.min(length - bytes.len()),
            );
            let question = Question {
                offset,
                bytes_max,
                ..Question::about(topic, self.decree)
            };
            let Content::Bytes(piece) = self.learners.ask(self.nodes[0], question).await?.content
            else {
                return None;
            };
            bytes.extend_from_slice(&piece);
            if piece.len() < bytes_max {
                break;
            }
        }
        Some(bytes)
    }
}
