//! Keeps the probe and the metrics of a gateway informed about the chain.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use twostep_engine::__private::Rule;
use twostep_engine::client::SessionPool;

use super::tips;
use crate::chain_health::ChainHealth;
use crate::http_service::HttpService;

const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The same while no chain is known, and the longest wait for the learners.
const LOOK_RARELY: Duration = Duration::from_secs(5);

/// Runs for ever. It reports nothing unless the nodes make blocks.
///
/// # Cancel safety
/// After a drop, the service keeps the last report.
pub async fn watch_chain(sessions: Arc<SessionPool>, service: Arc<HttpService>) {
    let mut known: Option<ChainHealth> = None;
    loop {
        if Rule::AbciMakers.holds_in(sessions.client().configuration().version()) {
            known = match timeout(LOOK_RARELY, tips::newest(&sessions, true)).await {
                Ok(Ok((height, is_healthy))) => Some(ChainHealth { height, is_healthy }),
                _ => known.map(|last| ChainHealth {
                    is_healthy: false,
                    ..last
                }),
            };
            service.chain.send_replace(known);
        }
        sleep(known.map_or(LOOK_RARELY, |_| LOOK_EVERY)).await;
    }
}
