//! Serves an ABCI application to clients of CometBFT's RPC: JSON-RPC over GET, POST and WebSocket.
//! `docs/abci.md` lists the methods.
//!
//! All that it says comes from f+1 equal answers. Blocks carry no signatures, so light clients cannot use them.

mod chain;
mod events;
mod methods;
mod render;
mod request;
mod websocket;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, State, WebSocketUpgrade};
use axum::response::Response;
use axum::routing::{get, post};
use axum::serve::ListenerExt;
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use twostep_engine::configuration::Configuration;

use self::methods::Server;
use self::request::{Params, Request, RpcError, response};
use twostep_engine::client::SessionPool;

/// The most requests in one POST, as in CometBFT.
const BATCH_MAX: usize = 10;
/// The longest message on a WebSocket. The body of a POST has the same limit: 10 MiB in Base64. Bytes.
const MESSAGE_BYTES_MAX: usize = 14 << 20;

/// Serves clients for ever. `first_epoch` names the chain and its validators.
///
/// # Errors
/// If the listener has no address.
pub async fn serve(
    listener: TcpListener,
    sessions: Arc<SessionPool>,
    first_epoch: Arc<Configuration>,
) -> io::Result<()> {
    let server = Arc::new(Server::new(sessions, &first_epoch, listener.local_addr()?));
    let routes = Router::new()
        .route("/", post(on_post))
        .route("/websocket", get(on_upgrade))
        .route("/{method}", get(on_get))
        .layer(DefaultBodyLimit::max(MESSAGE_BYTES_MAX));
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    axum::serve(listener, routes.with_state(server)).await
}

async fn on_get(
    State(server): State<Arc<Server>>,
    Path(method): Path<String>,
    Query(params): Query<BTreeMap<String, String>>,
) -> Json<Value> {
    Json(response(
        &json!(-1),
        server.call(&method, &Params::Uri(params)).await,
    ))
}

async fn on_post(State(server): State<Arc<Server>>, body: Bytes) -> Json<Value> {
    Json(match serde_json::from_slice(&body) {
        Ok(Value::Array(batch)) if batch.len() > BATCH_MAX => response(
            &Value::Null,
            Err(RpcError::Request(format!(
                "a batch has at most {BATCH_MAX} requests"
            ))),
        ),
        Ok(Value::Array(batch)) => {
            let mut responses = Vec::new();
            for request in batch {
                responses.push(server.respond(&Request::from(request)).await);
            }
            Value::Array(responses)
        }
        Ok(request) => server.respond(&Request::from(request)).await,
        Err(error) => response(&Value::Null, Err(RpcError::Parse(error))),
    })
}

async fn on_upgrade(State(server): State<Arc<Server>>, upgrade: WebSocketUpgrade) -> Response {
    let upgrade = upgrade
        .max_message_size(MESSAGE_BYTES_MAX)
        .max_frame_size(MESSAGE_BYTES_MAX)
        .read_buffer_size(4096);
    upgrade.on_upgrade(|socket| websocket::serve(socket, server))
}
