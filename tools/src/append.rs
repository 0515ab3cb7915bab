//! `twostep client append`: each line of the standard input is one operation.

mod input;
mod mark;
mod named;
mod places;
mod progress;
mod resume;

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use twostep_engine::__private::quotas::check_quota_first;
use twostep_engine::{AppendError, BatchError, SessionPool};

use self::input::{Batching, InputFormat, Lines, no_line, read_in_background};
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
    #[arg(long, value_name = "NAME", value_parser = crate::producers::name, conflicts_with = "key")]
    producer: Option<String>,
    /// With --producer: skip one non-empty line for each operation that the producer has already
    /// appended, and refuse an input that differs from them. Use it to rerun the same input after a
    /// failure, or after the file has grown
    #[arg(long, requires = "producer", conflicts_with = "key")]
    resume: bool,
    /// What each line of the input holds
    #[arg(long, value_enum, default_value_t = InputFormat::Raw)]
    format: InputFormat,
    /// Print one line of JSON per batch
    #[arg(long)]
    json: bool,
    /// Also print the offset of each batch's first operation
    #[arg(long)]
    offsets: bool,
}

impl AppendArgs {
    fn output(&self) -> Format {
        Format {
            is_json: self.json,
            has_offsets: self.offsets,
        }
    }
}

pub fn run(args: &AppendArgs, connection: &Connection) -> Result<ExitCode> {
    connection.with_pool(async |sessions| {
        // A script that repeats this command at a full quota must not send its input each time. A
        // repeated key, however, gets its place only from the order.
        if args.key.is_none() {
            check_quota_first(sessions.client());
        }
        match &args.producer {
            Some(name) => named::append(args, connection, sessions, name).await,
            None => append_batches(args, sessions).await,
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn append_batches(args: &AppendArgs, sessions: &SessionPool) -> Result<()> {
    let batching = match args.key {
        Some(_) => Batching::One,
        None => Batching::AsTheyCome,
    };
    let mut input = read_in_background(sessions.batch_bytes_max(), batching, args.format)?;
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
    let batch = match sessions.append_records(&lines.records, key).await {
        Ok(batch) => batch,
        Err(BatchError::Append(AppendError::Pool(error))) => bail!(error),
        Err(error) => bail!(Failure(Status::Refused, error.to_string())),
    };
    let places = Places {
        count: lines.records.len(),
        first: batch.first,
        last: batch.last,
        offset: batch.offset,
        is_repeat: batch.is_repeat,
    };
    places.print(args.output());
    Ok(lines.positions[places.count - 1].line)
}
