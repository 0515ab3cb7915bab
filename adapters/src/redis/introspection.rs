//! Which commands exist, and what the gateway says about itself.

use super::glob;
use super::resp::{Reply, integer, word};

/// Clients choose their commands by this version.
pub const REDIS_VERSION: &str = "7.0.0";

/// The commands by their arity, which counts the name. A negative one is a least number.
const ARITIES: [(i64, &[&str]); 7] = [
    (-3, &["set", "mset", "eval", "evalsha"]),
    (
        2,
        &[
            "get", "getdel", "incr", "decr", "strlen", "ttl", "pttl", "persist", "type", "keys",
            "echo", "select",
        ],
    ),
    (
        3,
        &["setnx", "incrby", "decrby", "append", "expire", "pexpire"],
    ),
    (
        -2,
        &[
            "mget", "getex", "del", "unlink", "exists", "scan", "watch", "auth", "client",
            "config", "script",
        ],
    ),
    (4, &["setex", "psetex"]),
    (
        1,
        &["multi", "exec", "discard", "unwatch", "dbsize", "reset"],
    ),
    (-1, &["ping", "hello", "info", "command", "quit"]),
];

/// There is one database, nothing is evicted, and the gateway writes no files.
const CONFIGURATION: [(&str, &str); 5] = [
    ("databases", "1"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("save", ""),
    ("appendonly", "no"),
];

fn arity(name: &str) -> Option<i64> {
    let (arity, _) = ARITIES.iter().find(|(_, names)| names.contains(&name))?;
    Some(*arity)
}

/// Checks that the command exists, and takes this number of arguments.
pub fn check(name: &str, arguments: &[Vec<u8>]) -> Result<(), Reply> {
    let found = i64::try_from(arguments.len() + 1).unwrap_or(i64::MAX);
    match arity(name) {
        Some(arity) if arity == found || (arity < 0 && -arity <= found) => Ok(()),
        Some(_) => Err(wrong_arity(name)),
        None => Err(Reply::error(format!("unknown command '{name}'"))),
    }
}

fn wrong_arity(name: &str) -> Reply {
    Reply::error(format!("wrong number of arguments for '{name}' command"))
}

pub fn unknown_subcommand(name: &str) -> Reply {
    Reply::error(format!("unknown subcommand '{name}'"))
}

pub fn answer(name: &str, arguments: &[Vec<u8>]) -> Result<Reply, Reply> {
    let names = || ARITIES.iter().flat_map(|(_, names)| names.iter().copied());
    Ok(match (name, arguments) {
        ("ping", []) => Reply::Status("PONG"),
        ("ping" | "echo", [text]) => Reply::Bulk(text.clone()),
        ("select", [index]) if integer(index)? != 0 => Reply::error("DB index is out of range"),
        ("select" | "unwatch", _) => Reply::OK,
        ("info", _) => Reply::bulk(format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\ntwostep_version:{}\r\nredis_mode:standalone\r\n\r\n\
             # Persistence\r\nloading:0\r\n\r\n# Replication\r\nrole:master\r\n\r\n# Cluster\r\ncluster_enabled:0\r\n",
            env!("CARGO_PKG_VERSION")
        )),
        ("command", []) => Reply::Array(names().map(describe).collect()),
        ("command" | "config", [subcommand, rest @ ..]) => match (name, &*word(subcommand)) {
            ("command", "count") => Reply::Integer(names().map(|_| 1).sum()),
            ("command", "info") => {
                Reply::Array(rest.iter().map(|name| describe(&word(name))).collect())
            }
            ("command", "docs") => Reply::Map(Vec::new()),
            ("config", "get") => {
                let is_asked = |name: &str| {
                    rest.iter()
                        .any(|pattern| glob::matches(word(pattern).as_bytes(), name.as_bytes()))
                };
                let asked = CONFIGURATION.into_iter().filter(|(name, _)| is_asked(name));
                Reply::Map(
                    asked
                        .map(|(name, value)| (name, Reply::bulk(value)))
                        .collect(),
                )
            }
            (_, other) => unknown_subcommand(other),
        },
        _ => wrong_arity(name),
    })
}

/// Without flags and places of keys: only clients of Redis Cluster need those.
fn describe(name: &str) -> Reply {
    arity(name).map_or(Reply::Null, |arity| {
        let mut fields = vec![
            Reply::bulk(name),
            Reply::Integer(arity),
            Reply::Array(Vec::new()),
        ];
        fields.resize(6, Reply::Integer(0));
        fields.resize(10, Reply::Array(Vec::new()));
        Reply::Array(fields)
    })
}
