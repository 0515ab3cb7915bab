//! Sends requests to the retention table (protocol.md section 16).

use std::time::Duration;

use twostep_protocol::__private::Rule;

use super::error::ConsumerError;
use crate::client::facade::Client;
use crate::client::pool::SessionPool;
use crate::client::reads::Freshness;
use crate::client::service::{CallError, CallKind};
use crate::client::timer;
use crate::execution::retention::wire::{RetentionAnswer, RetentionRequest, RetentionState};
use crate::types::Decree;

/// A pool's timeout may be zero or endless. Questions to learners wait within these bounds.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
const PATIENCE_MAX: Duration = Duration::from_secs(3600);

/// Lets the cluster execute a request. A refusal is an answer.
pub async fn call(
    pool: &SessionPool,
    request: &RetentionRequest,
) -> Result<RetentionAnswer, ConsumerError> {
    check_version(pool).await?;
    let committed = pool.request(CallKind::Admin, &request.to_bytes()).await;
    RetentionAnswer::parse(&committed.map_err(ConsumerError::of_call)?.reply)
        .ok_or(ConsumerError::Unknown)
}

/// The answer to `Show` or `Preview`, by a fresh read.
pub async fn read_state(
    pool: &SessionPool,
    request: &RetentionRequest,
) -> Result<RetentionState, ConsumerError> {
    match read(pool, request).await? {
        RetentionAnswer::State(state) => Ok(state),
        _ => Err(ConsumerError::Unsupported),
    }
}

/// No later decree that this client has seen has an operation. None if the learners
/// differ or are silent, and before protocol version 4.
pub async fn newest_operation(client: &Client) -> Option<Decree> {
    if !Rule::AgreedRetention.holds_in(client.version()) {
        return None;
    }
    let shown = client.try_read(RetentionRequest::Show.to_question(), Freshness::Stale);
    let shown = shown.await.ok()??;
    let RetentionAnswer::State(state) = RetentionAnswer::parse(&shown.reply)? else {
        return None;
    };
    Some(Decree(state.newest_operation))
}

pub(super) async fn read(
    pool: &SessionPool,
    request: &RetentionRequest,
) -> Result<RetentionAnswer, ConsumerError> {
    check_version(pool).await?;
    let reply = ask(pool, request.to_question(), &request.to_bytes()).await?;
    RetentionAnswer::parse(&reply).ok_or(ConsumerError::Unsupported)
}

/// A fresh read of the cluster's tables. `request` asks the same within the order.
pub(in crate::client) async fn ask(
    pool: &SessionPool,
    question: Vec<u8>,
    request: &[u8],
) -> Result<Vec<u8>, ConsumerError> {
    if let Ok(Some(read)) = pool.client().try_read(question, Freshness::Fresh).await {
        return Ok(read.reply);
    }
    // Learners differ while producers are busy.
    match pool
        .request(CallKind::Admin, request)
        .await
        .map_err(ConsumerError::of_call)
    {
        // A read has no effect that could be unknown.
        Err(ConsumerError::Unknown) => Err(busy()),
        answered => Ok(answered?.reply),
    }
}

pub(super) async fn check_version(pool: &SessionPool) -> Result<(), ConsumerError> {
    check_rule(pool, Rule::AgreedRetention).await
}

pub(super) async fn check_rule(pool: &SessionPool, rule: Rule) -> Result<(), ConsumerError> {
    match pool.has_rule(rule).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(ConsumerError::Unsupported),
        Err(error) => Err(ConsumerError::of_call(error)),
    }
}

/// Bounds a question that would wait for learners for ever.
pub(crate) async fn in_time<T>(
    pool: &SessionPool,
    question: impl Future<Output = T>,
) -> Result<T, ConsumerError> {
    timer::within(patience(pool), Box::pin(question))
        .await
        .ok_or_else(busy)
}

pub(super) fn patience(pool: &SessionPool) -> Duration {
    pool.timeout.clamp(PATIENCE_MIN, PATIENCE_MAX)
}

pub(super) fn busy() -> ConsumerError {
    ConsumerError::of_call(CallError::Busy {
        retry_after: Duration::from_secs(1),
    })
}
