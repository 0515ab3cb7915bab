//! The commands of sorted sets that schedulers, semaphores and rate limiters use.

use std::ops::{Bound, RangeBounds};

use super::collection::{self, SORTED_SET};
use super::range;
use crate::redis::numbers::{float, general, integer, parse_float};
use crate::redis::reply::{Reply, SYNTAX_ERROR};
use crate::redis::resp::word;
use crate::redis::view::View;

type Member = (Vec<u8>, f64);

pub fn execute(
    name: &str,
    key: &[u8],
    arguments: &[Vec<u8>],
    view: &mut View,
) -> Result<Reply, Reply> {
    Ok(match (name, arguments) {
        ("zadd" | "zincrby", _) => add(key, arguments, name == "zincrby", view)?,
        ("zrem", members) => collection::remove(SORTED_SET, key, members, view)?,
        ("zcard", []) => Reply::count(sorted(key, view)?.len()),
        ("zscore" | "zrank", [member]) => {
            let mut all = sorted(key, view)?.into_iter().enumerate();
            match all.find(|(_, (one, _))| one == member) {
                Some((_, (_, score))) if name == "zscore" => double(score),
                found => found.map_or(Reply::Null, |(rank, _)| Reply::count(rank)),
            }
        }
        ("zcount", [min, max]) => Reply::count(by_score(key, min, max, view)?.len()),
        ("zremrangebyscore", [min, max]) => {
            let found = by_score(key, min, max, view)?;
            collection::remove(
                SORTED_SET,
                key,
                found.iter().map(|(member, _)| member),
                view,
            )?
        }
        (_, [from, to, options @ ..]) => list(name, key, [from, to], options, view)?,
        _ => return Err(Reply::wrong_arity(name)),
    })
}

fn double(score: f64) -> Reply {
    Reply::Double(general(score, 17))
}

fn score_of(bytes: &[u8]) -> f64 {
    bytes.try_into().map_or(0.0, f64::from_le_bytes)
}

fn sorted(key: &[u8], view: &mut View) -> Result<Vec<Member>, Reply> {
    let pairs = collection::read(SORTED_SET, key, view)?.into_iter();
    let mut all: Vec<_> = pairs
        .map(|(member, score)| (member, score_of(&score)))
        .collect();
    all.sort_by(|one, other| one.1.total_cmp(&other.1).then_with(|| one.0.cmp(&other.0)));
    Ok(all)
}

fn by_score(key: &[u8], min: &[u8], max: &[u8], view: &mut View) -> Result<Vec<Member>, Reply> {
    let bound = |text: &[u8]| {
        let bound = match text {
            [b'(', rest @ ..] => parse_float(rest).map(Bound::Excluded),
            _ => parse_float(text).map(Bound::Included),
        };
        bound.ok_or_else(|| Reply::error("min or max is not a float"))
    };
    let (bounds, mut all) = ((bound(min)?, bound(max)?), sorted(key, view)?);
    all.retain(|(_, score)| bounds.contains(score));
    Ok(all)
}

/// ZRANGE and its older forms.
fn list(
    name: &str,
    key: &[u8],
    [from, to]: [&[u8]; 2],
    mut options: &[Vec<u8>],
    view: &mut View,
) -> Result<Reply, Reply> {
    let (mut is_by_score, mut is_reversed) = (name.ends_with("byscore"), name.starts_with("zrev"));
    let (mut has_scores, mut offset, mut count) = (false, 0, -1);
    while let Some(option) = options.split_off_first() {
        match (&*word(option), options) {
            ("withscores", _) => has_scores = true,
            ("limit", [first, most, rest @ ..]) => {
                (offset, count, options) = (integer(first)?, integer(most)?, rest);
            }
            ("byscore", _) if name == "zrange" && !is_by_score => is_by_score = true,
            ("rev", _) if name == "zrange" && !is_reversed => is_reversed = true,
            _ => return Err(Reply::error(SYNTAX_ERROR)),
        }
    }
    let (mut found, places) = if is_by_score {
        let [min, max] = if is_reversed { [to, from] } else { [from, to] };
        let [offset, count] =
            [offset, count].map(|number| usize::try_from(number).unwrap_or(usize::MAX));
        (
            by_score(key, min, max, view)?,
            offset..offset.saturating_add(count),
        )
    } else if count == -1 {
        let (first, last, all) = (integer(from)?, integer(to)?, sorted(key, view)?);
        let places = range(first, last, all.len());
        (all, places)
    } else {
        return Err(Reply::error(
            "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    };
    if is_reversed {
        found.reverse();
    }
    let found = found.into_iter().skip(places.start).take(places.len());
    Ok(match has_scores {
        true => Reply::Pairs(
            found
                .map(|(member, score)| [Reply::Bulk(member), double(score)])
                .collect(),
        ),
        false => Reply::Array(found.map(|(member, _)| Reply::Bulk(member)).collect()),
    })
}

fn add(
    key: &[u8],
    arguments: &[Vec<u8>],
    increments: bool,
    view: &mut View,
) -> Result<Reply, Reply> {
    const OPTIONS: [&str; 6] = ["nx", "xx", "gt", "lt", "ch", "incr"];
    let given = arguments
        .iter()
        .take_while(|one| OPTIONS.contains(&&*word(one)))
        .count();
    let (options, rest) = arguments.split_at(given);
    let [nx, xx, gt, lt, ch, incr] =
        OPTIONS.map(|known| options.iter().any(|option| word(option) == known));
    let increments = increments || incr;
    let wanted = match rest.as_chunks() {
        ([], _) | (_, [_, ..]) => Err(SYNTAX_ERROR),
        _ if nx && xx => Err("XX and NX options at the same time are not compatible"),
        _ if nx && (gt || lt) || gt && lt => {
            Err("GT, LT, and/or NX options at the same time are not compatible")
        }
        ([_, _, ..], _) if increments => {
            Err("INCR option supports a single increment-element pair")
        }
        (pairs, _) => Ok(pairs),
    };
    let wanted = wanted
        .map_err(Reply::error)?
        .iter()
        .map(|[score, member]| Ok((float(score)?, member)));
    let wanted = wanted.collect::<Result<Vec<_>, Reply>>()?;
    let mut set = collection::read(SORTED_SET, key, view)?;
    let (before, mut changed, mut last) = (set.len(), 0, None);
    for (score, member) in wanted {
        let old = set.get(member).map(|old| score_of(old));
        // Adding zero also removes the sign of a zero.
        let new = score + old.filter(|_| increments).unwrap_or(0.0);
        match old {
            None if xx => continue,
            Some(_) if nx => continue,
            _ if new.is_nan() => return Err(Reply::error("resulting score is not a number (NaN)")),
            Some(old) if gt && new <= old || lt && new >= old => continue,
            _ => last = Some(new),
        }
        changed += usize::from(old != Some(new));
        set.insert(member.clone(), new.to_le_bytes().into());
    }
    if changed > 0 {
        collection::write(SORTED_SET, key, &set, view)?;
    }
    Ok(match increments {
        true => last.map_or(Reply::Null, double),
        false => Reply::count(if ch { changed } else { set.len() - before }),
    })
}
