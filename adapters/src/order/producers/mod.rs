//! The routes below `/order/producers`. `docs/producers.md` has the fields and the statuses.

pub(super) mod target;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::Method;
use axum::http::request::Parts;
use axum::response::Response;
use axum::routing::{any, get, post};
use axum::{Json, Router};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::Instant;
use twostep_engine::__private::order::BatchHead;
use twostep_engine::__private::producers::{Form, NamedAppend, Names, Produced, ProducerState};
use twostep_engine::__private::records::Content;
use twostep_engine::{BatchError, Decree, Freshness, ProducerError};

use self::target::{Name, append_head, check_no_parameters};
use super::appending::{Place, Places, check_write, pass_on, read, read_batch};
use super::edition::Edition;
use super::failure::Failure;
use super::listing::Listing;
use super::problem::{IDEMPOTENCY_KEY, Problem};
use super::shared::Order;

/// Enough for `{}` and white space, which some libraries send in place of an empty body.
const EMPTY_BODY_BYTES_MAX: usize = 16;

/// The answer of `/order` or `/order/batch`, and the next sequence of the name.
#[derive(Serialize)]
struct WithNext<T> {
    #[serde(flatten)]
    answer: T,
    next: u64,
}

pub(super) fn routes() -> Router<Arc<Order>> {
    let only = |methods: &'static str| move || async move { Problem::method(methods) };
    let of_name = get(show).post(open).delete(delete);
    let unnamed = any(async || Failure::from(ProducerError::BadName));
    Router::new()
        .route(
            "/order/producers",
            get(list).fallback(only("/order/producers takes GET")),
        )
        .route("/order/producers/", unnamed)
        .route(
            "/order/producers/{name}",
            of_name.fallback(only("a name takes GET, POST and DELETE")),
        )
        .route(
            "/order/producers/{name}/append",
            post(append).fallback(only("an append takes POST")),
        )
        .route(
            "/order/producers/{name}/batch",
            post(append_batch).fallback(only("a batch takes POST")),
        )
}

/// The label of one of these routes in metrics. Labels must be few, so none contains a name.
pub(crate) fn route_label(path: &str, method: &Method) -> Option<&'static str> {
    let rest = path.strip_prefix("/order/producers")?;
    if rest.is_empty() {
        return Some("producer_read");
    }
    match (rest.strip_prefix('/')?.split_once('/'), method) {
        (Some((_, "append")), _) => Some("producer_append"),
        (Some((_, "batch")), _) => Some("producer_batch"),
        (Some(_), _) => None,
        (None, &Method::POST) => Some("producer_open"),
        (None, &Method::DELETE) => Some("producer_delete"),
        (None, _) => Some("producer_read"),
    }
}

async fn list(State(order): State<Arc<Order>>, request: Parts) -> Result<Listing, Failure> {
    check_no_parameters(&request.uri)?;
    let _turn = order.turn_for_large_read().await?;
    let mut listing = Listing::new("producers", &request);
    let mut after = String::new();
    loop {
        let mut page = Names::of(&order.sessions).page_after(&after).await?;
        listing.extend(page.iter().map(|state| describe(&order, state)))?;
        match page.pop() {
            Some(last) => after = last.name,
            None => return Ok(listing),
        }
    }
}

async fn show(
    State(order): State<Arc<Order>>,
    Name(name): Name,
    request: Parts,
) -> Result<Json<Value>, Failure> {
    check_no_parameters(&request.uri)?;
    let state = Names::of(&order.sessions)
        .show(&name, Freshness::Fresh)
        .await?;
    Ok(Json(describe(&order, &state.ok_or_else(Failure::absent)?)))
}

async fn open(
    State(order): State<Arc<Order>>,
    Name(name): Name,
    request: Parts,
    body: Body,
) -> Result<Json<Value>, Failure> {
    check_change(&request, body).await?;
    let _passed_on = pass_on(&request)?;
    let opened = Names::of(&order.sessions).open(&name).await?;
    let mut answer = json!({"generation": opened.generation.to_string(), "next": opened.next});
    if !opened.opening.mark.is_empty() {
        answer["mark_base64"] = BASE64_STANDARD.encode(opened.opening.mark).into();
    }
    Ok(Json(Edition::of(&request.headers).trim(answer)))
}

