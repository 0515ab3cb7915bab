//! The history of a client: one line for every call. Checkers read it to find out whether the
//! cluster was correct.
//!
//! ```text
//! twostep-history 1
//! INVOKED ANSWERED SESSION SEQ OPERATION OUTCOME     one line for each call, in the order in which calls ended
//! end COUNT                                          the last line, which shows that the history is complete
//!
//! 81220 99120 7.0 3 0402006b31… committed 12 0304…   nanoseconds of one monotonic clock; bytes in hexadecimal
//! 81300 99120 7.0 4 0402006b31… committed 12 gone    executed, but no learner has the reply any more
//! 81300 99130 7.1 9 0402006b31… rejected stale       never executed
//! 81300 99130 7.1 9 0402006b31… busy                 never sent
//! 81300 -     7.2 1 0402006b31… unknown              may be executed at any later time, or never
//! 81300 99130 7.1 0 0202006b31… fresh 12 0304…       a read that nobody ordered, from a state with decree 12
//! 81300 99130 7.1 0 0202006b31… stale 11 gone        the same, and the state may be old
//! ```
//!
//! A read has no number. Its session only says whose read it is.
//!
//! If a client repeats a call under its old number, the history has a second line for it.
//!
//! *Order.* The caller reads the clock before it sends a call and after it gets the answer, and
//! uses no time twice. So the event with the lower time happened first. Histories of several
//! clients on one machine share its clock.
//!
//! *Cost.* One buffered write per call: twice the bytes of operation and reply, and about 60 more.
//! *Bounds.* The recorder keeps no calls. A reader accepts lines of [`LINE_BYTES_MAX`] and
//! [`CALLS_MAX`] calls.

use std::io::{self, BufRead, Read, Write};

use thiserror::Error;

use super::{CallOutcome, Rejection};
use crate::types::{Decree, Seq, SessionId};

const HEAD: &str = "twostep-history 1";
/// The longest line. It has room for the largest request and reply that a cluster allows.
pub const LINE_BYTES_MAX: u64 = 64 << 20;
/// The most calls of one history.
pub const CALLS_MAX: usize = 50_000_000;

/// One call of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub struct Call {
    /// When the client made the call, in nanoseconds.
    pub invoked: u64,
    /// When the call ended. `None` if its outcome is unknown.
    pub answered: Option<u64>,
    pub session: SessionId,
    pub seq: Seq,
    pub operation: Vec<u8>,
    pub end: End,
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The call was executed.
    Committed {
        /// The decree that ordered it.
        decree: Decree,
        /// The reply. `None` if no learner has it any more.
        reply: Option<Vec<u8>>,
    },
    /// The call was never executed.
    Rejected(Rejection),
    /// The client never sent the call.
    Busy,
    /// The call may have been executed.
    Unknown,
    /// The call is a read that nobody ordered.
    Read {
        /// Whether it wanted the newest state.
        fresh: bool,
        /// The state has this decree.
        decree: Decree,
        /// The reply, if the state machine has one.
        reply: Option<Vec<u8>>,
    },
}

/// Why a history cannot be read.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum HistoryError {
    #[error("cannot read: {0}")]
    Io(#[from] io::Error),
    #[error(
        "line 1: expected \"{HEAD}\", found \"{0:.60}\"; is it a history of this version? A newer release may have written it"
    )]
    Head(String),
    #[error("line {line}: expected {expected}, found \"{found:.60}\"")]
    Line {
        line: usize,
        expected: &'static str,
        found: String,
    },
    #[error(
        "it ends after {0} calls without its last line: the recorder stopped early, so the calls \
         in flight are missing"
    )]
    CutShort(usize),
    #[error("it has more than {CALLS_MAX} calls; record fewer")]
    TooLong,
}

/// Writes a history, call by call.
#[derive(Debug)]
pub struct Recorder<W> {
    out: W,
    line: Vec<u8>,
    calls: u64,
    failed: Option<io::Error>,
}

impl<W: Write> Recorder<W> {
    /// Begins a history.
    pub fn begin(mut out: W) -> io::Result<Recorder<W>> {
        writeln!(out, "{HEAD}")?;
        Ok(Recorder {
            out,
            line: Vec::new(),
            calls: 0,
            failed: None,
        })
    }

