//! What a request for a stream asks for.

use std::num::NonZeroU64;

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use twostep_engine::{Cursor, Decree, StreamStart};

use super::position_events::PositionEvents;
use super::problem::Problem;

pub(super) const EVENTS: &str = "text/event-stream";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Bound {
    At(StreamStart),
    /// Behind this operation.
    After(Cursor),
}

pub(super) struct Wish {
    pub from: Bound,
    pub until: Option<Bound>,
    pub limit: Option<NonZeroU64>,
    pub has_progress: bool,
    pub has_events: bool,
    pub positions: PositionEvents,
    /// Whether a client of events connects again.
    pub is_resumed: bool,
}

pub(super) fn wants_events(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|accepted| accepted.contains(EVENTS))
}

impl Wish {
    pub fn parse(
        parameters: &[(String, String)],
        headers: &HeaderMap,
        positions: PositionEvents,
    ) -> Result<Wish, Problem> {
        let mut wish = Wish {
            from: Bound::At(StreamStart::Newest),
            until: None,
            limit: None,
            has_progress: false,
            has_events: wants_events(headers),
            positions,
            is_resumed: false,
        };
        let id = headers.get("last-event-id").filter(|id| !id.is_empty());
        for (place, (name, value)) in parameters.iter().enumerate() {
            let bad = |expected: &str| Problem::bad(format!("{name}: expected {expected}"));
            let place_or = |words| {
                bad(&format!(
                    "a cursor such as 5f3a09c1-17.0, or {words} or a decree"
                ))
            };
            match &name[..] {
                _ if parameters[..place].iter().any(|(other, _)| other == name) => {
                    return Err(bad("it only once"));
                }
                "from" if id.is_some() => {}
                "from" => wish.from = bound(value).ok_or_else(|| place_or("`oldest`, `newest`"))?,
                "until" => {
                    let until =
                        bound(value).filter(|until| *until != Bound::At(StreamStart::Oldest));
                    wish.until = Some(until.ok_or_else(|| place_or("`newest`"))?);
                }
                "limit" => {
                    wish.limit = Some(
                        value
                            .parse()
                            .map_err(|_| bad("a number of operations from 1 on"))?,
                    );
                }
                "progress" if matches!(&value[..], "0" | "1") => wish.has_progress = value == "1",
                "progress" => return Err(bad("0 or 1")),
                _ => {
                    return Err(Problem::bad(
                        "the only parameters are `from`, `until`, `limit` and `progress`",
                    ));
                }
            }
        }
        if let Some(id) = id {
            let cursor = id.to_str().unwrap_or_default().parse();
            let cursor = cursor.map_err(|why| Problem::bad(format!("Last-Event-ID: {why}")))?;
            (wish.from, wish.is_resumed) = (Bound::After(cursor), wish.has_events);
        }
        Ok(wish)
    }
}

fn bound(text: &str) -> Option<Bound> {
    match (text, text.parse()) {
        ("oldest", _) => Some(Bound::At(StreamStart::Oldest)),
        ("newest", _) => Some(Bound::At(StreamStart::Newest)),
        (_, Ok(decree)) => Some(Bound::At(StreamStart::At(Decree(decree)))),
        _ => text.parse().ok().map(Bound::After),
    }
}
