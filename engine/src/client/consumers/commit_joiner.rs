//! Joins the commits of many consumers into few bundles.
//!
//! A bundle and its decree cost the disks much more than a commit does. Each commit stays a request
//! with its own answer, so this needs nothing of the cluster. The commits share a few sessions of
//! their own, and leave the pool's sessions and calls to appends.

#![expect(clippy::disallowed_types, reason = "it waits by the program's clock")]

use std::sync::{Arc, Mutex};
use std::time::Instant;

use tokio::sync::Semaphore;
use tokio::sync::oneshot::Receiver;

use super::commit_pacer::CommitPacer;
use super::error::ConsumerError;
use super::requests::{busy, in_time, patience};
use crate::client::CallRefused;
use crate::client::cursor::Cursor;
use crate::client::facade::{Client, Session};
use crate::client::pool::SessionPool;
use crate::client::service::{Call, CallError, CallKind, Committed, Ended};
use crate::client::session::WINDOW_MAX;
use crate::client::timer;
use crate::disk::lock;
use crate::execution::retention::wire::RetentionAnswer;
use crate::platform;
use crate::types::Time;

/// The commits that wait for others or for their answers. It suffices for 1,000 a second while an
/// answer takes up to 450 ms.
const COMMITS_MAX: usize = 8 * WINDOW_MAX;
/// Each commit first asks the learners whether they keep its cursor. A learner queues 256 such
/// questions, and a dropped one costs seconds.
const CHECKS_MAX: usize = 128;
/// The cluster drops a session if the client has too many, and each one if the client is revoked.
const LOST_SESSIONS_MAX: u32 = 3;

/// The commits of one pool.
#[derive(Debug)]
pub struct CommitJoiner {
    /// Declared before `pool`, so the sessions drop while its client can still close them.
    sessions: Mutex<Vec<Arc<Session>>>,
    opening: Semaphore,
    checks: Semaphore,
    commits: Semaphore,
    group: Mutex<Group>,
    started: Instant,
    pool: Arc<SessionPool>,
}

#[derive(Debug, Default)]
struct Group {
    number: u64,
    calls: Vec<Call>,
    pacer: CommitPacer,
}

impl CommitJoiner {
    /// It opens its first session for the first commit.
    pub fn new(pool: Arc<SessionPool>) -> CommitJoiner {
        CommitJoiner {
            sessions: Mutex::default(),
            opening: Semaphore::new(1),
            checks: Semaphore::new(CHECKS_MAX),
            commits: Semaphore::new(COMMITS_MAX),
            group: Mutex::default(),
            started: platform::now(),
            pool,
        }
    }

    /// As [`SessionPool::commit_consumer`], but the commit may wait briefly for others.
    ///
    /// # Errors
    /// [`ConsumerError`].
    ///
    /// # Cancel safety
    /// After a drop, the cursor may still be stored. The other commits continue.
    pub async fn commit(
        &self,
        name: &str,
        cursor: Cursor,
        digest: Option<&str>,
    ) -> Result<(), ConsumerError> {
        let turn = in_time(&self.pool, self.checks.acquire()).await?;
        let (request, cursor) = self.pool.commit_request(name, cursor, digest).await?;
        drop(turn);
        let committed = self.call(&request.to_bytes()).await?;
        let answer = RetentionAnswer::parse(&committed.reply).ok_or(ConsumerError::Unknown)?;
        self.pool.commit_outcome(cursor, &answer)
    }

    /// Repeats the request only after a try that the cluster can never execute.
    async fn call(&self, request: &[u8]) -> Result<Committed, ConsumerError> {
        let deadline = self.now() + patience(&self.pool);
        let turn = self.before(deadline, self.commits.acquire()).await?;
        let _turn = turn.expect("the joiner never closes its permits");
        let mut lost_sessions = 0;
        loop {
            let session = self.before(deadline, self.borrow_session()).await??;
            let tried = self.now();
            let prepared = session.prepare_call(CallKind::Admin, request.to_vec());
            let prepared = self.before(deadline, prepared).await?;
            let (call, ended) = prepared.map_err(ConsumerError::of_call)?;
            let error = match self.send_with_others(call, ended).await {
                Ok(committed) => return Ok(committed),
                Err(error) => error,
            };
            if let CallError::Busy { retry_after } = error {
                // The next try may wait as long as this one.
                if self.now() + self.now().since(tried) + retry_after >= deadline {
                    return Err(ConsumerError::of_call(error));
                }
                timer::sleep(retry_after).await;
                continue;
            }
            self.forget_sessions_with(&session);
            lost_sessions += 1;
            let is_lost = matches!(
                error,
                CallError::Rejected(_)
                    | CallError::Refused(CallRefused::SessionLapsed | CallRefused::Exhausted)
            );
            if !is_lost || lost_sessions > LOST_SESSIONS_MAX {
                return Err(ConsumerError::of_call(error));
            }
        }
    }

    /// Idle sessions lapse together, so the others are dropped, too. A later list stays.
    fn forget_sessions_with(&self, lost: &Arc<Session>) {
        let mut sessions = lock(&self.sessions);
        if sessions.iter().any(|other| Arc::ptr_eq(other, lost)) {
            sessions.clear();
        }
    }

    /// A session with room for another call. Each borrower holds one reference.
    async fn borrow_session(&self) -> Result<Arc<Session>, ConsumerError> {
        let with_room = || {
            let sessions = lock(&self.sessions);
            let mut sessions = sessions.iter();
            sessions
                .find(|session| Arc::strong_count(session) <= WINDOW_MAX)
                .cloned()
        };
        if let Some(session) = with_room() {
            return Ok(session);
        }
        let _opening = self.opening.acquire().await;
        if let Some(session) = with_room() {
            return Ok(session);
        }
        let opened = self.client().wide_session().await;
        let session = Arc::new(opened.map_err(ConsumerError::of_call)?);
        lock(&self.sessions).push(Arc::clone(&session));
        Ok(session)
    }

    /// Any caller may go away, so each one watches the time, and the first to see it sends the group.
    async fn send_with_others(&self, call: Call, mut ended: Receiver<Ended>) -> Ended {
        let number = {
            let mut group = lock(&self.group);
            group.calls.push(call);
            group.pacer.on_commit(self.now());
            group.number
        };
        while let Some(due) = self.send_if_due(number) {
            if let Some(ended) = timer::within(due.since(self.now()), &mut ended).await {
                return ended.map_err(|_| CallError::Stopped)?;
            }
        }
        ended.await.map_err(|_| CallError::Stopped)?
    }

    /// Returns when the group with this number is due. None once it has left.
    fn send_if_due(&self, number: u64) -> Option<Time> {
        let mut group = lock(&self.group);
        if group.number != number {
            return None;
        }
        if self.now() < group.pacer.due() {
            return Some(group.pacer.due());
        }
        group.number += 1;
        group.pacer.on_sent();
        self.client().send_calls(std::mem::take(&mut group.calls));
        None
    }

    /// Fails as busy, so `work` must send no commit.
    async fn before<T>(
        &self,
        deadline: Time,
        work: impl Future<Output = T>,
    ) -> Result<T, ConsumerError> {
        let done = timer::within(deadline.since(self.now()), work).await;
        done.ok_or_else(busy)
    }

    fn client(&self) -> &Client {
        self.pool.client()
    }

    fn now(&self) -> Time {
        Time(0) + platform::since(self.started)
    }
}
