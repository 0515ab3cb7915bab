//! Spreads requests for numbered pieces, bodies or chunks, over the nodes that may have them.
//!
//! | event | rule (protocol.md section 5.4, "Sources") |
//! |---|---|
//! | holders have room in their windows | they get the lowest missing pieces in turn |
//! | all holders of a piece are silent | the other nodes are asked for it, too |
//! | another source has answered all requests as old, and needs only 2/3 of the time for as many bytes | the other one is asked for one piece, too. After its answer, this holds for all pieces |
//! | it usually needs that long, or is silent | it gets one request at a time, with pauses |
//! | an answer comes | the window grows, or shrinks if the answer has waited in a queue |
//! | a request is overdue | its source is *silent* until it answers again, and gets a ping. The request keeps its place in the window |
//! | the pong comes without the piece | the request is lost, and leaves the window |
//! | a source is asked again for a piece that it has lost | the others that were asked before it, or never, do not wait for it |
//! | a piece is wrong | its source is silent, and gets no request for one time-out |
//!
//! The window and the patience of a source follow only from its own answers. So a liar takes requests
//! away from a correct source only while it answers faster.
//!
//! *Bounds.* For each source, one window of open requests and one of lost ones.

mod source;

use std::collections::BTreeMap;
use std::time::Duration;

pub(super) use self::source::Allowance;
use self::source::Source;
use crate::types::{NodeId, NodeSet, Time, earlier};

#[derive(Debug, Default)]
pub(super) struct Sources {
    sources: BTreeMap<NodeId, Source>,
    turn: usize,
    /// That of the newest allowance.
    timeout: Duration,
    due_at: Option<Time>,
    pings: NodeSet,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub node: NodeId,
    pub piece: u64,
    /// Whether some source was asked for the piece before.
    pub is_repeat: bool,
}

impl Sources {
    /// Chooses the requests to send to `nodes` now. `missing` begins with the most urgent piece, and
    /// names the probable holders of each.
    pub fn assign(
        &mut self,
        mut missing: impl Iterator<Item = (u64, NodeSet)>,
        nodes: NodeSet,
        allowance: &Allowance,
        now: Time,
    ) -> Vec<Request> {
        self.timeout = allowance.timeout;
        self.due_at = None;
        for node in nodes.iter() {
            self.sources.entry(node).or_default();
        }
        for (node, source) in &mut self.sources {
            source.expire(allowance, now);
            if source.pings(self.timeout, now) {
                self.pings.insert(*node);
            }
        }
        let has_room = |node: &NodeId| self.sources[node].has_room(allowance, now);
        let mut free: NodeSet = nodes.iter().filter(has_room).collect();
        let answering: NodeSet = nodes.iter().filter(|node| !self.is_silent(*node)).collect();
        let prompt = self.prompt(nodes, now);
        let mut requests = Vec::new();
        while !free.is_empty()
            && let Some((piece, holders)) = missing.next()
        {
            let have_failed = holders.minus(answering) == holders;
            let holders = if have_failed { nodes } else { holders };
            let fastest = prompt.iter().find(|(_, node)| holders.contains(*node));
            let fastest = fastest.map(|(patience, _)| *patience);
            let candidates = holders.minus(holders.minus(free));
            let Some(node) = self.choose(piece, nodes, candidates, fastest, allowance, now) else {
                continue;
            };
            requests.push(Request {
                node,
                piece,
                is_repeat: self.sources.values().any(|source| source.was_asked(piece)),
            });
            let is_double = self.sources.values().any(|source| source.owes(piece));
            let source = self.sources.entry(node).or_default();
            source.ask(piece, is_double, allowance, now);
            if !source.has_room(allowance, now) {
                free.remove(node);
            }
        }
        let sources = self.sources.values();
        let times = sources.flat_map(|source| source.timers(allowance, !requests.is_empty(), now));
        self.due_at = earlier(self.due_at, times.filter(|at| *at > now).min());
        requests
    }

    /// The sources that [`Sources::assign`] wants pinged.
    pub fn take_pings(&mut self) -> NodeSet {
        std::mem::take(&mut self.pings)
    }

    /// No piece is missing, so it waits for no timer.
    pub fn rest(&mut self) {
        self.due_at = None;
    }

    /// When to call [`Sources::assign`] again, unless an answer comes first.
    pub fn deadline(&self) -> Option<Time> {
        self.due_at
    }

    /// A piece came, which is not checked yet. Returns whether this node was asked for it.
    pub fn on_answer(&mut self, from: NodeId, piece: u64, length: u64, now: Time) -> bool {
        let source = self.sources.get_mut(&from);
        source.is_some_and(|source| source.on_answer(piece, Some(length), self.timeout, now))
    }

    /// The same for a piece that may be much shorter than the others. It does not measure its source.
    pub fn on_short_answer(&mut self, from: NodeId, piece: u64, now: Time) -> bool {
        let source = self.sources.get_mut(&from);
        source.is_some_and(|source| source.on_answer(piece, None, self.timeout, now))
    }

