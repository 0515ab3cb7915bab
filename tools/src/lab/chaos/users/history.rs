//! The history of the users. Its file has lines of JSON: a [`Head`], then each [`Call`].
//!
//! Times are nanoseconds of one monotonic clock. The program in `tests/porcupine` reads this file.

use std::io::{BufWriter, Write};

use anyhow::Result;
use serde::{Deserialize, Serialize};

const FORMAT: &str = "twostep-users 1";

#[derive(Clone, Debug, Serialize)]
pub struct Head {
    format: &'static str,
    /// D, the largest difference between the clocks of correct nodes.
    pub clock_error_ns: i64,
    /// From this time on more than f clocks may have been wrong, so the cluster promises no time.
    pub clocks_wrong_from_ns: Option<i64>,
    /// How many lines follow.
    calls: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Op {
    /// Its result is the value, if the key has one.
    Get,
    /// The same without an order, so at no agreed time.
    GetFresh,
    /// Its result is 1 if `KEYS` lists the key, else 0. It has no agreed time either.
    Listed,
    Set,
    /// Its result is 1 if it has set the key, else 0.
    SetIfAbsent,
    /// Its result is 1 if the key had a value, else 0.
    Delete,
    /// Its result is the new value.
    Increment,
    /// Its result is the fencing number. It ends when the job runs.
    Acquire,
    /// Its value is the fencing number. It begins when the job was last known to run.
    Release,
}

/// What a user wants.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    pub key: String,
    pub op: Op,
    #[serde(default)]
    pub value: i64,
    /// 0 if the key shall stay.
    #[serde(default)]
    pub ttl_ms: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Call {
    #[serde(default)]
    pub user: String,
    #[serde(flatten)]
    pub request: Request,
    pub invoked_ns: i64,
    /// None if the call may be executed at any later time, or never.
    pub answered_ns: Option<i64>,
    pub result: Option<i64>,
}

/// How a request ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Answered(Option<i64>),
    /// The answer says that the request is never executed.
    Never,
    Unknown,
    /// An answer that this request can never have.
    Nonsense(String),
}

impl Head {
    pub fn new(clock_error_ns: i64, clocks_wrong_from_ns: Option<i64>, calls: &[Call]) -> Head {
        Head {
            format: FORMAT,
            clock_error_ns,
            clocks_wrong_from_ns,
            calls: calls.len(),
        }
    }
}

impl Op {
    pub fn only_reads(self) -> bool {
        matches!(self, Op::Get | Op::GetFresh | Op::Listed)
    }
}

impl Request {
    /// A request without a value or a time to live.
    pub fn new(op: Op, key: &str) -> Request {
        Request {
            key: key.to_owned(),
            op,
            value: 0,
            ttl_ms: 0,
        }
    }
}

pub fn write(file: impl Write, head: &Head, calls: &[Call]) -> Result<()> {
    let mut file = BufWriter::new(file);
    writeln!(file, "{}", serde_json::to_string(head)?)?;
    for call in calls {
        writeln!(file, "{}", serde_json::to_string(call)?)?;
    }
    Ok(file.flush()?)
}
