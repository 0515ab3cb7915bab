//! The commands of sorted sets that schedulers, semaphores and rate limiters use.

use super::{range, remove};
use crate::redis::collection::{Changes, SORTED_SET, score_of};
use crate::redis::numbers::{float, general, integer, parse_float};
use crate::redis::reply::{Reply, SYNTAX_ERROR};
use crate::redis::resp::word;
use crate::redis::view::View;

/// Each with its encoded score.
type Members<'a> = Box<dyn DoubleEndedIterator<Item = (&'a [u8], &'a [u8])> + 'a>;

pub fn execute(
    name: &str,
    key: &[u8],
    arguments: &[Vec<u8>],
    view: &mut View,
) -> Result<Reply, Reply> {
    Ok(match (name, arguments) {
        ("zadd" | "zincrby", _) => add(key, arguments, name == "zincrby", view)?,
        ("zrem", members) => remove(SORTED_SET, key, members, view)?,
        ("zcard", []) => Reply::count(view.collection(SORTED_SET, key)?.len()),
        ("zscore", [member]) => {
            let score = view.collection(SORTED_SET, key)?.get(member);
            score.map_or(Reply::Null, |score| double(score_of(score)))
        }
        ("zrank", [member]) => {
            let rank = view.collection(SORTED_SET, key)?.rank(member);
            rank.map_or(Reply::Null, Reply::count)
        }
        ("zcount", [min, max]) => Reply::count(by_score(key, min, max, view)?.count()),
        ("zremrangebyscore", [min, max]) => {
            let found = by_score(key, min, max, view)?.map(|(member, _)| member.to_vec());
            remove(SORTED_SET, key, &Vec::from_iter(found), view)?
        }
        (_, [from, to, options @ ..]) => list(name, key, [from, to], options, view)?,
        _ => return Err(Reply::wrong_arity(name)),
    })
}

fn double(score: f64) -> Reply {
    Reply::Double(general(score, 17))
}

fn by_score<'a>(
    key: &[u8],
    min: &[u8],
    max: &[u8],
    view: &'a mut View,
) -> Result<Members<'a>, Reply> {
    let bound = |text: &[u8]| {
        let score = text.strip_prefix(b"(").unwrap_or(text);
        let score = parse_float(score).ok_or_else(|| Reply::error("min or max is not a float"))?;
        Ok::<_, Reply>((score, text.starts_with(b"(").then_some(score)))
    };
    let ((min, not_min), (max, not_max)) = (bound(min)?, bound(max)?);
    let found = view.collection(SORTED_SET, key)?.by_score(min, max);
    Ok(Box::new(found.filter(move |(_, score)| {
        ![not_min, not_max].contains(&Some(score_of(score)))
    })))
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
        let (first, last) = (integer(from)?, integer(to)?);
        let set = view.collection(SORTED_SET, key)?;
        let all: Members<'_> = Box::new(set.pairs());
        (all, range(first, last, set.len()))
    } else {
        return Err(Reply::error(
            "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    };
    if is_reversed {
        found = Box::new(found.rev());
    }
    let found = found.skip(places.start).take(places.len());
    Ok(match has_scores {
        true => Reply::Pairs(
            found
                .map(|(member, score)| [Reply::bulk(member), double(score_of(score))])
                .collect(),
        ),
        false => Reply::Array(found.map(|(member, _)| Reply::bulk(member)).collect()),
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
    let set = view.collection(SORTED_SET, key)?;
    let (mut changes, mut added, mut changed, mut last) = (Changes::new(), 0, 0, None);
    for (score, member) in wanted {
        let pending = changes.get(&member[..]).and_then(Option::as_deref);
        let old = pending.or(set.get(member)).map(score_of);
        // Adding zero also removes the sign of a zero.
        let new = score + old.filter(|_| increments).unwrap_or(0.0);
        match old {
            None if xx => continue,
            Some(_) if nx => continue,
            _ if new.is_nan() => return Err(Reply::error("resulting score is not a number (NaN)")),
            Some(old) if gt && new <= old || lt && new >= old => continue,
            _ => last = Some(new),
        }
        if old != Some(new) {
            (added, changed) = (added + usize::from(old.is_none()), changed + 1);
            changes.insert(member, Some(new.to_le_bytes().into()));
        }
    }
    view.change(SORTED_SET, key, changes)?;
    Ok(match increments {
        true => last.map_or(Reply::Null, double),
        false => Reply::count(if ch { changed } else { added }),
    })
}
