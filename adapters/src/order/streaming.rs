//! `GET /order`: lines of JSON, or server-sent events. `GET /order/page`: the same as one document.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::{Extension, Query, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::future::{Either, select};
use tokio::sync::oneshot;
use tokio::time::timeout_at;
use twostep_engine::__private::Admission;
use twostep_engine::Cursor;

use super::edition::Edition;
use super::outlet::{Outlet, last_line};
use super::position_events::PositionEvents;
use super::problem::Problem;
use super::shared::{Order, STREAMS_MAX};
use super::stream::Stream;
use super::wish::{EVENTS, Format, Wish, wants_events};
use crate::exchange::Exchange;
use crate::peer::find_slot;

pub(super) async fn stream(
    State(order): State<Arc<Order>>,
    Query(parameters): Query<Vec<(String, String)>>,
    positions: Option<Extension<PositionEvents>>,
    exchange: Option<Extension<Exchange>>,
    admission: Option<Extension<Admission>>,
    headers: HeaderMap,
) -> Response {
    let Extension(positions) = positions.unwrap_or_default();
    let begun = async {
        begin(
            order,
            Wish::of_stream(&parameters, &headers, positions)?,
            last_event_id(&headers),
            exchange.map(|it| it.0),
            admission.map(|it| it.0),
        )
        .await
    };
    begun
        .await
        .unwrap_or_else(|problem| refusal_of_stream(&headers, problem))
}

pub(super) async fn page(
    State(order): State<Arc<Order>>,
    Query(parameters): Query<Vec<(String, String)>>,
    exchange: Option<Extension<Exchange>>,
    admission: Option<Extension<Admission>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let wish = Wish::of_page(&parameters, Edition::of(&headers))?;
    begin(
        order,
        wish,
        None,
        exchange.map(|it| it.0),
        admission.map(|it| it.0),
    )
    .await
}

/// A client of events gives up at any status but 200. So it gets that one while a retry may help.
pub(crate) fn refusal_of_stream(headers: &HeaderMap, problem: Problem) -> Response {
    if wants_events(headers) && problem.is_passing() {
        return respond(
            Format::Events,
            with_id(
                last_event_id(headers),
                last_line(&problem, Format::Events).into(),
            )
            .into(),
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

async fn begin(
    order: Arc<Order>,
    wish: Wish,
    id: Option<Cursor>,
    exchange: Option<Exchange>,
    admission: Option<Admission>,
) -> Result<Response, Problem> {
    let full = || {
        Problem::unavailable(format!(
            "this gateway serves {STREAMS_MAX} streams already; start another one"
        ))
    };
    let slot = find_slot(&order.streams, "stream").ok_or_else(full)?;
    let slot = match &exchange {
        Some(exchange) => Either::Left(exchange.peer.hold(slot)),
        None => Either::Right(slot),
    };
    let (report, begun) = oneshot::channel();
    let (outlet, mut pieces) = Outlet::new(exchange);
    let (deadline, format) = (order.sessions.deadline(), wish.format);
    tokio::spawn(async move {
        order.metrics.streams.inc();
        select(
            pin!(run(&order, &wish, admission, report, &outlet)),
            pin!(outlet.closed()),
        )
        .await;
        order.metrics.streams.dec();
        drop(slot);
    });
    let begun = timeout_at(deadline.into(), begun)
        .await
        .map_err(|_| Problem::cut_off())?;
    if !begun.map_err(|_| Problem::ending())?? {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let mut id = id.filter(|_| format == Format::Events);
    let pieces = futures_util::stream::poll_fn(move |context| {
        pieces
            .poll_recv(context)
            .map(|piece| piece.map(|piece| Ok::<_, Infallible>(with_id(id.take(), piece))))
    });
    Ok(respond(format, Body::from_stream(pieces)))
}

/// `report` learns whether the stream has a body. A client of events that has got to the end must get none, or it
/// would come back for ever.
async fn run(
    order: &Order,
    wish: &Wish,
    admission: Option<Admission>,
    report: oneshot::Sender<Result<bool, Problem>>,
    outlet: &Outlet,
) {
    let mut interruption = pin!(order.interruption(admission));
    let opened = match select(pin!(Stream::open(order, wish, outlet)), &mut interruption).await {
        Either::Left((opened, _)) => opened,
        Either::Right((problem, _)) => Err(problem),
    };
    match opened {
        Ok(stream) => {
            let _ = report.send(Ok(!(wish.is_resumed && stream.has_ended())));
            stream.run(interruption).await;
        }
        Err(problem) => drop(report.send(Err(problem))),
    }
}

fn respond(format: Format, body: Body) -> Response {
    let kind = match format {
        Format::Lines => "application/x-ndjson",
        Format::Events => EVENTS,
        Format::Page => "application/json",
    };
    // Without the last header, nginx would hold the lines back.
    let headers = [(CONTENT_TYPE, kind), (CACHE_CONTROL, "no-store")];
    (headers, [("x-accel-buffering", "no")], body).into_response()
}
