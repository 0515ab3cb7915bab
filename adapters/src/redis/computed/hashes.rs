//! The commands of hashes. Fields keep the order in which they were added.

use super::remove;
use crate::redis::collection::{Changes, Collection, HASH};
use crate::redis::commands::pairs;
use crate::redis::glob;
use crate::redis::numbers::{add_floats, add_integers, float, integer, parse_float, parse_integer};
use crate::redis::reply::{Reply, SYNTAX_ERROR};
use crate::redis::resp::word;
use crate::redis::view::{BYTES_MAX, View, too_large};

pub fn execute(
    name: &str,
    key: &[u8],
    arguments: &[Vec<u8>],
    view: &mut View,
) -> Result<Reply, Reply> {
    // Redis judges the arguments before the type.
    match (name, arguments) {
        ("hset" | "hmset", _) => drop(pairs(name, arguments)?),
        ("hincrby", [_, by]) => drop(integer(by)?),
        ("hincrbyfloat", [_, by]) if float(by)?.is_infinite() => {
            return Err(Reply::error("value is NaN or Infinity"));
        }
        ("hdel", fields) => return remove(HASH, key, fields, view),
        _ => {}
    }
    let hash = view.collection(HASH, key)?;
    let value = |field: &Vec<u8>| hash.get(field).map_or(Reply::Null, Reply::bulk);
    let length = |field: &Vec<u8>| hash.get(field).map_or(0, <[u8]>::len);
    let all = || hash.pairs().map(|(field, value)| [field, value]);
    let mut changes = Changes::new();
    let reply = match (name, arguments) {
        ("hget", [field]) => value(field),
        ("hmget", fields) if fields.iter().map(length).sum::<usize>() > BYTES_MAX => {
            return Err(too_large());
        }
        ("hmget", fields) => Reply::Array(fields.iter().map(value).collect()),
        ("hexists", [field]) => Reply::Integer(hash.get(field).is_some().into()),
        ("hstrlen", [field]) => Reply::count(length(field)),
        ("hlen", []) => Reply::count(hash.len()),
        ("hkeys", []) => Reply::Array(all().map(|[field, _]| Reply::bulk(field)).collect()),
        ("hvals", []) => Reply::Array(all().map(|[_, value]| Reply::bulk(value)).collect()),
        ("hgetall", []) => Reply::Map(all().map(|pair| pair.map(Reply::bulk)).collect()),
        ("hscan", [cursor, options @ ..]) => scan(hash, cursor, options)?,
        ("hsetnx", [field, _]) if hash.get(field).is_some() => Reply::Integer(0),
        ("hset" | "hmset" | "hsetnx", _) => {
            for [field, value] in pairs(name, arguments)? {
                changes.insert(field, Some(value.clone()));
            }
            let added = changes.keys().filter(|field| hash.get(field).is_none());
            match name {
                "hmset" => Reply::OK,
                _ => Reply::count(added.count()),
            }
        }
        ("hincrby", [field, by]) => {
            let before = parse_integer(hash.get(field).unwrap_or(b"0"))
                .ok_or_else(|| Reply::error("hash value is not an integer"))?;
            let sum = add_integers(before, integer(by)?)?;
            changes.insert(field, Some(sum.to_string().into()));
            Reply::Integer(sum)
        }
        ("hincrbyfloat", [field, by]) => {
            let before = hash.get(field).unwrap_or(b"0");
            parse_float(before).ok_or_else(|| Reply::error("hash value is not a float"))?;
            let sum = add_floats(before, by)?;
            changes.insert(field, Some(sum.clone().into()));
            Reply::bulk(sum)
        }
        _ => return Err(Reply::wrong_arity(name)),
    };
    view.change(HASH, key, changes)?;
    Ok(reply)
}

/// One page has all fields, as that of a small hash in Redis.
fn scan(hash: &Collection, cursor: &[u8], options: &[Vec<u8>]) -> Result<Reply, Reply> {
    parse_integer(cursor).ok_or_else(|| Reply::error("invalid cursor"))?;
    let mut found = Vec::from_iter(hash.pairs());
    for option in options.chunks(2).filter(|_| !hash.is_empty()) {
        match (&*word(&option[0]), option.get(1)) {
            ("match", Some(pattern)) => {
                glob::check(pattern)?;
                found.retain(|(field, _)| glob::matches(pattern, field));
            }
            ("count", Some(count)) if integer(count)? > 0 => {}
            _ => return Err(Reply::error(SYNTAX_ERROR)),
        }
    }
    let all = found.into_iter().flat_map(<[_; 2]>::from).map(Reply::bulk);
    Ok(Reply::Array(vec![
        Reply::bulk("0"),
        Reply::Array(all.collect()),
    ]))
}
