//! Cuts the standard input into operations, one for each line that is not empty.

use std::io::{self, BufRead, BufReader, Read};
use std::thread;

use anyhow::{Context, Result, bail};
use tokio::sync::mpsc::{Receiver, channel};
use twostep_engine::__private::order::BatchHead;
use twostep_engine::BatchError;

use crate::exit::{Failure, Status};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const READ_BYTES: usize = 1 << 20;

pub type Input = Receiver<Result<Lines>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Batching {
    One,
    AsTheyCome,
}

/// Operations that fit into one batch. An [`Input`] yields no empty batch.
#[derive(Default)]
pub struct Lines {
    pub operations: Vec<Vec<u8>>,
    /// One for each operation.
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
pub fn read_in_background(bytes_max: usize, batching: Batching) -> io::Result<Input> {
    let (sender, batches) = channel(1);
    thread::Builder::new().spawn(move || {
        let input = BufReader::with_capacity(READ_BYTES, io::stdin());
        let read = read(input, bytes_max, batching, |lines| {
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
    mut send: impl FnMut(Lines) -> bool,
) -> Result<()> {
    let refused = |why: String| Failure(Status::Refused, why);
    let (mut lines, line_bytes_max) = (
        Lines::default(),
        bytes_max.saturating_sub(BatchHead::MEMBER_BYTES),
    );
    let is_one_batch = batching == Batching::One;
    let mut offset = 0;
    for number in 1.. {
        let (mut line, mut limited) = (Vec::new(), (&mut input).take(bytes_max as u64));
        let length = limited
            .read_until(b'\n', &mut line)
            .context("cannot read the standard input")?;
        offset += length as u64;
        if number == 1 && matches!(line[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            bail!(refused(
                "line 1 is UTF-16; save the file as UTF-8".to_owned()
            ));
        } else if number == 1 && line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        let has_line_feed = line.pop_if(|last| *last == b'\n').is_some();
        line.pop_if(|last| *last == b'\r');
        // In an input with line feeds, a CR within a line is a byte of the operation.
        if number == 1 && !has_line_feed && line.contains(&b'\r') {
            bail!(refused(
                "the lines of the input end with CR alone; convert them with `tr '\\r' '\\n'`, \
                 or add a line feed at the end if the input is one operation"
                    .to_owned()
            ));
        }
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
            lines.positions.push(Position {
                line: number,
                offset,
            });
            lines.bytes += bytes;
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

    fn batches(input: &[u8], batching: Batching) -> Result<Vec<String>, String> {
        let mut all = Vec::new();
        let collect = |lines: Lines| {
            all.push(String::from_utf8(lines.operations.join(&b'|')).unwrap());
            true
        };
        read(BufReader::new(input), 60, batching, collect).map_err(|why| why.to_string())?;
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
