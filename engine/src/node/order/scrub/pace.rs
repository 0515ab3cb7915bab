//! Keeps one job of the scrub within the node's rate and period.

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tracing::warn;

use crate::disk::file_system::{self, Access};
use crate::disk::scrub_budget::{Pass, SHORT_PERIOD};
use crate::node::order::upkeep::Upkeep;
use crate::platform;

/// A job pauses after it has read this many bytes.
const STEP_BYTES: usize = 256 << 10;
/// While a repair keeps failing, the pause between two passes doubles up to this limit.
const RETRY_MAX: Duration = Duration::from_secs(600);

pub(super) struct Pace<'a> {
    pub upkeep: &'a Upkeep,
    /// Names the job in the budget.
    job: &'static str,
    /// What the present pass is expected to need. The last pass tells that, or the job.
    pub expected: Pass,
    bytes_since_pause: usize,
    bytes_in_pass: u64,
    pass_began: Instant,
    /// The pause after the next pass that leaves something to repair.
    retry: Duration,
    is_unthrottled: bool,
    /// Whether this pass has left a file unchecked.
    has_skipped: bool,
    /// Whether this job is counted in `failing_jobs`.
    is_failing: bool,
}

impl<'a> Pace<'a> {
    pub fn new(upkeep: &'a Upkeep, job: &'static str) -> Pace<'a> {
        Pace {
            upkeep,
            job,
            expected: Pass::default(),
            bytes_since_pause: 0,
            bytes_in_pass: 0,
            pass_began: platform::now(),
            retry: SHORT_PERIOD,
            is_unthrottled: false,
            has_skipped: false,
            is_failing: false,
        }
    }

    /// Ignores the rate, because a reader waits for the repair.
    pub fn unthrottled(upkeep: &'a Upkeep) -> Pace<'a> {
        Pace {
            is_unthrottled: true,
            ..Pace::new(upkeep, "suspects")
        }
    }

    /// Records that the job could not check this path, for a reason other than corruption.
    pub fn on_unchecked(&mut self, path: &Path, error: &io::Error) {
        warn!("{}: cannot check it: {error}", path.display());
        // An unthrottled job makes no passes, so nothing would ever clear its failure.
        self.has_skipped = !self.is_unthrottled;
        if self.has_skipped && !std::mem::replace(&mut self.is_failing, true) {
            self.upkeep
                .scrub
                .failing_jobs
                .fetch_add(1, Ordering::Relaxed);
        }
    }

    pub async fn on_read(&mut self, bytes: usize) {
        self.bytes_since_pause += bytes;
        self.bytes_in_pass += bytes as u64;
        if self.bytes_since_pause >= STEP_BYTES {
            if !self.is_unthrottled {
                let so_far = self.pass_so_far();
                let pass = Pass {
                    bytes: so_far.bytes.max(self.expected.bytes),
                    time: so_far.time.max(self.expected.time),
                };
                self.upkeep.scrub.budget.on_pass(self.job, pass);
            }
            self.pause(Duration::ZERO).await;
        }
    }

    fn pass_so_far(&self) -> Pass {
        Pass {
            bytes: self.bytes_in_pass,
            time: platform::since(self.pass_began),
        }
    }

    /// Waits until the rate permits the next read, and at least for `least`.
    pub async fn pause(&mut self, least: Duration) {
        let budget = &self.upkeep.scrub.budget;
        let bytes = std::mem::take(&mut self.bytes_since_pause) as u64;
        let delay = if self.is_unthrottled {
            budget.read_bytes.fetch_add(bytes, Ordering::Relaxed);
            Duration::ZERO
        } else {
            budget.spend(bytes, platform::now())
        };
        self.upkeep.sleep(delay.max(least)).await;
    }

    /// Ends a pass, and waits for the rest of the period. Returns sooner if `is_urgent` is true, or
    /// if the pass has left a file unchecked.
    pub async fn rest(&mut self, is_urgent: impl Fn() -> bool) {
        let has_skipped = std::mem::take(&mut self.has_skipped);
        if !has_skipped && std::mem::take(&mut self.is_failing) {
            self.upkeep
                .scrub
                .failing_jobs
                .fetch_sub(1, Ordering::Relaxed);
        }
        let is_urgent = || has_skipped || is_urgent();
        self.expected = self.pass_so_far();
        self.upkeep.scrub.budget.on_pass(self.job, self.expected);
        let bytes = std::mem::take(&mut self.bytes_in_pass);
        let due = self.pass_began + self.upkeep.scrub.budget.period(bytes);
        let least = if is_urgent() {
            self.retry
        } else {
            Duration::ZERO
        };
        self.retry = (2 * least).clamp(SHORT_PERIOD, RETRY_MAX);
        let earliest = platform::now() + least;
        loop {
            let left = due.saturating_duration_since(platform::now());
            self.pause(left.min(SHORT_PERIOD)).await;
            if platform::now() >= due || platform::now() >= earliest && is_urgent() {
                break;
            }
        }
        self.pass_began = platform::now();
    }

    /// Passes all bytes of a file to `take`, bypassing the page cache.
    pub async fn read(&mut self, path: &Path, mut take: impl FnMut(&[u8])) -> io::Result<()> {
        let file = file_system::open(path, Access::Read)?;
        let size = usize::try_from(file.size()?).map_err(io::Error::other)?;
        for offset in (0..size).step_by(STEP_BYTES) {
            let mut bytes = vec![0; STEP_BYTES.min(size - offset)];
            file.read_uncached(&mut bytes, offset as u64)?;
            take(&bytes);
            self.on_read(bytes.len()).await;
        }
        Ok(())
    }
}
