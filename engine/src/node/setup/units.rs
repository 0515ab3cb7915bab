//! Times and sizes as people write them: `1h30m`, `1.5s`, `64MiB`.

use std::time::Duration;

/// Reads a time. A bare number counts in `unit`.
pub fn time(text: &str, unit: Duration) -> Result<Duration, String> {
    let wrong = || format!("expected a time such as 500ms, 1.5s or 1h30m, found \"{text}\"");
    let Ok(count) = text.parse::<u64>() else {
        return humantime::parse_duration(text).map_err(|_| wrong());
    };
    let nanos = u64::try_from(unit.as_nanos() * u128::from(count));
    nanos.map(Duration::from_nanos).map_err(|_| wrong())
}

/// Reads a number of bytes. `MB` is a million, and `MiB` 2^20.
pub fn size<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let bytes = parse_size::parse_size(text)
        .ok()
        .and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or_else(|| format!("expected a size such as 4096, 10MB or 64MiB, found \"{text}\""))
}

/// Writes a number of bytes in the largest binary unit that divides it.
pub(super) fn size_text(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["", "KiB", "MiB", "GiB", "TiB"];
    let power = (bytes.max(1).trailing_zeros() as usize / 10).min(UNITS.len() - 1);
    format!("{}{}", bytes >> (10 * power), UNITS[power])
}

/// The value of a tunable with this unit, as a bare number if it is a time or a size.
pub(super) fn plain(text: &str, unit: &str) -> Result<String, String> {
    let unit = match unit {
        _ if !text.starts_with(|first: char| first.is_ascii_digit())
            || text.parse::<u64>().is_ok() =>
        {
            return Ok(text.to_owned());
        }
        "BYTES" => return size::<u64>(text).map(|bytes| bytes.to_string()),
        "US" => Duration::from_micros(1),
        "MS" => Duration::from_millis(1),
        "SECONDS" => Duration::from_secs(1),
        _ => return Ok(text.to_owned()),
    };
    match time(text, unit)?.as_nanos() {
        nanos if nanos.is_multiple_of(unit.as_nanos()) => Ok((nanos / unit.as_nanos()).to_string()),
        _ => Err(format!("expected a multiple of {unit:?}, found \"{text}\"")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_never_rounds_a_tunable() {
        assert_eq!(plain("64MiB", "BYTES").unwrap(), "67108864");
        assert_eq!(plain("1.5s", "MS").unwrap(), "1500");
        assert_eq!(plain("-5", "MS").unwrap(), "-5");
        assert!(
            plain("500ms", "SECONDS")
                .unwrap_err()
                .contains("multiple of 1s")
        );
    }
}
