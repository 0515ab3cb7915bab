//! Commands on strings, deadlines and whole keys.

use twostep_engine::store::key_value::transaction::Expiry;

use super::range;
use crate::redis::collection::type_of;
use crate::redis::commands::{any_expiry, pairs};
use crate::redis::numbers::{add_floats, integer};
use crate::redis::plan::check_key;
use crate::redis::reply::Reply;
use crate::redis::resp::{quoted, word};
use crate::redis::view::View;

pub fn execute(name: &str, arguments: &[Vec<u8>], view: &mut View) -> Result<Reply, Reply> {
    Ok(match (name, arguments) {
        ("time", []) => {
            let us = view.now_us();
            Reply::Array(
                [us / 1_000_000, us % 1_000_000]
                    .map(|part| Reply::bulk(part.to_string()))
                    .into(),
            )
        }
        ("type", [key]) => {
            Reply::status(view.get(key)?.map_or("none", |entry| type_of(&entry.value)))
        }
        ("msetnx", _) => set_all_if_absent(pairs(name, arguments)?, view)?,
        ("rename" | "renamenx", [from, to]) => {
            view.close(from);
            let entry = view.get(from)?.ok_or_else(|| Reply::error("no such key"))?;
            let moves = from != to && (name == "rename" || view.get(to)?.is_none());
            if moves {
                view.set(to, Some(entry))?;
                view.set(from, None)?;
            }
            if name == "rename" {
                Reply::OK
            } else {
                Reply::Integer(moves.into())
            }
        }
        ("incrbyfloat", [key, by]) => {
            let sum = add_floats(view.string(key)?.as_deref().unwrap_or(b"0"), by)?;
            view.replace(key, sum.as_bytes())?;
            Reply::bulk(sum)
        }
        ("getrange", [key, first, last]) => {
            let (first, last, value) = (
                integer(first)?,
                integer(last)?,
                view.string(key)?.unwrap_or_default(),
            );
            // An end before the beginning means the first byte, unless the start is still later.
            let earliest = -i64::try_from(value.len()).unwrap_or(i64::MAX);
            let last = if first < 0 && first > last {
                last
            } else {
                last.max(earliest)
            };
            Reply::bulk(&value[range(first, last, value.len())])
        }
        ("expiretime" | "pexpiretime", [key]) => {
            let ms_per_unit = if name == "expiretime" { 1000 } else { 1 };
            let in_units = |ms: u64| {
                ((ms + ms_per_unit / 2) / ms_per_unit)
                    .try_into()
                    .unwrap_or(i64::MAX)
            };
            Reply::Integer(
                view.get(key)?
                    .map_or(-2, |entry| view.deadline(entry.expiry).map_or(-1, in_units)),
            )
        }
        (_, [key, time, options @ ..]) => expire(name, key, time, options, view)?,
        _ => return Err(Reply::wrong_arity(name)),
    })
}

fn set_all_if_absent(pairs: &[[Vec<u8>; 2]], view: &mut View) -> Result<Reply, Reply> {
    let mut are_absent = true;
    for [key, value] in pairs {
        view.rules.check_string(value)?;
        check_key(key)?;
    }
    for [key, _] in pairs {
        are_absent &= view.get(key)?.is_none();
    }
    for [key, value] in pairs.iter().filter(|_| are_absent) {
        view.replace(key, value)?;
    }
    Ok(Reply::Integer(are_absent.into()))
}

/// EXPIRE and its siblings, with options.
fn expire(
    name: &str,
    key: &[u8],
    time: &[u8],
    options: &[Vec<u8>],
    view: &mut View,
) -> Result<Reply, Reply> {
    const OPTIONS: [&str; 4] = ["nx", "xx", "gt", "lt"];
    if let Some(other) = options
        .iter()
        .find(|option| !OPTIONS.contains(&&*word(option)))
    {
        return Err(Reply::error(format!(
            "Unsupported option {}",
            quoted(other)
        )));
    }
    let [nx, xx, gt, lt] = OPTIONS.map(|known| options.iter().any(|option| word(option) == known));
    if nx && (xx || gt || lt) {
        return Err(Reply::error(
            "NX and XX, GT or LT options at the same time are not compatible",
        ));
    } else if gt && lt {
        return Err(Reply::error(
            "GT and LT options at the same time are not compatible",
        ));
    }
    let expiry = any_expiry(name, time)?;
    let Some(entry) = view.get(key)? else {
        return Ok(Reply::Integer(0));
    };
    let lasts = entry.expiry == Expiry::Never;
    let [old, new] = [entry.expiry, expiry].map(|expiry| view.deadline(expiry).unwrap_or(u64::MAX));
    let is_refused = nx && !lasts || xx && lasts || gt && new <= old || lt && new >= old;
    if !is_refused {
        view.set_expiry(key, expiry)?;
    }
    Ok(Reply::Integer((!is_refused).into()))
}
