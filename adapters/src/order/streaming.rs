//! `GET /order`: lines of JSON, or server-sent events. A stream reads the order only as fast as its
//! reader takes it.

use std::convert::Infallible;
use std::io::Write;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Query, State};
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::select;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{timeout, timeout_at};
use twostep_engine::{Client, Cursor, Decree, Follower, OrderedOperation, StreamStart};

use super::problem::Problem;
use super::{Order, STREAMS_MAX};

/// An idle stream of events has a comment this often, so that proxies keep it.
const COMMENT_EVERY: Duration = Duration::from_secs(15);
const EVENTS: &str = "text/event-stream";

enum Start {
    At(StreamStart),
    After(Cursor),
}

pub(super) async fn stream(
    State(order): State<Arc<Order>>,
    Query(parameters): Query<Vec<(String, String)>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let start = start(&parameters, &headers)?;
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    let has_events = accepted.is_some_and(|accepted| accepted.contains(EVENTS));
    let busy = |why: String| Problem(StatusCode::SERVICE_UNAVAILABLE, why);
    let permit = Arc::clone(&order.streams).try_acquire_owned();
    let permit = permit.map_err(|_| {
        busy(format!(
            "this gateway serves {STREAMS_MAX} streams already; start another one"
        ))
    })?;
    let ((report, begun), (sender, mut pieces)) = (oneshot::channel(), mpsc::channel(1));
    let deadline = order.sessions.deadline();
    tokio::spawn(async move {
        let work = async {
            let client = order.sessions.client();
            let follower = match start {
                Start::At(start) => client.follow(start).await,
                Start::After(cursor) => client.follow_after(cursor).await,
            };
            let _ = report.send(follower.as_ref().map(drop).map_err(Clone::clone));
            if let Ok(follower) = follower {
                send(client, follower, has_events, &sender).await;
            }
        };
        select(pin!(work), pin!(sender.closed())).await;
        drop(permit);
    });
    let begun = timeout_at(deadline.into(), begun)
        .await
        .ok()
        .and_then(Result::ok);
    begun.ok_or_else(|| busy("too few nodes answer; see `twostep status`".to_owned()))??;
    let pieces = futures_util::stream::poll_fn(move |context| pieces.poll_recv(context));
    let kind = if has_events {
        EVENTS
    } else {
        "application/x-ndjson"
    };
    Ok((
        [(CONTENT_TYPE, kind), (CACHE_CONTROL, "no-store")],
        Body::from_stream(pieces),
    )
        .into_response())
}

fn start(parameters: &[(String, String)], headers: &HeaderMap) -> Result<Start, Problem> {
    let from = match parameters {
        [] => "newest",
        [(name, from)] if name == "from" => from,
        _ => return Err(Problem::bad("the only parameter is `from`")),
    };
    if let Some(id) = headers.get("last-event-id").filter(|id| !id.is_empty()) {
        let cursor = id.to_str().unwrap_or_default().parse();
        return cursor
            .map(Start::After)
            .map_err(|why| Problem::bad(format!("Last-Event-ID: {why}")));
    }
    match (from, from.parse(), from.parse()) {
        ("oldest", ..) => Ok(Start::At(StreamStart::Oldest)),
        ("newest", ..) => Ok(Start::At(StreamStart::Newest)),
        (_, Ok(decree), _) => Ok(Start::At(StreamStart::At(Decree(decree)))),
        (_, _, Ok(cursor)) => Ok(Start::After(cursor)),
        (_, _, Err(why)) => Err(Problem::bad(format!(
            "from: {why}, or `oldest`, `newest` or a decree"
        ))),
    }
}

/// Runs until the follower fails. The last line then says why.
async fn send(
    client: &Client,
    mut follower: Follower<'_>,
    has_events: bool,
    sender: &mpsc::Sender<Result<Bytes, Infallible>>,
) {
    loop {
        let (mut piece, next) = (Vec::new(), timeout(COMMENT_EVERY, follower.next()).await);
        let has_failed = matches!(next, Ok(Err(_)));
        match next {
            Ok(Ok(operations)) => operations
                .iter()
                .for_each(|one| write(client, one, has_events, &mut piece)),
            Ok(Err(error)) => {
                let json = Problem::from(error).to_json();
                let line = if has_events {
                    format!("event: error\ndata: {json}\n\n")
                } else {
                    format!("{json}\n")
                };
                piece = line.into();
            }
            Err(_) if has_events => piece.extend(b":\n\n"),
            Err(_) => continue,
        }
        if sender.send(Ok(piece.into())).await.is_err() || has_failed {
            return;
        }
    }
}

/// No field has a character that JSON would escape.
fn write(client: &Client, one: &OrderedOperation, has_events: bool, out: &mut Vec<u8>) {
    let (cursor, operation) = (
        client.cursor(one.decree, one.index),
        Base64Display::new(&one.operation, &BASE64_STANDARD),
    );
    let (decree, index, sender, time) = (one.decree.0, one.index, one.client, one.time.0);
    let mut write = || {
        if has_events {
            write!(out, "id: {cursor}\ndata: ")?;
        }
        writeln!(
            out,
            r#"{{"cursor":"{cursor}","decree":{decree},"index":{index},"client":"{sender}","time_ns":{time},"operation_base64":"{operation}"}}"#
        )?;
        out.write_all(if has_events { b"\n" } else { b"" })
    };
    write().expect("memory takes any line");
}
