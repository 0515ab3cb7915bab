//! A user of a gateway.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Result, bail};

use super::history::{Op, Outcome, Request};
use super::program::Program;
use super::shared::{ANSWER_WITHIN, CALL_TIMEOUT, Shared};

/// What such a user does, as often as it stands here.
pub const OPS: [Op; 12] = [
    Op::Get,
    Op::Get,
    Op::Get,
    Op::Get,
    Op::Get,
    Op::Listed,
    Op::Set,
    Op::Set,
    Op::SetIfAbsent,
    Op::SetIfAbsent,
    Op::Delete,
    Op::Increment,
];
/// The errors that faults cause, and after which the manual says that the command is never executed.
const NEVER: [&str; 2] = ["TRYAGAIN", "CLUSTERDOWN"];
const STARTS_WITHIN: Duration = Duration::from_secs(30);
/// Commands that a flood sends before it reads their replies.
const PIPELINE: usize = 1000;

pub struct Gateway {
    pub program: Program,
    pub address: SocketAddr,
}

impl Gateway {
    pub fn start(shared: &Shared) -> Result<Gateway> {
        let flags = format!("--redis 127.0.0.1:0 --exit-with-parent --timeout {CALL_TIMEOUT}");
        let mut program = shared.run("gateway", &Vec::from_iter(flags.split(' ')))?;
        let mut last = String::new();
        while let Some(line) = program.line(STARTS_WITHIN, || false) {
            if let Some(address) = line.strip_prefix("READY for Redis clients at ") {
                let address = address.parse()?;
                return Ok(Gateway { program, address });
            }
            last = line;
        }
        bail!("a gateway did not start: {last}")
    }
}

/// Connects again after each error.
pub struct RedisUser {
    name: String,
    address: SocketAddr,
    stream: Option<BufReader<TcpStream>>,
}

impl RedisUser {
    pub fn new(name: String, address: SocketAddr) -> RedisUser {
        RedisUser {
            name,
            address,
            stream: None,
        }
    }

    /// Makes a call and records it.
    pub fn call(&mut self, shared: &Shared, request: Request) -> Outcome {
        let invoked_ns = shared.now_ns();
        let reply = self.exchange(&[command(&request)]);
        let outcome = match reply {
            Ok(reply) => outcome(&request, reply),
            Err(error) if NEVER.iter().any(|code| error.to_string().starts_with(code)) => {
                Outcome::Never
            }
            Err(_) => Outcome::Unknown,
        };
        shared.record(&self.name, request, invoked_ns, &outcome);
        outcome
    }

    /// Sets keys that no history has, and that run out together. Stops at the first error.
    pub fn flood(&mut self, keys: usize, ttl_ms: i64) {
        let set = |number| format!("SET flood-{number} 1 PX {ttl_ms}");
        let commands = Vec::from_iter((0..keys).map(set));
        let mut pipelines = commands.chunks(PIPELINE);
        pipelines.all(|pipeline| self.exchange(pipeline).is_ok());
    }

    /// Sends commands, and returns the last reply.
    fn exchange(&mut self, commands: &[String]) -> io::Result<String> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect(self.address)?;
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(ANSWER_WITHIN))?;
                BufReader::new(stream)
            }
        };
        let bytes = commands.join("\r\n") + "\r\n";
        stream.get_mut().write_all(bytes.as_bytes())?;
        let mut reply = String::new();
        for _ in commands {
            reply = read_reply(&mut stream)?;
        }
        self.stream = Some(stream);
        Ok(reply)
    }
}

fn command(request: &Request) -> String {
    let (key, value) = (&request.key, request.value);
    let ttl = match request.ttl_ms {
        0 => String::new(),
        ms => format!(" PX {ms}"),
    };
    match request.op {
        Op::Get => format!("GET {key}"),
        Op::Listed => format!("KEYS {key}"),
        Op::Set => format!("SET {key} {value}{ttl}"),
        Op::SetIfAbsent => format!("SET {key} {value} NX{ttl}"),
        Op::Delete => format!("DEL {key}"),
        Op::Increment => format!("INCR {key}"),
        Op::GetFresh | Op::Acquire | Op::Release => unreachable!("Redis has no such command"),
    }
}

/// A reply of RESP2 on one line, with `$` and no length before a string. Ours have no line breaks.
fn read_reply(stream: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let line = line
        .strip_suffix("\r\n")
        .ok_or(io::ErrorKind::UnexpectedEof)?;
    match line.split_at_checked(1) {
        Some(("-", error)) => Err(io::Error::other(error.to_owned())),
        Some(("$", length)) if length != "-1" => {
            let mut text = String::new();
            stream.read_line(&mut text)?;
            let text = text
                .strip_suffix("\r\n")
                .ok_or(io::ErrorKind::UnexpectedEof)?;
            Ok(format!("${text}"))
        }
        Some(("*", count)) => {
            let items = (0..count.parse().unwrap_or(0)).map(|_: u32| read_reply(stream));
            Ok(format!("*{}", items.collect::<io::Result<String>>()?))
        }
        _ => Ok(line.to_owned()),
    }
}

fn outcome(request: &Request, reply: String) -> Outcome {
    let number = |kind| reply.strip_prefix(kind)?.parse().ok().map(Some);
    let result = match (request.op, reply.as_str()) {
        (Op::Get, "$-1") | (Op::Set, "+OK") => Some(None),
        (Op::SetIfAbsent, "$-1") | (Op::Listed, "*") => Some(Some(0)),
        (Op::SetIfAbsent, "+OK") => Some(Some(1)),
        (Op::Listed, keys) if keys.strip_prefix("*$") == Some(&request.key) => Some(Some(1)),
        (Op::Get, _) => number('$'),
        (Op::Delete | Op::Increment, _) => number(':'),
        _ => None,
    };
    result.map_or(Outcome::Nonsense(reply), Outcome::Answered)
}
