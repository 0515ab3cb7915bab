//! Whether the cluster answers, and how far its order is. Probes and idle streams share one question.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use twostep_engine::__private::order::newest_decree;
use twostep_engine::Decree;
use twostep_engine::client::SessionPool;

const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const KEPT_FOR: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Newest {
    sessions: Arc<SessionPool>,
    last: Arc<Mutex<Option<Finding>>>,
}

/// When the nodes were asked, and what they confirmed.
type Finding = (Instant, Option<Decree>);

impl Newest {
    pub fn new(sessions: Arc<SessionPool>) -> Newest {
        let last = Arc::default();
        Newest { sessions, last }
    }

    /// None if too few nodes answer.
    pub async fn recent(&self) -> Option<Decree> {
        let mut last = Arc::clone(&self.last).lock_owned().await;
        if let Some((_, newest)) = last.filter(|(at, _)| at.elapsed() < KEPT_FOR) {
            return newest;
        }
        let sessions = Arc::clone(&self.sessions);
        // The next probe gets the result, even if this one hangs up.
        let asked = tokio::spawn(async move {
            let newest = timeout(ANSWER_WITHIN, newest_decree(sessions.client())).await;
            last.insert((Instant::now(), newest.ok().and_then(Result::ok)))
                .1
        });
        asked.await.ok().flatten()
    }
}
