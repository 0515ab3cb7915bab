//! The parts of large operations, until their last part comes. This is replicated state.
//!
//! Parts are ordered requests, so each learner has logged them when the last one commits them all
//! (Lampson, *Consensus*, "Complex updates"). A session has at most one open transaction. It is
//! dropped when its session is closed, or after a minute of agreed time without a part.
//!
//! ```text
//! image   for each piece: client [16] | session | deadline | bytes …       one frame, in postcard's format
//! ```

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::execution::state_machine::{Context, SnapshotReader};
use crate::message::part::Part;
use crate::types::{ClientId, SessionId, Timestamp};

const IDLE_MAX: Duration = Duration::from_secs(60);
/// Of one client. All clients together may have twice as many, and twice the bytes.
const OPEN_MAX: usize = 128;
const PIECE_BYTES: usize = 512 << 10;

/// A clone shares the bytes, and is an image.
#[derive(Clone, Debug, Default)]
pub struct OpenTransactions {
    open: BTreeMap<(ClientId, SessionId), Open>,
    /// How much of the first one was read as an image.
    read: usize,
}

#[derive(Clone, Debug, Default)]
struct Open {
    deadline: Timestamp,
    bytes: Arc<Vec<u8>>,
}

impl OpenTransactions {
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether the part continues its session's transaction, and its client stays within `bytes_max`.
    pub fn takes(&self, context: &Context, part: &Part<'_>, bytes_max: usize) -> bool {
        let before = self.open.get(&(context.client, context.session));
        let fits = |shares: usize, only: Option<ClientId>| {
            let open = self
                .open
                .iter()
                .filter(|((client, _), _)| only.is_none_or(|only| only == *client));
            let bytes: usize = open.clone().map(|(_, open)| open.bytes.len()).sum();
            bytes + part.bytes.len() <= shares * bytes_max
                && (before.is_some() || open.count() < shares * OPEN_MAX)
        };
        part.offset as usize == before.map_or(0, |open| open.bytes.len())
            && fits(1, Some(context.client))
            && fits(2, None)
    }

    /// Adds a part that it [takes](Self::takes). Returns the whole operation after the last one.
    pub fn add(&mut self, context: &Context, part: &Part<'_>) -> Option<Arc<Vec<u8>>> {
        let name = (context.client, context.session);
        self.append(name, context.time + IDLE_MAX, part.bytes);
        part.is_last
            .then(|| self.open.remove(&name).unwrap_or_default().bytes)
    }

    pub fn remove(&mut self, client: ClientId, session: SessionId) {
        self.open.remove(&(client, session));
    }

    pub fn expire(&mut self, now: Timestamp) {
        self.open.retain(|_, open| open.deadline > now);
    }

    pub fn next_deadline(&self) -> Option<Timestamp> {
        self.open.values().map(|open| open.deadline).min()
    }

    /// Takes the next frame of an image.
    pub fn feed(&mut self, frame: &[u8]) -> io::Result<()> {
        let ((client, decree, index, deadline), bytes) =
            postcard::take_from_bytes(frame).map_err(io::Error::other)?;
        self.append(
            (ClientId(client), SessionId::new(decree, index)),
            Timestamp(deadline),
            bytes,
        );
        Ok(())
    }

    fn append(&mut self, name: (ClientId, SessionId), deadline: Timestamp, bytes: &[u8]) {
        let open = self.open.entry(name).or_default();
        open.deadline = deadline;
        Arc::make_mut(&mut open.bytes).extend_from_slice(bytes);
    }
}

impl SnapshotReader for OpenTransactions {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        let Some(((client, session), open)) = self.open.first_key_value() else {
            return Ok(false);
        };
        let head = (client.0, session.decree.0, session.index, open.deadline.0);
        postcard::to_io(&head, &mut *chunk).map_err(io::Error::other)?;
        let end = open.bytes.len().min(self.read + PIECE_BYTES);
        chunk.extend_from_slice(&open.bytes[self.read..end]);
        self.read = end;
        if end == open.bytes.len() {
            self.read = 0;
            self.open.pop_first();
        }
        Ok(true)
    }
}
