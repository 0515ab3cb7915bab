//! `GET /order`: lines of JSON, or server-sent events.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{Extension, Query, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::future::{Either, select};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout_at;
use twostep_engine::Cursor;

use super::position_events::PositionEvents;
use super::problem::Problem;
use super::shared::{Order, STREAMS_MAX};
use super::stream::{Stream, last_line};
use super::wish::{EVENTS, Wish, wants_events};

pub(super) async fn stream(
    State(order): State<Arc<Order>>,
    Query(parameters): Query<Vec<(String, String)>>,
    positions: Option<Extension<PositionEvents>>,
    headers: HeaderMap,
) -> Response {
    let Extension(positions) = positions.unwrap_or_default();
    let begun = async {
        begin(
            order,
            Wish::parse(&parameters, &headers, positions)?,
            last_event_id(&headers),
        )
        .await
    };
    begun
        .await
        .unwrap_or_else(|problem| refusal_of_stream(&headers, problem))
}

/// A client of events gives up at any status but 200. So it gets that one while a retry may help.
pub(crate) fn refusal_of_stream(headers: &HeaderMap, problem: Problem) -> Response {
    if wants_events(headers) && problem.is_passing() {
        return respond(
            true,
            with_id(last_event_id(headers), last_line(&problem, true)).into(),
        );
    }
    problem.into_response()
}

fn last_event_id(headers: &HeaderMap) -> Option<Cursor> {
    headers.get("last-event-id")?.to_str().ok()?.parse().ok()
}

/// By the letter of the standard, a client forgets its id at a first event that has none.
fn with_id(id: Option<Cursor>, first: Bytes) -> Bytes {
    match id.filter(|_| !first.starts_with(b"id:")) {
        Some(id) => [format!("id: {id}\n").as_bytes(), &first].concat().into(),
        None => first,
    }
}

async fn begin(order: Arc<Order>, wish: Wish, id: Option<Cursor>) -> Result<Response, Problem> {
    let full = |_| {
        Problem::unavailable(format!(
            "this gateway serves {STREAMS_MAX} streams already; start another one"
        ))
    };
    let permit = Arc::clone(&order.streams)
        .try_acquire_owned()
        .map_err(full)?;
    let ((report, begun), (sender, mut pieces)) = (oneshot::channel(), mpsc::channel(1));
    let (deadline, has_events) = (order.sessions.deadline(), wish.has_events);
    tokio::spawn(async move {
        order.metrics.streams.inc();
        let work = async {
            let mut is_ending = order.is_ending.subscribe();
            let ends = async { drop(is_ending.wait_for(|ends| *ends).await) };
            // The stream is dropped here. It may be first in line for room in the channel.
            let ended = match select(pin!(run(&order, &wish, report, &sender)), pin!(ends)).await {
                Either::Left((ended, _)) => ended,
                Either::Right(_) => Err(Problem::ending()),
            };
            if let Err(problem) = ended {
                let _ = sender.send(last_line(&problem, has_events)).await;
            }
        };
        select(pin!(work), pin!(sender.closed())).await;
        order.metrics.streams.dec();
        drop(permit);
    });
    let begun = timeout_at(deadline.into(), begun)
        .await
        .map_err(|_| Problem::cut_off())?;
    if !begun.map_err(|_| Problem::ending())?? {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let mut id = id.filter(|_| has_events);
    let pieces = futures_util::stream::poll_fn(move |context| {
        pieces
            .poll_recv(context)
            .map(|piece| piece.map(|piece| Ok::<_, Infallible>(with_id(id.take(), piece))))
    });
    Ok(respond(has_events, Body::from_stream(pieces)))
}

/// `report` learns whether the stream has a body. A client of events that has got to the end must get none, or it
/// would come back for ever.
async fn run(
    order: &Order,
    wish: &Wish,
    report: oneshot::Sender<Result<bool, Problem>>,
    sender: &mpsc::Sender<Bytes>,
) -> Result<(), Problem> {
    match Stream::open(order, wish, sender).await {
        Ok(stream) => {
            let _ = report.send(Ok(!(wish.is_resumed && stream.has_ended())));
            stream.run().await
        }
        Err(problem) => {
            let _ = report.send(Err(problem.into()));
            Ok(())
        }
    }
}

fn respond(has_events: bool, body: Body) -> Response {
    let kind = if has_events {
        EVENTS
    } else {
        "application/x-ndjson"
    };
    // Without the last header, nginx would hold the lines back.
    let headers = [(CONTENT_TYPE, kind), (CACHE_CONTROL, "no-store")];
    (headers, [("x-accel-buffering", "no")], body).into_response()
}
