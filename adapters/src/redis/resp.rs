//! Reads commands in RESP, and inline commands.
//!
//! A command is a flat list of strings. This parser takes nothing else, and checks each length before
//! it waits for the bytes. A general parser of RESP would do neither.

use super::numbers::parse_integer;

/// The longest command. Bytes.
const COMMAND_BYTES_MAX: usize = 16 << 20;
const ARGUMENTS_MAX: usize = 1 << 16;
/// The same two for a client that has yet to send the password, as in Redis.
const STRANGER_BYTES_MAX: usize = 16 << 10;
const STRANGER_ARGUMENTS_MAX: usize = 10;
const LINE_BYTES_MAX: usize = 64 << 10;
/// What an argument takes in memory besides its bytes.
const ARGUMENT_BYTES: usize = 64;

/// The name and the arguments. Never empty.
pub type Command = Vec<Vec<u8>>;

/// Why the connection ends, in the words of Redis.
pub type ProtocolError = String;

/// Keeps the beginning of a command until the rest arrives.
#[derive(Debug, Default)]
pub struct Parser {
    command: Command,
    missing: usize,
    bytes: usize,
}

impl Parser {
    /// Takes what it can use from the front of `input`. None if the command needs more.
    pub fn next(
        &mut self,
        input: &mut &[u8],
        is_authenticated: bool,
    ) -> Result<Option<Command>, ProtocolError> {
        let (bytes_max, arguments_max) = if is_authenticated {
            (COMMAND_BYTES_MAX, ARGUMENTS_MAX)
        } else {
            (STRANGER_BYTES_MAX, STRANGER_ARGUMENTS_MAX)
        };
        while let Some((line, rest)) = split_line(input, bytes_max.min(LINE_BYTES_MAX))? {
            if self.missing > 0 {
                let other = || format!("expected '$', got '{}'", input[0].escape_ascii());
                let length = line.strip_prefix(b"$").ok_or_else(other)?;
                let length = parse_integer(length)
                    .and_then(|length| bounded(length, bytes_max - self.bytes));
                let length = length.ok_or("invalid bulk length")?;
                let Some(after) = rest.get(length + 2..) else {
                    break;
                };
                self.command.push(rest[..length].to_vec());
                (self.missing, self.bytes, *input) = (self.missing - 1, self.bytes + length, after);
            } else if let Some(count) = line.strip_prefix(b"*") {
                let count =
                    parse_integer(count).and_then(|count| bounded(count.max(0), arguments_max));
                self.missing = count.ok_or("invalid multibulk length")?;
                *input = rest;
            } else {
                self.command = split_words(line).ok_or("unbalanced quotes in request")?;
                *input = rest;
            }
            if self.missing == 0 && !self.command.is_empty() {
                return Ok(Some(std::mem::take(self).command));
            }
        }
        Ok(None)
    }

    /// What the beginning takes in memory. Bytes.
    pub fn held(&self) -> usize {
        self.bytes + self.command.len() * ARGUMENT_BYTES
    }
}

/// What these arguments take in memory. Bytes.
pub fn bytes_of(arguments: &[Vec<u8>]) -> usize {
    arguments.iter().map(|one| one.len() + ARGUMENT_BYTES).sum()
}

type Split<'a> = (&'a [u8], &'a [u8]);

fn split_line(input: &[u8], bytes_max: usize) -> Result<Option<Split<'_>>, &'static str> {
    match input.iter().take(bytes_max).position(|byte| *byte == b'\n') {
        Some(end) => {
            let line = &input[..end];
            Ok(Some((
                line.strip_suffix(b"\r").unwrap_or(line),
                &input[end + 1..],
            )))
        }
        None if input.len() < bytes_max => Ok(None),
        None => Err("too big inline request"),
    }
}

fn bounded(number: i64, max: usize) -> Option<usize> {
    usize::try_from(number).ok().filter(|number| *number <= max)
}

/// Escapes count only within quotes, and a closing quote ends its word.
fn split_words(mut line: &[u8]) -> Option<Command> {
    let mut words = Vec::new();
    loop {
        line = line.trim_ascii_start();
        if line.is_empty() {
            return Some(words);
        }
        let end = line.iter().position(|byte| b" \t\r\"'".contains(byte));
        let mut word = line.split_off(..end.unwrap_or(line.len()))?.to_vec();
        if let [quote @ (b'"' | b'\''), rest @ ..] = line {
            line = unquote(*quote, rest, &mut word)?;
        }
        words.push(word);
    }
}

