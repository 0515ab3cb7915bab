//! Sends an operation that is larger than a request. `execution/open_transactions.rs` has the half
//! of the learners.
//!
//! One part is under way at a time, so other calls pass between them. Parts are small on a LAN, and
//! grow with the round trip.

#![expect(clippy::disallowed_types, reason = "it measures the round trip")]

use std::time::{Duration, Instant};

use super::CallRefused;
use super::facade::{Client, Session};
use super::service::{CallError, CallKind, Committed, SessionError};
use crate::message::part::{PART_HEADER_BYTES, Part, TRANSACTION_BYTES_MAX};

/// A part has this size for each started millisecond of the shortest round trip.
const BYTES_PER_MS: usize = 16 << 10;
/// After this time without room, a part gets no further try.
const BUSY_TIME_MAX: Duration = Duration::from_secs(20);

/// One operation of up to 128 MiB, or 10 MiB for an application in another process. The cluster
/// executes all of it or nothing. Dropping it aborts it, and so does a minute without a part.
#[derive(Debug)]
pub struct Transaction {
    session: Session,
    /// Counts a write before it is sent. So if a write fails or is dropped, no later part fits.
    written: usize,
    unsent: Vec<u8>,
    part_bytes_max: usize,
    round_trip: Option<Duration>,
}

impl Client {
    /// Begins a large operation, in a session of its own.
    ///
    /// ```no_run
    /// # async fn example(client: twostep_engine::client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut transaction = client.transaction().await?;
    /// transaction.write(&vec![0; 64 << 20]).await?;
    /// let reply = transaction.commit().await?.reply;
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    /// As for [`session`](Self::session).
    pub async fn transaction(&self) -> Result<Transaction, SessionError> {
        let request_bytes_max = self.request_bytes_max();
        Ok(Transaction {
            session: self.session().await?,
            written: 0,
            unsent: Vec::new(),
            part_bytes_max: request_bytes_max.saturating_sub(PART_HEADER_BYTES).max(1),
            round_trip: None,
        })
    }
}

impl Transaction {
    /// Appends to the operation.
    ///
    /// # Errors
    /// After any error, begin again. [`CallError::Rejected`] says that the cluster has dropped the
    /// transaction: it was idle, or the open ones of this client or of all clients are too large.
    ///
    /// # Cancel safety
    /// After a drop, begin a new transaction, and do not repeat the write in this one. The dropped
    /// bytes count as written: a commit executes all of them, or fails.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), CallError> {
        self.written += bytes.len();
        self.check_size()?;
        while !bytes.is_empty() {
            let ms =
                usize::try_from(self.round_trip.unwrap_or_default().as_millis()).unwrap_or(0) + 1;
            let part_bytes = self.part_bytes_max.min(ms.saturating_mul(BYTES_PER_MS));
            let (now, later) = bytes.split_at(bytes.len().min(part_bytes - self.unsent.len()));
            self.unsent.extend_from_slice(now);
            bytes = later;
            if self.unsent.len() == part_bytes {
                self.send(false, self.written - later.len()).await?;
            }
        }
        Ok(())
    }

    /// Lets the state machine execute all that was written, as one operation.
    ///
    /// # Errors
    /// Those of [`Session::call`]. After `Unknown`, only the state tells whether it was executed.
    ///
    /// # Cancel safety
    /// After a drop, the whole operation may still be executed, at most once.
    pub async fn commit(mut self) -> Result<Committed, CallError> {
        self.check_size()?;
        self.send(true, self.written).await
    }

    fn check_size(&self) -> Result<(), CallRefused> {
        let (found, limit) = (self.written, TRANSACTION_BYTES_MAX);
        (found <= limit)
            .then_some(())
            .ok_or(CallRefused::TooLarge { found, limit })
    }

    /// Sends the bytes that wait. They end at `end` in the operation.
    #[expect(
        clippy::disallowed_methods,
        reason = "the simulator runs only the core"
    )]
    async fn send(&mut self, is_last: bool, end: usize) -> Result<Committed, CallError> {
        let bytes = std::mem::take(&mut self.unsent);
        let offset = u32::try_from(end - bytes.len()).expect("the size was checked");
        let (part, sent) = (
            Part {
                is_last,
                offset,
                bytes: &bytes,
            },
            Instant::now(),
        );
        let committed = loop {
            match self
                .session
                .make_call(CallKind::Part, part.to_bytes())
                .await
            {
                // The client has waited for room, and has sent nothing.
                Err(CallError::Busy { .. }) if sent.elapsed() < BUSY_TIME_MAX => {}
                ended => break ended?,
            }
        };
        self.round_trip = Some(sent.elapsed().min(self.round_trip.unwrap_or(Duration::MAX)));
        Ok(committed)
    }
}
