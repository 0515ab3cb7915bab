//! Between values of Lua, and commands and replies.

use mlua::{Error, IntoLua, Lua, LuaString, MultiValue, Table, Value};

use super::deadline;
use crate::redis::numbers::general;
use crate::redis::reply::{Reply, Version};
use crate::redis::resp::Command;

/// Tables may share their parts, so what is made of one can be far larger than Lua's memory. Bytes.
const OUTPUT_BYTES_MAX: usize = 16 << 20;
pub const DEPTH_MAX: usize = 128;

pub fn check_length(bytes: usize) -> mlua::Result<()> {
    let fits = bytes <= OUTPUT_BYTES_MAX;
    fits.then_some(()).ok_or_else(|| {
        Error::runtime(format!(
            "the result is longer than {OUTPUT_BYTES_MAX} bytes"
        ))
    })
}

/// Each value of a conversion passes here, so this also checks the time.
pub fn check_depth(depth: usize) -> mlua::Result<()> {
    deadline::check()?;
    let fits = depth <= DEPTH_MAX;
    fits.then_some(())
        .ok_or_else(|| Error::runtime(format!("tables are nested deeper than {DEPTH_MAX}")))
}

/// Lua 5.1 has only floats. The library gives whole ones as integers.
pub fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "Redis drops the fraction, too"
)]
pub fn whole(number: f64) -> i64 {
    number as i64
}

pub fn command(arguments: &MultiValue) -> Result<Command, Reply> {
    if arguments.is_empty() {
        return Err(Reply::error(
            "Please specify at least one argument for this redis lib call",
        ));
    }
    let mut bytes = 0;
    let argument = |value: &Value| {
        let argument = match (value, number(value)) {
            (Value::String(text), _) => text.as_bytes().to_vec(),
            (_, Some(number)) => general(number, 17).into(),
            _ => {
                return Err(Reply::error(
                    "Lua redis lib command arguments must be strings or integers",
                ));
            }
        };
        bytes += argument.len();
        check_length(bytes).map_err(|_| Reply::error("the command is too long"))?;
        Ok(argument)
    };
    arguments.iter().map(argument).collect()
}

/// A reply as `redis.call` returns it.
pub fn value(lua: &Lua, reply: Reply, version: Version) -> mlua::Result<Value> {
    deadline::check()?;
    let tagged =
        |tag: &str, content: Value| lua.create_table_from([(tag, content)]).map(Value::Table);
    let is_new = version == Version::Resp3;
    let flat = match reply {
        Reply::Status(text) => return tagged("ok", text.into_lua(lua)?),
        Reply::Error(text) => return tagged("err", text.into_lua(lua)?),
        Reply::Integer(number) => return Ok(Value::Number(number as f64)),
        Reply::Double(text) if is_new => {
            return tagged("double", Value::Number(text.parse().unwrap_or(0.0)));
        }
        Reply::Double(text) => return text.into_lua(lua),
        Reply::Bulk(bytes) => return LuaString::wrap(bytes).into_lua(lua),
        Reply::Null | Reply::NullArray => {
            return Ok(if is_new {
                Value::Nil
            } else {
                Value::Boolean(false)
            });
        }
        Reply::Map(pairs) if is_new => {
            let map = lua.create_table()?;
            for [name, content] in pairs {
                map.raw_set(value(lua, name, version)?, value(lua, content, version)?)?;
            }
            return tagged("map", Value::Table(map));
        }
        Reply::Pairs(pairs) if is_new => pairs
            .into_iter()
            .map(|pair| Reply::Array(pair.into()))
            .collect(),
        Reply::Map(pairs) | Reply::Pairs(pairs) => pairs.into_flattened(),
        Reply::Array(items) => items,
    };
    let table = lua.create_table_with_capacity(flat.len(), 0)?;
    for (place, item) in (1..).zip(flat) {
        table.raw_seti(place, value(lua, item, version)?)?;
    }
    Ok(Value::Table(table))
}

/// What a script returns, as its client gets it.
pub fn reply(value: &Value) -> mlua::Result<Reply> {
    nested(value, 0, &mut 0)
}

fn nested(value: &Value, depth: usize, bytes: &mut usize) -> mlua::Result<Reply> {
    check_depth(depth)?;
    let reply = match (value, number(value)) {
        // As in Redis on x86.
        (_, Some(number)) if number.is_nan() || number >= i64::MAX as f64 => {
            Reply::Integer(i64::MIN)
        }
        (_, Some(number)) => Reply::Integer(whole(number)),
        (Value::String(text), _) => Reply::bulk(&*text.as_bytes()),
        (Value::Boolean(true), _) => Reply::Integer(1),
        (Value::Table(table), _) => of_table(table, depth + 1, bytes)?,
        _ => Reply::Null,
    };
    *bytes += if matches!(reply, Reply::Array(_) | Reply::Map(_)) {
        size_of::<Reply>()
    } else {
        reply.bytes()
    };
    check_length(*bytes).map(|()| reply)
}

fn of_table(table: &Table, depth: usize, bytes: &mut usize) -> mlua::Result<Reply> {
    let mut inner = |value: &Value| nested(value, depth, bytes);
    Ok(if let Value::String(text) = table.raw_get("err")? {
        Reply::Error(text.to_string_lossy())
    } else if let Value::String(text) = table.raw_get("ok")? {
        Reply::Status(text.to_string_lossy().into())
    } else if let Some(number) = number(&table.raw_get("double")?) {
        Reply::Double(general(number, 17))
    } else if let Value::Table(map) = table.raw_get("map")? {
        let pairs = map
            .pairs()
            .map(|pair| pair.and_then(|(name, value)| Ok([inner(&name)?, inner(&value)?])));
        Reply::Map(pairs.collect::<mlua::Result<_>>()?)
    } else {
        Reply::Array(
            table
                .sequence_values()
                .map(|item| inner(&item?))
                .collect::<mlua::Result<_>>()?,
        )
    })
}

/// The highest index and the number of entries, if all keys are indexes.
pub fn as_array(table: &Table) -> mlua::Result<Option<(usize, usize)>> {
    let (mut highest, mut count) = (0, 0);
    for pair in table.pairs::<Value, Value>() {
        let index = pair?.0.as_usize().filter(|index| *index > 0);
        let Some(index) = index else {
            return Ok(None);
        };
        (highest, count) = (highest.max(index), count + 1);
    }
    Ok(Some((highest, count)))
}
