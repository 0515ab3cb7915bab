//! Cuts the standard input into records, one for each line that is not empty.

use std::io::{self, BufRead, BufReader, Read};
use std::thread;

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use tokio::sync::mpsc::{Receiver, channel};
use twostep_engine::__private::order::BatchHead;
use twostep_engine::__private::records::{Queued, RECORDS_MAX, RecordLine};
use twostep_engine::{BatchError, Record};

use crate::exit::{Failure, Status};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const READ_BYTES: usize = 1 << 20;
/// JSON takes less than this many times the bytes of its record. Empty headers grow the most.
const JSON_GROWTH_MAX: usize = 32;
/// Room for the other fields of a line, such as its cursor.
const JSON_FIELDS_BYTES: usize = 4096;

pub type Input = Receiver<Result<Lines>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Batching {
    One,
    AsTheyCome,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum InputFormat {
    /// The value of one operation, as it is
    Raw,
    /// JSON with `operation_base64`, and optionally `key_base64`, `record_headers` and `is_null`.
    /// `client follow --format json` writes it
    Json,
}

impl InputFormat {
    /// The longest line that can hold a record of a batch with this many bytes.
    fn line_bytes_max(self, bytes_max: usize) -> usize {
        match self {
            InputFormat::Raw => bytes_max,
            InputFormat::Json => JSON_GROWTH_MAX * bytes_max + JSON_FIELDS_BYTES,
        }
    }

    /// None for an empty line.
    fn parse(self, line: Vec<u8>) -> Result<Option<Record>, String> {
        match self {
            InputFormat::Raw => Ok((!line.is_empty()).then(|| Record::new(line))),
            InputFormat::Json => match str::from_utf8(line.trim_ascii()) {
                Ok("") => Ok(None),
                Ok(text) => RecordLine::parse(text).map(Some),
                Err(_) => Err("this is not UTF-8".to_owned()),
            },
        }
    }
}

/// Records that fit into one batch. An [`Input`] yields no empty batch.
#[derive(Default)]
pub struct Lines {
    pub records: Vec<Record>,
    /// One for each record.
    pub positions: Vec<Position>,
    bytes: usize,
}

/// The end of a line in the input. Lines count from 1, and empty ones count too.
#[derive(Clone, Copy, Default)]
pub struct Position {
    pub line: u64,
    pub offset: u64,
}

pub fn no_line() -> Failure {
    Failure(
        Status::Usage,
        "the standard input has no line to append".to_owned(),
    )
}

/// A thread reads the next batch while earlier ones are in flight.
pub fn read_in_background(
    bytes_max: usize,
    batching: Batching,
    format: InputFormat,
) -> io::Result<Input> {
    let (sender, batches) = channel(1);
    thread::Builder::new().spawn(move || {
        let input = BufReader::with_capacity(READ_BYTES, io::stdin());
        let read = read(input, bytes_max, batching, format, |lines| {
            sender.blocking_send(Ok(lines)).is_ok()
        });
        if let Err(error) = read {
            let _ = sender.blocking_send(Err(error));
        }
    })?;
    Ok(batches)
}

/// `send` returns whether it wants more.
fn read(
    mut input: BufReader<impl Read>,
    bytes_max: usize,
    batching: Batching,
    format: InputFormat,
    mut send: impl FnMut(Lines) -> bool,
) -> Result<()> {
    let refused = |why: String| Failure(Status::Refused, why);
    let record_bytes_max = bytes_max.saturating_sub(BatchHead::MEMBER_BYTES);
    let line_bytes_max = format.line_bytes_max(bytes_max);
    let (is_one_batch, records_max) = match batching {
        Batching::One => (true, RECORDS_MAX),
        Batching::AsTheyCome => (false, BatchHead::MEMBERS_MAX),
    };
    let (mut lines, mut offset) = (Lines::default(), 0);
    for number in 1.. {
        let (mut line, mut limited) = (Vec::new(), (&mut input).take(line_bytes_max as u64));
        let length = limited
            .read_until(b'\n', &mut line)
            .context("cannot read the standard input")?;
        offset += length as u64;
        let is_cut = length == line_bytes_max && line.last() != Some(&b'\n');
        strip(&mut line, number == 1).map_err(|why| refused(why.to_owned()))?;
        let too_long = || {
            refused(format!(
                "line {number} has more than {record_bytes_max} bytes; raise request_bytes_max"
            ))
        };
        ensure!(!is_cut, too_long());
        let record = format.parse(line);
        if let Some(record) = record.map_err(|why| refused(format!("line {number}: {why}")))? {
            let bytes = BatchHead::MEMBER_BYTES + Queued::of_record(&record, &[]).bytes();
            ensure!(bytes <= bytes_max, too_long());
            let is_full = lines.bytes + bytes > bytes_max || lines.records.len() == records_max;
            if is_full && is_one_batch {
                bail!(refused(format!(
                    "line {number}: {}",
                    BatchError::TooLarge(bytes_max)
                )));
            } else if is_full && !send(std::mem::take(&mut lines)) {
                break;
            }
            lines.records.push(record);
            lines.positions.push(Position {
                line: number,
                offset,
            });
            lines.bytes += bytes;
        }
        // The next line may take long.
        let is_due = length == 0 || !is_one_batch && !input.buffer().contains(&b'\n');
        if is_due && !lines.records.is_empty() && !send(std::mem::take(&mut lines)) || length == 0 {
            break;
        }
    }
    Ok(())
}

/// Removes the ending of a line, and the byte order mark of the first one.
fn strip(line: &mut Vec<u8>, is_first: bool) -> Result<(), &'static str> {
    if is_first && matches!(line[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        return Err("line 1 is UTF-16; save the file as UTF-8");
    } else if is_first && line.starts_with(BYTE_ORDER_MARK) {
        line.drain(..BYTE_ORDER_MARK.len());
    }
    let has_line_feed = line.pop_if(|last| *last == b'\n').is_some();
    line.pop_if(|last| *last == b'\r');
    // In an input with line feeds, a CR within a line is a byte of the operation.
    if is_first && !has_line_feed && line.contains(&b'\r') {
        return Err(
            "the lines of the input end with CR alone; convert them with `tr '\\r' '\\n'`, \
             or add a line feed at the end if the input is one operation",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches(input: &[u8], batching: Batching) -> Result<Vec<String>, String> {
        let mut all = Vec::new();
        let collect = |lines: Lines| {
            let values = Vec::from_iter(lines.records.iter().map(Record::operation));
            all.push(String::from_utf8(values.join(&b'|')).unwrap());
            true
        };
        read(
            BufReader::new(input),
            60,
            batching,
            InputFormat::Raw,
            collect,
        )
        .map_err(|why| why.to_string())?;
        Ok(all)
    }

    #[test]
    fn lines_that_end_with_cr_alone_are_refused_by_name() {
        for input in [&b"a\rb"[..], b"a\rb\r", &b"a\r".repeat(100)] {
            let why = batches(input, Batching::AsTheyCome).unwrap_err();
            assert!(why.contains("CR alone"), "{why}");
        }
        assert_eq!(batches(b"a\r", Batching::One).unwrap(), ["a"]);
        assert_eq!(
            batches(b"a\rb\nc\rd", Batching::One).unwrap(),
            ["a\rb|c\rd"]
        );
    }

    #[test]
    fn lines_as_people_save_them_fill_batches() {
        let input = b"\xef\xbb\xbfa\r\n\r\n b\n\nc";
        assert_eq!(batches(input, Batching::AsTheyCome).unwrap(), ["a| b", "c"]);
        assert!(
            batches(input, Batching::One)
                .unwrap_err()
                .starts_with("line 5: a batch has at most")
        );
        assert_eq!(batches(b"a\nb", Batching::One).unwrap(), ["a|b"]);
        let long = [&b"a\n"[..], &[b'x'; 36], b"\n"].concat();
        assert!(
            batches(&long, Batching::AsTheyCome)
                .unwrap_err()
                .starts_with("line 2 has more than 35 bytes")
        );
    }
}
