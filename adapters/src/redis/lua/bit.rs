//! The library `bit`: operations on signed numbers of 32 bits.

use mlua::{Lua, Table, Variadic};

use super::convert::whole;

type Unary = fn(u32) -> u32;
type Binary = fn(u32, u32) -> u32;

fn bits(number: f64) -> u32 {
    let low = whole(number.round_ties_even()).rem_euclid(1 << 32);
    u32::try_from(low).expect("it is below 2^32")
}

pub fn library(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let unary: [(&str, Unary); 3] = [
        ("tobit", |one| one),
        ("bnot", |one| !one),
        ("bswap", u32::swap_bytes),
    ];
    for (name, apply) in unary {
        library.set(
            name,
            lua.create_function(move |_, one| Ok(apply(bits(one)).cast_signed()))?,
        )?;
    }
    let binary: [(&str, Binary); 8] = [
        ("band", |one, other| one & other),
        ("bor", |one, other| one | other),
        ("bxor", |one, other| one ^ other),
        ("lshift", u32::wrapping_shl),
        ("rshift", u32::wrapping_shr),
        ("arshift", |one, by| {
            one.cast_signed().wrapping_shr(by).cast_unsigned()
        }),
        ("rol", u32::rotate_left),
        ("ror", u32::rotate_right),
    ];
    for (name, apply) in binary {
        let fold = move |_: &Lua, (first, rest): (f64, Variadic<f64>)| {
            Ok(rest
                .into_iter()
                .map(bits)
                .fold(bits(first), apply)
                .cast_signed())
        };
        library.set(name, lua.create_function(fold)?)?;
    }
    let to_hex = |_: &Lua, (number, digits): (f64, Option<i32>)| {
        let (all, digits) = (format!("{:08x}", bits(number)), digits.unwrap_or(8));
        let last = &all[8 - digits.unsigned_abs().min(8) as usize..];
        Ok(if digits < 0 {
            last.to_uppercase()
        } else {
            last.to_owned()
        })
    };
    library.set("tohex", lua.create_function(to_hex)?)?;
    Ok(library)
}
