//! A node of the baseline: it sends what its model sent, after it received what its model received.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use super::pattern::Pattern;
use super::process::{Links, MESSAGE_BYTES_MIN, Received, Role, run};
use super::trace::{MessageKind, Turn};
use super::{BaselineConfig, COUNTERS, GET_COUNTERS, REPLAYED, Recent};

/// How many operations a replay tracks: late messages of one come while the next runs.
const OPERATIONS_KEPT: usize = 64;

/// Serves as node `me` until the process ends.
pub fn serve(config: &BaselineConfig, me: usize) -> io::Result<()> {
    let mut node = Node {
        me,
        turns: config.trace.of_party(me).cloned().collect(),
        replayed: Recent::new(OPERATIONS_KEPT),
        loaded: LoadedNode::new(config.pattern.clone(), me),
    };
    run(config, me, Duration::ZERO, &mut node)
}

struct Node {
    me: usize,
    /// Its turns in the recorded operation.
    turns: Vec<Turn>,
    replayed: Recent<Progress>,
    loaded: LoadedNode,
}

impl Role for Node {
    fn on_message(&mut self, links: &mut Links<'_>, from: usize, message: Received<'_>) {
        match message.kind {
            GET_COUNTERS => {
                let counters = serde_json::to_vec(&links.counters()).expect("numbers have a form");
                links.send(links.client(), COUNTERS, self.me as u64, &[&counters], 0);
            }
            kind if kind & REPLAYED != 0 => {
                if let Some(progress) = self.replayed.entry(message.number) {
                    progress.count(kind);
                    progress.send_due(links, self.turns.iter(), message.number);
                }
            }
            _ => self.loaded.on_message(links, from, message),
        }
    }

    fn on_turn(&mut self, links: &mut Links<'_>, now: Instant) {
        self.loaded.on_turn(links, now);
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn is_done(&self) -> bool {
        false
    }
}

/// How far one party is in a replayed operation.
#[derive(Clone, Copy, Default)]
pub(super) struct Progress {
    /// Messages received, by kind.
    received: [u32; 6],
    turns_taken: usize,
}

impl Progress {
    pub(super) fn count(&mut self, kind: u8) {
        if let Some(count) = self.received.get_mut(usize::from(kind & !REPLAYED)) {
            *count += 1;
        }
    }

    /// Whether it has received at least as many messages of each kind.
    pub(super) fn has(&self, wanted: &[u32; 6]) -> bool {
        self.received
            .iter()
            .zip(wanted)
            .all(|(have, want)| have >= want)
    }

    /// Sends the messages of the party's next `turns`, in their order, as far as they are due.
    pub(super) fn send_due<'a>(
        &mut self,
        links: &mut Links<'_>,
        turns: impl Iterator<Item = &'a Turn>,
        number: u64,
    ) {
        for turn in turns.skip(self.turns_taken) {
            if !self.has(&turn.after) {
                return;
            }
            self.turns_taken += 1;
            for message in &turn.sends {
                let kind = message.kind as u8 | REPLAYED;
                links.send(message.to, kind, number, &[], message.bytes);
            }
        }
    }
}

/// A node under load: leader, acceptor and learner as the pattern says.
struct LoadedNode {
    pattern: Pattern,
    me: usize,
    accepts: bool,
    /// Its place among the learners.
    learner: Option<usize>,
    /// As leader: the bundles that wait, and how many operations each has.
    waiting: VecDeque<(u32, Vec<u8>)>,
    spare: Vec<Vec<u8>>,
    proposed: u64,
    acked_by: Vec<u64>,
    decrees: Recent<DecreeProgress>,
    learned: u64,
    /// What it has acknowledged to the leader, and to all others, and when.
    acked_to_leader: u64,
    acked_to_others: (u64, Option<Instant>),
}

#[derive(Clone, Copy, Default)]
struct DecreeProgress {
    votes: usize,
    /// How many operations its body has, once that is here.
    operations: Option<u32>,
    learned: bool,
}

impl LoadedNode {
    fn new(pattern: Pattern, me: usize) -> LoadedNode {
        let window = usize::try_from(pattern.window).expect("a window fits into memory");
        LoadedNode {
            me,
            accepts: pattern.acceptors.contains(&me),
            learner: pattern.learners.iter().position(|node| *node == me),
            waiting: VecDeque::new(),
            spare: Vec::new(),
            proposed: 0,
            acked_by: vec![0; pattern.learners.len()],
            decrees: Recent::new(2 * window),
            learned: 0,
            acked_to_leader: 0,
            acked_to_others: (0, None),
            pattern,
        }
    }

