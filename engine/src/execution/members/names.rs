//! Which texts may name a member, or label a client.
//!
//! Learners must agree on that, so the rule has its own list: the tables of the standard library
//! change with Unicode.

use std::ops::RangeInclusive;

pub const NAME_RULE: &str = "a name needs 1 to 64 bytes of UTF-8, without `=`, `/`, a space at either end, or any invisible or direction-changing character";

const BYTES_MAX: usize = 64;

/// Controls, spaces other than the plain one, fillers, and marks of format or direction.
const HIDDEN: &[RangeInclusive<u32>] = &[
    0x00..=0x1f,
    0x7f..=0xa0,
    0xad..=0xad,
    0x34f..=0x34f,
    0x61c..=0x61c,
    0x115f..=0x1160,
    0x1680..=0x1680,
    0x17b4..=0x17b5,
    0x180b..=0x180f,
    0x2000..=0x200f,
    0x2028..=0x202f,
    0x205f..=0x206f,
    0x2800..=0x2800,
    0x3000..=0x3000,
    0x3164..=0x3164,
    0xfe00..=0xfe0f,
    0xfeff..=0xfeff,
    0xffa0..=0xffa0,
    0xfff0..=0xffff,
    0x1_3430..=0x1_343f,
    0x1_bca0..=0x1_bca3,
    0x1_d159..=0x1_d159,
    0x1_d173..=0x1_d17a,
    0xe_0000..=0xe_0fff,
];

pub fn is_valid_name(name: &str) -> bool {
    let is_hidden = |one: char| HIDDEN.iter().any(|range| range.contains(&one.into()));
    (1..=BYTES_MAX).contains(&name.len())
        && name.trim_matches(' ') == name
        && !name.contains(['=', '/'])
        && !name.contains(is_hidden)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_shows_all_its_characters() {
        for good in ["acme", "Müller & Söhne", "株式会社", "<b>", "شركة"] {
            assert!(is_valid_name(good), "{good}");
        }
        let long = "a".repeat(65);
        let bad = ["", " a", "a ", "a\nb", "a=b", "a/b", &long];
        let hidden = [
            "ac\u{200b}me",
            "\u{202e}emca",
            "a\u{a0}b",
            "a\u{1b}[0m",
            "a\u{e0041}",
        ];
        for name in bad.into_iter().chain(hidden) {
            assert!(!is_valid_name(name), "{name:?}");
        }
    }
}
