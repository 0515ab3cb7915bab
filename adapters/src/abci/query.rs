//! CometBFT's language of queries, which select transactions and blocks by their events.
//!
//! ```text
//! query      condition { AND condition }
//! condition  name EXISTS | name CONTAINS 'text' | name = 'text' | name (= < <= > >=) operand
//! operand    12 | 1.5 | DATE 2026-01-31 | TIME 2026-01-31T12:00:00Z
//! ```

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};
use tendermint_proto::google::protobuf::Timestamp;
use tendermint_proto::v0_38::abci::Event;

/// As in CometBFT.
pub const QUERY_BYTES_MAX: usize = 512;
const OPERATORS: [(&str, RangeInclusive<Ordering>); 5] = [
    ("<=", Ordering::Less..=Ordering::Equal),
    (">=", Ordering::Equal..=Ordering::Greater),
    ("<", Ordering::Less..=Ordering::Less),
    (">", Ordering::Greater..=Ordering::Greater),
    ("=", Ordering::Equal..=Ordering::Equal),
];

/// The values of each `type.key`.
pub type Attributes = BTreeMap<String, Vec<String>>;

pub fn attributes(
    own: impl IntoIterator<Item = (&'static str, String)>,
    events: &[Event],
) -> Attributes {
    let named = events.iter().flat_map(|event| {
        let all = event.attributes.iter();
        all.map(|one| (format!("{}.{}", event.r#type, one.key), one.value.clone()))
    });
    let mut all = Attributes::new();
    for (name, value) in own
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .chain(named)
    {
        all.entry(name).or_default().push(value);
    }
    all
}

#[derive(Debug)]
pub struct Filter(pub Vec<Condition>);

#[derive(Debug)]
pub struct Condition {
    pub name: String,
    test: Test,
}

#[derive(Debug)]
enum Test {
    Exists,
    Contains(String),
    Equals(String),
    Number(RangeInclusive<Ordering>, String),
    Time(RangeInclusive<Ordering>, (i64, i32)),
}

impl Filter {
    pub fn parse(query: &str) -> Result<Filter, String> {
        if query.len() > QUERY_BYTES_MAX {
            return Err(format!("query: expected at most {QUERY_BYTES_MAX} bytes"));
        }
        let (rest, mut conditions) = (&mut &*query, Vec::new());
        let wrong = |expected: &str, rest: &str| {
            format!(
                "query: expected {expected} at byte {}",
                query.len() - rest.len()
            )
        };
        loop {
            conditions.push(condition(rest).map_err(|expected| wrong(expected, rest))?);
            if rest.trim().is_empty() {
                return Ok(Filter(conditions));
            }
            if !takes(rest, "AND") {
                return Err(wrong("AND", rest));
            }
        }
    }

    pub fn selects(&self, attributes: &Attributes) -> bool {
        self.0.iter().all(|condition| {
            let values = attributes.get(&condition.name);
            values.is_some_and(|values| values.iter().any(|value| condition.holds(value)))
        })
    }
}

impl Condition {
    /// The only value for which it holds, if it has one.
    pub fn text(&self) -> Option<&str> {
        match &self.test {
            Test::Equals(text) => Some(text),
            _ => None,
        }
    }

    pub fn holds(&self, value: &str) -> bool {
        match &self.test {
            Test::Exists => true,
            Test::Contains(text) => value.contains(text),
            // Hashes are hexadecimal.
            Test::Equals(text) => {
                value == text || self.name.ends_with(".hash") && value.eq_ignore_ascii_case(text)
            }
            Test::Number(orders, own) => {
                number(value).is_some_and(|found| orders.contains(&Some(found).cmp(&number(own))))
            }
            Test::Time(orders, own) => {
                time(value).is_some_and(|found| orders.contains(&found.cmp(own)))
            }
        }
    }
}

fn takes(rest: &mut &str, token: &str) -> bool {
    *rest = rest.trim_start();
    rest.strip_prefix(token)
        .map(|after| *rest = after)
        .is_some()
}

fn word<'a>(rest: &mut &'a str) -> &'a str {
    let text = rest.trim_start();
    let end = text.find(|one: char| one.is_whitespace() || "()\"'=<>\\".contains(one));
    let word;
    (word, *rest) = text.split_at(end.unwrap_or(text.len()));
    word
}

fn quoted(rest: &mut &str) -> Option<String> {
    let (text, after) = rest.trim_start().strip_prefix('\'')?.split_once('\'')?;
    *rest = after;
    Some(text.to_owned())
}

fn condition(rest: &mut &str) -> Result<Condition, &'static str> {
    let name = Some(word(rest)).filter(|name| !name.is_empty());
    let name = name.ok_or("a name such as tx.height")?.to_owned();
    let test = if takes(rest, "EXISTS") {
        Test::Exists
    } else if takes(rest, "CONTAINS") {
        Test::Contains(quoted(rest).ok_or("'text' in single quotes")?)
    } else {
        let operator = OPERATORS.into_iter().find(|(token, _)| takes(rest, token));
        let (token, orders) = operator.ok_or("=, <, <=, >, >=, CONTAINS or EXISTS")?;
        if token == "="
            && let Some(text) = quoted(rest)
        {
            Test::Equals(text)
        } else if takes(rest, "DATE") || takes(rest, "TIME") {
            Test::Time(
                orders,
                time(word(rest)).ok_or("a date or a time of RFC 3339")?,
            )
        } else {
            let digits = word(rest);
            let is_number = number(digits).is_some()
                && digits.parse::<f64>().is_ok()
                && !digits.contains(['e', 'E']);
            is_number
                .then(|| Test::Number(orders, digits.to_owned()))
                .ok_or("a number, or = and 'text' in single quotes")?
        }
    };
    Ok(Condition { name, test })
}

/// The number that a text such as `12.5stake` begins with, in a form that compares exactly.
fn number(text: &str) -> Option<(usize, &str, &str)> {
    fn digits(text: &str) -> (&str, &str) {
        text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
    }
    let (whole, rest) = Some(digits(text)).filter(|(whole, _)| !whole.is_empty())?;
    let fraction = rest.strip_prefix('.').map_or("", |rest| digits(rest).0);
    let whole = whole.trim_start_matches('0');
    Some((whole.len(), whole, fraction.trim_end_matches('0')))
}

fn time(text: &str) -> Option<(i64, i32)> {
    let parse = |text: &str| Timestamp::deserialize(StrDeserializer::<Error>::new(text)).ok();
    let time = parse(text).or_else(|| parse(&format!("{text}T00:00:00Z")))?;
    Some((time.seconds, time.nanos))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_query_is_refused_or_needs_its_attributes(
            query in "((a\\.b|é|')? ?(=|<=?|>=?|CONTAINS|EXISTS)? ?('.{0,3}'?|-?[0-9.]{1,45}|(DATE|TIME) [0-9]{4}-[0-3é]{2}-[0-3]{2}(T[0-2:.Z+é]{0,14})?)?( AND )?){1,3}",
            value in "[0-9.:TZé-]{0,30}",
        ) {
            if let Ok(filter) = Filter::parse(&query) {
                prop_assert!(!filter.selects(&Attributes::new()));
                let all = attributes([("a.b", value)], &[]);
                prop_assert_eq!(filter.selects(&all), Filter::parse(&format!("{query} AND {query}")).unwrap().selects(&all));
            }
        }
    }

    #[test]
    fn each_operator_selects() {
        let own = [
            ("a.text", "x AND y"),
            ("a.coins", "100000000000000000001stake"),
            ("a.at", "2026-01-31T12:00:00Z"),
            ("tx.hash", "AB"),
        ];
        let all = attributes(own.map(|(name, value)| (name, value.to_owned())), &[]);
        for (query, selects) in [
            ("a.text='x AND y' AND a.text CONTAINS 'AND'", true),
            ("a.text = 'x'", false),
            ("a.text > 0", false),
            (
                "a.coins>100000000000000000000.5 AND a.coins<=100000000000000000001",
                true,
            ),
            ("a.coins < 99", false),
            (
                "a.at >= DATE 2026-01-31 AND a.at = TIME 2026-01-31T13:00:00+01:00",
                true,
            ),
            ("a.at EXISTS AND b.at EXISTS", false),
            ("tx.hash='ab'", true),
        ] {
            assert_eq!(
                Filter::parse(query).unwrap().selects(&all),
                selects,
                "{query}"
            );
        }
    }

    #[test]
    fn an_invalid_query_is_refused() {
        for query in [
            "",
            "a",
            "a =",
            "a = 'b",
            "a < 'b'",
            "a = 1x",
            "a = 1 OR b = 2",
            "a = 1 AND",
            "a > DATE 5",
        ] {
            assert!(Filter::parse(query).is_err(), "{query}");
        }
        let whole = "é.a CONTAINS 'ü' AND b >= TIME 2026-01-31T12:00:00Z";
        let cuts = whole
            .char_indices()
            .filter(|(end, _)| Filter::parse(&whole[..*end]).is_ok());
        assert_eq!(cuts.count(), 3, "after the quote, the space and the date");
    }
}
