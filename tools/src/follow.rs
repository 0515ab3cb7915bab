//! `twostep client follow`: prints the order as a stream.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Args;
use twostep_engine::client::{OrderedOperation, StreamStart};
use twostep_engine::types::Decree;

use crate::connection::Connection;

#[derive(Args)]
pub struct FollowArgs {
    /// Where to begin: `oldest`, `newest`, or the number of a decree
    #[arg(long, value_name = "START", value_parser = start, default_value = "newest")]
    from: StreamStart,
    /// Print one line of JSON for each operation, with its bytes in hexadecimal
    #[arg(long)]
    json: bool,
}

fn start(text: &str) -> Result<StreamStart, &'static str> {
    match (text, text.parse()) {
        ("oldest", _) => Ok(StreamStart::Oldest),
        ("newest", _) => Ok(StreamStart::Newest),
        (_, Ok(decree)) => Ok(StreamStart::At(Decree(decree))),
        _ => Err("expected oldest, newest, or the number of a decree"),
    }
}

/// Runs until a signal, or until the reader has ended.
pub fn run(args: &FollowArgs, connection: &Connection) -> Result<ExitCode> {
    connection.with_client(async |client| {
        let mut follower = client.follow(args.from).await?;
        loop {
            let operations = follower.next().await?;
            let lines: String = operations
                .iter()
                .map(|one| line(one, args.json) + "\n")
                .collect();
            match io::stdout().write_all(lines.as_bytes()) {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                    return Ok(ExitCode::SUCCESS);
                }
                written => written.context("cannot write the output")?,
            }
        }
    })
}

fn line(one: &OrderedOperation, is_json: bool) -> String {
    let (decree, index, client, time) = (one.decree.0, one.index, one.client, one.time.0);
    if is_json {
        let operation = hex::encode(&one.operation);
        serde_json::json!({"decree": decree, "index": index, "client": client, "time_ns": time, "operation": operation}).to_string()
    } else {
        format!(
            "{decree}.{index}  {client}  {time}  {}",
            one.operation.escape_ascii()
        )
    }
}
