//! The library `struct`: numbers and strings in binary records.

use mlua::{Error, FromLua, Lua, LuaString, MultiValue, Table, Value};

use super::convert::{check_length, number};

const FORMAT_BYTES_MAX: usize = 4096;

/// One option of a format.
#[derive(Clone, Copy)]
struct Field {
    letter: u8,
    bytes: usize,
    alignment: usize,
    is_big_endian: bool,
}

pub fn library(lua: &Lua) -> mlua::Result<Table> {
    let size = lua.create_function(|_, format: LuaString| {
        fields(&format)?
            .iter()
            .try_fold(0, |size: usize, field| match field.bytes {
                0 => Err(Error::runtime("options 's' and 'c0' have no fixed size")),
                bytes => Ok(size.next_multiple_of(field.alignment) + bytes),
            })
    })?;
    lua.create_table_from([
        ("pack", lua.create_function(pack)?),
        ("unpack", lua.create_function(unpack)?),
        ("size", size),
    ])
}

fn fields(format: &LuaString) -> mlua::Result<Vec<Field>> {
    let (format, mut fields) = (format.as_bytes(), Vec::new());
    let (mut rest, mut is_big_endian, mut alignment_max) = (&format[..], false, 1);
    if format.len() > FORMAT_BYTES_MAX {
        return Err(Error::runtime("the format is too long"));
    }
    while let Some(&letter) = rest.split_off_first() {
        let digits = rest
            .iter()
            .take_while(|byte| byte.is_ascii_digit() && b"iIc!".contains(&letter))
            .count();
        let given = rest
            .split_off(..digits)
            .and_then(|digits| str::from_utf8(digits).ok()?.parse::<u32>().ok());
        let bytes = match (letter, given.map(|given| given as usize)) {
            (b'<' | b'>' | b' ', _) => {
                is_big_endian = letter == b'>' || is_big_endian && letter == b' ';
                continue;
            }
            (b'!', given) if given.is_none_or(usize::is_power_of_two) => {
                alignment_max = given.unwrap_or(8);
                continue;
            }
            (b's', _) => 0,
            (b'b' | b'B' | b'x', _) | (b'c', None) => 1,
            (b'h' | b'H', _) => 2,
            (b'f', _) | (b'i' | b'I', None) => 4,
            (b'l' | b'L' | b'T' | b'd', _) => 8,
            (b'c', Some(bytes)) | (b'i' | b'I', Some(bytes @ 1..=8)) => bytes,
            _ => {
                return Err(Error::runtime(format!(
                    "invalid format option '{}'",
                    letter.escape_ascii()
                )));
            }
        };
        let alignment = if letter == b'c' {
            1
        } else {
            bytes.clamp(1, alignment_max)
        };
        fields.push(Field {
            letter,
            bytes,
            alignment,
            is_big_endian,
        });
    }
    Ok(fields)
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "a field keeps the low bytes"
)]
fn pack(lua: &Lua, (format, mut values): (LuaString, MultiValue)) -> mlua::Result<LuaString> {
    let mut out = Vec::new();
    for field in fields(&format)? {
        out.resize(out.len().next_multiple_of(field.alignment), 0);
        let mut next = || values.pop_front().unwrap_or_default();
        match field.letter {
            b'x' => out.push(0),
            b's' | b'c' => {
                let text = LuaString::from_lua(next(), lua)?.as_bytes();
                let taken = text.get(
                    ..if field.bytes == 0 {
                        text.len()
                    } else {
                        field.bytes
                    },
                );
                out.extend_from_slice(taken.ok_or_else(|| Error::runtime("string too short"))?);
                out.extend((field.letter == b's').then_some(0));
            }
            letter => {
                let number = f64::from_lua(next(), lua)?;
                let bits: i128 = match letter {
                    b'f' => (number as f32).to_bits().into(),
                    b'd' => number.to_bits().into(),
                    _ => number as i128,
                };
                let bytes = &mut bits.to_le_bytes()[..field.bytes];
                if field.is_big_endian {
                    bytes.reverse();
                }
                out.extend_from_slice(bytes);
            }
        }
        check_length(out.len())?;
    }
    lua.create_string(out)
}

/// The values, and then the place of the rest.
fn unpack(
    lua: &Lua,
    (format, data, start): (LuaString, LuaString, Option<usize>),
) -> mlua::Result<MultiValue> {
    let (data, mut values) = (data.as_bytes(), MultiValue::new());
    let too_short = || Error::runtime("data string too short");
    let mut place = start
        .unwrap_or(1)
        .checked_sub(1)
        .filter(|place| *place <= data.len())
        .ok_or_else(too_short)?;
    for field in fields(&format)? {
        place = place.next_multiple_of(field.alignment);
        let rest = data.get(place..).ok_or_else(too_short)?;
        let length = match (field.letter, field.bytes) {
            (b's', _) => rest.iter().position(|byte| *byte == 0),
            (b'c', 0) => values
                .pop_back()
                .as_ref()
                .and_then(number)
                .and_then(|length| super::convert::whole(length).try_into().ok()),
            (_, bytes) => Some(bytes),
        };
        let bytes = length
            .and_then(|length| rest.get(..length))
            .ok_or_else(too_short)?;
        place += bytes.len() + usize::from(field.letter == b's');
        match field.letter {
            b'x' => {}
            b's' | b'c' => values.push_back(Value::String(lua.create_string(bytes)?)),
            _ => values.push_back(Value::Number(read_number(field, bytes))),
        }
    }
    values.push_back(Value::Number((place + 1) as f64));
    Ok(values)
}

fn read_number(field: Field, bytes: &[u8]) -> f64 {
    let add = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
    let bits = if field.is_big_endian {
        bytes.iter().fold(0, add)
    } else {
        bytes.iter().rfold(0, add)
    };
    let unused = 64 - 8 * bytes.len();
    match field.letter {
        b'f' => f32::from_bits(bits.try_into().unwrap_or(0)).into(),
        b'd' => f64::from_bits(bits),
        letter if letter.is_ascii_lowercase() => ((bits << unused).cast_signed() >> unused) as f64,
        _ => bits as f64,
    }
}