    pub fn on_wrong(&mut self, from: NodeId, now: Time) {
        if let Some(source) = self.sources.get_mut(&from) {
            source.bar(now + self.timeout);
        }
    }

    /// A node answers a ping that left at `pinged_at`.
    pub fn on_pong(&mut self, from: NodeId, pinged_at: Time) {
        if let Some(source) = self.sources.get_mut(&from) {
            source.on_pong(pinged_at, self.timeout);
        }
    }

    pub fn is_silent(&self, node: NodeId) -> bool {
        self.sources.get(&node).is_some_and(Source::is_silent)
    }

    /// Those of `nodes` that answer as fast as usual, with their patience. The fastest is first.
    fn prompt(&self, nodes: NodeSet, now: Time) -> Vec<(Duration, NodeId)> {
        let patience = |node| Some((self.sources[&node].patience_if_prompt(now)?, node));
        let mut prompt: Vec<_> = nodes.iter().filter_map(patience).collect();
        prompt.sort_unstable();
        prompt
    }

    /// The next candidate in turn that need not wait for another source to bring this piece.
    /// `fastest`: the least patience of its prompt holders.
    fn choose(
        &mut self,
        piece: u64,
        nodes: NodeSet,
        candidates: NodeSet,
        fastest: Option<Duration>,
        allowance: &Allowance,
        now: Time,
    ) -> Option<NodeId> {
        let in_turn = |(place, _): &(usize, NodeId)| *place >= self.turn;
        let all = || nodes.iter().enumerate();
        let circle = all().filter(in_turn).chain(all().filter(|it| !in_turn(it)));
        let mut chosen = None;
        for (place, node) in circle.filter(|(_, node)| candidates.contains(*node)) {
            let source = &self.sources[&node];
            // A faster source would be asked for most of its pieces, too.
            let is_slow = fastest.is_some_and(|patience| source.is_slower_than(patience));
            if source.owes(piece) || is_slow && !source.is_idle() {
                continue;
            }
            // Otherwise nodes that lack the piece, and are asked again and again, would hold up its holder.
            let others = self.sources.values();
            let others = others.filter(|it| it.owes(piece) && !it.has_lost_since(source, piece));
            let patience = source.patience(allowance, others.clone().count());
            let mut awaited =
                others.map(|it| source.awaits(it, piece, patience, allowance.longest));
            let rests_until = if is_slow { source.rests_until() } else { now };
            let Some(until) = awaited.try_fold(rests_until, |until, it| Some(until.max(it?)))
            else {
                continue;
            };
            if until <= now {
                chosen = Some((place, node));
                break;
            }
            self.due_at = earlier(self.due_at, Some(until));
        }
        let (place, node) = chosen?;
        self.turn = place + 1;
        Some(node)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Nodes 0 and 1 have answered fast, lack the piece, and answer pings. Node 2 has it, and was slow.
    #[test]
    fn fast_sources_without_a_piece_do_not_keep_its_holder_from_being_asked() {
        let allowance = Allowance {
            window: 1..=4,
            rate: None,
            timeout: MS * 10,
            first_patience: Duration::ZERO,
            longest: 1,
        };
        let mut sources = Sources::default();
        let mut now = Time(1);
        let nodes: NodeSet = (0..3).map(NodeId).collect();
        for (node, took) in nodes.iter().zip([MS, MS, MS * 100]) {
            let piece = u64::from(node.0);
            let missing = [(piece, NodeSet::one(node))].into_iter();
            assert_eq!(sources.assign(missing, nodes, &allowance, now).len(), 1);
            now = now + took;
            assert!(sources.on_answer(node, piece, 1, now));
        }
        let asks_holder = |_: &u32| {
            now = now + MS;
            let requests = sources.assign([(9, nodes)].into_iter(), nodes, &allowance, now);
            for node in sources.take_pings().iter() {
                sources.on_pong(node, now);
            }
            requests.iter().any(|request| request.node == NodeId(2))
        };
        assert!((0..1000).find(asks_holder).is_some());
    }

    fn allowing(least: usize) -> Allowance {
        Allowance {
            window: least..=64,
            rate: None,
            timeout: MS * 1000,
            first_patience: Duration::ZERO,
            longest: 1,
        }
    }

    fn ask(sources: &mut Sources, pieces: Range<u64>, least: usize, now: Time) -> Vec<Request> {
        let nodes: NodeSet = (0..2).map(NodeId).collect();
        let missing = pieces.map(|piece| (piece, nodes));
        sources.assign(missing, nodes, &allowing(least), now)
    }

    #[test]
    fn an_unused_window_shrinks_when_the_pieces_turn_out_longer() {
        let mut sources = Sources::default();
        assert!(ask(&mut sources, 0..0, 32, Time(1)).is_empty());
        assert_eq!(ask(&mut sources, 0..64, 2, Time(2)).len(), 4);
    }
}
