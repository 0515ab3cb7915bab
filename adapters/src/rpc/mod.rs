//! Serves an ABCI application to clients of CometBFT's RPC: JSON-RPC over GET, POST and WebSocket.
//! `docs/abci.md` lists the methods.
//!
//! All that it says comes from f+1 equal answers. Blocks carry no signatures, so light clients cannot use them.

mod blocks;
mod broadcast;
mod chain;
mod events;
pub(crate) mod health;
mod history;
mod learners;
mod methods;
mod reads;
mod render;
mod request;
mod submitting;
mod tips;
mod verdicts;
mod waiters;
mod websocket;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, FromRequest, Path, Query, State, WebSocketUpgrade};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use futures_util::future::select;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};
use twostep_engine::__private::Admission;
use twostep_engine::configuration::Configuration;

use self::methods::Server;
use self::request::{Params, Request, RpcError, parse, response};
use crate::budget::{Account, USED_UP};
use crate::exchange::Exchange;
use crate::http_server::PATIENCE;
use crate::order::problem::{Problem, check_plain_body};
use twostep_engine::__private::retention::only_orders;
use twostep_engine::client::SessionPool;

/// The most requests in one POST, as in CometBFT.
const BATCH_MAX: usize = 10;
/// The longest message on a WebSocket. The body of a POST has the same limit: 10 MiB in Base64. Bytes.
const MESSAGE_BYTES_MAX: usize = 14 << 20;

/// How a gateway serves the chain.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RpcOptions {
    /// The gateway asks for an empty block when there was none for this long.
    pub empty_blocks: Option<Duration>,
    /// Pages of these origins may read the answers. `*` is any.
    pub cors_origins: Vec<String>,
}

/// Serves clients for ever. `first_epoch` names the chain and its validators.
///
/// # Errors
/// If the listener has no address.
///
/// # Cancel safety
/// A drop closes the listener. Each HTTP connection ends after its present response. WebSockets and
/// the tasks that follow the chain continue.
pub async fn serve(
    listener: TcpListener,
    sessions: Arc<SessionPool>,
    first_epoch: Arc<Configuration>,
) -> io::Result<()> {
    let routes = routes(
        sessions,
        &first_epoch,
        listener.local_addr()?,
        &RpcOptions::default(),
    );
    crate::http_server::serve(listener, routes).await;
    Ok(())
}

/// The routes of a gateway that listens at `address`. It follows the chain until the tokio runtime ends.
pub fn routes(
    sessions: Arc<SessionPool>,
    first_epoch: &Configuration,
    address: SocketAddr,
    options: &RpcOptions,
) -> Router {
    // Status 200 would tell a producer with a wrong URL that its operation was appended.
    let (at_root, at_path) = match only_orders(first_epoch) {
        true => (post(no_rpc), post(no_rpc)),
        false => (post(on_post), post(on_post_to_path)),
    };
    let routes = Router::new()
        .route("/", at_root)
        .route("/websocket", get(on_upgrade))
        .route("/{method}", at_path.get(on_get))
        .layer(DefaultBodyLimit::max(MESSAGE_BYTES_MAX))
        .with_state(Arc::new(Server::new(
            sessions,
            first_epoch,
            address,
            options,
        )));
    let origins = options.cors_origins.clone();
    if origins.is_empty() {
        return routes;
    }
    let is_allowed =
        move |origin: &HeaderValue, _: &_| origins.iter().any(|one| one == "*" || origin == one);
    let cors = CorsLayer::new().allow_origin(AllowOrigin::predicate(is_allowed));
    routes.layer(
        cors.allow_methods([Method::GET, Method::POST])
            .allow_headers(AllowHeaders::mirror_request()),
    )
}

async fn on_get(
    State(server): State<Arc<Server>>,
    Path(method): Path<String>,
    Query(params): Query<BTreeMap<String, String>>,
) -> (StatusCode, Json<Value>) {
    let outcome = server.call(&method, &Params::Uri(params)).await;
    let status = match outcome {
        Err(RpcError::Method(_)) => StatusCode::NOT_FOUND,
        Err(_) if method == "health" => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::OK,
    };
    (status, Json(response(&json!(-1), outcome)))
}

