//! Reads commands and writes replies in RESP.
//!
//! A command is a flat list of strings. This parser takes nothing else, and checks each length before
//! it waits for the bytes. A general parser of RESP would do neither.

use std::io::Write;

/// The longest command. Bytes.
const COMMAND_BYTES_MAX: usize = 16 << 20;
const ARGUMENTS_MAX: usize = 1 << 16;
/// The same two for a client that has yet to send the password, as in Redis.
const STRANGER_BYTES_MAX: usize = 16 << 10;
const STRANGER_ARGUMENTS_MAX: usize = 10;
const LINE_BYTES_MAX: usize = 64 << 10;

/// The name and the arguments. Never empty.
pub type Command = Vec<Vec<u8>>;

/// Why the connection ends, in the words of Redis.
pub type ProtocolError = &'static str;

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
        while let Some((line, rest)) = split_line(input)? {
            if self.missing > 0 {
                let length = line.strip_prefix(b"$").ok_or("expected '$'")?;
                let length =
                    bounded(length, bytes_max - self.bytes).ok_or("invalid bulk length")?;
                let Some(after) = rest.get(length + 2..) else {
                    break;
                };
                self.command.push(rest[..length].to_vec());
                (self.missing, self.bytes, *input) = (self.missing - 1, self.bytes + length, after);
            } else if let Some(count) = line.strip_prefix(b"*") {
                self.missing = bounded(count, arguments_max).ok_or("invalid multibulk length")?;
                *input = rest;
            } else {
                self.command = shlex::bytes::split(line).ok_or("unbalanced quotes in request")?;
                *input = rest;
            }
            if self.missing == 0 && !self.command.is_empty() {
                return Ok(Some(std::mem::take(self).command));
            }
        }
        Ok(None)
    }
}

type Split<'a> = (&'a [u8], &'a [u8]);

fn split_line(input: &[u8]) -> Result<Option<Split<'_>>, ProtocolError> {
    match input
        .iter()
        .take(LINE_BYTES_MAX)
        .position(|byte| *byte == b'\n')
    {
        Some(end) => Ok(Some((input[..end].trim_ascii_end(), &input[end + 1..]))),
        None if input.len() < LINE_BYTES_MAX => Ok(None),
        None => Err("too big inline request"),
    }
}

fn bounded(text: &[u8], max: usize) -> Option<usize> {
    str::from_utf8(text)
        .ok()?
        .parse()
        .ok()
        .filter(|number| *number <= max)
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    #[default]
    Resp2 = 2,
    Resp3 = 3,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Status(&'static str),
    /// It begins with its code, such as `ERR`.
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Null,
    NullArray,
    Array(Vec<Reply>),
    Map(Vec<(&'static str, Reply)>),
}

impl Reply {
    pub const OK: Reply = Reply::Status("OK");

    pub fn error(why: impl std::fmt::Display) -> Reply {
        Reply::Error(format!("ERR {why}"))
    }

    pub fn bulk(bytes: impl Into<Vec<u8>>) -> Reply {
        Reply::Bulk(bytes.into())
    }

    pub fn write(&self, version: Version, out: &mut Vec<u8>) {
        let is_new = version == Version::Resp3;
        let head = match self {
            Reply::Status(text) => write!(out, "+{text}\r\n"),
            // It may quote the client.
            Reply::Error(text) => write!(out, "-{}\r\n", text.replace(['\r', '\n'], " ")),
            Reply::Integer(number) => write!(out, ":{number}\r\n"),
            Reply::Bulk(bytes) => write!(out, "${}\r\n", bytes.len()),
            Reply::Null | Reply::NullArray if is_new => write!(out, "_\r\n"),
            Reply::Null => write!(out, "$-1\r\n"),
            Reply::NullArray => write!(out, "*-1\r\n"),
            Reply::Array(items) => write!(out, "*{}\r\n", items.len()),
            Reply::Map(pairs) if is_new => write!(out, "%{}\r\n", pairs.len()),
            Reply::Map(pairs) => write!(out, "*{}\r\n", 2 * pairs.len()),
        };
        head.expect("memory takes any reply");
        match self {
            Reply::Bulk(bytes) => {
                out.extend_from_slice(bytes);
                out.extend_from_slice(b"\r\n");
            }
            Reply::Array(items) => items.iter().for_each(|item| item.write(version, out)),
            Reply::Map(pairs) => {
                for (name, value) in pairs {
                    Reply::bulk(*name).write(version, out);
                    value.write(version, out);
                }
            }
            _ => {}
        }
    }
}

/// The name of a command or an option, in lower case, and short enough for an error.
pub fn word(argument: &[u8]) -> String {
    String::from_utf8_lossy(&argument[..argument.len().min(128)]).to_ascii_lowercase()
}

pub const NOT_AN_INTEGER: &str = "value is not an integer or out of range";
pub const SYNTAX_ERROR: &str = "syntax error";

pub fn integer(argument: &[u8]) -> Result<i64, Reply> {
    let number = str::from_utf8(argument)
        .ok()
        .and_then(|text| text.parse().ok());
    number.ok_or_else(|| Reply::error(NOT_AN_INTEGER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_may_arrive_in_any_pieces() {
        let bytes = b"*2\r\n$3\r\nGET\r\n$2\r\n\r\n\r\n\r\n*0\r\necho 'a b'\n";
        for size in 1..=bytes.len() {
            let (mut parser, mut buffer, mut found) = (Parser::default(), Vec::new(), Vec::new());
            for piece in bytes.chunks(size) {
                buffer.extend_from_slice(piece);
                let mut input = &buffer[..];
                while let Some(command) = parser.next(&mut input, true).unwrap() {
                    found.push(command.join(&b'|'));
                }
                buffer = input.to_vec();
            }
            assert_eq!(found, [&b"GET|\r\n"[..], b"echo|a b"]);
        }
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
        for input in [&b"*11\r\n"[..], b"*1\r\n$20000\r\n"] {
            assert_eq!(Parser::default().next(&mut { input }, true), Ok(None));
            assert!(Parser::default().next(&mut { input }, false).is_err());
        }
    }
}