/// The answer has the state from a read just before. Only the deletion tells whether the name existed.
async fn delete(
    State(order): State<Arc<Order>>,
    Name(name): Name,
    request: Parts,
    body: Body,
) -> Result<Json<Value>, Failure> {
    check_change(&request, body).await?;
    let names = Names::of(&order.sessions);
    let state = names.show(&name, Freshness::Fresh).await?;
    let _passed_on = pass_on(&request)?;
    if !names.delete(&name).await? {
        return Err(Failure::absent());
    }
    Ok(Json(match state {
        Some(state) => describe(&order, &state),
        None => json!({"name": name, "generation": null, "next": 0, "cursor": null}),
    }))
}

async fn append(
    State(order): State<Arc<Order>>,
    Name(name): Name,
    request: Parts,
    body: Body,
) -> Result<Response, Failure> {
    let appended = async {
        check_headers(&request)?;
        let (head, mark) = append_head(&name, &request.uri, Form::Single)?;
        let bytes_max =
            bytes_max(&order, &name).saturating_sub(BatchHead::MEMBER_BYTES + mark.len());
        let operation = read(body, bytes_max).await?;
        let operation = [operation.ok_or(ProducerError::TooLarge(bytes_max))?];
        let mut content = Content::of_operations(&operation);
        content.mark = &mark;
        let produced = produce(&order, &request, head, &content).await?;
        let answer = Place {
            repeat: produced.is_repeat,
            ..Place::new(produced.first, produced.offset, produced.reply)
        };
        Ok(Edition::of(&request.headers).respond(&WithNext {
            answer,
            next: produced.next,
        }))
    };
    appended.await.map_err(Failure::of_append)
}

async fn append_batch(
    State(order): State<Arc<Order>>,
    Name(name): Name,
    request: Parts,
    body: Body,
) -> Result<Response, Failure> {
    let appended = async {
        check_headers(&request)?;
        let (head, mark) = append_head(&name, &request.uri, Form::Batch)?;
        let bytes_max = bytes_max(&order, &name);
        let records = read_batch(body, bytes_max).await?;
        let mut content = Content::of_records(&records);
        content.mark = &mark;
        check_size(&content, bytes_max).map_err(Problem::from)?;
        let produced = produce(&order, &request, head, &content).await?;
        let answer = Places::new(
            produced.first,
            produced.offset,
            records.len(),
            produced.is_repeat,
        );
        Ok(Edition::of(&request.headers).respond(&WithNext {
            answer,
            next: produced.next,
        }))
    };
    appended.await.map_err(Failure::of_append)
}

async fn produce(
    order: &Order,
    request: &Parts,
    head: NamedAppend<'_>,
    content: &Content<'_>,
) -> Result<Produced, Failure> {
    let began = Instant::now();
    let _passed_on = pass_on(request)?;
    let ended = order.sequencer.append(head, content).await;
    let produced = ended.ok_or_else(Problem::ending)?;
    let produced = produced.map_err(|error| Failure::from(error).explained(&order.sessions))?;
    order.metrics.count_append(
        began,
        if produced.is_repeat {
            0
        } else {
            content.count()
        },
    );
    Ok(produced)
}

fn describe(order: &Order, state: &ProducerState) -> Value {
    let client = order.sessions.client();
    let cursor = state
        .last
        .map(|last| client.cursor(Decree(last.decree), last.index).to_string());
    json!({"name": state.name, "generation": state.generation.to_string(), "next": state.next, "cursor": cursor})
}

fn bytes_max(order: &Order, name: &str) -> usize {
    NamedAppend::bytes_max(name, order.sessions.client().request_bytes_max())
}

fn check_size(content: &Content<'_>, bytes_max: usize) -> Result<(), BatchError> {
    match content.count() {
        0 => Err(BatchError::Empty),
        _ if content.fits(bytes_max) => Ok(()),
        _ => Err(BatchError::TooLarge(bytes_max)),
    }
}

/// The cluster would not remember a key, so the gateway must not seem to accept one.
fn check_headers(request: &Parts) -> Result<(), Problem> {
    check_write(&request.headers)?;
    if request.headers.contains_key(IDEMPOTENCY_KEY) {
        return Err(Problem::bad(
            "a named producer takes no Idempotency-Key, because its sequence identifies a repeat",
        ));
    }
    Ok(())
}

/// An append that lacks the end of its path must not get 200, or fence its own producer.
async fn check_change(request: &Parts, body: Body) -> Result<(), Problem> {
    check_headers(request)?;
    check_no_parameters(&request.uri)?;
    match read(body, EMPTY_BODY_BYTES_MAX).await? {
        Some(body) if matches!(body.trim_ascii(), b"" | b"{}") => Ok(()),
        _ => Err(Problem::bad(
            "this request takes no body; append with POST /order/producers/NAME/append",
        )),
    }
}
