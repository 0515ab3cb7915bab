//! One client of the cluster for many callers.
//!
//! Each call borrows a session from a pool, and has it alone. So a large reply displaces no other
//! one from the session table. The client bundles the calls of all sessions, and signs once for each bundle.
//!
//! A session returns to the pool only if all that it has sent is executed. Learners rely on that:
//! they date an append by the call before it (`execution/append_keys/`).
//!
//! A call moves to another session only if the last one provably cannot execute it. Only the
//! caller's future does that, so a call that has ended or was dropped is never sent again.

#![expect(clippy::disallowed_methods, reason = "the simulator runs no pool")]
#![expect(clippy::disallowed_types, reason = "it waits by the program's clock")]

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use thiserror::Error;
use tokio::sync::{Semaphore, SemaphorePermit};
use twostep_protocol::__private::Rule;

use super::facade::{Client, Session};
use super::repeats::Repeats;
use super::service::{CallError, CallKind, Committed, SessionError};
use super::{CallRefused, Rejection, timer};
use crate::disk::lock;

/// The most calls under way. Further ones wait.
const SESSIONS_MAX: u32 = 1024;
/// Other processes of the client may displace the session of a lone call, but hardly so often in a row.
const LONE_FAILURES_MAX: u32 = 3;
/// How long it makes fewer calls at a time, after its sessions have displaced each other.
const CROWDED_FOR: Duration = Duration::from_secs(60);
/// The deadline of the client, which may be endless, prolongs the tries of a call up to this time.
const PROLONGED_MAX: Duration = Duration::from_secs(3600);
/// The pause that the pool advises after a call has run out of time.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) const QUOTA_FULL: &str = "this client's quota is full; wait until its oldest operations leave the retention, or ask an admin to raise it with `twostep cluster clients add KEYS --quota SIZE` and the client's other flags";

/// Opens and replaces sessions by itself.
#[derive(Debug)]
pub struct SessionPool {
    /// Declared before `client`, so the sessions drop while it can still close them.
    idle: Mutex<Vec<Session>>,
    call_permits: Semaphore,
    crowding: Mutex<Crowding>,
    /// One, because large operations share the room of their client.
    large_permit: Semaphore,
    pub(super) repeats: Repeats,
    client: Client,
    pub(super) timeout: Duration,
}

