//! One client of the cluster for many callers.
//!
//! Each call borrows a session from a pool, and has it alone. So a large reply displaces no other
//! one from the session table. The client bundles the calls of all sessions, and signs once for each bundle.

#![expect(clippy::disallowed_types, reason = "it waits by the program's clock")]

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use thiserror::Error;
use tokio::sync::Semaphore;

use super::CallRefused;
use super::facade::{Client, Session};
use super::service::{CallError, CallKind, Committed, SessionError};
use super::timer;

/// The most calls under way. Further ones wait.
const SESSIONS_MAX: usize = 1024;

/// Opens and replaces sessions by itself.
#[derive(Debug)]
pub struct SessionPool {
    /// Declared before `client`, so the sessions drop while it can still close them.
    idle: Mutex<Vec<Session>>,
    call_permits: Semaphore,
    /// One, because large operations share the room of their client.
    large_permit: Semaphore,
    client: Client,
    timeout: Duration,
}

/// Why a call has no reply.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PoolError {
    /// It may have been executed, or may be executed later.
    #[error("no answer from the cluster in time: this may have been executed")]
    Unknown,
    /// It was not executed.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// It was not executed.
    #[error(
        "not executed: the cluster did not take all parts of this large operation; send less, or try again later"
    )]
    Aborted,
    /// See [`CallError`].
    #[error(transparent)]
    Call(CallError),
}

impl From<CallError> for PoolError {
    fn from(error: CallError) -> PoolError {
        match error {
            CallError::Unknown { .. } | CallError::Stopped => PoolError::Unknown,
            error => PoolError::Call(error),
        }
    }
}

impl SessionPool {
    /// `timeout`: how long the pool repeats what has had no effect. Each try waits for room on the links
    /// for as long as the deadline of the client allows.
    pub fn new(client: Client, timeout: Duration) -> SessionPool {
        SessionPool {
            idle: Mutex::default(),
            call_permits: Semaphore::new(SESSIONS_MAX),
            large_permit: Semaphore::new(1),
            client,
            timeout,
        }
    }

    /// For reads, which need no session.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// When to give up something that begins now.
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    /// Lets the cluster execute an operation, at most once. One that exceeds a request goes in parts.
    ///
    /// # Errors
    /// [`PoolError`].
    pub async fn call(&self, operation: &[u8]) -> Result<Committed, PoolError> {
        if operation.len() > self.client.request_bytes_max() {
            let _permit = self.call_permits.acquire().await;
            return Box::pin(self.call_in_parts(operation)).await;
        }
        self.request(CallKind::Operation, operation).await
    }

    pub(super) async fn request(
        &self,
        kind: CallKind,
        operation: &[u8],
    ) -> Result<Committed, PoolError> {
        let deadline = self.deadline();
        let _permit = self.call_permits.acquire().await;
        loop {
            let pooled = self.idle().pop();
            let was_pooled = pooled.is_some();
            let session = match pooled {
                Some(session) => session,
                None => self.client.session().await?,
            };
            let tried = Instant::now();
            match session.make_call(kind, operation.to_vec()).await {
                Ok(committed) => {
                    self.idle().push(session);
                    return Ok(committed);
                }
                // The next try may wait as long as this one.
                Err(CallError::Busy { retry_after })
                    if Instant::now() + tried.elapsed() < deadline =>
                {
                    self.idle().push(session);
                    timer::sleep(retry_after).await;
                }
                // The cluster has dropped it, and the other idle sessions are older.
                Err(CallError::Rejected(_) | CallError::Refused(CallRefused::SessionLapsed))
                    if was_pooled =>
                {
                    self.idle().clear();
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn call_in_parts(&self, operation: &[u8]) -> Result<Committed, PoolError> {
        let _permit = self.large_permit.acquire().await;
        let mut transaction = self.client.transaction().await?;
        transaction
            .write(operation)
            .await
            .map_err(|_| PoolError::Aborted)?;
        Ok(transaction.commit().await?)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Session>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
