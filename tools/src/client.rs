//! `twostep client`: runs one operation of the key-value store.

use std::ffi::OsString;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use serde_json::json;
use twostep_engine::__private::BearerToken;
use twostep_engine::Decree;
use twostep_engine::client::{CallError, Freshness, PoolError};
use twostep_engine::store::key_value::{KeyValueError, KeyValueReply, Operation};
use twostep_engine::store::recipes::{KeyRange, RecipeError, Store};

use crate::append::{self, AppendArgs};
use crate::arguments::duration;
use crate::connection::Connection;
use crate::exit::{Failure, Status};
use crate::follow::{self, FollowArgs};
use crate::output::{json_of, print_while_read};

/// No cluster has longer values. Bytes.
const INPUT_BYTES_MAX: u64 = 64 << 20;

#[derive(Args)]
#[command(
    after_help = "Exit status: 1 key not found, 2 invalid arguments, 65 request refused, 69 cluster busy or down, 74 outcome unknown or partial, 78 any other failure."
)]
pub struct ClientArgs {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Subcommand)]
enum Command {
    /// Set a key in the key-value store
    Put(PutArgs),
    /// Print a key's value. By default the read goes through consensus like a write, unless the
    /// client is read-only
    Get(GetArgs),
    /// Delete a key
    Del {
        key: OsString,
        /// Delete all keys that start with KEY, and print how many were deleted
        #[arg(long)]
        prefix: bool,
    },
    /// Increment a key's integer value, and print the result
    Incr {
        key: OsString,
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        by: i64,
    },
    /// Append each line of standard input to the order, and print the cursors
    Append(AppendArgs),
    /// Print operations in the agreed order, and wait for new ones
    Follow(FollowArgs),
}

#[derive(Args)]
struct PutArgs {
    key: OsString,
    /// The value. If omitted, it is read from standard input, which must not be empty
    #[arg(allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Expire the key after this time, unless it is set again. Expiry uses the cluster's agreed
    /// time
    #[arg(long, value_name = "TIME", value_parser = duration)]
    ttl: Option<Duration>,
    /// Write only if the key has this value (compare-and-swap)
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    if_value: Option<OsString>,
    /// Write only if the key does not exist
    #[arg(long, conflicts_with = "if_value")]
    if_absent: bool,
}

#[derive(Args)]
struct GetArgs {
    key: OsString,
    /// Read without going through consensus, and accept a value that may miss recent writes
    #[arg(long)]
    stale: bool,
    /// Do a linearizable read without going through consensus. Use it for most reads: it takes one
    /// round trip if there are no concurrent writes
    #[arg(long, conflicts_with = "stale")]
    fresh: bool,
    /// Read from the mirror with this --ops address instead of the cluster. The value may be stale
    #[arg(long, value_name = "ADDR", conflicts_with_all = ["stale", "fresh"])]
    mirror: Option<SocketAddr>,
    /// With --mirror: a file that contains the mirror's bearer token
    #[arg(long, value_name = "FILE", requires = "mirror", value_parser = crate::arguments::token)]
    http_token_file: Option<BearerToken>,
    /// Print all keys that start with KEY, and their current values
    #[arg(long, conflicts_with_all = ["stale", "mirror"])]
    prefix: bool,
    /// Print one line of JSON per key
    #[arg(long)]
    json: bool,
}

/// Prints the value on standard output, and its decree on standard error.
pub fn run(args: &ClientArgs) -> Result<ExitCode> {
    let connection = &args.connection;
    match &args.command {
        Command::Put(args) => put(args, connection),
        Command::Get(args) if args.prefix => {
            connection.with_store(async |store| list(args, store).await)
        }
        Command::Get(args) => get(args, connection),
        Command::Del { key, prefix: true } => connection.with_store(async |store| {
            let keys = store.keys(&KeyRange::Prefix(key.as_bytes().into())).await?;
            let removed = match store.delete_all(keys).await {
                Err(RecipeError::Call(PoolError::Unknown)) => {
                    let why =
                        "this may have been executed in part; repeat it to remove the other keys";
                    bail!(Failure(Status::Unknown, why.to_owned()))
                }
                removed => removed?,
            };
            print_line!("{removed}");
            Ok(crate::exit_code(removed > 0))
        }),
        Command::Del { key, .. } => write(
            &encoded(&Operation::Delete {
                key: key.as_bytes(),
            }),
            connection,
        ),
        Command::Incr { key, by } => write(
            &encoded(&Operation::Increment {
                key: key.as_bytes(),
                by: *by,
                padding: &[],
            }),
            connection,
        ),
        Command::Append(args) => append::run(args, connection),
        Command::Follow(args) => follow::run(args, connection),
    }
}

fn encoded(operation: &Operation<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    operation.encode(&mut bytes);
    bytes
}

