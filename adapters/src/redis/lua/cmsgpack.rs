//! The library `cmsgpack`.

use mlua::{Error, Lua, LuaString, MultiValue, Table, Value};
use rmp::{Marker, decode, encode};

use super::convert::{as_array, check_depth, check_length, number, whole};

/// Deeper tables are packed as nil.
const NESTING_MAX: usize = 16;
/// The most values that a function of Lua 5.1 can return.
const VALUES_MAX: usize = 7000;

pub fn library(lua: &Lua) -> mlua::Result<Table> {
    let pack_all = lua.create_function(|lua, values: MultiValue| {
        let mut out = Vec::new();
        values
            .iter()
            .try_for_each(|value| pack(value, 0, &mut out))?;
        lua.create_string(out)
    })?;
    let unpack_all =
        lua.create_function(|lua, text: LuaString| Ok(unpack_some(lua, &text, 0, VALUES_MAX)?.1))?;
    let one = lua.create_function(|lua, (text, offset): (LuaString, Option<usize>)| {
        unpack_some(lua, &text, offset.unwrap_or(0), 1)
    })?;
    let some = lua.create_function(
        |lua, (text, count, offset): (LuaString, usize, Option<usize>)| {
            unpack_some(lua, &text, offset.unwrap_or(0), count.min(VALUES_MAX))
        },
    )?;
    lua.create_table_from([
        ("pack", pack_all),
        ("unpack", unpack_all),
        ("unpack_one", one),
        ("unpack_limit", some),
    ])
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "a float is packed short if that loses nothing"
)]
fn pack(value: &Value, depth: usize, out: &mut Vec<u8>) -> mlua::Result<()> {
    check_depth(depth)?;
    let length = |length: usize| u32::try_from(length).unwrap_or(u32::MAX);
    let written = match (value, number(value)) {
        (_, Some(number)) if whole(number) as f64 == number => {
            encode::write_sint(out, whole(number)).map(drop)
        }
        (_, Some(number)) if f64::from(number as f32) == number => {
            encode::write_f32(out, number as f32)
        }
        (_, Some(number)) => encode::write_f64(out, number),
        (Value::Boolean(is_true), _) => return Ok(encode::write_bool(out, *is_true)?),
        (Value::String(text), _) => encode::write_str_len(out, length(text.as_bytes().len()))
            .map(|_| out.extend_from_slice(&text.as_bytes())),
        (Value::Table(table), _) if depth < NESTING_MAX => {
            if let Some((count, _)) = as_array(table)?.filter(|(highest, count)| highest == count) {
                encode::write_array_len(out, length(count)).map_err(Error::runtime)?;
                return table
                    .sequence_values()
                    .try_for_each(|item| pack(&item?, depth + 1, out));
            }
            encode::write_map_len(out, length(table.pairs::<Value, Value>().count()))
                .map_err(Error::runtime)?;
            return table.for_each(|name, value| {
                pack(&name, depth + 1, out).and_then(|()| pack(&value, depth + 1, out))
            });
        }
        _ => encode::write_nil(out).map_err(encode::ValueWriteError::InvalidMarkerWrite),
    };
    written.map_err(Error::runtime)?;
    check_length(out.len())
}

/// The offset of the rest, or -1 at the end, and the values.
fn unpack_some(
    lua: &Lua,
    text: &LuaString,
    offset: usize,
    count: usize,
) -> mlua::Result<(i64, MultiValue)> {
    let (text, mut values) = (text.as_bytes(), MultiValue::new());
    let mut rest = text.get(offset..).ok_or_else(|| missing(()))?;
    while !rest.is_empty() && values.len() < count {
        values.push_back(unpack(lua, &mut rest, 0)?);
    }
    let offset = i64::try_from(text.len() - rest.len())
        .ok()
        .filter(|_| !rest.is_empty());
    Ok((offset.unwrap_or(-1), values))
}

fn missing<T>(_: T) -> Error {
    Error::runtime("Missing bytes in input.")
}

fn unpack(lua: &Lua, rest: &mut &[u8], depth: usize) -> mlua::Result<Value> {
    use Marker::{
        Array16, Array32, F32, F64, False, FixArray, FixMap, FixStr, Map16, Map32, Null, Str8,
        Str16, Str32, True,
    };
    check_depth(depth)?;
    Ok(
        match Marker::from_u8(*rest.first().ok_or_else(|| missing(()))?) {
            Null => decode::read_nil(rest)
                .map(|()| Value::Nil)
                .map_err(missing)?,
            True | False => Value::Boolean(decode::read_bool(rest).map_err(missing)?),
            F32 => Value::Number(decode::read_f32(rest).map_err(missing)?.into()),
            F64 => Value::Number(decode::read_f64(rest).map_err(missing)?),
            FixStr(_) | Str8 | Str16 | Str32 => {
                let length = decode::read_str_len(rest).map_err(missing)? as usize;
                Value::String(
                    lua.create_string(rest.split_off(..length).ok_or_else(|| missing(()))?)?,
                )
            }
            FixArray(_) | Array16 | Array32 => {
                let table = lua.create_table()?;
                for place in 1..=decode::read_array_len(rest).map_err(missing)? {
                    table.raw_set(place, unpack(lua, rest, depth + 1)?)?;
                }
                Value::Table(table)
            }
            FixMap(_) | Map16 | Map32 => {
                let table = lua.create_table()?;
                for _ in 0..decode::read_map_len(rest).map_err(missing)? {
                    table.raw_set(unpack(lua, rest, depth + 1)?, unpack(lua, rest, depth + 1)?)?;
                }
                Value::Table(table)
            }
            _ => {
                let number = decode::read_int::<i128, _>(rest);
                Value::Number(
                    number.map_err(|_| Error::runtime("Bad data format in input."))? as f64,
                )
            }
        },
    )
}
