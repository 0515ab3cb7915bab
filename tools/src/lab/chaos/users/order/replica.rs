//! Runs an example replica, often two copies on one file, and reads what it has applied.

use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use rustix::process::Signal;
use serde::Deserialize;
use twostep_bench::__private::command;
use twostep_sim::__private::judge::{Entry, Place, Stream};
use twostep_sim::random::Random;

use super::consumer::{Consumer, Stop, stream_from_start};
use super::examples::{Example, Language, output_of};
use super::site::{MARK, Site, place_of};
use crate::lab::chaos::users::program::Program;
use crate::lab::chaos::users::shared::locked;

/// How long each copy is watched between two reads of the file.
const WATCH_FOR: Duration = Duration::from_millis(500);
/// Prints the rows after a given one that have the mark, and the last row.
const READ_ROWS: &str = r#"
import json, sqlite3, sys
db, after, mark = sqlite3.connect(sys.argv[1], timeout=30), int(sys.argv[2]), sys.argv[3].encode()
if db.execute("select 1 from sqlite_master where name = 'operations'").fetchall():
    for row in db.execute("""select rowid, decree, idx, hex(bytes) from operations where rowid > ?
            and (instr(bytes, ?) = 1 or rowid = (select max(rowid) from operations)) order by rowid""", [after, mark]):
        print(json.dumps(row))
"#;

pub struct Replica {
    example: Example,
    file: PathBuf,
    /// How far the file was read: in rows of the database, or in bytes.
    read: u64,
    stream: Stream,
    is_overrun: bool,
}

/// A row that [`READ_ROWS`] prints.
#[derive(Deserialize)]
struct Row<'a> {
    id: u64,
    decree: u64,
    index: u32,
    operation_hex: &'a str,
}

/// A line in the file of the Go replica.
#[derive(Deserialize)]
struct Line<'a> {
    cursor: &'a str,
    operation_base64: &'a str,
}

impl Replica {
    pub fn new(site: &Site, example: Example) -> Replica {
        Replica {
            file: site.folder.join(format!("{}.copy", example.name)),
            stream: stream_from_start(example.name),
            example,
            read: 0,
            is_overrun: false,
        }
    }

    /// Only an overrun lets a copy exit by itself.
    fn watch(&mut self, site: &Site, copies: &mut [Program], stop: Stop<'_>) -> Result<()> {
        let mut last_lines = vec![String::new(); copies.len()];
        while !stop(self.stream.through) && !self.is_overrun {
            for (copy, last) in copies.iter_mut().zip(&mut last_lines) {
                let lines = copy.remaining_lines(WATCH_FOR, || stop(self.stream.through));
                if let Some(line) = lines.into_iter().rfind(|line| !line.is_empty()) {
                    *last = line;
                }
                if copy.has_closed_output() {
                    ensure!(
                        last.contains(r#""status":410"#),
                        "it exited by itself: {last}"
                    );
                    self.is_overrun = true;
                }
            }
            match &self.example.language {
                _ if !self.file.exists() => {}
                Language::Python { interpreter } => {
                    self.read_new_rows(site, command(interpreter))?;
                }
                Language::Go => self.read_new_lines(site)?,
            }
        }
        Ok(())
    }

    fn read_new_rows(&mut self, site: &Site, mut python: Command) -> Result<()> {
        python.args(["-S", "-c", READ_ROWS]).arg(&self.file);
        for row in output_of(python.args([&self.read.to_string(), MARK]))?.lines() {
            let Row {
                id,
                decree,
                index,
                operation_hex,
            } = serde_json::from_str(row)?;
            self.on_applied(site, Place { decree, index }, hex::decode(operation_hex)?);
            self.read = id;
        }
        Ok(())
    }

    fn read_new_lines(&mut self, site: &Site) -> Result<()> {
        let mut file = BufReader::new(File::open(&self.file)?);
        let length = file.get_ref().metadata()?.len();
        ensure!(length >= self.read, "its file has lost applied operations");
        file.seek(SeekFrom::Start(self.read))?;
        // The mark has a multiple of three bytes, so the load's operations need no decoding.
        let mark = BASE64_STANDARD.encode(MARK);
        let mut text = String::new();
        while self.read < length && file.read_line(&mut text)? > 0 && text.ends_with('\n') {
            let line: Line<'_> = serde_json::from_str(&text)?;
            let place = place_of(line.cursor)?;
            self.stream.through = Some(place);
            if line.operation_base64.starts_with(&mark) {
                self.on_applied(site, place, BASE64_STANDARD.decode(line.operation_base64)?);
            }
            self.read += text.len() as u64;
            text.clear();
        }
        Ok(())
    }

    /// The replicas store no clients, so the mark tells the producers' operations from the load.
    fn on_applied(&mut self, site: &Site, place: Place, operation: Vec<u8>) {
        self.stream.through = Some(place);
        if operation.starts_with(MARK.as_bytes()) {
            self.stream.entries.push(Entry {
                place,
                client: site.client.clone(),
                time_ns: None,
                operation,
                seen: site.now(),
                ..Entry::default()
            });
        }
    }
}

impl Consumer for Replica {
    fn resume(&mut self, site: &Site, random: &mut Random, stop: Stop<'_>) -> Result<()> {
        let before = self.stream.through;
        let copies =
            (0..random.count(1, 2)).map(|_| self.example.start(Some(self.file.as_os_str())));
        let mut copies = copies.collect::<Result<Vec<_>>>()?;
        let watched = self.watch(site, &mut copies, stop);
        copies.iter().for_each(|copy| copy.signal(Signal::KILL));
        let mut report = locked(&site.report);
        report.resumptions += u64::from(before.is_some() && before < self.stream.through);
        report.doubled_replicas += u64::from(copies.len() > 1);
        report.overruns += u64::from(self.is_overrun);
        watched
    }

    fn current(&self) -> &Stream {
        &self.stream
    }

    fn has_given_up(&self) -> bool {
        self.is_overrun
    }
}
