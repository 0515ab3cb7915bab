//! Asks the learners whether the client's quota is full, on the client's loop (protocol.md section 18).
//!
//! The question is a fresh read, so it is not ordered, and f+1 learners must agree. One read is in
//! flight at a time, and it serves all callers that asked before it began.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::{ClientCore, Freshness, ReadOutcome};
use crate::execution::cluster_request::{ClusterAnswer, ClusterRequest};
use crate::types::Time;

/// A busy leader causes at most one read in this time.
const BUSY_READS_EVERY: Duration = Duration::from_millis(250);

/// What the loop tells the callers about the quota.
#[derive(Debug, Default)]
pub(super) struct QuotaReports {
    /// Whether callers should ask before they send an operation.
    pub may_be_full: AtomicBool,
    /// How often the learners have reported a full quota.
    pub full_count: AtomicU64,
}

/// A caller that wants to know whether the quota is full.
#[derive(Debug)]
pub(super) struct QuotaQuestion {
    pub answer: oneshot::Sender<bool>,
    pub _permit: OwnedSemaphorePermit,
}

#[derive(Debug, Default)]
pub struct QuotaWatch {
    reports: Arc<QuotaReports>,
    /// The callers of the read in flight.
    asking: Option<Vec<QuotaQuestion>>,
    /// The callers of the next read.
    waiting: Vec<QuotaQuestion>,
    is_wanted: bool,
    /// The result of the read, until the next turn.
    verdict: Option<Verdict>,
    /// The count of `Busy` messages when the last read began, and that time.
    busy_count: u64,
    asked_at: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Full,
    HasRoom,
    Unanswered,
}

impl QuotaWatch {
    /// The token of its reads. Those of other reads count from 0.
    pub const TOKEN: u64 = u64::MAX;

    pub(super) fn new(reports: Arc<QuotaReports>) -> QuotaWatch {
        QuotaWatch {
            reports,
            ..QuotaWatch::default()
        }
    }

    pub(super) fn ask(&mut self, question: QuotaQuestion) {
        self.waiting.push(question);
    }

    /// The learners have refused a batch of a producer because of the quota.
    pub fn on_refused(&mut self) {
        self.reports.may_be_full.store(true, Relaxed);
        self.is_wanted = true;
    }

    pub fn on_answer(&mut self, outcome: ReadOutcome<'_>) {
        let answer = match outcome {
            ReadOutcome::Answered { reply, .. } => reply.and_then(ClusterAnswer::parse),
            ReadOutcome::Unanswered => None,
        };
        self.verdict = Some(match answer {
            Some(ClusterAnswer::IsQuotaFull(true)) => Verdict::Full,
            Some(ClusterAnswer::IsQuotaFull(false)) => Verdict::HasRoom,
            _ => Verdict::Unanswered,
        });
    }

    /// An answer needs a turn at once.
    pub fn deadline(&self) -> Option<Time> {
        self.verdict.map(|_| Time(0))
    }

    /// Passes an answer on, and begins the next read. Returns true if the learners have just
    /// reported a full quota. The core has then withdrawn the operations in flight.
    pub fn turn(&mut self, core: &mut ClientCore, now: Time) -> bool {
        let verdict = self.verdict.take();
        let is_full = verdict == Some(Verdict::Full);
        if let Some(verdict) = verdict {
            if verdict != Verdict::Unanswered {
                self.reports.may_be_full.store(is_full, Relaxed);
            }
            if is_full {
                self.reports.full_count.fetch_add(1, Relaxed);
                core.withdraw_appends(now);
            }
            answer_all(self.asking.take().unwrap_or_default(), is_full);
        }
        if self.asking.is_none() {
            self.begin_read(core, now);
        }
        is_full
    }

    fn begin_read(&mut self, core: &mut ClientCore, now: Time) {
        // A leader may answer `Busy` instead of ordering what the learners would refuse.
        let busy_count = core.counters().busy;
        let is_held_back = busy_count != self.busy_count && self.asked_at + BUSY_READS_EVERY <= now;
        if !std::mem::take(&mut self.is_wanted) && !is_held_back && self.waiting.is_empty() {
            return;
        }
        self.busy_count = busy_count;
        self.asked_at = now;
        let callers = std::mem::take(&mut self.waiting);
        if !core.has_quotas() {
            self.reports.may_be_full.store(false, Relaxed);
            return answer_all(callers, false);
        }
        let question = ClusterRequest::IsQuotaFull.to_question();
        match core.read(&question, Freshness::Fresh, QuotaWatch::TOKEN, now) {
            Ok(()) => self.asking = Some(callers),
            // The callers then send their operations, and the learners decide.
            Err(_) => answer_all(callers, false),
        }
    }
}

fn answer_all(callers: Vec<QuotaQuestion>, is_full: bool) {
    for caller in callers {
        // The future may be gone.
        let _ = caller.answer.send(is_full);
    }
}
