//! Numbers as Redis reads and prints them.

use super::reply::Reply;

pub const NOT_AN_INTEGER: &str = "value is not an integer or out of range";
pub const NOT_A_FLOAT: &str = "value is not a valid float";
/// Redis prints a sum with up to this many places.
const PLACES: usize = 17;

/// Only the one way to write a number: no plus sign, no leading zeros, no spaces.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let is_padded = matches!(text, [b'+', ..] | [b'0', _, ..] | [b'-', b'0', ..]);
    str::from_utf8(text)
        .ok()
        .filter(|_| !is_padded)?
        .parse()
        .ok()
}

pub fn integer(text: &[u8]) -> Result<i64, Reply> {
    parse_integer(text).ok_or_else(|| Reply::error(NOT_AN_INTEGER))
}

pub fn parse_float(text: &[u8]) -> Option<f64> {
    let number: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    let has_overflowed = number.is_infinite() && text.iter().any(u8::is_ascii_digit);
    (!number.is_nan() && !has_overflowed).then_some(number)
}

pub fn float(text: &[u8]) -> Result<f64, Reply> {
    parse_float(text).ok_or_else(|| Reply::error(NOT_A_FLOAT))
}

pub fn add_integers(one: i64, other: i64) -> Result<i64, Reply> {
    let sum = one.checked_add(other);
    sum.ok_or_else(|| Reply::error("increment or decrement would overflow"))
}

/// Adds in decimal where it can, so that 0.1 and 0.2 give 0.3, as the long floats of Redis do.
pub fn add_floats(one: &[u8], other: &[u8]) -> Result<String, Reply> {
    let sum = float(one)? + float(other)?;
    if !sum.is_finite() {
        return Err(Reply::error("increment would produce NaN or Infinity"));
    }
    let exact = scaled(one).zip(scaled(other));
    let Some(sum) = exact.and_then(|(one, other)| one.checked_add(other)) else {
        return Ok(sum.to_string());
    };
    let digits = format!("{:0>1$}", sum.unsigned_abs(), PLACES + 1);
    let (whole, places) = digits.split_at(digits.len() - PLACES);
    let sign = if sum < 0 { "-" } else { "" };
    Ok(without_zeros(&format!("{sign}{whole}.{places}")).to_owned())
}

fn scaled(text: &[u8]) -> Option<i128> {
    let text = match text.iter().any(u8::is_ascii_alphabetic) {
        true => parse_float(text)?.to_string(),
        false => String::from_utf8_lossy(text).into_owned(),
    };
    let (whole, places) = text.split_once('.').unwrap_or((&text, ""));
    format!("{whole}{places:0<PLACES$.PLACES$}").parse().ok()
}

/// What C prints for `%g` with this many digits.
pub fn general(number: f64, digits: u8) -> String {
    let scientific = format!("{number:.*e}", usize::from(digits - 1));
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_lowercase();
    };
    let exponent: i32 = exponent.parse().expect("an exponent is a number");
    match usize::try_from(i32::from(digits) - 1 - exponent) {
        Ok(places) if exponent >= -4 => without_zeros(&format!("{number:.places$}")).to_owned(),
        _ => format!("{}e{exponent:+03}", without_zeros(mantissa)),
    }
}

fn without_zeros(number: &str) -> &str {
    match number.contains('.') {
        true => number.trim_end_matches('0').trim_end_matches('.'),
        false => number,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_and_scores_are_printed_as_in_redis() {
        for (one, other, sum) in [
            ("0.1", "0.2", "0.3"),
            ("-.5", "5e-1", "0"),
            ("-1", "0.75", "-0.25"),
            ("3e3", "+2", "3002"),
        ] {
            assert_eq!(add_floats(one.as_bytes(), other.as_bytes()).unwrap(), sum);
        }
        let printed =
            [0.1, -100.0, 1e17, 0.000_01, f64::NEG_INFINITY].map(|number| general(number, 17));
        assert_eq!(
            printed,
            [
                "0.10000000000000001",
                "-100",
                "1e+17",
                "1.0000000000000001e-05",
                "-inf"
            ]
        );
    }
}
