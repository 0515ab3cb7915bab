//! Named producers: appends in order, each once, without a time limit.

mod error;
pub(crate) mod names;

use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::sync::{Mutex, watch};
use tokio::task::coop::unconstrained;
use twostep_protocol::__private::Rule;

pub use self::error::ProducerError;
use self::names::{Names, Opened};
use super::backlog::Queued;
use super::cursor::Cursor;
use super::epochs::Cluster;
use super::facade::{Client, Quota, Session};
use super::fates::AwaitedFate;
use super::pipeline::{Fate, REFUSED_SESSIONS_MAX};
use super::pipelines::{End, PipelineHandle};
use super::pool::PoolError;
use super::service::{CallError, SessionError};
use crate::execution::append_batch::BatchHead;
use crate::execution::producers::wire::{NamedAppend, is_valid_name};
use crate::execution::records::annex::MARK_BYTES_MAX;
use crate::execution::records::record::Record;
use crate::types::Decree;

/// Appends operations under a name. The order holds a prefix of what it has sent, each operation once.
///
/// It batches by itself, compresses if the cluster allows it, keeps several batches in flight, and retries until it is fenced or dropped.
/// The thread of its [`Client`] does that work, so nobody has to poll the [`Delivery`] futures.
/// Call [`flush`](Self::flush) before you drop the producer or its client.
///
/// ```no_run
/// # async fn example(client: twostep_engine::Client, lines: Vec<String>) -> Result<(), Box<dyn std::error::Error>> {
/// let producer = client.producer("orders").await?;
/// let appended = usize::try_from(producer.next_sequence())?;
/// for line in lines.into_iter().skip(appended) {
///     producer.send(line).await?;
/// }
/// producer.flush().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Producer {
    pipeline: PipelineHandle,
    /// Callers get it in the order of their arrival, and keep it while they wait for capacity.
    turn: Mutex<()>,
    quota: Quota,
    /// What fits into a batch, and what admins had set when the name was opened.
    operation_bytes_max: usize,
    record_bytes_max: usize,
    mark: Vec<u8>,
    /// Tells whether the cluster has reached protocol version 5.
    clusters: watch::Receiver<Cluster>,
    /// Names the cluster for the cursors of all operations.
    any_cursor: Cursor,
}

/// The future cursor of an operation.
///
/// # Cancel safety
/// A drop does not cancel the operation. Await `&mut delivery` to keep its cursor through a timeout.
#[derive(Debug)]
pub struct Delivery {
    fate: AwaitedFate,
    any_cursor: Cursor,
}

impl Client {
    /// Opens a name of this client. That creates the name at sequence 0, or fences its earlier holder.
    ///
    /// # Errors
    /// [`ProducerError`]. It is safe to open the name again.
    ///
    /// # Cancel safety
    /// After a drop, the name may still be opened, which fences its holder. The next call starts
    /// over.
    pub async fn producer(&self, name: &str) -> Result<Producer, ProducerError> {
        if !is_valid_name(name) {
            return Err(ProducerError::BadName);
        }
        if NamedAppend::bytes_max(name, self.request_bytes_max()) < BatchHead::MEMBER_BYTES {
            return Err(ProducerError::TooLarge(0));
        }
        let mut tries = 0;
        let (session, opened) = loop {
            tries += 1;
            match self.open_in_new_session(name).await {
                // Another process of this client may have displaced the session.
                Err(
                    ProducerError::Forbidden
                    | ProducerError::Unavailable(PoolError::Call(CallError::Rejected(_))),
                ) if tries < REFUSED_SESSIONS_MAX => {}
                opened => break opened?,
            }
        };
        let any_cursor = self.cursor(session.id().decree, 0);
        let pipeline = session
            .into_pipeline(
                name,
                opened.generation,
                opened.next,
                opened.opening.may_compress,
            )
            .await;
        let bytes_max = NamedAppend::bytes_max(name, self.request_bytes_max());
        Ok(Producer {
            pipeline: pipeline.ok_or(ProducerError::Unknown)?,
            turn: Mutex::new(()),
            quota: self.quota.clone(),
            operation_bytes_max: bytes_max.saturating_sub(BatchHead::MEMBER_BYTES),
            record_bytes_max: (opened.opening.operation_bytes_max)
                .map_or(usize::MAX, |it| usize::try_from(it).unwrap_or(usize::MAX)),
            mark: opened.opening.mark,
            clusters: self.clusters.clone(),
            any_cursor,
        })
    }

    async fn open_in_new_session(&self, name: &str) -> Result<(Session, Opened), ProducerError> {
        let session = self.session().await.map_err(ProducerError::of_call)?;
        let opened = Names::in_session(self, &session).open(name).await?;
        Ok((session, opened))
    }
}

impl Producer {
    /// The sequence that the next operation gets. Before the first [`send`](Self::send), this is
    /// how many operations all earlier holders of the name have appended.
    pub fn next_sequence(&self) -> u64 {
        self.pipeline.next()
    }

