//! `POST /order` and `POST /order/batch`.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::header::ORIGIN;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::StreamExt;
use serde::Serialize;
use tokio::time::{Instant, timeout};
use twostep_engine::__private::order::BatchHead;
use twostep_engine::__private::quotas::append_or_quota;
use twostep_engine::__private::records::RECORDS_MAX;
use twostep_engine::{AppendError, BatchError, Cursor, Record};

use super::batch_lines::records;
use super::edition::Edition;
use super::failure::Failure;
use super::problem::{IDEMPOTENCY_KEY, Problem, check_plain_body};
use super::shared::Order;
use crate::budget::USED_UP;
use crate::exchange::{Exchange, PassedOn};
use crate::http_server::PATIENCE;

const KEY_BYTES_MAX: usize = 256;
/// What a line may have beside its operation. That is enough for a line of the stream.
const LINE_BYTES: usize = 256;

#[derive(Serialize)]
pub(super) struct Place {
    pub decree: u64,
    pub index: u32,
    pub cursor: String,
    /// Text, because an offset can exceed 2^53.
    pub offset: Option<String>,
    pub reply_base64: Option<String>,
    pub repeat: bool,
}

impl Place {
    pub fn new(cursor: Cursor, offset: Option<u64>, reply: Option<Vec<u8>>) -> Place {
        Place {
            decree: cursor.decree.0,
            index: cursor.index,
            cursor: cursor.to_string(),
            offset: offset.map(|offset| offset.to_string()),
            reply_base64: reply.map(|reply| BASE64_STANDARD.encode(reply)),
            repeat: false,
        }
    }
}

#[derive(Serialize)]
pub(super) struct Places {
    pub count: usize,
    pub first: String,
    pub last: String,
    pub first_offset: Option<String>,
    pub last_offset: Option<String>,
    pub repeat: bool,
}

impl Places {
    pub fn new(first: Cursor, offset: Option<u64>, count: usize, repeat: bool) -> Places {
        let others = u32::try_from(count - 1).expect("they fit a request");
        let mut last = first;
        last.index += others;
        Places {
            count,
            first: first.to_string(),
            last: last.to_string(),
            first_offset: offset.map(|first| first.to_string()),
            last_offset: offset.map(|first| (first + u64::from(others)).to_string()),
            repeat,
        }
    }
}

pub(super) async fn append(State(order): State<Arc<Order>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    append_one(&order, &head.headers, body, head.extensions.get()).await
}

/// The same without a router.
pub(crate) async fn append_one(
    order: &Order,
    headers: &HeaderMap,
    body: Body,
    exchange: Option<&Exchange>,
) -> Response {
    match append_body(order, headers, body, exchange).await {
        Ok(place) => Edition::of(headers).respond(&place),
        Err(failure) => failure.of_keyed_append(headers).into_response(),
    }
}

pub(super) async fn append_batch(
    State(order): State<Arc<Order>>,
    request: Request,
) -> Result<Response, Failure> {
    let (head, body) = request.into_parts();
    let appended = append_lines(&order, &head, body).await;
    appended.map_err(|failure| failure.of_keyed_append(&head.headers))
}

async fn append_body(
    order: &Order,
    headers: &HeaderMap,
    body: Body,
    exchange: Option<&Exchange>,
) -> Result<Place, Failure> {
    let (key, bytes_max) = (key(headers)?, order.sessions.append_bytes_max());
    let operation = read(body, bytes_max).await?;
    let (operation, began) = (
        operation.ok_or_else(|| Problem::from(AppendError::TooLarge(bytes_max)))?,
        Instant::now(),
    );
    let _passed_on = exchange.map(pass).transpose()?;
    let appended = append_or_quota(&order.sessions, &operation, key).await;
    let (appended, offset) =
        appended.map_err(|error| Failure::of_batch(error).explained(&order.sessions))?;
    order
        .metrics
        .count_append(began, usize::from(!appended.is_repeat));
    Ok(Place {
        repeat: appended.is_repeat,
        ..Place::new(appended.cursor, offset, appended.reply)
    })
}