    fn on_message(&mut self, links: &mut Links<'_>, from: usize, message: Received<'_>) {
        let number = message.number;
        match MessageKind::ALL.get(usize::from(message.kind)) {
            Some(MessageKind::Submit) => {
                let mut bundle = self.spare.pop().unwrap_or_default();
                bundle.clear();
                bundle.extend_from_slice(message.bytes);
                self.waiting.push_back((message.operations(), bundle));
            }
            Some(MessageKind::Propose) => self.on_propose(links, number, message.operations()),
            Some(MessageKind::Accepted) => {
                self.update(links, number, |decree| decree.votes += 1);
            }
            Some(MessageKind::Ack) => self.on_ack(from, number),
            Some(MessageKind::Replies | MessageKind::Other) | None => {}
        }
    }

    fn on_propose(&mut self, links: &mut Links<'_>, number: u64, operations: u32) {
        let accepts = self.accepts;
        if accepts {
            let (kind, bytes) = (MessageKind::Accepted as u8, self.pattern.accepted);
            for node in self
                .pattern
                .learners
                .iter()
                .filter(|node| **node != self.me)
            {
                links.send(*node, kind, number, &[], bytes);
            }
        }
        self.update(links, number, |decree| {
            decree.operations = Some(operations);
            decree.votes += usize::from(accepts);
        });
    }

    fn on_ack(&mut self, from: usize, learned: u64) {
        if let Some(place) = self.pattern.learners.iter().position(|node| *node == from) {
            self.acked_by[place] = self.acked_by[place].max(learned);
        }
    }

    /// Updates a decree, and answers the client if the learner here has learned it now. Links keep
    /// their order, so decrees are learned in order unless messages were lost.
    fn update(&mut self, links: &mut Links<'_>, number: u64, change: impl Fn(&mut DecreeProgress)) {
        let Some(place) = self.learner else { return };
        let Some(decree) = self.decrees.entry(number) else {
            return;
        };
        change(decree);
        let Some(operations) = decree.operations else {
            return;
        };
        if decree.learned || decree.votes < self.pattern.learn {
            return;
        }
        decree.learned = true;
        self.learned = self.learned.max(number);
        self.on_ack(self.me, number);
        let (client, kind) = (links.client(), MessageKind::Replies as u8);
        let bytes = self.pattern.replies[place].of(operations);
        links.send(client, kind, number, &[&operations.to_le_bytes()], bytes);
    }

    fn on_turn(&mut self, links: &mut Links<'_>, now: Instant) {
        if self.me == self.pattern.leader {
            self.propose(links);
        }
        self.ack_to_leader(links);
        // One acknowledgement to the others stands for all decrees of some time.
        let (acked, at) = self.acked_to_others;
        if self.learned > acked && at.is_none_or(|at| now - at >= self.pattern.ack_delay) {
            self.acked_to_others = (self.learned, Some(now));
            let Pattern { leader, ack, .. } = self.pattern;
            for node in (0..links.client()).filter(|node| *node != self.me && *node != leader) {
                if self.pattern.acceptors.contains(&node) || self.pattern.proposers.contains(&node)
                {
                    links.send(node, MessageKind::Ack as u8, self.learned, &[], ack);
                }
            }
        }
    }

    fn ack_to_leader(&mut self, links: &mut Links<'_>) {
        let Pattern { leader, ack, .. } = self.pattern;
        if self.learned > self.acked_to_leader && self.me != leader {
            self.acked_to_leader = self.learned;
            links.send(leader, MessageKind::Ack as u8, self.learned, &[], ack);
        }
    }

    /// Proposes a batch for each free slot.
    fn propose(&mut self, links: &mut Links<'_>) {
        // What a proposal has beside its bundles stands in front of them.
        let padding = vec![
            0;
            self.pattern
                .propose_more
                .saturating_sub(MESSAGE_BYTES_MIN + 4)
        ];
        while !self.waiting.is_empty() && self.proposed - self.progress() < self.pattern.in_flight {
            let (mut operations, mut count, mut bytes) = (0_u32, 0, 0);
            for (more, bundle) in &self.waiting {
                if count > 0 && bytes + bundle.len() > self.pattern.body_bytes_max {
                    break;
                }
                operations += more;
                count += 1;
                bytes += bundle.len();
            }
            self.proposed += 1;
            let head = operations.to_le_bytes();
            let mut parts = vec![&head[..], &padding];
            let bundles = self.waiting.iter().take(count);
            parts.extend(bundles.map(|(_, bundle)| bundle.as_slice()));
            for node in (0..links.client()).filter(|node| *node != self.me) {
                if self.pattern.acceptors.contains(&node) || self.pattern.learners.contains(&node) {
                    links.send(node, MessageKind::Propose as u8, self.proposed, &parts, 0);
                }
            }
            let sent = self.waiting.drain(..count);
            self.spare.extend(sent.map(|(_, bundle)| bundle));
            self.on_propose(links, self.proposed, operations);
        }
    }

    /// The decree up to which enough learners have acknowledged.
    fn progress(&self) -> u64 {
        let mut acked = self.acked_by.clone();
        acked.sort_unstable_by(|a, b| b.cmp(a));
        acked.get(self.pattern.progress - 1).copied().unwrap_or(0)
    }
}
