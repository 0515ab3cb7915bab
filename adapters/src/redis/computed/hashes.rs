//! The commands of hashes. Fields keep the order in which they were added.

use super::collection::{self, HASH};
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
        ("hdel", fields) => return collection::remove(HASH, key, fields, view),
        _ => {}
    }
    let mut hash = collection::read(HASH, key, view)?;
    let value = |field: &Vec<u8>| hash.get(field).cloned().map_or(Reply::Null, Reply::Bulk);
    let length = |field: &Vec<u8>| hash.get(field).map_or(0, Vec::len);
    let reply = match (name, arguments) {
        ("hget", [field]) => return Ok(value(field)),
        ("hmget", fields) if fields.iter().map(length).sum::<usize>() > BYTES_MAX => {
            return Err(too_large());
        }
        ("hmget", fields) => return Ok(Reply::Array(fields.iter().map(value).collect())),
        ("hexists", [field]) => return Ok(Reply::Integer(hash.contains_key(field).into())),
        ("hstrlen", [field]) => return Ok(Reply::count(length(field))),
        ("hlen", []) => return Ok(Reply::count(hash.len())),
        ("hkeys", []) => return Ok(Reply::Array(hash.into_keys().map(Reply::Bulk).collect())),
        ("hvals", []) => return Ok(Reply::Array(hash.into_values().map(Reply::Bulk).collect())),
        ("hgetall", []) => {
            let all = hash
                .into_iter()
                .map(|pair| <[_; 2]>::from(pair).map(Reply::Bulk));
            return Ok(Reply::Map(all.collect()));
        }
        ("hscan", [cursor, options @ ..]) => return scan(hash, cursor, options),
        ("hsetnx", [field, _]) if hash.contains_key(field) => return Ok(Reply::Integer(0)),
        ("hset" | "hmset" | "hsetnx", _) => {
            let before = hash.len();
            hash.extend(
                pairs(name, arguments)?
                    .iter()
                    .map(|[field, value]| (field.clone(), value.clone())),
            );
            if name == "hmset" {
                Reply::OK
            } else {
                Reply::count(hash.len() - before)
            }
        }
        ("hincrby", [field, by]) => {
            let value = hash.entry(field.clone()).or_insert_with(|| b"0".into());
            let before =
                parse_integer(value).ok_or_else(|| Reply::error("hash value is not an integer"))?;
            let sum = add_integers(before, integer(by)?)?;
            *value = sum.to_string().into();
            Reply::Integer(sum)
        }
        ("hincrbyfloat", [field, by]) => {
            let value = hash.entry(field.clone()).or_insert_with(|| b"0".into());
            parse_float(value).ok_or_else(|| Reply::error("hash value is not a float"))?;
            *value = add_floats(value, by)?.into();
            Reply::Bulk(value.clone())
        }
        _ => return Err(Reply::wrong_arity(name)),
    };
    collection::write(HASH, key, &hash, view)?;
    Ok(reply)
}

/// One page has all fields, as that of a small hash in Redis.
fn scan(mut hash: collection::Pairs, cursor: &[u8], options: &[Vec<u8>]) -> Result<Reply, Reply> {
    parse_integer(cursor).ok_or_else(|| Reply::error("invalid cursor"))?;
    for option in options
        .chunks(2)
        .filter(|_| !hash.is_empty())
        .collect::<Vec<_>>()
    {
        match (&*word(&option[0]), option.get(1)) {
            ("match", Some(pattern)) => {
                glob::check(pattern)?;
                hash.retain(|field, _| glob::matches(pattern, field));
            }
            ("count", Some(count)) if integer(count)? > 0 => {}
            _ => return Err(Reply::error(SYNTAX_ERROR)),
        }
    }
    let all = hash.into_iter().flat_map(<[_; 2]>::from).map(Reply::Bulk);
    Ok(Reply::Array(vec![
        Reply::bulk("0"),
        Reply::Array(all.collect()),
    ]))
}