    /// Writes a call that has ended, or that is still under way when the history ends. The first
    /// error ends the recording, and [`finish`](Recorder::finish) returns it.
    pub fn record(
        &mut self,
        times: (u64, u64),
        session: SessionId,
        seq: Seq,
        operation: &[u8],
        outcome: &CallOutcome<'_>,
    ) {
        if self.failed.is_some() {
            return;
        }
        let line = &mut self.line;
        let answered = match outcome {
            CallOutcome::Unknown { .. } => None,
            _ => Some(times.1),
        };
        begin_line((times.0, answered), session, seq, operation, line);
        match outcome {
            CallOutcome::Committed { decree, reply } => {
                push_reply("committed", *decree, *reply, line);
            }
            CallOutcome::Rejected(why) => {
                line.extend_from_slice(b" rejected ");
                line.extend_from_slice(word_of(*why).as_bytes());
            }
            CallOutcome::Busy { .. } => line.extend_from_slice(b" busy"),
            CallOutcome::Unknown { .. } => line.extend_from_slice(b" unknown"),
        }
        self.end_line();
    }

    /// Writes a read that nobody ordered, of the client with this session.
    pub fn record_read(
        &mut self,
        times: (u64, u64),
        session: SessionId,
        question: &[u8],
        fresh: bool,
        (decree, reply): (Decree, Option<&[u8]>),
    ) {
        if self.failed.is_none() {
            let (invoked, answered) = times;
            let line = &mut self.line;
            begin_line((invoked, Some(answered)), session, Seq(0), question, line);
            push_reply(if fresh { "fresh" } else { "stale" }, decree, reply, line);
            self.end_line();
        }
    }

    fn end_line(&mut self) {
        self.line.push(b'\n');
        self.calls += 1;
        self.failed = self.out.write_all(&self.line).err();
    }

    /// Ends the history. Returns the first error of writing.
    pub fn finish(mut self) -> io::Result<()> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        writeln!(self.out, "end {}", self.calls)?;
        self.out.flush()
    }
}

/// Begins the line of a call in place of the last line.
fn begin_line(
    (invoked, answered): (u64, Option<u64>),
    session: SessionId,
    seq: Seq,
    operation: &[u8],
    line: &mut Vec<u8>,
) {
    line.clear();
    let answered = answered.map_or("-".to_owned(), |answered| answered.to_string());
    write!(line, "{invoked} {answered} {session} {seq} ").expect("writing to memory does not fail");
    push_hex(operation, line);
}

fn push_reply(outcome: &str, decree: Decree, reply: Option<&[u8]>, line: &mut Vec<u8>) {
    write!(line, " {outcome} {decree} ").expect("writing to memory does not fail");
    match reply {
        Some(reply) => push_hex(reply, line),
        None => line.extend_from_slice(b"gone"),
    }
}

/// Reads a whole history, up to the first mistake in it.
pub fn read(mut input: impl BufRead) -> Result<Vec<Call>, HistoryError> {
    let mut text = String::new();
    let mut next = |text: &mut String| {
        text.clear();
        input.by_ref().take(LINE_BYTES_MAX).read_line(text)
    };
    next(&mut text)?;
    if text.trim_end() != HEAD {
        return Err(HistoryError::Head(text.trim_end().to_owned()));
    }
    let mut calls = Vec::new();
    loop {
        let length = next(&mut text)?;
        if length == 0 || !text.ends_with('\n') {
            return Err(HistoryError::CutShort(calls.len()));
        }
        let wrong = |expected| HistoryError::Line {
            line: calls.len() + 2,
            expected,
            found: text.trim_end().to_owned(),
        };
        if let Some(count) = text.strip_prefix("end ") {
            if count.trim_end().parse() != Ok(calls.len()) {
                return Err(wrong("the number of calls above"));
            }
            return Ok(calls);
        }
        if calls.len() == CALLS_MAX {
            return Err(HistoryError::TooLong);
        }
        let call = parse(text.trim_end()).map_err(wrong)?;
        calls.push(call);
    }
}

