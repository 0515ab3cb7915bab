//! The order over HTTP: `POST /order` and `POST /order/batch` append, and `GET /order` streams what was
//! executed. `docs/ordering.md` has the fields and the statuses. `producers/` has the routes of named producers.

mod appending;
mod batch_lines;
pub(crate) mod consumers;
pub(crate) mod metrics;
mod newest;
mod piece;
pub(crate) mod position_events;
pub(crate) mod problem;
pub(crate) mod producers;
mod sequencer;
mod shared;
mod shared_tail;
mod stream;
mod streaming;
mod wish;

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use tokio::sync::watch;
use twostep_engine::client::SessionPool;

use self::problem::Problem;
pub(crate) use self::shared::Order;
pub(crate) use self::streaming::refusal_of_stream;

/// The routes below `/order`, for [`crate::http_server::serve`].
pub fn routes(sessions: Arc<SessionPool>) -> Router {
    routes_of(Order::new(
        sessions,
        Arc::default(),
        watch::Sender::new(false),
    ))
}

pub(crate) fn routes_of(order: Arc<Order>) -> Router {
    let single = get(streaming::stream).post(appending::append);
    let batch = post(appending::append_batch);
    Router::new()
        .route(
            "/order",
            single.fallback(async || Problem::method("/order takes GET and POST")),
        )
        .route(
            "/order/batch",
            batch.fallback(async || Problem::method("/order/batch takes POST")),
        )
        .merge(producers::routes())
        .merge(consumers::routes())
        .with_state(order)
}
