//! `twostep client`: runs one operation of the key-value store.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use twostep_engine::client::Freshness;
use twostep_engine::store::key_value::{KeyValueError, KeyValueReply, Operation};
use twostep_engine::store::recipes::RecipeError;

use crate::arguments::duration;
use crate::connection::Connection;
use crate::follow::{self, FollowArgs};

#[derive(Args)]
pub struct ClientArgs {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Subcommand)]
enum Command {
    #[command(flatten)]
    Operation(What),
    /// Print each executed operation, in the agreed order
    Follow(FollowArgs),
}

#[derive(Subcommand)]
enum What {
    /// Set the value of a key
    Put {
        key: String,
        value: String,
        /// Remove the key after this time, unless it is set again. The cluster measures it by its agreed
        /// time
        #[arg(long, value_name = "TIME", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// Print the value of a key. Without a flag, the read is ordered as writes are
    Get {
        key: String,
        /// Read without an order. The value is as new as any that this command has seen, or newer. It may
        /// lack what others have just changed
        #[arg(long)]
        stale: bool,
        /// Read the newest value without an order. Use it for most reads: it takes one round trip while
        /// nobody writes
        #[arg(long, conflicts_with = "stale")]
        fresh: bool,
    },
    /// Remove a key
    Del { key: String },
    /// Add to the number of a key and print the sum
    Incr {
        key: String,
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        by: i64,
    },
}

impl What {
    fn operation(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let operation = match self {
            What::Put { key, value, ttl } => {
                let (key, value) = (key.as_bytes(), value.as_bytes());
                let put = Operation::Put { key, value };
                if let Some(ttl) = ttl {
                    put.encode_for(*ttl, &mut bytes);
                    return bytes;
                }
                put
            }
            What::Get { key, .. } => Operation::Get {
                key: key.as_bytes(),
            },
            What::Del { key } => Operation::Delete {
                key: key.as_bytes(),
            },
            What::Incr { key, by } => Operation::Increment {
                key: key.as_bytes(),
                by: *by,
                padding: &[],
            },
        };
        operation.encode(&mut bytes);
        bytes
    }

    /// Whether to read without an order.
    fn freshness(&self) -> Option<Freshness> {
        match self {
            What::Get { stale: true, .. } => Some(Freshness::Stale),
            What::Get { fresh: true, .. } => Some(Freshness::Fresh),
            _ => None,
        }
    }
}

/// Prints the value on standard output, and its decree on standard error.
pub fn run(args: &ClientArgs) -> Result<ExitCode> {
    let connection = &args.connection;
    let what = match &args.command {
        Command::Operation(what) => what,
        Command::Follow(args) => return follow::run(args, connection),
    };
    let (decree, reply) = match what.freshness() {
        Some(freshness) => connection.with_client(async |client| {
            let answer = client.read(what.operation(), freshness).await?;
            Ok((answer.decree, answer.reply))
        }),
        None => connection.with_store(async |store| match store.call(&what.operation()).await {
            Ok(committed) => Ok((committed.decree, committed.reply)),
            Err(why @ RecipeError::Refused(KeyValueError::ValueLength)) => {
                let value_bytes_max = connection.configuration()?.limits().reply_bytes_max - 1;
                bail!("{why}; use at most {value_bytes_max} bytes")
            }
            Err(error) => Err(error.into()),
        }),
    }?;
    match KeyValueReply::decode(&reply)? {
        KeyValueReply::Done => print_notice!("done in decree {decree}"),
        KeyValueReply::Value(value) => {
            print_line!("{}", String::from_utf8_lossy(value));
            let at = what.freshness().map_or("in", |_| "at");
            print_notice!("read {at} decree {decree}");
        }
        KeyValueReply::Number(number) => {
            print_line!("{number}");
            print_notice!("done in decree {decree}");
        }
        KeyValueReply::Absent => {
            print_notice!("the key has no value at decree {decree}");
            return Ok(ExitCode::FAILURE);
        }
        KeyValueReply::Mismatch(_) => {
            bail!("the reply does not fit the operation; does the cluster run the key-value store?")
        }
        KeyValueReply::Error(why) => bail!("{why} (decree {decree})"),
    }
    Ok(ExitCode::SUCCESS)
}