fn parse(line: &str) -> Result<Call, &'static str> {
    const NUMBER: &str = "a number of 64 bits";
    const HEX: &str = "bytes in hexadecimal";
    let mut words = line.split_ascii_whitespace();
    let mut word = || {
        words
            .next()
            .ok_or("INVOKED ANSWERED SESSION SEQ OPERATION OUTCOME")
    };
    let number = |word: &str| word.parse::<u64>().map_err(|_| NUMBER);
    let invoked = number(word()?)?;
    let answered = match word()? {
        "-" => None,
        time => Some(number(time)?),
    };
    let (decree, index) = word()?
        .split_once('.')
        .ok_or("a session such as 7.0, its decree and place")?;
    let session = SessionId::new(
        number(decree)?,
        index.parse().map_err(|_| "a number of 32 bits")?,
    );
    let seq = Seq(number(word()?)?);
    let operation = from_hex(word()?).ok_or(HEX)?;
    let outcome = word()?;
    let end = match outcome {
        "committed" | "fresh" | "stale" => {
            let decree = Decree(number(word()?)?);
            let reply = match word()? {
                "gone" => None,
                reply => Some(from_hex(reply).ok_or(HEX)?),
            };
            match outcome {
                "committed" => End::Committed { decree, reply },
                _ => End::Read {
                    fresh: outcome == "fresh",
                    decree,
                    reply,
                },
            }
        }
        "rejected" => End::Rejected(rejection(word()?).ok_or("the reason of a rejection")?),
        "busy" => End::Busy,
        "unknown" => End::Unknown,
        _ => return Err("committed, rejected, busy, unknown, fresh or stale"),
    };
    if words.next().is_some() {
        return Err("nothing after the outcome");
    }
    match (&end, answered) {
        (End::Unknown, None) => {}
        (End::Unknown, Some(_)) => return Err("no time of an answer to an unknown outcome"),
        (_, Some(answered)) if answered >= invoked => {}
        _ => return Err("an answer that is later than the call"),
    }
    Ok(Call {
        invoked,
        answered,
        session,
        seq,
        operation,
        end,
    })
}

const REJECTIONS: [(Rejection, &str); 5] = [
    (Rejection::Stale, "stale"),
    (Rejection::TooFar, "too-far"),
    (Rejection::SeqReused, "seq-reused"),
    (Rejection::SessionLapsed, "session-lapsed"),
    (Rejection::NeverSent, "never-sent"),
];

fn word_of(why: Rejection) -> &'static str {
    let entry = REJECTIONS.iter().find(|(rejection, _)| *rejection == why);
    entry.expect("the table names every reason").1
}

fn rejection(word: &str) -> Option<Rejection> {
    let entry = REJECTIONS.iter().find(|(_, name)| *name == word)?;
    Some(entry.0)
}

