//! Writes the log of a node to standard error, and never lets the node wait for it.
//!
//! A reader may end or pause, and a disk may be full. So each line goes through a bounded queue to
//! a thread of its own. Lines that do not fit or cannot be written are lost, and counted: the next
//! line that can be written says how many.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, reload};

/// The most lines that wait to be written.
const LINES_MAX: usize = 4096;
/// The most bytes of a line.
const LINE_BYTES_MAX: usize = 4096;
/// How long a node that ends waits for its last lines.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);

/// Filters may name a module without its folder, and the store by its old paths: each target, and what it also matches.
const ALIASES: [(&str, &str); 8] = [
    ("twostep_engine::node", "twostep_engine::node::host"),
    ("twostep_engine::node", "twostep_engine::node::lifecycle"),
    ("twostep_engine::node", "twostep_engine::node::observe"),
    ("twostep_engine::node", "twostep_engine::node::setup"),
    ("twostep::node", "twostep_engine::node::program"),
    (
        "twostep_engine::store::key_value",
        "twostep_engine::store::key_value",
    ),
    (
        "twostep_engine::store::recipes",
        "twostep_engine::store::recipes",
    ),
    ("twostep_engine::protocol", "twostep_protocol::protocol"),
];

/// Changes the filter of the running log. None if the program has a subscriber of its own.
pub type LogFilter = Option<reload::Handle<Targets, Registry>>;

/// Starts the log of this process.
pub fn start_log(filter: &str) -> Result<(Log, LogFilter)> {
    let (filter, handle) = reload::Layer::new(parse_filter(filter)?);
    let log = Log::start(io::stderr()).context("cannot start the thread of the log")?;
    let writer = log.clone();
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(move || writer.clone())
        .with_ansi(false);
    // A program that has a subscriber keeps it.
    let subscriber = tracing_subscriber::registry().with(filter).with(lines);
    let is_ours = subscriber.try_init().is_ok();
    Ok((log, is_ours.then_some(handle)))
}

pub fn parse_filter(filter: &str) -> Result<Targets> {
    let parts: Vec<&str> = filter
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .collect();
    let mut targets: Targets = parts.join(",").parse().with_context(|| {
        format!(
            "log_filter = \"{filter}\" is not a valid filter; write a level such as info, or twostep_net=debug,info"
        )
    })?;
    // A mistyped level is a valid name of a module, and would switch all others off.
    let is_word =
        |part: &&&str| part.chars().all(char::is_alphabetic) && !part.starts_with("twostep");
    if parts.is_empty() {
        targets = targets.with_default(tracing::Level::INFO);
    } else if targets.default_level().is_none()
        && let Some(word) = parts.iter().find(is_word)
    {
        let _ = writeln!(
            io::stderr(),
            "WARNING: log_filter: `{word}` is not one of off, error, warn, info, debug and trace, \
             so it names a module. All others log from warn up"
        );
        targets = targets.with_default(tracing::Level::WARN);
    }
    let mut all = targets.clone();
    for (target, level) in &targets {
        for (old, new) in ALIASES {
            if let Some(rest) = target.strip_prefix(old) {
                all = all.with_target(format!("{new}{rest}"), level);
            }
        }
    }
    Ok(all)
}

enum Entry {
    Line(Vec<u8>),
    /// Tell the sender that all earlier lines were handled.
    Flush(SyncSender<()>),
}

/// The end of the queue that takes lines. Each write is one line. It never fails or waits.
#[derive(Clone)]
pub struct Log {
    entries: SyncSender<Entry>,
    lost: Arc<AtomicU64>,
}

impl Log {
    /// Starts the thread that writes to `sink`.
    pub fn start(sink: impl Write + Send + 'static) -> io::Result<Log> {
        let (entries, waiting) = sync_channel(LINES_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let log = Log {
            entries,
            lost: Arc::clone(&lost),
        };
        let name = "log".to_owned();
        thread::Builder::new()
            .name(name)
            .spawn(move || write_lines(&waiting, &lost, sink))?;
        Ok(log)
    }

    /// Waits until the lines so far are written, but not for long.
    pub fn flush(&self) {
        let (done, wait) = sync_channel(1);
        let until = Instant::now() + FLUSH_WITHIN;
        while self.entries.try_send(Entry::Flush(done.clone())).is_err() {
            if Instant::now() > until {
                return;
            }
            thread::sleep(Duration::from_millis(1));
        }
        let _ = wait.recv_timeout(until.saturating_duration_since(Instant::now()));
    }
}

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut kept = line[..line.len().min(LINE_BYTES_MAX)].to_vec();
        if kept.len() < line.len() {
            kept.extend_from_slice(b"...\n");
        }
        if self.entries.try_send(Entry::Line(kept)).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_lines(entries: &Receiver<Entry>, lost: &AtomicU64, mut sink: impl Write) {
    for entry in entries {
        let line = match entry {
            Entry::Line(line) => line,
            Entry::Flush(done) => {
                let _ = done.send(());
                continue;
            }
        };
        let before = lost.swap(0, Ordering::Relaxed);
        let written = match before {
            0 => Ok(()),
            _ => writeln!(sink, "{before} lines of this log are lost"),
        };
        if written.and_then(|()| sink.write_all(&line)).is_err() {
            lost.fetch_add(before + 1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// A sink that fails, waits or takes what it gets, as its owner wants.
    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<(bool, Vec<u8>)>>);

    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let mut state = self.0.lock().unwrap();
            if state.0 {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            state.1.extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Sink {
        fn text(&self) -> String {
            String::from_utf8(self.0.lock().unwrap().1.clone()).unwrap()
        }
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted() {
        let sink = Sink::default();
        let mut log = Log::start(sink.clone()).unwrap();
        writeln!(log, "one").unwrap();
        Log::flush(&log);
        sink.0.lock().unwrap().0 = true;
        log.write_all(b"two\n").unwrap();
        log.write_all(b"three\n").unwrap();
        Log::flush(&log);
        sink.0.lock().unwrap().0 = false;
        log.write_all(b"four\n").unwrap();
        Log::flush(&log);
        assert_eq!(sink.text(), "one\n2 lines of this log are lost\nfour\n");
    }

    #[test]
    fn a_reader_that_pauses_holds_nobody_up() {
        let sink = Sink::default();
        let mut log = Log::start(sink.clone()).unwrap();
        let paused = sink.0.lock().unwrap();
        let lines = 2 * LINES_MAX;
        for _ in 0..lines {
            log.write_all(b"x\n").unwrap();
        }
        drop(paused);
        Log::flush(&log);
        let text = sink.text();
        let told = text.lines().find(|line| line.ends_with("are lost"));
        let told = told.and_then(|line| line.split(' ').next()?.parse::<usize>().ok());
        assert!(told.is_some_and(|lost| lost < lines), "{told:?}");
    }

    #[test]
    fn a_filter_may_name_a_module_without_its_directory() {
        let filter = parse_filter("warn,twostep_engine::node::durable=debug").unwrap();
        let shows = |target| filter.would_enable(target, &tracing::Level::DEBUG);
        assert!(shows("twostep_engine::node::lifecycle::durable"));
        assert!(!shows("twostep_engine::node::lifecycle::backup"));
    }

    #[test]
    fn a_long_line_is_cut() {
        let sink = Sink::default();
        let mut log = Log::start(sink.clone()).unwrap();
        log.write_all(&[b'x'; 2 * LINE_BYTES_MAX]).unwrap();
        Log::flush(&log);
        assert_eq!(sink.text().len(), LINE_BYTES_MAX + 4);
    }
}
