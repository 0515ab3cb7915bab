//! The operations port of a node, and the live page of `dev`.
//!
//! | path | answer |
//! |---|---|
//! | `/` | the live page, which reads `/overview` |
//! | `/metrics` | the status for Prometheus |
//! | `/healthz` | 200 if the node's loops answer |
//! | `/readyz` | 200 if the cluster orders and this node does its part; else 503 with the reason |
//! | `/status` | the status in JSON |
//!
//! The port has its own thread, and asks the control socket as any other program does. Requests
//! share one recent answer, so no number of them can slow the order down.

mod metrics;
mod server;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use anyhow::Result;
use axum::extract::{Path, State};
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use prometheus_client::encoding::prometheus_text;
use tokio::sync::{Mutex, oneshot};
use tokio::task::spawn_blocking;
use twostep_engine::node::control::{self, ControlError, SOCKET_FILE};
use twostep_engine::node::status::NodeStatus;

use crate::screen::{Button, Key};
use crate::status::{Overview, Source, ask_all};

/// A loop that takes longer to answer counts as stuck.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long an answer serves further requests.
const FRESH_FOR: Duration = Duration::from_millis(100);
const POLICY: &str = "default-src 'none'; connect-src 'self'; img-src data:; script-src 'unsafe-inline'; style-src 'unsafe-inline'; frame-ancestors 'none'";

/// Serves the node that runs from `folder` until the process ends. Returns the address.
pub fn serve_node(address: SocketAddr, folder: PathBuf) -> Result<SocketAddr> {
    let ask = move || {
        control::status(&folder, false, PATIENCE).map_err(|error| match error {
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
        .route("/status", get(status));
    server::start(address, routes.with_state(Recent::new(ask)))
}

/// Serves the page of all nodes in `folder`, with buttons.
pub fn serve_dev(
    address: SocketAddr,
    folder: PathBuf,
    buttons: SyncSender<Button>,
) -> Result<SocketAddr> {
    let ask = move || {
        let folders = folder
            .read_dir()
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let nodes: Vec<_> = folders
            .filter(|node| node.join(SOCKET_FILE).exists())
            .map(Source::Folder)
            .collect();
        let mut known: Vec<_> = ask_all(&nodes, false, PATIENCE)
            .into_iter()
            .flatten()
            .collect();
        known.sort_by_key(|status| status.node);
        known
    };
    let routes = Router::new()
        .route("/", get(page))
        .route("/overview", get(dev_overview).with_state(Recent::new(ask)))
        .route("/keys/{key}", post(press).with_state(buttons));
    server::start(address, routes)
}

/// The recent answer to a question that blocks. One question is under way at a time.
struct Recent<T> {
    ask: Box<dyn Fn() -> T + Send + Sync>,
    answer: Arc<Mutex<Option<Answered<T>>>>,
}

type Answered<T> = (Instant, Arc<T>);
type Node = State<Arc<Recent<Result<NodeStatus, String>>>>;

impl<T: Send + Sync + 'static> Recent<T> {
    fn new(ask: impl Fn() -> T + Send + Sync + 'static) -> Arc<Recent<T>> {
        Arc::new(Recent {
            ask: Box::new(ask),
            answer: Arc::default(),
        })
    }

    async fn get(self: Arc<Self>) -> Arc<T> {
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

async fn page() -> impl IntoResponse {
    (
        [(CONTENT_SECURITY_POLICY, POLICY)],
        Html(include_str!("ops/page.html")),
    )
}

async fn metrics(State(node): Node) -> impl IntoResponse {
    let text = metrics::text((*node.get().await).clone().ok());
    ([(CONTENT_TYPE, prometheus_text::CONTENT_TYPE)], text)
}

async fn health(node: Node) -> Response {
    respond(node, |_| "ok\n").await
}

async fn readiness(node: Node) -> Response {
    respond(node, |status| {
        status
            .why_not_serving()
            .map_or(Ok("ready\n"), |why| Err(unavailable(&why)))
    })
    .await
}

async fn status(node: Node) -> Response {
    respond(node, |status| Json(status).into_response()).await
}

async fn node_overview(node: Node) -> Response {
    respond(node, |status| {
        Json(Overview::of(&[status], 1)).into_response()
    })
    .await
}

async fn respond<R: IntoResponse>(State(node): Node, answer: fn(&NodeStatus) -> R) -> Response {
    (*node.get().await)
        .as_ref()
        .map(answer)
        .map_err(|why| unavailable(why))
        .into_response()
}

fn unavailable(why: &str) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"))
}

async fn dev_overview(State(nodes): State<Arc<Recent<Vec<NodeStatus>>>>) -> Response {
    let known = nodes.get().await;
    let overview = Overview::of(&Vec::from_iter(&*known), known.len());
    ([("twostep-buttons", "yes")], Json(overview)).into_response()
}

async fn press(
    State(buttons): State<SyncSender<Button>>,
    Path(key): Path<char>,
    headers: HeaderMap,
) -> (StatusCode, String) {
    // A browser lets no page of another site set this header, unless that site's name leads here.
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let is_local = host
        .is_some_and(|host| host.starts_with("localhost:") || host.parse::<SocketAddr>().is_ok());
    let Some(key) = Key::of(key).filter(|_| is_local && headers.contains_key("twostep-buttons"))
    else {
        return (
            StatusCode::BAD_REQUEST,
            "expected a key of `twostep dev`, an IP address as host, and the header twostep-buttons\n".to_owned(),
        );
    };
    let (answer, answered) = oneshot::channel();
    // A full queue drops the button, and so ends the wait.
    drop(buttons.try_send(Button { key, answer }));
    answered.await.map_or_else(
        |_| unavailable("dev is busy; try again"),
        |line| (StatusCode::OK, line),
    )
}