    /// The longest operation that [`send`](Self::send) takes.
    pub fn operation_bytes_max(&self) -> usize {
        self.operation_bytes_max.min(self.record_bytes_max)
    }

    /// The mark that the name's last operation had when this producer opened it. None if it had none.
    pub fn mark(&self) -> Option<&[u8]> {
        Some(&self.mark[..]).filter(|mark| !mark.is_empty())
    }

    /// Queues an operation, and returns the future of its cursor. It waits while the producers of
    /// this client have 32 MiB without an answer. Concurrent calls queue in the order of their first
    /// polls.
    ///
    /// # Errors
    /// This operation was not queued. The producer continues if the error is about this operation:
    /// `TooLarge`, `OperationTooLarge`, `BadMark` or `RecordsUnsupported`. After any other one it has ended.
    ///
    /// # Cancel safety
    /// A dropped call has queued nothing, and loses its place in line.
    pub async fn send(&self, operation: impl AsRef<[u8]>) -> Result<Delivery, ProducerError> {
        self.queue(Queued::of_operation(operation.as_ref())).await
    }

    /// As [`send`](Self::send), for an operation with a key, headers or a null value. Those need
    /// protocol version 5.
    ///
    /// # Errors
    /// As for [`send`](Self::send).
    ///
    /// # Cancel safety
    /// A dropped call has queued nothing, and loses its place in line.
    pub async fn send_record(&self, record: &Record) -> Result<Delivery, ProducerError> {
        self.send_marked(record, &[]).await
    }

    /// The same with a mark of up to 128 bytes, such as the position in a source after this record. While
    /// the record is the name's last one, the next holder gets that [`mark`](Self::mark). An empty mark is none.
    ///
    /// # Errors
    /// As for [`send`](Self::send).
    ///
    /// # Cancel safety
    /// A dropped call has queued nothing, and loses its place in line.
    pub async fn send_marked(
        &self,
        record: &Record,
        mark: &[u8],
    ) -> Result<Delivery, ProducerError> {
        if mark.len() > MARK_BYTES_MAX {
            return Err(ProducerError::BadMark);
        }
        let queued = Queued::of_record(record, mark);
        let version = || self.clusters.borrow().configuration.version();
        if !queued.is_plain() && !Rule::Records.holds_in(version()) {
            return Err(ProducerError::RecordsUnsupported);
        }
        self.queue(queued).await
    }

    async fn queue(&self, queued: Queued<'_>) -> Result<Delivery, ProducerError> {
        if queued.record_bytes() > self.record_bytes_max {
            return Err(ProducerError::OperationTooLarge(self.record_bytes_max));
        }
        if queued.bytes() > self.operation_bytes_max {
            return Err(ProducerError::TooLarge(self.operation_bytes_max));
        }
        let _turn = match self.turn.try_lock() {
            Ok(turn) => turn,
            // Otherwise tokio could suspend the task before this call has its place in line.
            Err(_) => unconstrained(self.turn.lock()).await,
        };
        if self.quota.withholds().await {
            self.pipeline.end_at_quota();
        }
        let reserved = self.pipeline.reserve(queued.bytes()).await;
        match self.pipeline.push(&queued, reserved) {
            Ok(fate) => Ok(Delivery {
                fate,
                any_cursor: self.any_cursor,
            }),
            Err(End::Refused(refusal)) => Err(ProducerError::of_refusal(refusal)),
            Err(End::Stopped) => Err(ProducerError::of_call(SessionError::Stopped)),
        }
    }

    /// Waits until all operations that were queued so far are appended.
    ///
    /// # Errors
    /// The error of the first operation that has failed. The producer has ended.
    ///
    /// # Cancel safety
    /// A drop loses nothing. The producer continues to append.
    pub async fn flush(&self) -> Result<(), ProducerError> {
        let turn = unconstrained(self.turn.lock()).await;
        let end = self.pipeline.next();
        drop(turn);
        match self.pipeline.failure_below(end).await {
            Some(failure) => cursor_of(failure, self.any_cursor).map(drop),
            None => Ok(()),
        }
    }
}

impl Delivery {
    /// The operation's offset, once this future has returned its cursor. Await `&mut delivery` to ask
    /// afterwards. None before protocol version 5, and on an ABCI chain.
    pub fn offset(&self) -> Option<u64> {
        self.fate.offset()
    }
}

impl Future for Delivery {
    type Output = Result<Cursor, ProducerError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let fate = self.fate.poll(context);
        fate.map(|fate| cursor_of(fate, self.any_cursor))
    }
}

fn cursor_of(fate: Fate, mut cursor: Cursor) -> Result<Cursor, ProducerError> {
    match fate {
        Fate::Appended(place) => {
            cursor.decree = Decree(place.decree);
            cursor.index = place.index;
            Ok(cursor)
        }
        Fate::Never(refusal) => Err(ProducerError::of_refusal(refusal)),
        Fate::FencedInDoubt => Err(ProducerError::FencedInDoubt),
        Fate::Unknown => Err(ProducerError::Unknown),
    }
}
