//! The operations port of a mirror: `/metrics`, `/healthz`, `/readyz` and `/status` as on a node, and
//! `POST /query`.

use std::fmt;
use std::net::SocketAddr;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use prometheus_client::registry::Registry;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::handle::{MirrorHandle, MirrorStatus};
use crate::body_coding::{ENCODED_BODY, encodes_body};
use crate::client::ReadError;
use crate::execution::state_machine::StateMachine;
use crate::node::ops::{server, unavailable};
use crate::node::setup::bearer_token::BearerToken;
use crate::node::{cpu_seconds, resident_bytes};

/// Requests that may wait for the state machine, also after their senders hung up.
static WAITING: Semaphore = Semaphore::const_new(64);

impl<S: StateMachine + 'static> MirrorHandle<S> {
    /// Serves the mirror's operations port until the process ends. Returns its address.
    ///
    /// # Errors
    /// If it cannot listen there.
    pub fn serve(&self, address: SocketAddr) -> anyhow::Result<SocketAddr> {
        self.serve_with(address, None)
    }

    pub(crate) fn serve_with(
        &self,
        address: SocketAddr,
        token: Option<BearerToken>,
    ) -> anyhow::Result<SocketAddr> {
        let tokens = token.map(BearerToken::follow).transpose()?;
        let query = async move |mirror, headers: HeaderMap, question| {
            let shown = headers
                .get(AUTHORIZATION)
                .map_or(&[][..], HeaderValue::as_bytes);
            if tokens.is_none_or(|tokens| tokens.admit(shown).is_some()) {
                return query::<S>(mirror, &headers, question).await;
            }
            let why = format!("{}\n", BearerToken::DEMAND);
            (
                StatusCode::UNAUTHORIZED,
                [(WWW_AUTHENTICATE, "Bearer")],
                why,
            )
                .into_response()
        };
        let routes = Router::new()
            .route("/healthz", get(async || "ok\n"))
            .route("/readyz", get(readiness::<S>))
            .route("/status", get(status::<S>))
            .route("/digest", get(digest::<S>))
            .route("/metrics", get(metrics::<S>))
            .route("/query", post(query));
        server::start(address, routes.with_state(self.clone()))
    }
}

async fn readiness<S: StateMachine>(State(mirror): State<MirrorHandle<S>>) -> Response {
    let why = mirror.status().not_ready;
    why.map_or(Ok("ready\n"), |why| Err(unavailable(&why)))
        .into_response()
}

async fn status<S: StateMachine>(State(mirror): State<MirrorHandle<S>>) -> Json<MirrorStatus> {
    Json(mirror.status())
}

async fn with_state(has_state: bool, work: impl FnOnce() -> Response + Send + 'static) -> Response {
    if !has_state {
        return (
            [(RETRY_AFTER, "1")],
            unavailable("the mirror has no state yet"),
        )
            .into_response();
    }
    let Ok(permit) = WAITING.try_acquire() else {
        return unavailable("too many requests wait for the state machine").into_response();
    };
    let done = spawn_blocking(move || (work(), permit)).await;
    done.map_or_else(
        |_| unavailable("the state machine has failed").into_response(),
        |(response, _)| response,
    )
}

async fn digest<S: StateMachine + 'static>(State(mirror): State<MirrorHandle<S>>) -> Response {
    with_state(mirror.has_state(), move || {
        let (decree, digest) = mirror.digest();
        Json(serde_json::json!({"decree": decree.0, "application": digest.to_string()}))
            .into_response()
    })
    .await
}

async fn query<S: StateMachine + 'static>(
    State(mirror): State<MirrorHandle<S>>,
    headers: &HeaderMap,
    question: Bytes,
) -> Response {
    if headers
        .iter()
        .any(|(name, value)| encodes_body(name.as_str(), value.as_bytes()))
    {
        let accepted = [(ACCEPT_ENCODING, "identity")];
        let why = format!("{ENCODED_BODY}\n");
        return (StatusCode::UNSUPPORTED_MEDIA_TYPE, accepted, why).into_response();
    }
    with_state(mirror.has_state(), move || match mirror.query(&question) {
        Ok(answer) => (
            [("twostep-decree", answer.decree.0.to_string())],
            answer.reply,
        )
            .into_response(),
        Err(ReadError::NoAnswer) => (
            StatusCode::UNPROCESSABLE_ENTITY,
            "the state machine has no answer\n",
        )
            .into_response(),
        Err(_) => unavailable("the mirror has ended").into_response(),
    })
    .await
}

async fn metrics<S: StateMachine>(State(mirror): State<MirrorHandle<S>>) -> impl IntoResponse {
    let (mut registry, mut text) = (Registry::with_prefix("twostep"), String::new());
    registry.register_collector(Box::new(mirror.status()));
    prometheus_text::encode(&mut text, &registry).expect("a string takes all text");
    ([(CONTENT_TYPE, prometheus_text::CONTENT_TYPE)], text)
}

impl Collector for MirrorStatus {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (cpu_s, resident_bytes) = (cpu_seconds(), resident_bytes());
        let count = |number: u64| Some(number as f64);
        #[rustfmt::skip]
        let metrics = [
            (Gauge, "ready", "Whether the mirror follows the cluster closely.", count(self.not_ready.is_none().into())),
            (Gauge, "executed_decree", "The highest executed decree.", count(self.executed)),
            (Gauge, "checkpoint_decree", "The newest certified checkpoint that matched the mirror's results.", count(self.checked)),
            (Gauge, "behind_decrees", "How many more decrees the learners have.", self.behind.and_then(count)),
            (Gauge, "behind_seconds", "The time since the mirror was last current.", self.behind_s),
            (Gauge, "agreed_time_seconds", "The agreed time of the last executed decree, since 1970.", Some(self.agreed_time_s)),
            (Counter, "operations", "Operations that this process has executed.", count(self.operations)),
            (Counter, "cpu_seconds", "CPU time of the process.", Some(cpu_s)),
            (Gauge, "resident_memory_bytes", "Resident memory of the process.", count(resident_bytes)),
        ];
        for (kind, name, help, value) in metrics {
            let Some(value) = value else { continue };
            let mut metric = encoder.encode_descriptor(name, help, None, kind)?;
            match kind {
                Counter => metric.encode_counter::<NoLabelSet, _, f64>(&value, None)?,
                _ => metric.encode_gauge(&value)?,
            }
        }
        Ok(())
    }
}
