//! The order over HTTP: `POST /order` appends bytes, and `GET /order` streams what was executed.
//! `docs/ordering.md` has the fields and the statuses.

mod appending;
mod problem;
mod streaming;

use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use tokio::sync::Semaphore;
use twostep_engine::client::SessionPool;

use self::problem::Problem;

/// Each stream holds a piece of the order in memory.
const STREAMS_MAX: usize = 64;

struct Order {
    sessions: Arc<SessionPool>,
    streams: Arc<Semaphore>,
}

/// The route `/order`, for [`crate::http_server::serve`].
pub fn routes(sessions: Arc<SessionPool>) -> Router {
    let order = Order {
        sessions,
        streams: Arc::new(Semaphore::new(STREAMS_MAX)),
    };
    let methods = get(streaming::stream)
        .post(appending::append)
        .fallback(async || {
            Problem(
                StatusCode::METHOD_NOT_ALLOWED,
                "/order takes GET and POST".to_owned(),
            )
        });
    Router::new()
        .route("/order", methods)
        .with_state(Arc::new(order))
}