fn put(args: &PutArgs, connection: &Connection) -> Result<ExitCode> {
    let mut input = Vec::new();
    if args.value.is_none() {
        io::stdin()
            .take(INPUT_BYTES_MAX)
            .read_to_end(&mut input)
            .context("cannot read the value")?;
        if input.is_empty() {
            // An unset variable in a script looks like this.
            let what = "the value is missing, and the standard input is empty; `put KEY ''` stores an empty value";
            bail!(Failure(Status::Usage, what.to_owned()));
        }
    }
    let (key, value) = (
        args.key.as_bytes(),
        args.value
            .as_ref()
            .map_or(&input[..], |value| value.as_bytes()),
    );
    let put = match args.if_value.as_ref().map(|value| value.as_bytes()) {
        None if !args.if_absent => Operation::Put { key, value },
        expected => Operation::CompareAndSwap {
            key,
            expected,
            value,
        },
    };
    let mut operation = Vec::new();
    match args.ttl {
        Some(ttl) => put.encode_for(ttl, &mut operation),
        None => put.encode(&mut operation),
    }
    connection.with_store(async |store| {
        let bytes_max = store.0.client().configuration().limits().reply_bytes_max as usize - 1;
        if value.len() > bytes_max {
            let why = KeyValueError::ValueLength;
            bail!(Failure(
                Status::Refused,
                format!("{why}; use at most {bytes_max} bytes, or raise reply_bytes_max")
            ));
        }
        let committed = store.call(&operation).await?;
        report(committed.decree, &committed.reply)
    })
}

fn write(operation: &[u8], connection: &Connection) -> Result<ExitCode> {
    let committed = connection.with_store(async |store| Ok(store.call(operation).await?))?;
    report(committed.decree, &committed.reply)
}

fn get(args: &GetArgs, connection: &Connection) -> Result<ExitCode> {
    let key = args.key.as_bytes();
    let operation = encoded(&Operation::Get { key });
    let mut is_ordered = !args.stale && !args.fresh && args.mirror.is_none();
    let (decree, reply) = match args.mirror {
        Some(address) => crate::mirror::query(
            (address, args.http_token_file.as_ref()),
            operation,
            connection.timeout,
        )?,
        None => connection.with_store(async |store| {
            if is_ordered {
                match store.call(&operation).await {
                    Ok(committed) => return Ok((committed.decree, committed.reply)),
                    // A read-only client orders nothing, and a fresh read is as new.
                    Err(RecipeError::Call(PoolError::Call(CallError::Rejected(_)))) => {
                        is_ordered = false;
                    }
                    Err(error) => bail!(error),
                }
            }
            let freshness = if args.stale {
                Freshness::Stale
            } else {
                Freshness::Fresh
            };
            let answer = store.0.client().read(operation, freshness).await?;
            Ok((answer.decree, answer.reply))
        })?,
    };
    let KeyValueReply::Value(value) = KeyValueReply::decode(&reply)? else {
        return report(decree, &reply);
    };
    if args.json {
        let mut line = json_of(&[("key", Some(key)), ("value", Some(value))]);
        line["decree"] = json!(decree.0);
        print_line!("{line}");
    } else {
        print_while_read(value);
    }
    print_notice!(
        "read {} decree {decree}",
        if is_ordered { "in" } else { "at" }
    );
    Ok(ExitCode::SUCCESS)
}

async fn list(args: &GetArgs, store: &Store) -> Result<ExitCode> {
    let (mut watch, mut has_found) = (
        store.watch(KeyRange::Prefix(args.key.as_bytes().into())),
        false,
    );
    loop {
        for (key, value) in watch.look().await? {
            let Some(value) = value else { continue };
            has_found = true;
            let line = match args.json {
                true => json_of(&[("key", Some(&key)), ("value", Some(&value))]).to_string(),
                false => format!("{} {}", key.escape_ascii(), value.escape_ascii()),
            };
            if !print_while_read(line.as_bytes()) {
                return Ok(ExitCode::SUCCESS);
            }
        }
        if !watch.has_more() {
            return Ok(crate::exit_code(has_found));
        }
    }
}

fn report(decree: Decree, reply: &[u8]) -> Result<ExitCode> {
    let refused =
        |why: &dyn std::fmt::Display| Failure(Status::Refused, format!("{why} (decree {decree})"));
    match KeyValueReply::decode(reply)? {
        KeyValueReply::Done => {}
        KeyValueReply::Number(number) => print_line!("{number}"),
        KeyValueReply::Absent => {
            print_notice!("the key has no value at decree {decree}");
            return Ok(ExitCode::FAILURE);
        }
        KeyValueReply::Mismatch(None) => {
            bail!(refused(&"nothing changed, because the key is absent"))
        }
        KeyValueReply::Mismatch(Some(_)) => bail!(refused(
            &"nothing changed, because the key has a value that the condition excludes"
        )),
        KeyValueReply::Error(why) => bail!(refused(&why)),
        KeyValueReply::Value(_) => {
            bail!("the reply does not fit the operation; does the cluster run the key-value store?")
        }
    }
    print_notice!("done in decree {decree}");
    Ok(ExitCode::SUCCESS)
}
