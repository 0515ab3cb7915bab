//! The load on a cluster: its flags, its thread, and its figures in words.

use std::path::Path;
use std::sync::mpsc::{Receiver, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::Args;
use twostep_bench::config::StopFlag;
use twostep_bench::{LoadConfig, LoadError, LoadReport, Sample};
use twostep_engine::node::ClientFolder;

use crate::numbers::{grouped, grouped_rate, whole};

#[derive(Args, Clone, Debug)]
pub struct LoadFlags {
    /// Number of concurrent sessions [default: 16 in dev, 32 in bench]
    #[arg(long, value_name = "N")]
    pub clients: Option<u32>,
    /// Number of calls in flight per session. Use 1 to measure latency without load
    /// [default: 4 in dev, 32 in bench]
    #[arg(long, value_name = "N")]
    pub pipeline: Option<usize>,
    /// Total calls per second, sent on schedule even if the cluster stalls. A percentage such as
    /// `10%` refers to the peak throughput, which is first measured for 3 s. `half` means 50%.
    /// `closed` sends a new call whenever one completes. Set a rate to measure latency at a known
    /// load [default: closed; half in dev if a fault is scheduled]
    #[arg(long, value_name = "R|N%|half|closed", value_parser = rate)]
    pub rate: Option<Rate>,
    /// The size of each operation. Set it to match your workload
    #[arg(long, value_name = "BYTES", default_value_t = 64, value_parser = twostep_engine::node::units::size::<usize>)]
    pub op_bytes: usize,
    /// Authenticate requests with signatures instead of MACs. Use it to measure untrusted clients
    /// in mode lean, which must sign
    #[arg(long)]
    pub signed: bool,
    /// Skip the checks of replies and of exactly-once execution. Use it if the cluster runs a state
    /// machine other than the key-value store
    #[arg(long)]
    pub unchecked: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rate {
    PerSecond(u64),
    /// Per cent of the throughput of a closed loop.
    OfPeak(u32),
    /// A call begins when another one ends.
    Closed,
}

impl Rate {
    pub const HALF: Rate = Rate::OfPeak(50);
}

fn rate(text: &str) -> Result<Rate, String> {
    let wrong = || {
        format!(
            "expected calls per second such as 20000, a share of the peak such as 10% (1% to 200%), half or closed, found \"{text}\""
        )
    };
    match text {
        "half" => Ok(Rate::HALF),
        "closed" => Ok(Rate::Closed),
        _ => match text.strip_suffix('%') {
            Some(percent) => match percent.parse() {
                Ok(percent @ 1..=200) => Ok(Rate::OfPeak(percent)),
                _ => Err(wrong()),
            },
            None => text.parse().map(Rate::PerSecond).map_err(|_| wrong()),
        },
    }
}

const PEAK_FOR: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub struct LoadDefaults {
    pub clients: u32,
    pub pipeline: usize,
    /// How long to wait at the end for calls under way.
    pub drain: Duration,
}

/// A load of the client in `folder` with the defaults of the load generator.
pub fn of_client(folder: &Path) -> Result<LoadConfig> {
    let options = ClientFolder::load(folder)?.options()?;
    let mut config = LoadConfig::new(options.setup, options.nodes);
    config.tuning.carrier = options.tuning.carrier;
    Ok(config)
}

impl LoadFlags {
    /// The load of the client in `folder`, for `duration` or until `stop`. It is a closed loop
    /// unless the rate is [`Rate::PerSecond`].
    pub fn config(
        &self,
        folder: &Path,
        duration: Option<Duration>,
        stop: &StopFlag,
        defaults: LoadDefaults,
    ) -> Result<LoadConfig> {
        let mut config = of_client(folder)?;
        config.setup.tuning.signed = self.signed;
        config.setup.tuning.trusted &= !self.signed;
        config.sessions = self.clients.unwrap_or(defaults.clients);
        config.pipeline = self.pipeline.unwrap_or(defaults.pipeline);
        config.rate = match self.rate {
            Some(Rate::PerSecond(rate)) => Some(rate),
            Some(Rate::OfPeak(_) | Rate::Closed) | None => None,
        };
        config.op_bytes = self.op_bytes;
        config.duration = duration;
        config.drain = defaults.drain;
        config.checked = !self.unchecked;
        config.stop = stop.clone();
        Ok(config)
    }

    /// The closed loop that measures the peak.
    pub fn peak(
        &self,
        folder: &Path,
        stop: &StopFlag,
        defaults: LoadDefaults,
    ) -> Result<LoadConfig> {
        let closed = LoadFlags {
            rate: Some(Rate::Closed),
            ..self.clone()
        };
        closed.config(folder, Some(PEAK_FOR), stop, defaults)
    }
}

pub struct LoadThread {
    pub stop: StopFlag,
    /// One for each second.
    pub samples: Receiver<Sample>,
    thread: JoinHandle<Result<LoadReport, LoadError>>,
}

impl LoadThread {
    pub fn start(config: LoadConfig) -> Result<LoadThread> {
        let stop = config.stop.clone();
        let (sender, samples) = channel();
        let thread = thread::Builder::new().name("load".to_owned());
        let thread = thread.spawn(move || {
            twostep_bench::run(config, |sample| {
                // The receiver may be gone after an error; the report still counts.
                let _ = sender.send(*sample);
            })
        })?;
        Ok(LoadThread {
            stop,
            samples,
            thread,
        })
    }

    pub fn is_finished(&self) -> bool {
        self.thread.is_finished()
    }

    pub fn join(self) -> Result<Result<LoadReport, LoadError>> {
        let ended = self.thread.join();
        ended.map_err(|_| anyhow!("the load generator panicked"))
    }
}

/// This share of the peak, at least 1 call per second.
pub fn share_of(peak: &LoadReport, percent: u32) -> u64 {
    whole(peak.ops_per_s * f64::from(percent) / 100.0).max(1)
}

pub fn sample_line(sample: &Sample) -> String {
    let (errors, unknown) = (sample.errors, sample.unknown);
    format!("{}  errors {errors}  unknown {unknown}", speed_of(sample))
}

/// The first part of a sample's line. Without operations there is no latency.
pub fn speed_of(sample: &Sample) -> String {
    speed_in(sample, [4, 9, 8], "  ")
}

/// The same in 45 columns.
pub fn narrow_speed_of(sample: &Sample) -> String {
    speed_in(sample, [3, 7, 8], " ")
}

fn speed_in(sample: &Sample, [seconds, rate, times]: [usize; 3], gap: &str) -> String {
    let latency = |us| match sample.operations {
        0 => "-".to_owned(),
        _ => time(us),
    };
    format!(
        "{:>seconds$} s{gap}{:>rate$} ops/s{gap}p50 {:>times$}{gap}p99 {:>times$}",
        sample.second,
        grouped_rate(sample.ops_per_s),
        latency(sample.p50_us),
        latency(sample.p99_us)
    )
}

pub fn report_lines(report: &LoadReport) -> Vec<String> {
    let mut lines = vec![
        format!(
            "{} operations of {} bytes in {:.1} s: {} ops/s, {} clients with {} calls each{}",
            grouped(report.operations),
            report.op_bytes,
            report.seconds,
            grouped_rate(report.ops_per_s),
            report.sessions,
            report.pipeline,
            report.rate.map_or(String::new(), |rate| format!(
                ", {} calls due per second",
                grouped(rate)
            ))
        ),
        format!(
            "latency p50 {}, p99 {}, p99.9 {}, at most {}; longest pause {}",
            time(report.p50_us),
            time(report.p99_us),
            time(report.p999_us),
            time(report.max_us),
            time(report.longest_pause_us)
        ),
        format!(
            "gaps {}, duplicates {}, errors {}, unknown {}, busy {}, unverified {}",
            report.gaps,
            report.duplicates,
            report.errors,
            report.unknown,
            report.busy,
            report.unverified
        ),
    ];
    if !report.checked {
        lines
            .push("gaps and duplicates were not checked: that needs a load on counters".to_owned());
    }
    if let Some(why) = &report.first_error {
        lines.push(format!("the first error: {why}"));
    }
    lines
}

/// Microseconds in the unit that reads best.
pub fn time(us: u64) -> String {
    match us {
        0..1_000 => format!("{us} µs"),
        1_000..1_000_000 => format!("{}.{} ms", us / 1_000, us % 1_000 / 100),
        _ => format!("{}.{} s", us / 1_000_000, us % 1_000_000 / 100_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_without_operations_has_no_latency() {
        let stall = Sample {
            second: 7,
            ..Sample::default()
        };
        let line = sample_line(&stall);
        assert!(!line.contains("µs"), "{line}");
        assert!(line.contains("p50        -"), "{line}");
    }

    #[test]
    fn numbers_read_well() {
        assert_eq!(
            [0, 999, 1000, 1_234_567].map(grouped),
            ["0", "999", "1,000", "1,234,567"]
        );
        assert_eq!([7, 1_250, 3_900_000].map(time), ["7 µs", "1.2 ms", "3.9 s"]);
        assert_eq!(grouped_rate(51_999.6), "52,000");
    }

    #[test]
    fn a_rate_is_a_number_or_a_share_of_the_peak() {
        assert_eq!(rate("20000"), Ok(Rate::PerSecond(20_000)));
        assert_eq!(rate("half"), Ok(Rate::OfPeak(50)));
        assert_eq!(rate("10%"), Ok(Rate::OfPeak(10)));
        assert!(
            ["0%", "201%", "%", "-5%", "1.5%"]
                .iter()
                .all(|text| rate(text).is_err())
        );
        assert!(rate("fast").unwrap_err().contains("half or closed"));
        let peak = LoadReport {
            ops_per_s: 9_001.0,
            ..LoadReport::default()
        };
        assert_eq!(
            (share_of(&peak, 50), share_of(&LoadReport::default(), 50)),
            (4_500, 1)
        );
    }
}