/// Returns what follows the closing quote.
fn unquote<'a>(quote: u8, mut text: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, rest) = match (quote, text) {
            (b'"', [b'\\', b'x', high, low, rest @ ..])
                if let Ok(byte) = hex::decode([*high, *low]) =>
            {
                (byte[0], rest)
            }
            (b'"', [b'\\', letter, rest @ ..]) => {
                let known = b"nrtba".iter().position(|known| known == letter);
                (
                    known.map_or(*letter, |place| b"\n\r\t\x08\x07"[place]),
                    rest,
                )
            }
            (b'\'', [b'\\', b'\'', rest @ ..]) => (quote, rest),
            (_, [byte, rest @ ..]) if *byte == quote => {
                return rest
                    .first()
                    .is_none_or(u8::is_ascii_whitespace)
                    .then_some(rest);
            }
            (_, [byte, rest @ ..]) => (*byte, rest),
            (_, []) => return None,
        };
        word.push(byte);
        text = rest;
    }
}

/// The name of a command or an option, in lower case, and short enough for an error.
pub fn word(argument: &[u8]) -> String {
    quoted(argument).to_ascii_lowercase()
}

/// As much of an argument as an error shows.
pub fn quoted(argument: &[u8]) -> String {
    String::from_utf8_lossy(&argument[..argument.len().min(128)]).into_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse_in_pieces(bytes: &[u8], size: usize) -> Vec<Result<Vec<u8>, ProtocolError>> {
        let (mut parser, mut buffer, mut found) = (Parser::default(), Vec::new(), Vec::new());
        for piece in bytes.chunks(size) {
            buffer.extend_from_slice(piece);
            let mut input = &buffer[..];
            while let Some(command) = parser.next(&mut input, true).transpose() {
                found.push(command.map(|command| command.join(&b'|')));
                if found.last().is_some_and(Result::is_err) {
                    return found;
                }
            }
            buffer = input.to_vec();
        }
        found
    }

    #[test]
    fn commands_may_arrive_in_any_pieces() {
        let bytes = b"*2\r\n$3\r\nGET\r\n$2\r\n\r\n\r\n\r\n*0\r\n*-1\r\necho 'a b'\n";
        for size in 1..=bytes.len() {
            let expected = [&b"GET|\r\n"[..], b"echo|a b"].map(|command| Ok(command.to_vec()));
            assert_eq!(parse_in_pieces(bytes, size), expected);
        }
    }

    #[test]
    fn escapes_count_only_within_quotes() {
        let words = split_words(br#"C:\dir\new #f "a\n\xc3\xa9\xz" 'b\n\'' c"d e" """#).unwrap();
        assert_eq!(
            words.join(&b'|'),
            "C:\\dir\\new|#f|a\néxz|b\\n'|cd e|".as_bytes()
        );
        assert_eq!(split_words(br#"{"a":1}"#), None);
    }

    #[test]
    fn nothing_is_nested_or_endless() {
        let endless = vec![b'a'; LINE_BYTES_MAX];
        for mut input in [
            &b"*1\r\n*1\r\n"[..],
            b"*99999999\r\n",
            b"*1\r\n$99999999\r\n",
            &endless,
        ] {
            assert!(Parser::default().next(&mut input, true).is_err());
        }
    }

    #[test]
    fn a_stranger_may_send_only_short_commands() {
        for input in [&b"*11\r\n"[..], b"*1\r\n$20000\r\n", &[b'a'; 20_000]] {
            assert_eq!(Parser::default().next(&mut { input }, true), Ok(None));
            assert!(Parser::default().next(&mut { input }, false).is_err());
        }
    }

    proptest! {
        #[test]
        fn any_bytes_mean_the_same_in_any_pieces(
            text in r#"([*$]-?[0-3]\r\n|\r?\n|[ "'\\*$]|\\x[0-9a-g]{0,2}|[a-c]{1,3}|[0-9]{19,21}|é){0,24}"#,
            size in 1..9_usize,
        ) {
            prop_assert_eq!(parse_in_pieces(text.as_bytes(), size), parse_in_pieces(text.as_bytes(), 1 << 20));
        }
    }
}
