//! Whether the cluster answers, and how far its order is. Probes and idle streams share one question.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};
use twostep_engine::__private::order::newest_decree;
use twostep_engine::Decree;
use twostep_engine::client::SessionPool;

const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const KEPT_FOR: Duration = Duration::from_secs(1);
/// A proxy probes before each request. For this long after an answer, no probe waits for the next one.
const TRUSTED_FOR: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct Newest {
    sessions: Arc<SessionPool>,
    last: Arc<Mutex<Option<Finding>>>,
    /// When the last finding was made, if the nodes answered. It can be read during the next question.
    answered_at: watch::Sender<Option<Instant>>,
}

/// When the nodes were asked, and what they confirmed.
type Finding = (Instant, Option<Decree>);

impl Newest {
    pub fn new(sessions: Arc<SessionPool>) -> Newest {
        Newest {
            sessions,
            last: Arc::default(),
            answered_at: watch::Sender::new(None),
        }
    }

    /// Whether enough nodes answer.
    pub async fn is_answered(&self) -> bool {
        let answered_at = *self.answered_at.borrow();
        if answered_at.is_some_and(|at| at.elapsed() < TRUSTED_FOR) {
            // This only begins the next question, if one is due.
            return self.recent().now_or_never() != Some(None);
        }
        self.recent().await.is_some()
    }

    /// None if too few nodes answer.
    pub async fn recent(&self) -> Option<Decree> {
        let mut last = Arc::clone(&self.last).lock_owned().await;
        if let Some((_, newest)) = last.filter(|(at, _)| at.elapsed() < KEPT_FOR) {
            return newest;
        }
        let sessions = Arc::clone(&self.sessions);
        let answered_at = self.answered_at.clone();
        // The next probe gets the result, even if this one hangs up.
        let asked = tokio::spawn(async move {
            let newest = timeout(ANSWER_WITHIN, newest_decree(sessions.client())).await;
            let newest = newest.ok().and_then(Result::ok);
            answered_at.send_replace(newest.map(|_| Instant::now()));
            *last = Some((Instant::now(), newest));
            newest
        });
        asked.await.ok().flatten()
    }
}
