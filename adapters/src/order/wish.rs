//! What a request for a stream asks for.

use std::num::NonZeroU64;

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use chrono::DateTime;
use twostep_engine::__private::streams::{is_at_end, parse_offset};
use twostep_engine::{Cursor, Decree, StreamStart, Timestamp};

use super::edition::Edition;
use super::position_events::PositionEvents;
use super::problem::Problem;
use super::slice::Fields;

pub(super) const EVENTS: &str = "text/event-stream";
const PAGE_LIMIT: Option<NonZeroU64> = NonZeroU64::new(1000);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Lines,
    Events,
    /// One document of JSON.
    Page,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Bound {
    At(StreamStart),
    /// Behind this operation.
    After(Cursor),
    /// At the first decree with this agreed time, or a later one.
    Time(Timestamp),
    /// At the operation with this offset.
    Offset(u64),
}

pub(super) struct Wish {
    pub from: Bound,
    pub until: Option<Bound>,
    pub limit: Option<NonZeroU64>,
    pub has_progress: bool,
    pub fields: Fields,
    pub format: Format,
    pub positions: PositionEvents,
    /// Whether a client of events connects again.
    pub is_resumed: bool,
}

pub(super) fn wants_events(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|accepted| accepted.contains(EVENTS))
}

impl Wish {
    pub fn of_stream(
        parameters: &[(String, String)],
        headers: &HeaderMap,
        positions: PositionEvents,
    ) -> Result<Wish, Problem> {
        let has_events = wants_events(headers);
        let mut wish = Wish {
            from: Bound::At(StreamStart::Newest),
            until: None,
            limit: None,
            has_progress: false,
            fields: Fields::Plain,
            format: if has_events {
                Format::Events
            } else {
                Format::Lines
            },
            positions,
            is_resumed: false,
        };
        let id = headers.get("last-event-id").filter(|id| !id.is_empty());
        wish.set_all(parameters, id.map(|_| "from"))?;
        if let Some(id) = id {
            let cursor = id.to_str().unwrap_or_default().parse();
            let cursor = cursor.map_err(|why| Problem::bad(format!("Last-Event-ID: {why}")))?;
            (wish.from, wish.is_resumed) = (Bound::After(cursor), has_events);
        }
        Ok(wish)
    }

    pub fn of_page(parameters: &[(String, String)], edition: Edition) -> Result<Wish, Problem> {
        let mut wish = Wish {
            from: Bound::At(StreamStart::Oldest),
            until: Some(Bound::At(StreamStart::Newest)),
            limit: PAGE_LIMIT,
            has_progress: true,
            fields: Fields::Plain,
            format: Format::Page,
            positions: PositionEvents::Off,
            is_resumed: false,
        };
        wish.set_all(parameters, None)?;
        if (edition, wish.fields) == (Edition::Strict, Fields::Details) {
            wish.fields = Fields::Origins;
        }
        Ok(wish)
    }

    /// The last decree that an endless stream from a cursor does not need.
    pub fn resumes_after(&self) -> Option<Decree> {
        match self.from {
            _ if self.until.is_some() || self.limit.is_some() => None,
            Bound::After(cursor) if is_at_end(cursor) => Some(cursor.decree),
            Bound::After(cursor) => cursor.decree.0.checked_sub(1).map(Decree),
            _ => None,
        }
    }

    pub fn has_events(&self) -> bool {
        self.format == Format::Events
    }

    fn set_all(
        &mut self,
        parameters: &[(String, String)],
        ignored: Option<&str>,
    ) -> Result<(), Problem> {
        for (place, (name, value)) in parameters.iter().enumerate() {
            if parameters[..place].iter().any(|(other, _)| other == name) {
                return Err(Problem::bad(format!("{name}: expected it only once")));
            }
            if ignored != Some(name) {
                self.set(name, value)?;
            }
        }
        Ok(())
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), Problem> {
        let bad = |expected: &str| Problem::bad(format!("{name}: expected {expected}"));
        let cursor_or = |words| bad(&format!("a cursor such as 5f3a09c1-17.0, or {words}"));
        let is_on = || match value {
            "0" | "1" => Ok(value == "1"),
            _ => Err(bad("0 or 1")),
        };
        match name {
            "from" => {
                let others = "`oldest`, `newest` or a decree, or `offset:N`, or a time such as 2026-12-24T18:00:00Z";
                let from = bound(value).or_else(|| time(value).map(Bound::Time));
                let from = from.or_else(|| parse_offset(value).map(Bound::Offset));
                self.from = from.ok_or_else(|| cursor_or(others))?;
            }
            "until" => {
                let until = bound(value).filter(|until| *until != Bound::At(StreamStart::Oldest));
                self.until = Some(until.ok_or_else(|| cursor_or("`newest` or a decree"))?);
            }
            "limit" => {
                let limit = value.parse();
                self.limit = Some(limit.map_err(|_| bad("a number of operations from 1 on"))?);
            }
            "details" if is_on()? => self.fields = Fields::Details,
            "details" => {}
            "progress" if self.format != Format::Page => self.has_progress = is_on()?,
            _ => {
                return Err(Problem::bad(
                    "the only parameters are `from`, `until`, `limit`, `details`, and in a stream `progress`",
                ));
            }
        }
        Ok(())
    }
}

/// Reads RFC 3339. In a URL, the `+` of an offset becomes a space unless it is escaped.
fn time(text: &str) -> Option<Timestamp> {
    let text = match text.rsplit_once(' ') {
        Some((local, offset)) if offset.len() == "00:00".len() => &format!("{local}+{offset}"),
        _ => text,
    };
    let time = DateTime::parse_from_rfc3339(text).ok()?;
    let ns =
        i128::from(time.timestamp()) * 1_000_000_000 + i128::from(time.timestamp_subsec_nanos());
    Some(Timestamp(u64::try_from(ns.max(0)).unwrap_or(u64::MAX)))
}

fn bound(text: &str) -> Option<Bound> {
    match (text, text.parse()) {
        ("oldest", _) => Some(Bound::At(StreamStart::Oldest)),
        ("newest", _) => Some(Bound::At(StreamStart::Newest)),
        (_, Ok(decree)) => Some(Bound::At(StreamStart::At(Decree(decree)))),
        _ => text.parse().ok().map(Bound::After),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_the_same_in_each_spelling() {
        for text in [
            "1970-01-02T00:00:00.5Z",
            "1970-01-02t00:00:00.500000000z",
            "1970-01-02T05:30:00.5+05:30",
            "1970-01-02T05:30:00.5 05:30",
            "1970-01-02 05:30:00.5 05:30",
            "1970-01-01 23:00:00.50-01:00",
        ] {
            assert_eq!(time(text), Some(Timestamp(86_400_500_000_000)), "{text}");
        }
        assert_eq!(time("0001-01-01T00:00:00Z"), Some(Timestamp(0)));
        assert_eq!(time("9999-01-01T00:00:00Z"), Some(Timestamp(u64::MAX)));
        for bad in ["2026-12-24", "2026-12-24T18:00:00", "2026-02-30T00:00:00Z"] {
            assert_eq!(time(bad), None, "{bad}");
        }
    }
}
