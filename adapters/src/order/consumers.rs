//! `/order/consumers` and `/order/end`. `docs/consumers.md` has the fields and the statuses.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, put};
use axum::{Json, Router};
use futures_util::future::try_join;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout_at;
use twostep_engine::__private::consumers::{ConsumerPages, consumer_json, release, rewind};
use twostep_engine::__private::streams::{offset_after, parse_offset};
use twostep_engine::{AppendError, ConsumerError, Cursor, FollowError};

use super::appending::{check_write, pass_on, read};
use super::edition::Edition;
use super::listing::Listing;
use super::problem::Problem;
use super::producers::target::{check_no_parameters, name_in_path};
use super::shared::Order;

/// Enough for a cursor, and a digest in which each byte is escaped.
const BODY_BYTES_MAX: usize = 4096;
/// The timeout of the gateway may be zero.
const ENDS_WITHIN_MIN: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Commit {
    cursor: String,
    digest: Option<String>,
    #[serde(default)]
    rewind: bool,
}

/// A problem, and the fields that tell a program how to continue.
struct Failure {
    problem: Problem,
    reason: Option<&'static str>,
    cursor: Option<Cursor>,
}

pub(super) fn routes() -> Router<Arc<Order>> {
    let only = |methods: &'static str| move || async move { Problem::method(methods) };
    Router::new()
        .route(
            "/order/end",
            get(ends).fallback(only("/order/end takes GET")),
        )
        .route(
            "/order/consumers",
            get(list).fallback(only("/order/consumers takes GET")),
        )
        .route(
            "/order/consumers/",
            any(async || Failure::from(ConsumerError::BadName)),
        )
        .route(
            "/order/consumers/{name}",
            put(commit)
                .delete(delete)
                .fallback(only("a consumer takes PUT and DELETE")),
        )
}

/// The label of one of these routes in metrics. Labels must be few, so none contains a name.
pub(crate) fn route_label(path: &str, method: &Method) -> Option<&'static str> {
    match (path, method) {
        ("/order/end", _) => Some("end"),
        ("/order/consumers", _) => Some("consumer_list"),
        _ if !path.starts_with("/order/consumers/") => None,
        (_, &Method::DELETE) => Some("consumer_delete"),
        _ => Some("consumer_commit"),
    }
}

async fn ends(State(order): State<Arc<Order>>, request: Parts) -> Result<Json<Value>, Failure> {
    let has_details = request.uri.query() == Some("details=1");
    if !has_details && request.uri.query() != Some("details=0") {
        check_no_parameters(&request.uri)?;
    }
    let read = async {
        let [oldest, newest] = order.ends.read(&order.sessions, &order.tail).await?;
        let mut ends = json!({"oldest": oldest.to_string(), "newest": newest.to_string()});
        if has_details {
            let after = |cursor| offset_after(order.sessions.client(), cursor);
            let (oldest, next) = try_join(after(oldest), after(newest)).await?;
            ends["oldest_offset"] = oldest.map(|offset| offset.to_string()).into();
            ends["next_offset"] = next.map(|offset| offset.to_string()).into();
        }
        Ok::<_, ConsumerError>(Json(ends))
    };
    Ok(in_time(&order, read).await??)
}

async fn in_time<T>(order: &Order, read: impl Future<Output = T>) -> Result<T, Problem> {
    let deadline = (order.sessions.deadline()).max(Instant::now() + ENDS_WITHIN_MIN);
    let read = timeout_at(deadline.into(), read).await;
    read.map_err(|_| Problem::cut_off())
}

async fn list(State(order): State<Arc<Order>>, request: Parts) -> Result<Listing, Failure> {
    check_no_parameters(&request.uri)?;
    let _turn = order.turn_for_large_read().await?;
    let edition = Edition::of(&request.headers);
    let mut listing = Listing::new("consumers", &request);
    let mut pages = ConsumerPages::begin(&order.sessions).await?;
    while let Some(page) = pages.next().await? {
        listing.extend(page.iter().map(|one| edition.trim(consumer_json(one))))?;
    }
    Ok(listing)
}

