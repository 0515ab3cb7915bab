//! Counts the steps of a pattern of Lua before the library matches it.
//!
//! That matcher cannot be interrupted, and neither its time nor its stack has a bound. This one takes
//! the same way through the text, and stops when its steps are used up.

const DEPTH_MAX: usize = 1000;

enum Stop {
    Costly,
    /// The library will say so.
    Malformed,
}

struct Search<'a> {
    text: &'a [u8],
    steps_left: u64,
    /// The start of each capture, and its end if it is closed.
    captures: Vec<(usize, Option<usize>)>,
}

/// The steps of a search from `start`, at most `steps_max`. `how` is `plain`, `find`, `first` for
/// `match`, `each` for `gmatch`, or `all` for `gsub`.
pub fn cost(text: &[u8], pattern: &[u8], start: i64, how: &[u8], steps_max: u64) -> u64 {
    let distance = usize::try_from(start.unsigned_abs()).unwrap_or(usize::MAX);
    let mut place = if start < 0 {
        text.len().saturating_sub(distance)
    } else {
        distance.saturating_sub(1).min(text.len())
    };
    let before_end = pattern.split(|byte| *byte == 0).next().unwrap_or_default();
    if how == b"plain"
        || how == b"find" && !before_end.iter().any(|byte| b"^$*+?.([%-".contains(byte))
    {
        // The library compares thousands of bytes in the time of a step.
        return ((text.len() - place) as u64 * pattern.len() as u64) >> 12;
    }
    let anchored = before_end.strip_prefix(b"^").filter(|_| how != b"each");
    let mut search = Search {
        text,
        steps_left: steps_max,
        captures: Vec::new(),
    };
    while place <= text.len() {
        search.captures.clear();
        place = match search.at(place, anchored.unwrap_or(before_end), 0) {
            Err(Stop::Costly) => return steps_max,
            Ok(None) if anchored.is_none() => place + 1,
            Ok(Some(end)) if anchored.is_none() && matches!(how, b"each" | b"all") => {
                end.max(place + 1)
            }
            _ => break,
        };
    }
    steps_max - search.steps_left
}

