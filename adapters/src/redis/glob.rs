//! The patterns of KEYS and SCAN, on bytes: `*`, `?`, `[a-c]`, `[^a]` and `\`.

use twostep_engine::store::key_value::KEY_BYTES_MAX;

use super::reply::Reply;

pub fn check(pattern: &[u8]) -> Result<(), Reply> {
    let fits = pattern.len() <= 2 * KEY_BYTES_MAX;
    fits.then_some(())
        .ok_or_else(|| Reply::error("the pattern is much longer than any key"))
}

/// Takes at most as many steps as the product of both lengths.
pub fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    // Where to go on if the last star has to take one more byte.
    let mut star = None;
    loop {
        match (pattern, text) {
            ([], []) => return true,
            ([b'*', rest @ ..], _) => (pattern, star) = (rest, Some((rest, text))),
            (_, [byte, more @ ..]) if let Some(rest) = take(pattern, *byte) => {
                (pattern, text) = (rest, more);
            }
            _ => match star {
                Some((rest, [_, more @ ..])) => {
                    (pattern, text, star) = (rest, more, Some((rest, more)));
                }
                _ => return false,
            },
        }
    }
}

/// The rest of the pattern, if its first part matches this byte.
fn take(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_match, rest) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (has, rest) = in_class(class, byte);
            (!has, rest)
        }
        [b'[', class @ ..] => in_class(class, byte),
        [b'\\', one, rest @ ..] | [one, rest @ ..] => (*one == byte, rest),
    };
    is_match.then_some(rest)
}

fn in_class(mut class: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut has = false;
    loop {
        let (low, high, rest) = match class {
            [b']', rest @ ..] | rest @ [] => return (has, rest),
            [one, b'-', other, rest @ ..] if *one != b'\\' => {
                (one.min(other), one.max(other), rest)
            }
            [b'\\', one, rest @ ..] | [one, rest @ ..] => (one, one, rest),
        };
        has |= (*low..=*high).contains(&byte);
        class = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_redis() {
        for (pattern, yes, no) in [
            ("h?llo", "hallo", "hllo"),
            ("*ab*b", "aabab", "aaba"),
            ("h[a-c]", "hb", "hd"),
            ("[^e]", "a", "e"),
            (r"\*", "*", "a"),
        ] {
            assert!(matches(pattern.as_bytes(), yes.as_bytes()), "{pattern}");
            assert!(!matches(pattern.as_bytes(), no.as_bytes()), "{pattern}");
        }
        assert!(!matches(&b"*a".repeat(100), &[b'a'; 99]));
    }
}