/// The cluster drops a new session if the client has too many, and also if it may not write. Only the second
/// happens again and again to a call that is alone.
#[derive(Debug, Default)]
struct Crowding {
    /// The permits that it has taken away, and when.
    withheld: usize,
    since: Option<Instant>,
    /// How many new sessions in a row were dropped under a lone call.
    lone_failures: u32,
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

/// Why an operation has no reply. [`PoolError`] cannot get a variant for the quota.
#[derive(Debug)]
pub(super) enum Unappended {
    /// It was not executed, and never will be.
    Quota,
    Pool(PoolError),
}

impl<E: Into<PoolError>> From<E> for Unappended {
    fn from(error: E) -> Unappended {
        Unappended::Pool(error.into())
    }
}

impl Unappended {
    /// The quota looks as it does to a session that the learners have refused.
    pub fn into_pool_error(self) -> PoolError {
        match self {
            Unappended::Quota => CallError::Rejected(Rejection::SessionLapsed).into(),
            Unappended::Pool(error) => error,
        }
    }
}

/// Whether the quota applies to a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Append,
    Other,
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
    /// for as long as the deadline of the client allows. No try begins after the longer of these two times.
    /// A call that queues behind 1,024 others has the deadline of the client from its turn on.
    pub fn new(client: Client, timeout: Duration) -> SessionPool {
        SessionPool {
            idle: Mutex::default(),
            call_permits: Semaphore::new(SESSIONS_MAX as usize),
            crowding: Mutex::default(),
            large_permit: Semaphore::new(1),
            repeats: Repeats::default(),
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
    ///
    /// # Cancel safety
    /// After a drop, the operation may still be executed, at most once. A new call could execute it
    /// again. The pool closes the session of the dropped call.
    pub async fn call(&self, operation: &[u8]) -> Result<Committed, PoolError> {
        self.call_behind(&[], operation).await
    }

    /// Sends the operations `before` first, usually in the same bundle. They may be executed again, or never.
    pub(crate) async fn call_behind(
        &self,
        before: &[Vec<u8>],
        operation: &[u8],
    ) -> Result<Committed, PoolError> {
        let ended = if operation.len() > self.client.request_bytes_max() {
            let _permit = self.call_permits.acquire().await;
            Box::pin(self.call_in_parts(before, operation)).await
        } else {
            self.request_to_append(before, CallKind::Operation, operation)
                .await
        };
        ended.map_err(Unappended::into_pool_error)
    }

    pub(super) async fn has_rule(&self, rule: Rule) -> Result<bool, PoolError> {
        Ok(self.client.has_rule(rule, self.timeout).await?)
    }

    pub(super) async fn request(
        &self,
        kind: CallKind,
        operation: &[u8],
    ) -> Result<Committed, PoolError> {
        let ended = self.request_behind(&[], kind, operation, Purpose::Other);
        ended.await.map_err(Unappended::into_pool_error)
    }

    /// Withholds the request while f+1 learners report a full quota.
    pub(super) async fn request_to_append(
        &self,
        before: &[Vec<u8>],
        kind: CallKind,
        operation: &[u8],
    ) -> Result<Committed, Unappended> {
        self.request_behind(before, kind, operation, Purpose::Append)
            .await
    }

    async fn request_behind(
        &self,
        before: &[Vec<u8>],
        kind: CallKind,
        operation: &[u8],
        purpose: Purpose,
    ) -> Result<Committed, Unappended> {
        let quota = (purpose == Purpose::Append).then_some(&self.client.quota);
        let deadline = self.deadline();
        // Programs may queue any number of calls, so this wait has no limit.
        let mut permit = self
            .call_permits
            .acquire()
            .await
            .expect("the pool never closes its permits");
        // A short timeout forbids repeats, but leaves the first try time to get a session.
        let last_try = deadline.max(Instant::now() + self.client.call_timeout.min(PROLONGED_MAX));
        loop {
            time_left(last_try)?;
            if let Some(quota) = quota
                && quota.withholds().await
            {
                return Err(Unappended::Quota);
            }
            let full_count = self.client.quota.full_count();
            let pooled = self.idle().pop();
            let was_pooled = pooled.is_some();
            let session = match pooled {
                Some(session) => session,
                None => self.client.session().await?,
            };
            if let Err(late) = time_left(last_try) {
                self.idle().push(session);
                return Err(late.into());
            }
            // A report may have come while the session was opening.
            if quota.is_some_and(|quota| quota.full_count() != full_count) {
                self.idle().push(session);
                return Err(Unappended::Quota);
            }
            let tried = Instant::now();
            let call = session.make_call(kind, operation.to_vec());
            let (ended, is_reusable) = behind(&session, before, call).await;
            let session = is_reusable.then_some(session);
            if let Some(quota) = quota {
                // A report since this try began may have made the client withdraw it.
                let was_full = quota.full_count() != full_count;
                let is_refused = match ended {
                    Err(CallError::Rejected(_)) => was_full || quota.ask().await,
                    Err(CallError::Busy { .. }) => was_full,
                    _ => false,
                };
                if is_refused {
                    return Err(Unappended::Quota);
                }
            }
            match ended {
                Ok(committed) => {
                    self.idle().extend(session);
                    self.on_success(tried);
                    return Ok(committed);
                }
                // The next try may wait as long as this one.
                Err(CallError::Busy { retry_after })
                    if Instant::now() + tried.elapsed() < deadline =>
                {
                    self.idle().extend(session);
                    timer::sleep(retry_after).await;
                }
                // The cluster has dropped it, and the other idle sessions are older.
                Err(CallError::Rejected(_) | CallError::Refused(CallRefused::SessionLapsed))
                    if was_pooled =>
                {
                    self.idle().clear();
                }
                Err(CallError::Rejected(why)) => {
                    drop(session);
                    if !self.may_be_crowded(permit) {
                        return Err(CallError::Rejected(why).into());
                    }
                    permit = self.permit(deadline).await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits until fewer than the most calls are in flight.
    async fn permit(&self, deadline: Instant) -> Result<SemaphorePermit<'_>, CallError> {
        loop {
            let left = time_left(deadline)?;
            // Most calls need no timer.
            if let Ok(permit) = self.call_permits.try_acquire() {
                return Ok(permit);
            }
            if let Some(permit) = timer::within(left, self.call_permits.acquire()).await {
                return Ok(permit.expect("the pool never closes its permits"));
            }
        }
    }

    /// The cluster has dropped a new session. From now on it makes fewer calls at a time, but at least one.
    fn may_be_crowded(&self, permit: SemaphorePermit<'_>) -> bool {
        let mut crowding = lock(&self.crowding);
        let limit = SESSIONS_MAX as usize - crowding.withheld;
        let is_alone = self.call_permits.available_permits() + 1 == limit;
        let mut withheld = self.call_permits.forget_permits(limit / 2);
        if withheld == 0 && !is_alone {
            permit.forget();
            withheld = 1;
        }
        (crowding.withheld, crowding.since) = (crowding.withheld + withheld, Some(Instant::now()));
        crowding.lone_failures += u32::from(is_alone);
        !is_alone || crowding.lone_failures < LONE_FAILURES_MAX
    }

    fn on_success(&self, now: Instant) {
        let mut crowding = lock(&self.crowding);
        crowding.lone_failures = 0;
        if crowding
            .since
            .take_if(|since| *since + CROWDED_FOR < now)
            .is_some()
        {
            self.call_permits
                .add_permits(std::mem::take(&mut crowding.withheld));
        }
    }

    /// Waits for the calls under way. No later one begins.
    pub(crate) async fn drain(&self) {
        loop {
            let wanted = SESSIONS_MAX as usize - lock(&self.crowding).withheld;
            let all = self
                .call_permits
                .acquire_many(u32::try_from(wanted).expect("few"));
            // Calls may withhold permits meanwhile.
            if let Some(all) = timer::within(Duration::from_secs(1), all).await {
                return all.into_iter().for_each(SemaphorePermit::forget);
            }
        }
    }

    async fn call_in_parts(
        &self,
        before: &[Vec<u8>],
        operation: &[u8],
    ) -> Result<Committed, Unappended> {
        let _permit = self.large_permit.acquire().await;
        let quota = &self.client.quota;
        if quota.withholds().await {
            return Err(Unappended::Quota);
        }
        let mut transaction = self.client.transaction().await?;
        if transaction.write(operation).await.is_err() {
            return Err(if quota.ask().await {
                Unappended::Quota
            } else {
                PoolError::Aborted.into()
            });
        }
        if before.is_empty() {
            return Ok(transaction.commit().await?);
        }
        let session = self.client.session().await?;
        Ok(behind(&session, before, transaction.commit()).await.0?)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Session>> {
        lock(&self.idle)
    }
}

impl Client {
    /// A client that has just connected may not know the newest epoch yet. A read shows it.
    pub(super) async fn has_rule(&self, rule: Rule, timeout: Duration) -> Result<bool, CallError> {
        if !rule.holds_in(self.version()) {
            let read =
                timer::within(timeout.min(PROLONGED_MAX), Box::pin(self.newest_decree())).await;
            read.ok_or(CallError::Busy {
                retry_after: timeout,
            })?
            .ok();
            return Ok(rule.holds_in(self.version()));
        }
        Ok(true)
    }
}

/// Fails as busy at the deadline. So the caller must have no try that may still be executed.
pub(super) fn time_left(deadline: Instant) -> Result<Duration, CallError> {
    let left = deadline.checked_duration_since(Instant::now());
    left.ok_or(CallError::Busy {
        retry_after: RETRY_AFTER,
    })
}

/// Queues the operations `before`, and then makes the call without waiting for them. Also returns
/// whether all of `before` were executed.
async fn behind<T>(
    session: &Session,
    before: &[Vec<u8>],
    call: impl Future<Output = T>,
) -> (T, bool) {
    if before.is_empty() {
        return (call.await, true);
    }
    let earlier = before
        .iter()
        .map(|one| session.make_call(CallKind::Operation, one.clone()));
    let (earlier, ended) = Box::pin(join(join_all(earlier), call)).await;
    (ended, earlier.iter().all(Result::is_ok))
}
