//! Which commands exist, and what the gateway says about itself.

use super::glob;
use super::numbers::integer;
use super::reply::Reply;
use super::resp::{quoted, word};

/// Clients choose their commands by this version.
pub const REDIS_VERSION: &str = "7.0.0";

/// What a command needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Reads,
    Writes,
    /// No script may call it.
    Outside,
}

/// The commands by kind and arity. The arity counts the name, and a negative one is a least number.
#[rustfmt::skip]
const COMMANDS: [(Kind, i64, &[&str]); 20] = [
    (Kind::Reads, 1, &["time"]),
    (Kind::Reads, 2, &["get", "strlen", "ttl", "pttl", "expiretime", "pexpiretime", "type", "echo", "select"]),
    (Kind::Reads, 2, &["hlen", "hkeys", "hvals", "hgetall", "zcard"]),
    (Kind::Reads, 3, &["hget", "hexists", "hstrlen", "zscore", "zrank"]),
    (Kind::Reads, 4, &["getrange", "zcount"]),
    (Kind::Reads, -1, &["ping", "info"]),
    (Kind::Reads, -2, &["mget", "exists"]),
    (Kind::Reads, -3, &["hmget", "hscan"]),
    (Kind::Reads, -4, &["zrange", "zrevrange", "zrangebyscore", "zrevrangebyscore"]),
    (Kind::Writes, 2, &["getdel", "incr", "decr", "persist"]),
    (Kind::Writes, 3, &["setnx", "getset", "incrby", "decrby", "incrbyfloat", "append", "rename", "renamenx"]),
    (Kind::Writes, 4, &["setex", "psetex", "hsetnx", "hincrby", "hincrbyfloat", "zincrby", "zremrangebyscore"]),
    (Kind::Writes, -2, &["getex", "del", "unlink"]),
    (Kind::Writes, -3, &["set", "mset", "msetnx", "expire", "pexpire", "expireat", "pexpireat", "hdel", "zrem"]),
    (Kind::Writes, -4, &["hset", "hmset", "zadd"]),
    (Kind::Outside, 1, &["multi", "exec", "discard", "unwatch", "dbsize", "reset"]),
    (Kind::Outside, 2, &["keys"]),
    (Kind::Outside, -1, &["hello", "command", "quit", "flushdb", "flushall"]),
    (Kind::Outside, -2, &["scan", "watch", "auth", "client", "config", "script"]),
    (Kind::Outside, -3, &["eval", "evalsha", "eval_ro", "evalsha_ro"]),
];

/// The commands of what twostep leaves out.
const ABSENT: [(&str, &str); 4] = [
    (
        "lists",
        "lpush rpush lpushx rpushx lpop rpop blpop brpop lrange llen lindex linsert lset lrem ltrim lpos lmove blmove rpoplpush brpoplpush",
    ),
    (
        "sets",
        "sadd srem smembers sismember smismember scard spop srandmember smove sscan sunion sinter sdiff",
    ),
    (
        "publishing",
        "publish subscribe unsubscribe psubscribe punsubscribe pubsub spublish ssubscribe",
    ),
    ("streams", "xadd xread xreadgroup xrange xlen xack xgroup"),
];

/// There is one database, nothing is evicted, and the gateway writes no files.
const CONFIGURATION: [(&str, &str); 5] = [
    ("databases", "1"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("save", ""),
    ("appendonly", "no"),
];

fn find(name: &str) -> Option<(Kind, i64)> {
    let (kind, arity, _) = COMMANDS.iter().find(|(.., names)| names.contains(&name))?;
    Some((*kind, *arity))
}

pub fn writes(name: &str) -> bool {
    matches!(find(name), Some((Kind::Writes, _)))
}

/// Checks that a command exists, and takes this number of arguments. `name` is its first word.
pub fn check(name: &str, command: &[Vec<u8>]) -> Result<Kind, Reply> {
    let found = i64::try_from(command.len()).unwrap_or(i64::MAX);
    match find(name) {
        Some((kind, arity)) if arity == found || (arity < 0 && -arity <= found) => Ok(kind),
        Some(_) => Err(Reply::wrong_arity(name)),
        None => Err(unknown(name, command)),
    }
}

fn unknown(name: &str, command: &[Vec<u8>]) -> Reply {
    let mut text = format!("unknown command '{}'", quoted(&command[0]));
    if let Some((what, _)) = ABSENT
        .iter()
        .find(|(_, names)| names.split(' ').any(|one| one == name))
    {
        return Reply::error(format!("{text}: twostep has no {what}"));
    }
    text.push_str(", with args beginning with: ");
    for argument in command[1..].iter().take(8) {
        text.push_str(&format!("'{}' ", quoted(argument)));
    }
    Reply::error(text)
}

pub fn unknown_subcommand(name: &str) -> Reply {
    Reply::error(format!("unknown subcommand '{name}'"))
}

/// None if the command needs the store.
pub fn answer(name: &str, arguments: &[Vec<u8>]) -> Result<Option<Reply>, Reply> {
    let names = || {
        COMMANDS
            .iter()
            .flat_map(|(.., names)| names.iter().copied())
    };
    Ok(Some(match (name, arguments) {
        ("ping", []) => Reply::status("PONG"),
        ("ping" | "echo", [text]) => Reply::Bulk(text.clone()),
        ("ping", _) => Reply::wrong_arity(name),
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
            ("command", "info") => Reply::Array(
                rest.iter()
                    .take(names().count())
                    .map(|name| describe(&word(name)))
                    .collect(),
            ),
            ("command", "docs") => Reply::Map(Vec::new()),
            ("config", "get") => {
                let is_asked = |name: &str| {
                    rest.iter()
                        .any(|pattern| glob::matches(word(pattern).as_bytes(), name.as_bytes()))
                };
                let asked = CONFIGURATION.into_iter().filter(|(name, _)| is_asked(name));
                Reply::Map(
                    asked
                        .map(|(name, value)| [name, value].map(Reply::bulk))
                        .collect(),
                )
            }
            (_, other) => unknown_subcommand(other),
        },
        _ => return Ok(None),
    }))
}

/// Without flags and places of keys: only clients of Redis Cluster need those.
fn describe(name: &str) -> Reply {
    find(name).map_or(Reply::Null, |(_, arity)| {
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
