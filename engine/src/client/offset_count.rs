//! The offsets of a follower. It asks the learners for that of one decree, and counts onwards.

use std::sync::Arc;

use twostep_protocol::__private::Rule;

use super::cursor::Cursor;
use super::facade::Client;
use super::follow_error::FollowError;
use crate::execution::notes::Note;
use crate::execution::offsets::Scale;
use crate::order::Learners;
use crate::types::Decree;

#[derive(Debug, Default)]
pub(super) struct OffsetCount {
    scale: Option<Arc<Scale>>,
    /// A decree, and the offset of its first operation.
    next: Option<(u64, u64)>,
}

impl OffsetCount {
    /// Learns what [`first_of`](Self::first_of) needs for this decree. A drop loses nothing.
    pub async fn prepare(&mut self, client: &Client, note: &Note) -> Result<(), FollowError> {
        if self.knows(note.decree) {
            return Ok(());
        }
        // Nodes of earlier releases do not answer, so the client must know the decree's version.
        while !Rule::Records.holds_in(client.version()) {
            if !is_of_later_epoch(client, note) {
                return Ok(());
            }
            client.reached_decree(Decree(note.decree)).await?;
            client.pause().await;
        }
        let before = Decree(note.decree - 1);
        let found = client.offset_after(before, Cursor::END).await?;
        let found = found.ok_or(FollowError::Gone(Decree(note.decree)))?;
        self.next = found.offset.map(|offset| (note.decree, offset));
        self.scale = Some(found.scale);
        Ok(())
    }

    /// Whether the decree needs no [`prepare`](Self::prepare).
    pub fn knows(&self, decree: u64) -> bool {
        self.first_of(decree).is_some() || self.scale.as_ref().is_some_and(|it| decree < it.since)
    }

    pub fn first_of(&self, decree: u64) -> Option<u64> {
        let (_, offset) = self.next.filter(|(next, _)| *next == decree)?;
        Some(offset)
    }

    /// The follower has passed a decree with this many operations.
    pub fn pass(&mut self, decree: u64, operations: u64) {
        let both = self.first_of(decree).zip(self.scale.as_ref());
        self.next = both.map(|(first, scale)| (decree + 1, scale.across(first + operations)));
    }
}

fn is_of_later_epoch(client: &Client, note: &Note) -> bool {
    let epoch = client.configuration();
    note.decree > epoch.base().0 && note.epoch > epoch.epoch().0
}