/// Some clients post to a path of their own. What is no request of JSON-RPC went there by mistake.
async fn on_post_to_path(
    State(server): State<Arc<Server>>,
    request: axum::extract::Request,
) -> Response {
    let is_request = |one: &Value| {
        one.get("method").is_some()
            && (one.get("jsonrpc").is_some()
                || one.get("id").is_some() && one.get("params").is_some())
    };
    let is_meant = |body: &[u8]| {
        parse(body).is_ok_and(|it| is_request(&it) || it.get(0).is_some_and(is_request))
    };
    match read(request).await {
        Ok(body) if is_meant(&body) => respond(&server, &body).await,
        Ok(_) => Problem::not_found().into_response(),
        Err(refusal) => refusal,
    }
}

async fn on_post(
    State(server): State<Arc<Server>>,
    request: axum::extract::Request,
) -> Result<Response, Response> {
    let body = read(request).await?;
    let names_method = |one: &Value| one.get("method").is_some();
    let is_meant = parse(&body).is_ok_and(|it| match &it {
        Value::Array(batch) => batch.is_empty() || batch.iter().any(names_method),
        one => names_method(one),
    });
    let mut response = respond(&server, &body).await;
    if !is_meant {
        *response.status_mut() = StatusCode::BAD_REQUEST;
    }
    Ok(response)
}

async fn no_rpc() -> Problem {
    let why = "no such path, and nothing was appended; append with POST /order. /openapi.json lists all paths";
    Problem(StatusCode::NOT_FOUND, why.to_owned())
}

async fn read(request: axum::extract::Request) -> Result<Bytes, Response> {
    check_plain_body(request.headers()).map_err(IntoResponse::into_response)?;
    match timeout(PATIENCE, Bytes::from_request(request, &())).await {
        Ok(body) => body.map_err(IntoResponse::into_response),
        Err(_) => Err((StatusCode::REQUEST_TIMEOUT, "the body came too slowly\n").into_response()),
    }
}

async fn respond(server: &Server, body: &[u8]) -> Response {
    let answer = match parse(body) {
        Ok(Value::Array(batch)) if batch.len() > BATCH_MAX => response(
            &Value::Null,
            Err(RpcError::Request(format!(
                "a batch has at most {BATCH_MAX} requests"
            ))),
        ),
        Ok(Value::Array(batch)) => return respond_to_batch(server, batch).await,
        Ok(request) => server.respond(&Request::from(request)).await,
        Err(error) => response(&Value::Null, Err(error)),
    };
    Json(answer).into_response()
}

/// The earlier answers wait for the later ones, so they take their memory from the budget.
async fn respond_to_batch(server: &Server, batch: Vec<Value>) -> Response {
    let (mut answers, mut bytes, mut account) = (Vec::new(), 0, Account::default());
    for request in batch.into_iter().map(Request::from) {
        let mut answer = server.respond(&request).await.to_string();
        answer.shrink_to_fit();
        // The outcome of a broadcast is short, and must not get lost.
        if !account.hold(bytes + answer.len()) && !request.method.starts_with("broadcast_") {
            answer = response(&request.id, Err(RpcError::internal(USED_UP))).to_string();
        }
        bytes += answer.len();
        answers.push(answer);
    }
    let text = format!("[{}]", answers.join(","));
    ([(CONTENT_TYPE, "application/json")], text).into_response()
}

async fn on_upgrade(
    State(server): State<Arc<Server>>,
    exchange: Option<Extension<Exchange>>,
    admission: Option<Extension<Admission>>,
    upgrade: WebSocketUpgrade,
) -> Response {
    let account = exchange.map(|it| it.account()).unwrap_or_default();
    let upgrade = upgrade
        .max_message_size(MESSAGE_BYTES_MAX)
        .max_frame_size(MESSAGE_BYTES_MAX)
        .read_buffer_size(4096);
    upgrade.on_upgrade(async |socket| {
        let withdrawal = Admission::withdrawal(admission.map(|it| it.0));
        select(
            pin!(withdrawal),
            pin!(websocket::serve(socket, server, account)),
        )
        .await;
    })
}
