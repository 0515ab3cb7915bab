//! Consumers that read `GET /order` or `twostep client follow`, and resume at their last cursor.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::Request;
use serde::Deserialize;
use twostep_bench::__private::command;
use twostep_sim::__private::judge::{Entry, Place, Stream};
use twostep_sim::random::Random;

use super::consumer::{CHECK_EVERY, Consumer, Stop, stream_from_start};
use super::http::{self, Response};
use super::site::{Site, place_of};
use crate::exit::Status;
use crate::lab::chaos::users::program::Program;
use crate::lab::chaos::users::shared::{ANSWER_WITHIN, CALL_TIMEOUT, locked};
use crate::lab::process::own_command;

/// `client follow` waits for ever for a cluster that is gone. `timeout` ends it if `chaos` is killed.
const COMMAND_LIFE_MAX: &str = "60";
/// The exit status of `timeout` after that time.
const TIMED_OUT: i32 = 124;
/// The command has no exit status of its own for an overrun.
const OVERRUN_WORDS: &str = "do not keep decree";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Lines,
    Events,
    Command,
}

pub struct Follower {
    /// It draws one of these each time it resumes.
    sources: &'static [Source],
    /// None until the current stream has a line.
    cursor: Option<String>,
    stream: Stream,
    overrun_streams: Vec<Stream>,
}

/// An operation, a line of progress or an error.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Line<'a> {
    cursor: &'a str,
    decree: u64,
    index: u32,
    client: &'a str,
    time_ns: Option<u64>,
    operation_base64: Option<&'a str>,
    /// The command prints hexadecimal digits.
    operation: &'a str,
    status: Option<u16>,
}

impl Follower {
    pub fn new(name: &str, sources: &'static [Source]) -> Follower {
        Follower {
            sources,
            cursor: None,
            stream: stream_from_start(name),
            overrun_streams: Vec::new(),
        }
    }

    fn start(&self) -> &str {
        let first = if self.overrun_streams.is_empty() {
            "1"
        } else {
            "oldest"
        };
        self.cursor.as_deref().unwrap_or(first)
    }

    fn read_gateway(
        &mut self,
        site: &Site,
        source: Source,
        random: &mut Random,
        stop: Stop<'_>,
    ) -> Result<()> {
        let Some(gateway) = site.any_gateway(random) else {
            return Ok(());
        };
        let limit = format!("&limit={}", random.between(1, 2000));
        let end = *random.pick(&["", "&until=newest", &limit]);
        let mut request = Request::get(format!("/order?from={}&progress=1{end}", self.start()));
        if source == Source::Events {
            request = request.header("accept", "text/event-stream");
            if let Some(cursor) = &self.cursor {
                // A client of events keeps its first URL.
                request = request.uri(format!("/order?from=1&progress=1{end}"));
                request = request.header("last-event-id", cursor);
            }
        }
        let asked = site.now();
        let Ok(response) = http::send(gateway, request.body(String::new())?, ANSWER_WITHIN) else {
            return Ok(());
        };
        let status = response.status;
        if !matches!(status, 200 | 204) {
            return self.on_error(
                site,
                status,
                &io::read_to_string(response).unwrap_or_default(),
            );
        }
        if self.read_body(site, response, stop)? && status == 200 && end == "&until=newest" {
            self.stream.current_at = Some(asked);
        }
        Ok(())
    }

    /// Returns whether the gateway ended the stream without an error.
    fn read_body(&mut self, site: &Site, mut response: Response, stop: Stop<'_>) -> Result<bool> {
        response.patience = CHECK_EVERY;
        let mut body = BufReader::new(response);
        let mut bytes = Vec::new();
        while !stop(self.stream.through) {
            match body.read_until(b'\n', &mut bytes) {
                Ok(0) => return Ok(true),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::TimedOut => continue,
                Err(_) => break,
            }
            let text = str::from_utf8(bytes.strip_prefix(b"data: ").unwrap_or(&bytes))?;
            if text.starts_with('{') {
                let line = parse(text)?;
                if let Some(status) = line.status {
                    return self.on_error(site, status, text).map(|()| false);
                }
                self.on_line(site, &line)?;
            }
            bytes.clear();
        }
        Ok(false)
    }

    fn read_command(&mut self, site: &Site, stop: Stop<'_>) -> Result<()> {
        let log = site.folder.join("follow.log");
        let mut follow = command("timeout");
        follow
            .arg(COMMAND_LIFE_MAX)
            .arg(own_command()?.get_program());
        follow
            .args(["client", "--timeout", CALL_TIMEOUT, "--cluster"])
            .arg(&site.folder);
        follow.args(["follow", "--json", "--from", self.start()]);
        let mut program = Program::spawn(follow, Some(File::create(&log)?))?;
        let mut read = || {
            while let Some(text) = program.line(Duration::MAX, || stop(self.stream.through)) {
                self.on_line(site, &parse(&text)?)?;
            }
            Ok(())
        };
        let read = read();
        if !program.has_closed_output() {
            program.terminate_group();
            return read;
        }
        let said = fs::read_to_string(log)?;
        match program.exit_status_or_kill() {
            Some(status) if status == Status::Busy as i32 || status == TIMED_OUT => {}
            _ if said.contains(OVERRUN_WORDS) => self.on_overrun(site),
            status => bail!("the command exited with {status:?}: {said}"),
        }
        Ok(())
    }

    /// Keeps only the operations of the producers, because those of the load would fill the memory.
    fn on_line(&mut self, site: &Site, line: &Line<'_>) -> Result<()> {
        self.stream.through = Some(place_of(line.cursor)?);
        line.cursor.clone_into(self.cursor.get_or_insert_default());
        if line.client == site.client {
            self.stream.entries.push(Entry {
                place: Place {
                    decree: line.decree,
                    index: line.index,
                },
                client: line.client.to_owned(),
                time_ns: line.time_ns,
                operation: match line.operation_base64 {
                    Some(text) => BASE64_STANDARD.decode(text)?,
                    None => hex::decode(line.operation)?,
                },
                seen: site.now(),
                ..Entry::default()
            });
        }
        Ok(())
    }

    fn on_error(&mut self, site: &Site, status: u16, text: &str) -> Result<()> {
        match status {
            410 => self.on_overrun(site),
            503 | 504 => {}
            _ => bail!("the stream from {} got {status}: {text}", self.start()),
        }
        Ok(())
    }

    /// A greedy client can fill the retention within seconds. The follower then skips to the oldest decree.
    fn on_overrun(&mut self, site: &Site) {
        locked(&site.report).overruns += 1;
        let next = Stream {
            name: self.stream.name.clone(),
            ..Stream::default()
        };
        self.overrun_streams
            .push(std::mem::replace(&mut self.stream, next));
        self.cursor = None;
    }
}

impl Consumer for Follower {
    fn resume(&mut self, site: &Site, random: &mut Random, stop: Stop<'_>) -> Result<()> {
        let before = self.stream.through;
        match *random.pick(self.sources) {
            Source::Command => self.read_command(site, stop)?,
            source => self.read_gateway(site, source, random, stop)?,
        }
        locked(&site.report).resumptions +=
            u64::from(before.is_some() && before < self.stream.through);
        Ok(())
    }

    fn current(&self) -> &Stream {
        &self.stream
    }

    fn streams(&self) -> Vec<Stream> {
        self.overrun_streams
            .iter()
            .chain([&self.stream])
            .cloned()
            .collect()
    }
}

fn parse(text: &str) -> Result<Line<'_>> {
    serde_json::from_str(text).with_context(|| format!("the stream has the line {text:.300}"))
}
