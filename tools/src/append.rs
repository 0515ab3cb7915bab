//! `twostep client append`: each line of the standard input is one operation.

use std::io::{self, BufRead, BufReader, Read};
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use anyhow::{Context, Result, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::json;
use twostep_engine::__private::order::BatchHead;
use twostep_engine::{AppendError, BatchError, SessionPool};

use crate::connection::Connection;
use crate::exit::{Failure, Status};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const READ_BYTES: usize = 1 << 20;

#[derive(Args)]
pub struct AppendArgs {
    /// Append all lines or none, as one batch. A repeat with this key appends nothing. Without it, lines
    /// leave in batches as they come
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// Print a line of JSON for each batch
    #[arg(long)]
    json: bool,
}

#[derive(Default)]
struct Lines {
    operations: Vec<Vec<u8>>,
    bytes: usize,
    /// The number of the last one in the input.
    last: u64,
}

pub fn run(args: &AppendArgs, connection: &Connection) -> Result<ExitCode> {
    connection.with_pool(async |sessions| {
        let mut appended = 0;
        for lines in read_in_background(sessions.batch_bytes_max(), args.key.is_some())? {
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
            bail!(Failure(
                Status::Usage,
                "the standard input has no line to append".to_owned()
            ));
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Returns the number of the last line.
async fn append(args: &AppendArgs, sessions: &SessionPool, lines: Lines) -> Result<u64> {
    let key = args.key.as_ref().map(String::as_bytes);
    let batch = match sessions.append_batch(&lines.operations, key).await {
        Ok(batch) => batch,
        Err(BatchError::Append(AppendError::Pool(error))) => bail!(error),
        Err(error) => bail!(Failure(Status::Refused, error.to_string())),
    };
    let (count, first, last) = (
        lines.operations.len(),
        batch.first.to_string(),
        batch.last.to_string(),
    );
    if args.json {
        print_line!(
            "{}",
            json!({"count": count, "first": first, "last": last, "repeat": batch.is_repeat})
        );
    } else {
        print_line!(
            "{count}  {first}  {last}{}",
            if batch.is_repeat { "  repeat" } else { "" }
        );
    }
    Ok(lines.last)
}

/// The next batch is read while the one before is under way.
fn read_in_background(bytes_max: usize, is_one_batch: bool) -> io::Result<Receiver<Result<Lines>>> {
    let (sender, batches) = sync_channel(0);
    thread::Builder::new().spawn(move || {
        let input = BufReader::with_capacity(READ_BYTES, io::stdin());
        let read = read(input, (bytes_max, is_one_batch), |lines| {
            sender.send(Ok(lines)).is_ok()
        });
        if let Err(error) = read {
            let _ = sender.send(Err(error));
        }
    })?;
    Ok(batches)
}

/// `send` returns whether it wants more.
fn read(
    mut input: BufReader<impl Read>,
    (bytes_max, is_one_batch): (usize, bool),
    mut send: impl FnMut(Lines) -> bool,
) -> Result<()> {
    let refused = |why: String| Failure(Status::Refused, why);
    let (mut lines, line_bytes_max) = (
        Lines::default(),
        bytes_max.saturating_sub(BatchHead::MEMBER_BYTES),
    );
    for number in 1.. {
        let (mut line, mut limited) = (Vec::new(), (&mut input).take(bytes_max as u64));
        let length = limited
            .read_until(b'\n', &mut line)
            .context("cannot read the standard input")?;
        if number == 1 && matches!(line[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            bail!(refused(
                "line 1 is UTF-16; save the file as UTF-8".to_owned()
            ));
        } else if number == 1 && line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        line.pop_if(|last| *last == b'\n');
        line.pop_if(|last| *last == b'\r');
        if line.len() > line_bytes_max {
            bail!(refused(format!(
                "line {number} has more than {line_bytes_max} bytes; raise request_bytes_max"
            )));
        }
        if !line.is_empty() {
            let bytes = BatchHead::MEMBER_BYTES + line.len();
            let is_full =
                lines.bytes + bytes > bytes_max || lines.operations.len() == BatchHead::MEMBERS_MAX;
            if is_full && is_one_batch {
                bail!(refused(format!(
                    "line {number}: {}",
                    BatchError::TooLarge(bytes_max)
                )));
            } else if is_full && !send(std::mem::take(&mut lines)) {
                break;
            }
            lines.operations.push(line);
            (lines.bytes, lines.last) = (lines.bytes + bytes, number);
        }
        // The next line may take long.
        let is_due = length == 0 || !is_one_batch && !input.buffer().contains(&b'\n');
        if is_due && !lines.operations.is_empty() && !send(std::mem::take(&mut lines))
            || length == 0
        {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches(input: &[u8], is_one_batch: bool) -> Result<Vec<String>, String> {
        let mut all = Vec::new();
        let collect = |lines: Lines| {
            all.push(String::from_utf8(lines.operations.join(&b'|')).unwrap());
            true
        };
        read(BufReader::new(input), (60, is_one_batch), collect).map_err(|why| why.to_string())?;
        Ok(all)
    }

    #[test]
    fn lines_as_people_save_them_fill_batches() {
        let input = b"\xef\xbb\xbfa\r\n\r\n b\n\nc";
        assert_eq!(batches(input, false).unwrap(), ["a| b", "c"]);
        assert!(
            batches(input, true)
                .unwrap_err()
                .starts_with("line 5: a batch has at most")
        );
        assert_eq!(batches(b"a\nb", true).unwrap(), ["a|b"]);
        let long = [&b"a\n"[..], &[b'x'; 36], b"\n"].concat();
        assert!(
            batches(&long, false)
                .unwrap_err()
                .starts_with("line 2 has more than 35 bytes")
        );
    }
}
