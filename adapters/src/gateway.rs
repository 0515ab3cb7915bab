//! One client of the cluster for many connections.
//!
//! Each call borrows a session from a pool, and has it alone. So a large reply displaces no other
//! one from the session table. The client bundles the calls of all sessions, and signs once for each bundle.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use thiserror::Error;
use tokio::sync::Semaphore;
use twostep_engine::client::{CallError, CallRefused, Client, Committed, Session, SessionError};

/// The most calls under way. Further ones wait.
const SESSIONS_MAX: usize = 1024;

/// What the servers of a gateway share.
#[derive(Debug)]
pub struct Gateway {
    /// Declared before `client`, so the sessions drop while it can still close them.
    idle: Mutex<Vec<Session>>,
    call_permits: Semaphore,
    client: Client,
    timeout: Duration,
}

/// Why a call has no reply.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum GatewayError {
    /// It may have been executed, or may be executed later.
    #[error("no answer from the cluster in time: this may have been executed")]
    Unknown,
    /// It was not executed.
    #[error("not executed: {0}")]
    Session(#[from] SessionError),
    /// See [`CallError`].
    #[error(transparent)]
    Call(CallError),
}

impl Gateway {
    /// `timeout`: how long the gateway repeats what has had no effect.
    pub fn new(client: Client, timeout: Duration) -> Gateway {
        Gateway {
            idle: Mutex::default(),
            call_permits: Semaphore::new(SESSIONS_MAX),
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

    /// Lets the cluster execute an operation, at most once.
    ///
    /// # Errors
    /// [`GatewayError`].
    pub async fn call(&self, operation: &[u8]) -> Result<Committed, GatewayError> {
        let deadline = self.deadline();
        let _permit = self.call_permits.acquire().await;
        loop {
            let pooled = self.idle().pop();
            let was_pooled = pooled.is_some();
            let session = match pooled {
                Some(session) => session,
                None => self.client.session().await?,
            };
            match session.call(operation).await {
                Ok(committed) => {
                    self.idle().push(session);
                    return Ok(committed);
                }
                Err(CallError::Busy { retry_after }) if Instant::now() < deadline => {
                    self.idle().push(session);
                    tokio::time::sleep(retry_after).await;
                }
                // The cluster has dropped it, and the other idle sessions are older.
                Err(CallError::Rejected(_) | CallError::Refused(CallRefused::SessionLapsed))
                    if was_pooled =>
                {
                    self.idle().clear();
                }
                Err(CallError::Unknown { .. } | CallError::Stopped) => {
                    return Err(GatewayError::Unknown);
                }
                Err(error) => return Err(GatewayError::Call(error)),
            }
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Session>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
