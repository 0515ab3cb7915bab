//! `POST /order`.

use std::sync::Arc;

use axum::Json;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::State;
use axum::http::header::ORIGIN;
use axum::http::{HeaderMap, StatusCode};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Serialize;
use tokio::time::timeout;
use twostep_engine::AppendError;

use super::Order;
use super::problem::Problem;
use crate::http_server::PATIENCE;

const KEY_BYTES_MAX: usize = 256;

#[derive(Serialize)]
pub(super) struct Place {
    decree: u64,
    index: u32,
    cursor: String,
    reply_base64: Option<String>,
    repeat: bool,
}

pub(super) async fn append(
    State(order): State<Arc<Order>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Place>, Problem> {
    if headers.contains_key(ORIGIN) {
        let why = "web pages may not append, because any page could; send no Origin header";
        return Err(Problem(StatusCode::FORBIDDEN, why.to_owned()));
    }
    let (key, bytes_max) = (key(&headers)?, order.sessions.append_bytes_max());
    let announced = body
        .size_hint()
        .exact()
        .map_or(Ok(bytes_max), usize::try_from);
    let announced = announced.ok().filter(|bytes| *bytes <= bytes_max);
    announced.ok_or(AppendError::TooLarge(bytes_max))?;
    let slow = |_| {
        Problem(
            StatusCode::REQUEST_TIMEOUT,
            "not appended: the body came too slowly".to_owned(),
        )
    };
    let operation = timeout(PATIENCE, to_bytes(body, bytes_max))
        .await
        .map_err(slow)?;
    // A sender whose body is cut short reads no answer.
    let operation = operation.map_err(|_| AppendError::TooLarge(bytes_max))?;
    let appended = order.sessions.append(&operation, key).await?;
    Ok(Json(Place {
        decree: appended.cursor.decree.0,
        index: appended.cursor.index,
        cursor: appended.cursor.to_string(),
        reply_base64: appended.reply.map(|reply| BASE64_STANDARD.encode(reply)),
        repeat: appended.is_repeat,
    }))
}

/// The key may stand in quotes, as a structured field.
fn key(headers: &HeaderMap) -> Result<Option<&[u8]>, Problem> {
    let mut keys = headers.get_all("idempotency-key").iter().map(|value| {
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