async fn append_lines(order: &Order, head: &Parts, body: Body) -> Result<Response, Failure> {
    let (key, bytes_max) = (key(&head.headers)?, order.sessions.batch_bytes_max());
    let records = read_batch(body, bytes_max).await?;
    let began = Instant::now();
    let _passed_on = pass_on(head)?;
    let appended = order.sessions.append_records(&records, key).await;
    let appended = appended.map_err(|error| Failure::of_batch(error).explained(&order.sessions))?;
    order
        .metrics
        .count_append(began, if appended.is_repeat { 0 } else { records.len() });
    let places = Places::new(
        appended.first,
        appended.offset,
        records.len(),
        appended.is_repeat,
    );
    Ok(Edition::of(&head.headers).respond(&places))
}

/// None if a program serves these routes with a server of its own.
pub(super) fn pass_on(head: &Parts) -> Result<Option<PassedOn<'_>>, Problem> {
    head.extensions.get().map(pass).transpose()
}

fn pass(exchange: &Exchange) -> Result<PassedOn<'_>, Problem> {
    exchange
        .pass_on()
        .ok_or_else(|| Problem::unavailable(USED_UP))
}

/// The caller still has to compare the operations with `bytes_max`.
pub(super) async fn read_batch(body: Body, bytes_max: usize) -> Result<Vec<Record>, Problem> {
    let lines_max =
        (bytes_max / BatchHead::MEMBER_BYTES).clamp(BatchHead::MEMBERS_MAX, RECORDS_MAX);
    let lines = read(body, 2 * bytes_max + LINE_BYTES * lines_max).await?;
    records(&lines.ok_or(BatchError::TooLarge(bytes_max))?)
}

/// None if it is longer.
pub(super) async fn read(body: Body, bytes_max: usize) -> Result<Option<Vec<u8>>, Problem> {
    if body.size_hint().lower() > bytes_max as u64 {
        return Ok(None);
    }
    let incomplete = |how| Problem(StatusCode::REQUEST_TIMEOUT, format!("the body {how}"));
    let whole = async {
        let mut chunks = body.into_data_stream();
        let mut bytes = Vec::new();
        while let Some(chunk) = chunks.next().await {
            let chunk =
                chunk.map_err(|_| incomplete("was cut short, or its chunks are malformed"))?;
            if bytes.len() + chunk.len() > bytes_max {
                return Ok(None);
            }
            bytes.extend_from_slice(&chunk);
            if chunks.is_end_stream() {
                break;
            }
        }
        Ok(Some(bytes))
    };
    timeout(PATIENCE, whole)
        .await
        .map_err(|_| incomplete("came too slowly"))?
}

/// Checks the headers of any request that changes something.
pub(super) fn check_write(headers: &HeaderMap) -> Result<(), Problem> {
    if headers.contains_key(ORIGIN) {
        let why = "web pages may not append, because any page could; send no Origin header";
        return Err(Problem(StatusCode::FORBIDDEN, why.to_owned()));
    }
    check_plain_body(headers)
}

/// Checks the headers. The key may stand in quotes, as a structured field.
fn key(headers: &HeaderMap) -> Result<Option<&[u8]>, Problem> {
    check_write(headers)?;
    let mut keys = headers.get_all(IDEMPOTENCY_KEY).iter().map(|value| {
        let key = value.as_bytes();
        key.strip_prefix(b"\"")
            .and_then(|key| key.strip_suffix(b"\""))
            .unwrap_or(key)
    });
    match (keys.next(), keys.next()) {
        (None, _) => Ok(None),
        (Some(key), None) if (1..=KEY_BYTES_MAX).contains(&key.len()) => Ok(Some(key)),
        _ => Err(Problem::bad(format!(
            "expected one Idempotency-Key of 1 to {KEY_BYTES_MAX} bytes"
        ))),
    }
}
