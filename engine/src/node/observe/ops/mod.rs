//! The operations port of a node.
//!
//! | path | answer |
//! |---|---|
//! | `/` | the live page, which reads `/overview` |
//! | `/metrics` | the status for Prometheus |
//! | `/healthz` | 200 if the node's loops answer |
//! | `/readyz` | 200 if the cluster orders and this node does its part; else 503 with the reason |
//! | `/safe-to-stop` | 200 if the cluster keeps its quorum, its appends and its copies without this node; else 503 with the reason |
//! | `/status` | the status in JSON |
//!
//! The port has its own thread, and asks the control socket as any other program does. Requests
//! share one recent answer, so no number of them can slow the order down.

#![expect(clippy::disallowed_methods, reason = "it serves a real socket")]

mod metrics;
pub mod server;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use prometheus_client::encoding::prometheus_text;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::appends::status_json;
use super::control::{self, ControlError};
use super::overview::Overview;
use super::safe_to_stop::why_unsafe_to_stop;
use super::status::NodeStatus;

/// A loop that takes longer to answer counts as stuck.
pub const PATIENCE: Duration = Duration::from_secs(2);
/// How long an answer serves further requests.
pub const FRESH_FOR: Duration = Duration::from_millis(100);
const POLICY: &str = "default-src 'none'; connect-src 'self'; img-src data:; script-src 'unsafe-inline'; style-src 'unsafe-inline'; frame-ancestors 'none'";

/// Serves the node that runs from `folder` until the process ends. Returns the address.
pub fn serve_node(address: SocketAddr, folder: PathBuf) -> Result<SocketAddr> {
    let ask = move || {
        control::health(&folder, PATIENCE).map_err(|error| match error {
            ControlError::Refused(why) => format!("stuck: {why}"),
            ControlError::NotRunning(..) => "the node is starting or ending".to_owned(),
            _ => format!(
                "stuck, or reading its journal: no answer within {} s",
                PATIENCE.as_secs()
            ),
        })
    };
    let routes = Router::new()
        .route("/", get(page))
        .route("/overview", get(node_overview))
        .route("/metrics", get(metrics))
        .route("/healthz", get(health))
        .route("/readyz", get(readiness))
        .route("/safe-to-stop", get(safe_to_stop))
        .route("/status", get(status));
    server::start(address, routes.with_state(Recent::new(ask)))
}

/// The recent answer to a question that blocks. One question is under way at a time.
pub struct Recent<T> {
    ask: Box<dyn Fn() -> T + Send + Sync>,
    answer: Arc<Mutex<Option<Answered<T>>>>,
}

type Answered<T> = (Instant, Arc<T>);
/// The status, and why the state machine waits.
type Health = (NodeStatus, Option<String>);
type Node = State<Arc<Recent<Result<Health, String>>>>;

impl<T: Send + Sync + 'static> Recent<T> {
    /// Asks only when somebody wants the answer.
    pub fn new(ask: impl Fn() -> T + Send + Sync + 'static) -> Arc<Recent<T>> {
        Arc::new(Recent {
            ask: Box::new(ask),
            answer: Arc::default(),
        })
    }

    /// The answer, at most [`FRESH_FOR`] old.
    pub async fn get(self: Arc<Self>) -> Arc<T> {
        let mut held = Arc::clone(&self.answer).lock_owned().await;
        if let Some((at, answer)) = &*held
            && at.elapsed() < FRESH_FOR
        {
            return Arc::clone(answer);
        }
        // The lock goes along, because the requester may hang up.
        let asked = spawn_blocking(move || {
            let answer = Arc::new((self.ask)());
            *held = Some((Instant::now(), Arc::clone(&answer)));
            answer
        });
        asked.await.expect("asking does not panic")
    }
}

/// The live page.
pub async fn page() -> impl IntoResponse {
    (
        [(CONTENT_SECURITY_POLICY, POLICY)],
        Html(include_str!("page.html")),
    )
}

async fn metrics(State(node): Node) -> impl IntoResponse {
    let text = metrics::text((*node.get().await).clone().ok().map(|(status, _)| status));
    ([(CONTENT_TYPE, prometheus_text::CONTENT_TYPE)], text)
}

async fn health(node: Node) -> Response {
    respond(node, |_| "ok\n").await
}

async fn readiness(node: Node) -> Response {
    respond(node, |(status, waits)| {
        let why = waits.as_ref().map(|why| format!("stuck: {why}"));
        why.or_else(|| status.why_not_serving())
            .map_or(Ok("ready\n"), |why| Err(unavailable(&why)))
    })
    .await
}

async fn safe_to_stop(node: Node) -> Response {
    respond(node, |(status, _)| {
        why_unsafe_to_stop(status, None).map_or(Ok("safe to stop\n"), |why| Err(unavailable(&why)))
    })
    .await
}

async fn status(node: Node) -> Response {
    respond(node, |(status, _)| Json(status_json(status))).await
}

async fn node_overview(node: Node) -> Response {
    respond(node, |(status, _)| {
        Json(Overview::of(&[status], 1)).into_response()
    })
    .await
}

async fn respond<R: IntoResponse>(State(node): Node, answer: fn(&Health) -> R) -> Response {
    (*node.get().await)
        .as_ref()
        .map(answer)
        .map_err(|why| unavailable(why))
        .into_response()
}

/// Status 503, with the reason.
pub fn unavailable(why: &str) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"))
}
