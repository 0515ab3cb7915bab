//! The parts of large operations, until their last part comes. This is replicated state.
//!
//! Parts are ordered requests, so each learner has logged them when the last one commits them all
//! (Lampson, *Consensus*, "Complex updates"). A session has at most one open transaction. It is
//! dropped when its session is closed, or after a minute of agreed time without a part.
//!
//! ```text
//! image   for each piece: client [16] | session | deadline | bytes …       one frame, in postcard's format
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::execution::append_keys::{AppendKeys, KeyFrame, MARK};
use crate::execution::history::History;
use crate::execution::members::Members;
use crate::execution::offsets::Offsets;
use crate::execution::producers::{FRAME_PREFIX, ProducerFrame, ProducerTable};
use crate::execution::retention::{self, RetentionFrame, RetentionTable};
use crate::execution::settings::AgreedSettings;
use crate::execution::state_machine::{Context, SnapshotReader};
use crate::execution::table_frame::{self, TableFrame};
use crate::execution::usage::UsageTable;
use crate::message::part::Part;
use crate::serialization::malformed_frame;
use crate::types::{ClientId, Decree, SessionId, Timestamp};

const IDLE_MAX: Duration = Duration::from_secs(60);
/// Of one client. All clients together may have twice as many, and twice the bytes.
const OPEN_MAX: usize = 128;
const PIECE_BYTES: usize = 512 << 10;

#[derive(Debug, Default)]
pub struct OpenTransactions {
    open: BTreeMap<Name, Open>,
    /// Appends are parts, too. Their keys and producers follow the open transactions in an image.
    pub(super) keys: AppendKeys,
    pub(super) producers: ProducerTable,
    /// What an image has brought, until the executor shares it with the threads of the order.
    pub(super) loaded_retention: RetentionTable,
    pub(super) loaded_usage: UsageTable,
    pub(super) loaded_settings: AgreedSettings,
    pub(super) loaded_members: Members,
    pub(super) loaded_history: History,
    pub(super) loaded_offsets: Offsets,
}

/// The open transactions after one decree.
#[derive(Debug, Default)]
pub struct TransactionImage {
    pieces: VecDeque<(Name, Timestamp, Arc<Vec<u8>>)>,
    keys: VecDeque<KeyFrame>,
    producers: VecDeque<ProducerFrame>,
    pub(super) retention: VecDeque<RetentionFrame>,
    pub(super) tables: VecDeque<TableFrame>,
}

type Name = (ClientId, SessionId);

/// It has its bytes twice. If an image shared the whole, the next part would copy all of it, and stop
/// other operations for as long.
#[derive(Debug, Default)]
struct Open {
    deadline: Timestamp,
    /// For the state machine.
    bytes: Vec<u8>,
    /// For images. All but the last one have [`PIECE_BYTES`].
    pieces: Vec<Arc<Vec<u8>>>,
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
            .then(|| Arc::new(self.open.remove(&name).unwrap_or_default().bytes))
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

    pub fn image(&self) -> TransactionImage {
        let pieces = self.open.iter().flat_map(|(name, open)| {
            open.pieces
                .iter()
                .map(|piece| (*name, open.deadline, Arc::clone(piece)))
        });
        TransactionImage {
            pieces: pieces.collect(),
            keys: self.keys.image(),
            producers: self.producers.image(),
            retention: VecDeque::new(),
            tables: VecDeque::new(),
        }
    }

    /// Of the image that it has taken.
    pub(crate) fn expired_decree(&self) -> Decree {
        self.loaded_retention.expired_decree()
    }

    /// Takes the next frame of an image.
    pub fn feed(&mut self, frame: &[u8]) -> io::Result<()> {
        if let Some(producer) = frame.strip_prefix(&FRAME_PREFIX) {
            return self.producers.feed(producer);
        }
        if let Some(retention) = frame.strip_prefix(&retention::FRAME_PREFIX) {
            return self.loaded_retention.feed(retention);
        }
        if let Some(table) = frame.strip_prefix(&table_frame::FRAME_PREFIX) {
            match TableFrame::parse(table)? {
                Some(TableFrame::Usage(frame)) => self.loaded_usage.feed(frame),
                Some(TableFrame::Settings(settings)) => self.loaded_settings = settings,
                Some(TableFrame::Members(frame)) => self.loaded_members.feed(frame),
                Some(TableFrame::History(entry)) => self.loaded_history.feed(entry),
                Some(TableFrame::Grace(id, grace)) => {
                    self.loaded_retention.graces.insert(id, grace);
                }
                Some(TableFrame::Offsets(offsets)) => self.loaded_offsets = offsets,
                Some(TableFrame::Id(frame)) => self.producers.feed_id(frame),
                Some(TableFrame::Group(frame)) => self.loaded_retention.feed_group(frame),
                None => {}
            }
            return Ok(());
        }
        if let Some(page) = frame.strip_prefix(&MARK) {
            return self.keys.feed(page);
        }
        let ((client, decree, index, deadline), bytes) =
            postcard::take_from_bytes(frame).map_err(malformed_frame)?;
        self.append(
            (ClientId(client), SessionId::new(decree, index)),
            Timestamp(deadline),
            bytes,
        );
        Ok(())
    }

    fn append(&mut self, name: Name, deadline: Timestamp, mut bytes: &[u8]) {
        let open = self.open.entry(name).or_default();
        open.deadline = deadline;
        open.bytes.extend_from_slice(bytes);
        if open.pieces.is_empty() {
            open.pieces.push(Arc::default());
        }
        while let Some(last) = open.pieces.last_mut() {
            let (now, later) = bytes.split_at(bytes.len().min(PIECE_BYTES - last.len()));
            Arc::make_mut(last).extend_from_slice(now);
            if later.is_empty() {
                return;
            }
            open.pieces.push(Arc::new(Vec::with_capacity(PIECE_BYTES)));
            bytes = later;
        }
    }
}

impl SnapshotReader for TransactionImage {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        let Some(((client, session), deadline, piece)) = self.pieces.pop_front() else {
            let written = (self.keys.pop_front().map(|frame| frame.write(chunk)))
                .or_else(|| self.producers.pop_front().map(|frame| frame.write(chunk)))
                .or_else(|| self.retention.pop_front().map(|frame| frame.write(chunk)))
                .or_else(|| self.tables.pop_front().map(|frame| frame.write(chunk)));
            return Ok(written.transpose()?.is_some());
        };
        let head = (client.0, session.decree.0, session.index, deadline.0);
        postcard::to_extend(&head, chunk).map_err(io::Error::other)?;
        chunk.extend_from_slice(&piece);
        Ok(true)
    }
}
