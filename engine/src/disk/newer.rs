//! Tells a file of a newer format from a corrupt one. Its owner needs another binary, not a repair.

use std::io;

/// What each reader says of such a file.
pub const NEWER_FILE: &str = "a newer release wrote this file; use that release";

/// Its kind is none that [`is_damage`](super::aside::is_damage) accepts, so no start sets the file aside.
pub(crate) fn error() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, NEWER_FILE)
}

/// Whether `found` begins like `magic`, such as `twostep proof 1\n`, but with a higher number.
pub(crate) fn has_newer_magic(found: &[u8], magic: &[u8]) -> bool {
    let digits_at = magic.iter().take_while(|it| !it.is_ascii_digit()).count();
    let (name, own) = magic.split_at(digits_at);
    found.strip_prefix(name).and_then(number) > number(own)
}

/// Why a file that names the format `found` is refused.
pub(crate) fn other_format(found: u32, own: u32) -> String {
    let advice = if found > own {
        NEWER_FILE
    } else {
        "run the version that wrote it"
    };
    format!("format {found}, but this version of twostep reads format {own}; {advice}")
}

fn number(bytes: &[u8]) -> Option<u32> {
    let digits = bytes.split(|byte| !byte.is_ascii_digit()).next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}
