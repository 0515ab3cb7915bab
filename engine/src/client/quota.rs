//! The client's quota as programs see it, and the requests with which admins set quotas.

use super::consumers::ConsumerError;
use super::consumers::requests::ask;
use super::facade::{Client, Session};
use super::pool::SessionPool;
use super::service::{AdminError, CallKind};
use crate::execution::cluster_request::{ClusterAnswer, ClusterRequest};
use crate::execution::settings::AgreedSettings;
use crate::message::WireError;

impl Client {
    /// Whether f+1 learners report that this client's quota is full. It orders nothing. Use it to
    /// tell why a call or an append got [`SessionLapsed`](super::Rejection::SessionLapsed).
    /// Returns false if they do not agree in time.
    ///
    /// If the quota is full, the client withdraws all its operations in flight, and closes their
    /// sessions.
    ///
    /// # Cancel safety
    /// After a drop, the client may still withdraw its operations. The next call starts over.
    pub async fn is_quota_full(&self) -> bool {
        self.quota.ask().await
    }
}

/// Makes the client ask about its quota before its next append. A short-lived process has no
/// earlier refusal to go by.
pub fn check_quota_first(client: &Client) {
    client.quota.suspect();
}

/// What admins have set for all nodes, by a fresh read. The cluster must have protocol version 5.
pub async fn read_settings(pool: &SessionPool) -> Result<AgreedSettings, ConsumerError> {
    let request = ClusterRequest::ShowSettings;
    match ClusterAnswer::parse(&ask(pool, request.to_question(), &request.to_bytes()).await?) {
        Some(ClusterAnswer::Settings(settings)) => Ok(settings),
        _ => Err(ConsumerError::Unsupported),
    }
}

/// Lets a cluster of protocol version 5 or later execute a request. A refusal is an answer.
pub async fn call_cluster(
    session: &Session,
    request: &ClusterRequest,
) -> Result<ClusterAnswer, AdminError> {
    let committed = session.make_call(CallKind::Admin, request.to_bytes());
    let reply = committed.await?.reply;
    let unknown = WireError::Case {
        what: "the answer to a cluster request",
        found: reply.first().copied().unwrap_or_default(),
    };
    Ok(ClusterAnswer::parse(&reply).ok_or(unknown)?)
}
