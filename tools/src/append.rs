//! `twostep client append`: each line of the standard input is one operation.

mod input;
mod named;
mod places;
mod progress;

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use twostep_engine::__private::producers::is_valid_name;
use twostep_engine::__private::quotas::check_quota_first;
use twostep_engine::{AppendError, BatchError, ProducerError, SessionPool};

use self::input::{Batching, Lines, no_line, read_in_background};
use self::named::Start;
use self::places::{Format, Places};
use crate::connection::Connection;
use crate::exit::{Failure, Status};

#[derive(Args)]
pub struct AppendArgs {
    /// Append all lines as one atomic batch with this idempotency key, so that a retry appends no
    /// duplicates. By default, the command sends lines in batches as it reads them
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// Append the lines in order as this named producer. This fences any earlier producer with the
    /// same client and name. Use it for long inputs
    #[arg(long, value_name = "NAME", value_parser = name, conflicts_with = "key")]
    producer: Option<String>,
    /// With --producer: skip one non-empty line for each operation that the producer has already
    /// appended. Use it to rerun the same input after a failure
    #[arg(long, requires = "producer", conflicts_with = "key")]
    resume: bool,
    /// Print one line of JSON per batch
    #[arg(long)]
    json: bool,
}

impl AppendArgs {
    fn format(&self) -> Format {
        if self.json {
            Format::Json
        } else {
            Format::Text
        }
    }
}

pub fn run(args: &AppendArgs, connection: &Connection) -> Result<ExitCode> {
    let start = if args.resume {
        Start::Resume
    } else {
        Start::FirstLine
    };
    connection.with_pool(async |sessions| {
        // A script that repeats this command at a full quota must not send its input each time. A
        // repeated key, however, gets its place only from the order.
        if args.key.is_none() {
            check_quota_first(sessions.client());
        }
        match &args.producer {
            Some(name) => named::append(connection, sessions, name, start, args.format()).await,
            None => append_batches(args, sessions).await,
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

fn name(text: &str) -> Result<String, ProducerError> {
    is_valid_name(text)
        .then(|| text.to_owned())
        .ok_or(ProducerError::BadName)
}

async fn append_batches(args: &AppendArgs, sessions: &SessionPool) -> Result<()> {
    let batching = match args.key {
        Some(_) => Batching::One,
        None => Batching::AsTheyCome,
    };
    let mut input = read_in_background(sessions.batch_bytes_max(), batching)?;
    let mut appended = 0;
    while let Some(lines) = input.recv().await {
        let done = async { append(args, sessions, lines?).await }.await;
        appended = done.map_err(|error| match appended {
            0 => error.context("cannot append the input"),
            last => {
                let done = format!("the input is appended up to line {last}");
                Failure::after(&done, &error).into()
            }
        })?;
    }
    if appended == 0 {
        bail!(no_line());
    }
    Ok(())
}

/// Returns the number of the last line.
async fn append(args: &AppendArgs, sessions: &SessionPool, lines: Lines) -> Result<u64> {
    let key = args.key.as_ref().map(String::as_bytes);
    let batch = match sessions.append_batch(&lines.operations, key).await {
        Ok(batch) => batch,
        Err(BatchError::Append(AppendError::Pool(error))) => bail!(error),
        Err(error) => bail!(Failure(Status::Refused, error.to_string())),
    };
    let places = Places {
        count: lines.operations.len(),
        first: batch.first,
        last: batch.last,
        is_repeat: batch.is_repeat,
    };
    places.print(args.format());
    Ok(lines.positions[places.count - 1].line)
}