impl Search<'_> {
    fn spend(&mut self, steps: usize) -> Result<(), Stop> {
        self.steps_left = self
            .steps_left
            .checked_sub(steps as u64)
            .ok_or(Stop::Costly)?;
        Ok(())
    }

    /// Where a match from this place ends.
    fn at(
        &mut self,
        mut place: usize,
        mut pattern: &[u8],
        depth: usize,
    ) -> Result<Option<usize>, Stop> {
        if depth > DEPTH_MAX {
            return Err(Stop::Costly);
        }
        loop {
            self.spend(1)?;
            let text = &self.text[place..];
            let (taken, rest) = match pattern {
                [] => return Ok(Some(place)),
                [b'$'] => return Ok(text.is_empty().then_some(place)),
                [b'(' | b')', ..] => return self.capture(place, pattern, depth),
                [b'%', b'b', open, close, rest @ ..] => {
                    let length = balanced(text, *open, *close);
                    self.spend(length.unwrap_or(if text.first() == Some(open) {
                        text.len()
                    } else {
                        0
                    }))?;
                    (length, rest)
                }
                [b'%', b'f', rest @ ..] => {
                    let (class, rest) = split_class(rest)?;
                    self.spend(class.len())?;
                    let before = self.text[..place].last().unwrap_or(&0);
                    let is_frontier =
                        !has(class, *before) && has(class, *text.first().unwrap_or(&0));
                    (is_frontier.then_some(0), rest)
                }
                [b'%', digit @ b'1'..=b'9', rest @ ..] => {
                    let Some(&(start, Some(end))) = self.captures.get(usize::from(digit - b'1'))
                    else {
                        return Err(Stop::Malformed);
                    };
                    // A capture of a position equals no text.
                    let again = self.text.get(start..end);
                    self.spend(again.map_or(0, <[u8]>::len) / 64)?;
                    (
                        again
                            .filter(|again| text.starts_with(again))
                            .map(<[u8]>::len),
                        rest,
                    )
                }
                _ => match split_class(pattern)? {
                    (class, [how @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.repeat(place, class, *how, rest, depth);
                    }
                    (class, rest) => {
                        self.spend(class.len() - 1)?;
                        (
                            text.first()
                                .is_some_and(|byte| has(class, *byte))
                                .then_some(1),
                            rest,
                        )
                    }
                },
            };
            let Some(taken) = taken else {
                return Ok(None);
            };
            (place, pattern) = (place + taken, rest);
        }
    }

    fn capture(
        &mut self,
        place: usize,
        pattern: &[u8],
        depth: usize,
    ) -> Result<Option<usize>, Stop> {
        if let [b')', rest @ ..] = pattern {
            let open = self
                .captures
                .iter()
                .rposition(|(_, end)| end.is_none())
                .ok_or(Stop::Malformed)?;
            self.captures[open].1 = Some(place);
            let end = self.at(place, rest, depth + 1)?;
            self.captures[open].1.take_if(|_| end.is_none());
            return Ok(end);
        }
        let is_position = pattern.get(1) == Some(&b')');
        self.captures
            .push((place, is_position.then_some(usize::MAX)));
        let end = self.at(place, &pattern[1 + usize::from(is_position)..], depth + 1)?;
        self.captures.pop_if(|_| end.is_none());
        Ok(end)
    }

    fn repeat(
        &mut self,
        place: usize,
        class: &[u8],
        how: u8,
        rest: &[u8],
        depth: usize,
    ) -> Result<Option<usize>, Stop> {
        let most = if how == b'?' { 1 } else { usize::MAX };
        let mut count = 0;
        loop {
            if how == b'-'
                && let Some(end) = self.at(place + count, rest, depth + 1)?
            {
                return Ok(Some(end));
            }
            self.spend(class.len())?;
            if count == most
                || !self
                    .text
                    .get(place + count)
                    .is_some_and(|byte| has(class, *byte))
            {
                break;
            }
            count += 1;
        }
        for count in (usize::from(how == b'+')..=count)
            .rev()
            .take_while(|_| how != b'-')
        {
            if let Some(end) = self.at(place + count, rest, depth + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }
}

/// The length of the text up to the byte that closes its first one.
fn balanced(text: &[u8], open: u8, close: u8) -> Option<usize> {
    let mut unclosed = 1_usize;
    let closes = |byte: &u8| {
        unclosed = if *byte == close {
            unclosed - 1
        } else {
            unclosed + usize::from(*byte == open)
        };
        unclosed == 0
    };
    Some(text.strip_prefix(&[open])?.iter().position(closes)? + 2)
}

/// The part of a pattern that stands for one byte, and the rest.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8]), Stop> {
    let mut length = if pattern.first() == Some(&b'%') { 2 } else { 1 };
    if pattern.first() == Some(&b'[') {
        length += usize::from(pattern.get(1) == Some(&b'^'));
        // The first byte of a set may be its closing bracket.
        while let Some(byte) = pattern.get(length) {
            length += if *byte == b'%' { 2 } else { 1 };
            if pattern.get(length) == Some(&b']') {
                break;
            }
        }
        length += 1;
    }
    pattern.split_at_checked(length).ok_or(Stop::Malformed)
}

fn has(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_named(*letter, byte),
        [b'[', b'^', set @ .., _] => !is_in_set(set, byte),
        [b'[', set @ .., _] => is_in_set(set, byte),
        _ => class == [byte],
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    loop {
        let (is_in, rest) = match set {
            [] => return false,
            [b'%', letter, rest @ ..] => (is_named(*letter, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [one, rest @ ..] => (*one == byte, rest),
        };
        if is_in {
            return true;
        }
        set = rest;
    }
}

fn is_named(letter: u8, byte: u8) -> bool {
    let is_in = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_in == letter.is_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_match_ends_where_that_of_lua_does(
            text in "[ab(). 1]{0,8}",
            pattern in r"([ab.()*+?$ -]|%[a1sDb(]|%f\[a\]|%b\(\)|\[\^?[]a%-]{1,3}\]){0,6}",
        ) {
            let lua = mlua::Lua::new();
            let find = lua.load("return (select(2, string.find(...)))");
            let theirs = find.call::<Option<usize>>((&*text, format!("^{pattern}")));
            let mut search = Search { text: text.as_bytes(), steps_left: 1 << 20, captures: Vec::new() };
            let ours = search.at(0, pattern.as_bytes(), 0).ok();
            if let Ok(theirs) = theirs {
                prop_assert_eq!(ours, Some(theirs));
            }
        }
    }
}
