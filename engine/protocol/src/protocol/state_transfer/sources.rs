//! Spreads requests for numbered pieces, bodies or chunks, over the nodes that may have them.
//!
//! | event | rule (protocol.md section 5.4, "Sources") |
//! |---|---|
//! | sources have room in their windows | they get the lowest missing pieces in turn |
//! | a source has needed, or usually needs, 1.5 times as long as another | the other one is asked for its pieces, too |
//! | an answer comes | the window grows, or shrinks if the answer has waited in a queue |
//! | a request expires | nobody waits for that source until it answers again |
//! | a piece is wrong | the same, and the source gets no request for one time-out |
//!
//! The window and the patience of a source follow only from its own answers. So a liar cannot take
//! requests away from a correct source.
//!
//! *Bounds.* For each source, one window of open requests and one of expired ones.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::types::{NodeId, NodeSet, Time, earlier};

/// Slow answers stretch the time-out of their source by this factor at most.
const STRETCH_MAX: u32 = 16;

/// What one source may be asked.
#[derive(Clone, Debug)]
pub(super) struct Allowance {
    /// How many requests may be open.
    pub window: RangeInclusive<usize>,
    /// At most this many requests in any period of this length. Servers drop further ones.
    pub rate: Option<(usize, Duration)>,
    /// The shortest time after which a request expires.
    pub timeout: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Sources {
    sources: BTreeMap<NodeId, Source>,
    turn: usize,
    /// That of the newest allowance.
    timeout: Duration,
    due_at: Option<Time>,
}

#[derive(Debug, Default)]
struct Source {
    /// By piece: when it was asked for. A request stays open if another source brings the piece.
    open: BTreeMap<u64, Time>,
    /// On a narrow link their answers still come.
    expired: BTreeMap<u64, Time>,
    window: usize,
    /// When each recent request stops counting for the rate.
    recent: VecDeque<Time>,
    /// How long its answers take. It rises at once, and falls gradually.
    delay: Option<Duration>,
    delay_min: Option<Duration>,
    is_silent: bool,
    barred_until: Time,
}

impl Sources {
    /// Chooses the requests to send now. `missing` begins with the most urgent piece.
    pub fn assign(
        &mut self,
        missing: impl Iterator<Item = u64>,
        nodes: NodeSet,
        allowance: &Allowance,
        now: Time,
    ) -> Vec<(NodeId, u64)> {
        let nodes: Vec<NodeId> = nodes.iter().collect();
        for node in &nodes {
            self.sources.entry(*node).or_default();
        }
        self.expire(allowance, now);
        (self.timeout, self.due_at) = (allowance.timeout, None);
        let has_room = |node: &NodeId| self.sources[node].has_room(allowance, now);
        let mut free: NodeSet = nodes.iter().copied().filter(has_room).collect();
        let (mut missing, mut requests) = (missing.peekable(), Vec::new());
        if missing.peek().is_none() {
            return requests;
        }
        while !free.is_empty()
            && let Some(piece) = missing.next()
        {
            let Some(node) = self.choose(piece, &nodes, free, now) else {
                continue;
            };
            let source = self.sources.entry(node).or_default();
            source.open.insert(piece, now);
            source
                .recent
                .extend(allowance.rate.map(|(_, period)| now + period));
            if !source.has_room(allowance, now) {
                free.remove(node);
            }
            requests.push((node, piece));
        }
        let sources = self.sources.values();
        let times =
            sources.flat_map(|source| source.timers(self.timeout, !requests.is_empty(), now));
        self.due_at = earlier(self.due_at, times.filter(|at| *at > now).min());
        requests
    }

    /// Gives up the requests that are overdue.
    pub fn expire(&mut self, allowance: &Allowance, now: Time) {
        for source in self.sources.values_mut() {
            source.expire(allowance, now);
        }
    }

    /// When to call [`Sources::assign`] again, unless an answer comes first.
    pub fn deadline(&self) -> Option<Time> {
        self.due_at
    }

