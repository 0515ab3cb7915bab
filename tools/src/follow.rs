//! `twostep client follow`: prints the order as a stream, or writes a proof of it.

mod output;
mod proof;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Args;
use twostep_engine::__private::order::{newest_decree, passed};
use twostep_engine::__private::streams::{Excerpt, parse_offset};
use twostep_engine::node::program::start_log;
use twostep_engine::{Client, Cursor, Decree, Follower, StreamStart};

use self::output::{Format, ValueLine, write_record};
use crate::connection::Connection;

#[derive(Args)]
pub struct FollowArgs {
    /// Where to start: `oldest`, `newest`, `offset:N`, a decree number, or a cursor. With a cursor,
    /// reading starts after it [default: newest; with --proof or `--until newest`: oldest]
    #[arg(long, value_name = "START", value_parser = start)]
    from: Option<Start>,
    /// Exit after this decree. With `newest`, exit after the operations that were acknowledged before
    /// the command started [default: never; with --proof: newest]
    #[arg(long, value_name = "DECREE|newest", value_parser = until)]
    until: Option<Until>,
    /// What to print for each operation
    #[arg(long, value_enum, default_value_t = Format::Text, conflicts_with_all = ["json", "proof"])]
    format: Format,
    /// Print one line of JSON per operation, with its bytes in hexadecimal. For offsets, keys and
    /// headers, use `--format json`
    #[arg(long)]
    json: bool,
    /// Write the decrees to this file as a proof that `twostep check` can verify offline
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    proof: Option<PathBuf>,
    /// Omit the marks that show which requests were not executed. Use it if release 0.2.0 must
    /// verify the proof
    #[arg(long, requires = "proof")]
    no_marks: bool,
}

#[derive(Clone, Copy)]
enum Start {
    At(StreamStart),
    After(Cursor),
    Offset(u64),
}

#[derive(Clone, Copy)]
enum Until {
    Decree(Decree),
    Newest,
}

impl Until {
    fn decree(self) -> Option<Decree> {
        match self {
            Until::Decree(decree) => Some(decree),
            Until::Newest => None,
        }
    }
}

fn start(text: &str) -> Result<Start, &'static str> {
    match (text, text.parse(), text.parse()) {
        ("oldest", ..) => Ok(Start::At(StreamStart::Oldest)),
        ("newest", ..) => Ok(Start::At(StreamStart::Newest)),
        (_, Ok(decree), _) => Ok(Start::At(StreamStart::At(Decree(decree)))),
        (_, _, Ok(cursor)) => Ok(Start::After(cursor)),
        _ => parse_offset(text).map(Start::Offset).ok_or(
            "expected oldest, newest, the number of a decree, or a cursor such as 5f3a09c1-17.0, or an offset such as offset:42",
        ),
    }
}

fn until(text: &str) -> Result<Until, &'static str> {
    match (text, text.parse()) {
        ("newest", _) => Ok(Until::Newest),
        (_, Ok(decree)) => Ok(Until::Decree(Decree(decree))),
        _ => Err("expected newest, or the number of a decree"),
    }
}

/// Runs until a signal, or until the reader has ended.
pub fn run(args: &FollowArgs, connection: &Connection) -> Result<ExitCode> {
    let (log, _) = start_log("warn")?;
    let ended = connection.with_client(async |client| match &args.proof {
        Some(path) => proof::write(args, (client, connection), path).await,
        None => print(args, client).await,
    });
    log.flush();
    ended.map(|()| ExitCode::SUCCESS)
}

async fn print(args: &FollowArgs, client: &Client) -> Result<()> {
    let (usual_start, last) = match args.until {
        Some(Until::Newest) => (StreamStart::Oldest, Some(newest_decree(client).await?)),
        until => (StreamStart::Newest, until.and_then(Until::decree)),
    };
    let mut follower = match args.from.unwrap_or(Start::At(usual_start)) {
        Start::At(start) => client.follow(start).await?,
        Start::After(cursor) => client.follow_after(cursor).await?,
        Start::Offset(offset) => client.follow_from_offset(offset).await?,
    };
    let form = match args.format {
        Format::Text if args.json => Some(ValueLine::Hex),
        Format::Text => Some(ValueLine::Text),
        Format::Raw => Some(ValueLine::Raw),
        Format::Json => None,
    };
    let mut lines = Vec::new();
    while last.is_none_or(|last| passed(&follower) < last) {
        lines.clear();
        match form {
            Some(form) => read_values(client, &mut follower, last, form, &mut lines).await?,
            None => read_records(client, &mut follower, last, &mut lines).await?,
        }
        match io::stdout().write_all(&lines) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
            written => written.context("cannot write the output")?,
        }
    }
    Ok(())
}

async fn read_values(
    client: &Client,
    follower: &mut Follower<'_>,
    last: Option<Decree>,
    form: ValueLine,
    lines: &mut Vec<u8>,
) -> Result<()> {
    let operations = match last {
        None => follower.next().await?,
        // The last decree may have no operation.
        Some(last) => {
            let decrees = follower.next_decrees().await?;
            let wanted = decrees.into_iter().filter(|one| one.decree <= last);
            wanted.flat_map(|one| one.operations).collect()
        }
    };
    for one in &operations {
        form.write(client, one, lines)?;
    }
    Ok(())
}

async fn read_records(
    client: &Client,
    follower: &mut Follower<'_>,
    last: Option<Decree>,
    lines: &mut Vec<u8>,
) -> Result<()> {
    let excerpt = Excerpt::read(follower).await?;
    let entries = excerpt.entries();
    for one in entries.take_while(|one| last.is_none_or(|last| one.decree <= last)) {
        write_record(client, &one, lines)?;
    }
    Ok(())
}