async fn commit(
    State(order): State<Arc<Order>>,
    mut request: Parts,
    body: Body,
) -> Result<Json<Value>, Failure> {
    let name = check_change(&mut request).await?;
    check_no_parameters(&request.uri)?;
    let expected = |why: String| {
        Problem::bad(format!(
            r#"expected {{"cursor": …}}, and optionally a "digest" or "rewind": {why:.200}"#
        ))
    };
    let body = read(body, BODY_BYTES_MAX).await?;
    let body = body.ok_or_else(|| expected(format!("the body exceeds {BODY_BYTES_MAX} bytes")))?;
    let Commit {
        mut cursor,
        digest,
        rewind: may_go_back,
    } = serde_json::from_slice(&body).map_err(|why| expected(why.to_string()))?;
    if let Some(offset) = parse_offset(&cursor) {
        let _turn = order.turn_for_large_read().await?;
        let found = in_time(&order, order.sessions.client().cursor_before(offset)).await?;
        cursor = found.map_err(Problem::from)?.to_string();
    }
    let place = cursor
        .parse()
        .map_err(|why| Problem::bad(format!("cursor: {why}")))?;
    let _passed_on = pass_on(&request)?;
    let committed = match (may_go_back, digest.as_deref()) {
        (false, digest) => order.commits.commit(&name, place, digest).await,
        (true, None) => rewind(&order.sessions, &name, place).await,
        (true, Some(_)) => return Err(Problem::bad("a rewind takes no digest".to_owned()).into()),
    };
    committed.map_err(|error| {
        let mut failure = Failure::from(error);
        failure.reason = failure
            .reason
            .or_else(|| failure.problem.explain_delay(&order.sessions));
        failure
    })?;
    Ok(Json(json!({"name": name, "cursor": cursor})))
}

async fn delete(
    State(order): State<Arc<Order>>,
    mut request: Parts,
) -> Result<Json<Value>, Failure> {
    let name = check_change(&mut request).await?;
    let is_at_once = matches!(request.uri.query(), Some("now=1" | "now=true"));
    if !is_at_once {
        check_no_parameters(&request.uri)?;
    }
    let _passed_on = pass_on(&request)?;
    let existed = match is_at_once {
        true => release(&order.sessions, &name, None).await?,
        false => order.sessions.delete_consumer(&name, None).await?,
    };
    if existed {
        return Ok(Json(json!({"name": name})));
    }
    let why = "this client has no consumer of that name; GET /order/consumers lists them";
    Err(Failure {
        reason: Some("absent"),
        ..Problem(StatusCode::NOT_FOUND, why.to_owned()).into()
    })
}

/// Returns the consumer's name.
async fn check_change(request: &mut Parts) -> Result<String, Failure> {
    check_write(&request.headers)?;
    Ok(name_in_path(request).await?.ok_or(ConsumerError::BadName)?)
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Failure {
        Failure {
            problem,
            reason: None,
            cursor: None,
        }
    }
}

impl From<ConsumerError> for Failure {
    fn from(error: ConsumerError) -> Failure {
        let (status, reason) = match &error {
            ConsumerError::Behind(_) => (StatusCode::CONFLICT, Some("behind")),
            ConsumerError::Order(FollowError::Beyond { .. }) => {
                (StatusCode::CONFLICT, Some("beyond"))
            }
            ConsumerError::Order(error) => return Problem::from(error.clone()).into(),
            ConsumerError::BadName | ConsumerError::BadDigest => (StatusCode::BAD_REQUEST, None),
            ConsumerError::TooManyNames => {
                (StatusCode::UNPROCESSABLE_ENTITY, Some("too_many_names"))
            }
            ConsumerError::TooOften => (StatusCode::SERVICE_UNAVAILABLE, Some("too_often")),
            ConsumerError::Forbidden => (StatusCode::FORBIDDEN, None),
            ConsumerError::Unsupported => (StatusCode::NOT_IMPLEMENTED, None),
            ConsumerError::Unavailable(error) => {
                return Problem::from(AppendError::Pool(error.clone())).into();
            }
            // "Unknown" is true of any other error.
            _ => (StatusCode::GATEWAY_TIMEOUT, None),
        };
        Failure {
            problem: Problem(status, error.to_string()),
            reason,
            cursor: match error {
                ConsumerError::Behind(last) => Some(last),
                _ => None,
            },
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut body = self.problem.to_json();
        if let Some(reason) = self.reason {
            body["reason"] = reason.into();
        }
        if let Some(cursor) = self.cursor {
            body["cursor"] = cursor.to_string().into();
        }
        self.problem.respond_with(body)
    }
}
