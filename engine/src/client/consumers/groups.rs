//! Sends the requests of a gateway about its lease and its groups (protocol.md section 23).

use twostep_protocol::__private::Rule;

use super::error::ConsumerError;
use super::requests::{ask, check_rule};
use crate::client::pool::SessionPool;
use crate::client::service::CallKind;
use crate::execution::retention::groups::wire::{GroupAnswer, GroupRequest};

/// Lets the cluster execute a request. A refusal is an answer.
pub async fn call(
    pool: &SessionPool,
    request: &GroupRequest,
) -> Result<GroupAnswer, ConsumerError> {
    check_rule(pool, Rule::Groups).await?;
    let committed = pool.request(CallKind::Admin, &request.to_bytes()).await;
    GroupAnswer::parse(&committed.map_err(ConsumerError::of_call)?.reply)
        .ok_or(ConsumerError::Unknown)
}

/// A fresh read. A refusal is an answer.
pub async fn read(
    pool: &SessionPool,
    request: &GroupRequest,
) -> Result<GroupAnswer, ConsumerError> {
    check_rule(pool, Rule::Groups).await?;
    let reply = ask(pool, request.to_question(), &request.to_bytes()).await?;
    GroupAnswer::parse(&reply).ok_or(ConsumerError::Unsupported)
}