/// Appends bytes in hexadecimal, or `.` for no bytes.
fn push_hex(bytes: &[u8], out: &mut Vec<u8>) {
    if bytes.is_empty() {
        return out.push(b'.');
    }
    let start = out.len();
    out.resize(start + 2 * bytes.len(), 0);
    hex::encode_to_slice(bytes, &mut out[start..]).expect("two digits for each byte");
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    if text == "." {
        return Some(Vec::new());
    }
    hex::decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const SESSION: SessionId = SessionId::new(7, 2);

    fn outcomes() -> [CallOutcome<'static>; 6] {
        [
            CallOutcome::Committed {
                decree: Decree(12),
                reply: Some(&[3, 255]),
            },
            CallOutcome::Committed {
                decree: Decree(12),
                reply: Some(&[]),
            },
            CallOutcome::Committed {
                decree: Decree(u64::MAX),
                reply: None,
            },
            CallOutcome::Rejected(Rejection::SessionLapsed),
            CallOutcome::Busy {
                retry_after: Duration::ZERO,
            },
            CallOutcome::Unknown {
                session: SESSION,
                seq: Seq(9),
            },
        ]
    }

    fn written() -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut recorder = Recorder::begin(&mut bytes).unwrap();
        for (at, outcome) in (0..).zip(outcomes()) {
            recorder.record((at, at + 5), SESSION, Seq(9), &[4, 0, 0xab], &outcome);
        }
        recorder.finish().unwrap();
        bytes
    }

    #[test]
    fn a_written_history_can_be_read() {
        let calls = read(&written()[..]).unwrap();
        assert_eq!(calls.len(), outcomes().len());
        assert!(calls.iter().all(|call| call.session == SESSION
            && call.seq == Seq(9)
            && call.operation == [4, 0, 0xab]));
        let ends: Vec<&End> = calls.iter().map(|call| &call.end).collect();
        let committed = |decree, reply: Option<&[u8]>| End::Committed {
            decree: Decree(decree),
            reply: reply.map(<[u8]>::to_vec),
        };
        let expected = [
            committed(12, Some(&[3, 255])),
            committed(12, Some(&[])),
            committed(u64::MAX, None),
            End::Rejected(Rejection::SessionLapsed),
            End::Busy,
            End::Unknown,
        ];
        assert_eq!(ends, expected.iter().collect::<Vec<_>>());
        assert_eq!((calls[0].invoked, calls[0].answered), (0, Some(5)));
        assert_eq!((calls[5].invoked, calls[5].answered), (5, None));
        for (why, word) in REJECTIONS {
            assert_eq!(rejection(word), Some(why));
        }
    }

    #[test]
    fn a_read_comes_back_with_its_session() {
        let mut bytes = Vec::new();
        let mut recorder = Recorder::begin(&mut bytes).unwrap();
        let replies = [(true, Some(&[7][..])), (false, None)];
        for (fresh, reply) in replies {
            recorder.record_read((1, 2), SESSION, &[2], fresh, (Decree(5), reply));
        }
        recorder.finish().unwrap();
        let calls = read(&bytes[..]).unwrap();
        for (call, (fresh, reply)) in calls.iter().zip(replies) {
            let (decree, reply) = (Decree(5), reply.map(<[u8]>::to_vec));
            let end = End::Read {
                fresh,
                decree,
                reply,
            };
            assert_eq!((call.session, &call.end), (SESSION, &end));
        }
    }

    #[test]
    fn a_truncated_history_is_refused() {
        let bytes = written();
        for length in 0..bytes.len() {
            assert!(read(&bytes[..length]).is_err(), "cut after {length} bytes");
        }
    }

    #[test]
    fn errors_say_which_line_and_what_was_expected() {
        let error = |text: &str| {
            let text = format!("{HEAD}\n{text}\nend 1\n");
            read(text.as_bytes()).unwrap_err().to_string()
        };
        for (line, expected) in [
            ("1 2 7.0 3", "line 2: expected INVOKED ANSWERED"),
            ("x 2 7.0 3 . busy", "line 2: expected a number of 64 bits"),
            ("1 2 7 3 . busy", "expected a session such as 7.0"),
            ("1 2 7.0 3 0g busy", "expected bytes in hexadecimal"),
            ("1 2 7.0 3 abc busy", "expected bytes in hexadecimal"),
            ("1 2 7.0 3 . rejected me", "the reason of a rejection"),
            ("1 2 7.0 3 . lost", "committed, rejected, busy, unknown"),
            ("1 2 7.0 3 . busy 4", "nothing after the outcome"),
            ("2 1 7.0 3 . busy", "an answer that is later"),
            ("1 2 7.0 3 . unknown", "no time of an answer"),
            ("1 - 7.0 3 . busy", "an answer that is later"),
            ("end 3", "the number of calls above"),
        ] {
            let found = error(line);
            assert!(found.contains(expected), "{line}: {found}");
        }
        let head = read(&b"seq,time\n"[..]).unwrap_err().to_string();
        assert!(head.contains("is it a history"), "{head}");
        assert!(matches!(read(&[0xff, 0xfe][..]), Err(HistoryError::Io(_))));
    }

    #[test]
    fn finish_returns_the_first_error_of_writing() {
        struct Full(usize);
        impl Write for Full {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                self.0 = self
                    .0
                    .checked_sub(bytes.len())
                    .ok_or(io::ErrorKind::StorageFull)?;
                Ok(bytes.len())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let mut recorder = Recorder::begin(Full(60)).unwrap();
        for _ in 0..3 {
            recorder.record((1, 2), SESSION, Seq(1), &[4; 20], &outcomes()[4]);
        }
        let error = recorder.finish().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }
}
