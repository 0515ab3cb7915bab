//! Replies, and their bytes in RESP2 and RESP3.

use std::borrow::Cow;
use std::io::Write;

pub const SYNTAX_ERROR: &str = "syntax error";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    #[default]
    Resp2 = 2,
    Resp3 = 3,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Status(Cow<'static, str>),
    /// It begins with its code, such as `ERR`.
    Error(String),
    Integer(i64),
    /// As it is printed.
    Double(String),
    Bulk(Vec<u8>),
    Null,
    NullArray,
    Array(Vec<Reply>),
    Map(Vec<[Reply; 2]>),
    /// An array of pairs, which is flat in RESP2.
    Pairs(Vec<[Reply; 2]>),
}

impl Reply {
    pub const OK: Reply = Reply::status("OK");

    pub const fn status(text: &'static str) -> Reply {
        Reply::Status(Cow::Borrowed(text))
    }

    pub fn error(why: impl std::fmt::Display) -> Reply {
        Reply::coded("ERR", why)
    }

    pub fn coded(code: &str, why: impl std::fmt::Display) -> Reply {
        Reply::Error(format!("{code} {why}"))
    }

    pub fn wrong_type() -> Reply {
        Reply::coded(
            "WRONGTYPE",
            "Operation against a key holding the wrong kind of value",
        )
    }

    pub fn wrong_arity(name: &str) -> Reply {
        Reply::error(format!("wrong number of arguments for '{name}' command"))
    }

    pub fn bulk(bytes: impl Into<Vec<u8>>) -> Reply {
        Reply::Bulk(bytes.into())
    }

    pub fn count(count: usize) -> Reply {
        Reply::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// About what it takes in memory.
    pub fn bytes(&self) -> usize {
        size_of::<Reply>()
            + match self {
                Reply::Status(text) => text.len(),
                Reply::Error(text) | Reply::Double(text) => text.len(),
                Reply::Bulk(bytes) => bytes.len(),
                Reply::Array(items) => items.iter().map(Reply::bytes).sum(),
                Reply::Map(pairs) | Reply::Pairs(pairs) => {
                    pairs.iter().flatten().map(Reply::bytes).sum()
                }
                Reply::Integer(_) | Reply::Null | Reply::NullArray => 0,
            }
    }

    pub fn write(&self, version: Version, out: &mut Vec<u8>) {
        let is_new = version == Version::Resp3;
        // A line may quote the client.
        let line = |text: &str| text.replace(['\r', '\n'], " ");
        let head = match self {
            Reply::Status(Cow::Borrowed(text)) => write!(out, "+{text}\r\n"),
            Reply::Status(text) => write!(out, "+{}\r\n", line(text)),
            Reply::Error(text) => write!(out, "-{}\r\n", line(text)),
            Reply::Integer(number) => write!(out, ":{number}\r\n"),
            Reply::Double(text) if is_new => write!(out, ",{text}\r\n"),
            Reply::Double(text) => write!(out, "${}\r\n{text}\r\n", text.len()),
            Reply::Bulk(bytes) => write!(out, "${}\r\n", bytes.len()),
            Reply::Null | Reply::NullArray if is_new => write!(out, "_\r\n"),
            Reply::Null => write!(out, "$-1\r\n"),
            Reply::NullArray => write!(out, "*-1\r\n"),
            Reply::Array(items) => write!(out, "*{}\r\n", items.len()),
            Reply::Map(pairs) if is_new => write!(out, "%{}\r\n", pairs.len()),
            Reply::Pairs(pairs) if is_new => write!(out, "*{}\r\n", pairs.len()),
            Reply::Map(pairs) | Reply::Pairs(pairs) => write!(out, "*{}\r\n", 2 * pairs.len()),
        };
        head.expect("memory takes any reply");
        match self {
            Reply::Bulk(bytes) => {
                out.reserve(bytes.len() + 2);
                out.extend_from_slice(bytes);
                out.extend_from_slice(b"\r\n");
            }
            Reply::Array(items) => items.iter().for_each(|item| item.write(version, out)),
            Reply::Map(pairs) | Reply::Pairs(pairs) => {
                for pair in pairs {
                    if is_new && matches!(self, Reply::Pairs(_)) {
                        out.extend_from_slice(b"*2\r\n");
                    }
                    pair.iter().for_each(|item| item.write(version, out));
                }
            }
            _ => {}
        }
    }
}
