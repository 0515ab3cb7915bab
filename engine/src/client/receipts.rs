//! What may still wait on the links of a client (clients.md section 5.2, "Receipts").
//!
//! A timer cannot tell a lost call from one that waits on a slow link. But a link keeps its order. So an
//! acceptor's answer to a small question, its *receipt*, shows that all earlier messages in both directions
//! have arrived or are lost. The question is `AskFrontier`, because nodes of all releases answer it.
//!
//! *Cost.* Nothing while answers come in time.
//!
//! *Bounds.* [`QUESTIONS_MAX`] questions. The receipts of older ones do not count.

use std::collections::VecDeque;
use std::time::Duration;

use super::setup::ClientTuning;
use crate::configuration::Configuration;
use crate::types::{NodeId, NodeSet, Time};

/// Fewer bytes cost less than the round trip that a receipt would add to their retry.
pub(super) const LARGE_BYTES: usize = 16 << 10;

const QUESTIONS_MAX: usize = 1024;
const DELAYS_MAX: usize = 64;
/// The client asks at most this often in each `retry`.
const QUESTIONS_PER_RETRY: u32 = 8;
/// The client waits this many times `retry_max` for a receipt, because an acceptor that has lost its disk
/// gives none.
const PATIENCE: u32 = 4;

#[derive(Debug)]
pub(super) struct Receipts {
    retry: Duration,
    pub patience: Duration,
    /// The nodes that give receipts, and how many of them may stay silent.
    acceptors: NodeSet,
    f: usize,
    /// By node: when the newest question left that has its receipt.
    confirmed: Vec<Option<Time>>,
    /// The numbers of the questions, with their times. Both ascend.
    questions: VecDeque<(u64, Time)>,
    /// By node: how long its receipts have lately taken.
    delays: Vec<VecDeque<Duration>>,
    /// By node: when its newest receipt came, if that has waited in a long queue.
    queued: Vec<Option<Time>>,
    /// The bytes of recent retries that no question has followed, and when the last one left.
    retried: (usize, Time),
    /// When the newest large amount of retries left.
    flooded_at: Option<Time>,
    large_reply_at: Option<Time>,
}

impl Receipts {
    pub fn new(configuration: &Configuration, tuning: &ClientTuning) -> Receipts {
        Receipts {
            retry: tuning.retry,
            patience: tuning.retry_max.saturating_mul(PATIENCE),
            acceptors: configuration.acceptors(),
            f: configuration.f(),
            confirmed: vec![None; configuration.members().len()],
            questions: VecDeque::new(),
            delays: vec![VecDeque::new(); configuration.members().len()],
            queued: vec![None; configuration.members().len()],
            retried: (0, Time(0)),
            flooded_at: None,
            large_reply_at: None,
        }
    }

    /// Those of `nodes` that give receipts.
    pub fn givers(&self, nodes: NodeSet) -> NodeSet {
        nodes.minus(nodes.minus(self.acceptors))
    }

    pub fn gives(&self, node: NodeId) -> bool {
        self.acceptors.contains(node)
    }

    /// Whether this node has answered a question that left after `time`.
    pub fn has_passed(&self, node: NodeId, time: Time) -> bool {
        self.confirmed[usize::from(node.0)] > Some(time)
    }

    /// The time up to which all but f of `nodes` have given receipts. None if they need give none.
    pub fn confirmed_by(&self, nodes: NodeSet) -> Option<Time> {
        let confirmed = |node: NodeId| self.confirmed[usize::from(node.0)];
        let mut times = Vec::from_iter(self.givers(nodes).iter().map(confirmed));
        times.sort_unstable();
        times.get(self.f).map(|time| time.unwrap_or(Time(0)))
    }

    /// The time up to which a retry needs receipts, if any. `sent`: the length of its call and when that
    /// became due, unless it was never sent.
    pub fn needed_for(&self, sent: Option<(usize, Time)>, now: Time) -> Option<Time> {
        let is_recent = |at: &Time| now < *at + self.patience;
        let has_large_replies = self.large_reply_at.as_ref().is_some_and(is_recent);
        let large = sent.filter(|(bytes, _)| *bytes >= LARGE_BYTES || has_large_replies);
        large
            .map(|(_, due)| due)
            .max(self.flooded_at)
            .filter(is_recent)
    }

    /// When to ask for the receipts up to `time`. A question may be lost, so it is repeated.
    pub fn asks_at(&self, time: Time) -> Time {
        match self.questions.back() {
            Some((_, at)) if *at >= time => *at + self.retry,
            Some((_, at)) => *at + self.retry / QUESTIONS_PER_RETRY,
            None => time,
        }
    }

    pub fn on_asked(&mut self, number: u64, now: Time) {
        if self.questions.len() == QUESTIONS_MAX {
            self.questions.pop_front();
        }
        self.questions.push_back((number, now));
    }

    /// If this answer of an acceptor is a new receipt, returns when its question left.
    pub fn on_answer(&mut self, node: NodeId, number: u64) -> Option<Time> {
        let place = self.questions.binary_search_by_key(&number, |it| it.0);
        let asked_at = Some(self.questions[place.ok()?].1);
        let confirmed = &mut self.confirmed[usize::from(node.0)];
        let is_new = *confirmed < asked_at;
        *confirmed = asked_at.max(*confirmed);
        asked_at.filter(|_| is_new)
    }

    /// Takes a new receipt. Returns whether it has waited in a long queue, as have those of f other nodes
    /// just now. Each node is compared with itself, so a silent liar cannot make a distant one look queued.
    pub fn shows_queue(&mut self, node: NodeId, asked_at: Time, now: Time) -> bool {
        let took = now.since(asked_at);
        let delays = &mut self.delays[usize::from(node.0)];
        if delays.len() == DELAYS_MAX {
            delays.pop_front();
        }
        delays.push_back(took);
        let has_waited = delays.iter().any(|delay| took > *delay + self.retry / 4);
        self.queued[usize::from(node.0)] = has_waited.then_some(now);
        // A liar could add a receipt that it has withheld to one that was slow long ago.
        let queued = self.queued.iter().flatten();
        has_waited && queued.filter(|at| now.since(**at) <= self.retry).count() > self.f
    }

    /// Retries of this length have left. Returns whether later ones wait for their receipts.
    pub fn on_retried(&mut self, bytes: usize, now: Time) -> bool {
        let (before, at) = self.retried;
        let total = bytes + before * usize::from(now.since(at) < self.retry);
        let floods = total >= LARGE_BYTES;
        self.retried = (if floods { 0 } else { total }, now);
        if floods {
            self.flooded_at = Some(now);
        }
        floods
    }

    pub fn on_reply(&mut self, bytes: usize, now: Time) {
        if bytes >= LARGE_BYTES {
            self.large_reply_at = Some(now);
        }
    }
}