    /// A piece came, which is not checked yet. Returns whether this node was asked for it.
    pub fn on_answer(&mut self, from: NodeId, piece: u64, now: Time) -> bool {
        let Some(source) = self.sources.get_mut(&from) else {
            return false;
        };
        match (source.expired.remove(&piece), source.open.remove(&piece)) {
            (None, None) => return false,
            (Some(at), None) | (None, Some(at)) => source.measure(now.since(at), self.timeout),
            // It may answer either request (Karn's rule). A second copy would answer the later one.
            (Some(_), Some(at)) => {
                source.expired.insert(piece, at);
            }
        }
        source.is_silent = false;
        true
    }

    pub fn on_wrong(&mut self, from: NodeId, now: Time) {
        if let Some(source) = self.sources.get_mut(&from) {
            (source.is_silent, source.barred_until) = (true, now + self.timeout);
        }
    }

    pub fn is_silent(&self, node: NodeId) -> bool {
        self.sources
            .get(&node)
            .is_some_and(|source| source.is_silent)
    }

    /// The next free node in turn that need not wait for another one to bring this piece.
    fn choose(&mut self, piece: u64, nodes: &[NodeId], free: NodeSet, now: Time) -> Option<NodeId> {
        for turn in (1..=nodes.len()).map(|step| self.turn.wrapping_add(step)) {
            let node = nodes[turn % nodes.len()];
            if !free.contains(node) || self.sources[&node].open.contains_key(&piece) {
                continue;
            }
            let patience = self.sources[&node].patience(self.timeout);
            let others = self.sources.values();
            let until = others
                .filter_map(|other| other.awaited_until(piece, patience))
                .max();
            if until.is_none_or(|until| until <= now) {
                self.turn = turn;
                return Some(node);
            }
            self.due_at = earlier(self.due_at, until);
        }
        None
    }
}

impl Source {
    fn has_room(&self, allowance: &Allowance, now: Time) -> bool {
        self.open.len() < self.window
            && self.barred_until <= now
            && allowance
                .rate
                .is_none_or(|(most, _)| self.recent.len() < most)
    }

    /// How long it leaves a piece to another source.
    fn patience(&self, timeout: Duration) -> Duration {
        self.delay.map_or(timeout / 2, |delay| delay * 3 / 2)
    }

    fn timeout(&self, least: Duration) -> Duration {
        (self.delay.unwrap_or_default() * 2).clamp(least, least * STRETCH_MAX)
    }

    /// Until when a source with this patience leaves the piece to this one.
    fn awaited_until(&self, piece: u64, patience: Duration) -> Option<Time> {
        let is_prompt = !self.is_silent && self.delay.is_none_or(|delay| delay < patience);
        let asked_at = *self.open.get(&piece).filter(|_| is_prompt)?;
        // A withheld answer is not measured yet, and could hold up each further window until it expires.
        let (_, &lowest_asked_at) = self.open.first_key_value()?;
        Some(asked_at.min(lowest_asked_at) + patience)
    }

    /// When it may get room, or take over one of the requests that were just made.
    fn timers(&self, timeout: Duration, has_asked: bool, now: Time) -> impl Iterator<Item = Time> {
        let expiry = self
            .open
            .values()
            .min()
            .map(|at| *at + self.timeout(timeout));
        let take_over = has_asked.then(|| now + self.patience(timeout));
        [
            expiry,
            take_over,
            self.recent.front().copied(),
            Some(self.barred_until),
        ]
        .into_iter()
        .flatten()
    }

    fn expire(&mut self, allowance: &Allowance, now: Time) {
        let (timeout, open) = (self.timeout(allowance.timeout), self.open.len());
        self.expired
            .extend(self.open.extract_if(.., |_, at| now.since(*at) >= timeout));
        let (lost, (least, most)) = (
            open - self.open.len(),
            allowance.window.clone().into_inner(),
        );
        self.is_silent |= lost > 0;
        self.window = self.window.saturating_sub(lost).clamp(least, most);
        while self.expired.len() > most {
            self.expired.pop_first();
        }
        self.recent.retain(|until| *until > now);
    }

    fn measure(&mut self, took: Duration, timeout: Duration) {
        let least = self.delay_min.map_or(took, |least| least.min(took));
        self.delay_min = Some(least);
        self.delay = Some(
            self.delay
                .map_or(took, |delay| took.max((delay * 3 + took) / 4)),
        );
        // Votes and proposals wait in the same queues, so these must stay short.
        if took <= least + timeout / 4 {
            self.window += 1;
        } else {
            self.window = self.window.saturating_sub(1);
        }
    }
}
