//! The order over HTTP: `POST /order` and `POST /order/batch` append, and `GET /order` streams what was
//! executed. `docs/ordering.md` has the fields, and `docs/answers.md` the statuses.
//! `producers/` has the routes of named producers.
//!
//! ```text
//! shared_tail ──────────┐
//!                       ├─► source ─► piece ─► slice ─► stream ─► outlet ─► socket
//! lease ─► own_follower ┘
//! ```

mod appending;
mod batch_lines;
pub(crate) mod consumers;
mod edition;
mod ends;
mod failure;
mod lease;
mod listing;
pub(crate) mod metrics;
mod names;
mod newest;
mod outlet;
mod own_follower;
mod piece;
mod place;
pub(crate) mod position_events;
pub(crate) mod problem;
pub(crate) mod producers;
mod sequencer;
mod shared;
mod shared_tail;
mod slice;
mod source;
mod start;
mod stream;
mod streaming;
mod tail_pause;
mod wish;

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use tokio::sync::watch;
use twostep_engine::client::SessionPool;

pub(crate) use self::appending::append_one;
use self::problem::Problem;
pub(crate) use self::shared::Order;
pub(crate) use self::streaming::refusal_of_stream;
#[cfg(feature = "kafka")]
pub(crate) use self::{piece::Piece, place::Place, source::Source};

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
        .route(
            "/order/page",
            get(streaming::page).fallback(async || Problem::method("/order/page takes GET")),
        )
        .merge(producers::routes())
        .merge(consumers::routes())
        .with_state(order)
}
