//! The library `cjson`, with its default settings.

use std::fmt;

use mlua::{Error, IntoLua, Lua, LuaString, Table, Value};
use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};

use super::convert::{as_array, check_depth, check_length, number};
use super::deadline;
use crate::redis::numbers::general;

pub fn library(lua: &Lua) -> mlua::Result<Table> {
    let encode = lua.create_function(|lua, value: Value| {
        let mut out = Vec::new();
        encode(&value, 0, &mut out)?;
        lua.create_string(out)
    })?;
    let decode = lua.create_function(|lua, text: LuaString| {
        let text = text.as_bytes();
        let mut parser = serde_json::Deserializer::from_slice(&text);
        let value = Builder(lua).deserialize(&mut parser);
        value
            .and_then(|value| parser.end().map(|()| value))
            .map_err(Error::runtime)
    })?;
    let library = lua.create_table_from([("encode", encode), ("decode", decode)])?;
    library.set("null", Value::NULL)?;
    Ok(library)
}

fn refusal(kind: &str, why: &str) -> Error {
    Error::runtime(format!("Cannot serialise {kind}: {why}"))
}

fn encode(value: &Value, depth: usize, out: &mut Vec<u8>) -> mlua::Result<()> {
    check_depth(depth)?;
    match (value, number(value)) {
        (_, Some(number)) if number.is_finite() => out.extend(general(number, 14).bytes()),
        (_, Some(_)) => return Err(refusal("number", "must not be NaN or Inf")),
        (Value::Nil | Value::LightUserData(_), _) => out.extend(b"null"),
        (Value::Boolean(is_true), _) => out.extend(is_true.to_string().bytes()),
        (Value::String(text), _) => quote(&text.as_bytes(), out)?,
        (Value::Table(table), _) => encode_table(table, depth + 1, out)?,
        _ => return Err(refusal(value.type_name(), "type not supported")),
    }
    check_length(out.len())
}

fn encode_table(table: &Table, depth: usize, out: &mut Vec<u8>) -> mlua::Result<()> {
    if let Some((highest @ 1.., count)) = as_array(table)? {
        if highest > 10 && highest > 2 * count {
            return Err(refusal("table", "excessively sparse array"));
        }
        for place in 1..=highest {
            out.push(if place == 1 { b'[' } else { b',' });
            encode(&table.raw_get(place)?, depth, out)?;
        }
        out.push(b']');
        return Ok(());
    }
    out.push(b'{');
    for (place, pair) in table.pairs::<Value, Value>().enumerate() {
        let (name, value) = pair?;
        out.extend((place > 0).then_some(b','));
        match (&name, number(&name)) {
            (Value::String(text), _) => quote(&text.as_bytes(), out)?,
            (_, Some(number)) => quote(general(number, 14).as_bytes(), out)?,
            _ => {
                return Err(refusal(
                    name.type_name(),
                    "table key must be a number or string",
                ));
            }
        }
        out.push(b':');
        encode(&value, depth, out)?;
    }
    out.push(b'}');
    Ok(())
}

/// Other bytes pass as they are, also if they are no UTF-8.
fn quote(text: &[u8], out: &mut Vec<u8>) -> mlua::Result<()> {
    out.push(b'"');
    for byte in text {
        match b"\"\\/\x08\t\n\x0c\r"
            .iter()
            .position(|known| known == byte)
        {
            Some(place) => out.extend([b'\\', b"\"\\/btnfr"[place]]),
            None if byte.is_ascii_control() => out.extend(format!("\\u{byte:04x}").bytes()),
            None => out.push(*byte),
        }
        check_length(out.len())?;
    }
    out.push(b'"');
    Ok(())
}

/// Parses straight into the memory of Lua, which has a bound.
#[derive(Clone, Copy)]
struct Builder<'a>(&'a Lua);

impl<'de> DeserializeSeed<'de> for Builder<'_> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        deadline::check().map_err(de::Error::custom)?;
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Builder<'_> {
    type Value = Value;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::NULL)
    }

    fn visit_bool<E>(self, is_true: bool) -> Result<Value, E> {
        Ok(Value::Boolean(is_true))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(Value::Number(number as f64))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(Value::Number(number))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Value, E> {
        text.into_lua(self.0).map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let table = self.0.create_table().map_err(de::Error::custom)?;
        while let Some(item) = items.next_element_seed(self)? {
            table.raw_push(item).map_err(de::Error::custom)?;
        }
        Ok(Value::Table(table))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let table = self.0.create_table().map_err(de::Error::custom)?;
        while let Some((name, value)) = entries.next_entry_seed(self, self)? {
            table.raw_set(name, value).map_err(de::Error::custom)?;
        }
        Ok(Value::Table(table))
    }
}
