//! Reads without an order (protocol.md section 12). [`crate::client::reads`] says which answers count.
//!
//! | event | the client |
//! |---|---|
//! | flush | sends a new question to all learners, or to one if a single answer is enough. For the newest state, it also asks the acceptors for their frontiers |
//! | a link comes up | asks that node, too |
//! | an answer from a state that turns out too old | asks that learner again, and names the decree. The read gets one more round trip |
//! | enough equal answers | ends the read |
//! | the time-out of a persistent read | asks again under the same number, [`REPEATS_MAX`] times at most |
//! | all learners have answered, and too few equally; or its time-out has passed | ends it as unanswered. The host lets the cluster order the question |
//!
//! A node of release 0.1 answers on all links of an identity. So each run of a client has its own
//! range of numbers for its reads, and ignores the answers to other processes.
//!
//! Reads have their own [`RetryTime`], because a follower makes no call that could measure the round
//! trip. A read waits at least as long as a call, because a busy learner delays both.

use std::collections::BTreeMap;

use twostep_protocol::__private::mark_if;

use super::ClientCore;
use crate::client::reads::{Freshness, Read, ReadOutcome};
use crate::client::{CallRefused, ClientEffects, ClientTuning};
use crate::configuration::Configuration;
use crate::message::Message;
use crate::protocol::reads::QUERIES_MAX;
use crate::timing::round_trip::RetryTime;
use crate::types::{Decree, NodeId, NodeSet, Time};

/// Before the first answer, a read waits this many times `retry`. The default then covers any two
/// places on earth, also for a program that reads only once.
const FIRST_WAIT_RETRIES: u32 = 4;
/// A persistent read ends, too, because its caller may have gone.
const REPEATS_MAX: u8 = 8;
/// Beyond this many persistent reads, a new one is ordinary. So ordinary reads keep most places.
const PERSISTENT_MAX: usize = QUERIES_MAX / 4;

#[derive(Debug)]
pub(super) struct Reads {
    /// By their numbers.
    under_way: BTreeMap<u64, Read>,
    last: u64,
    /// The client has seen this decree.
    floor: Decree,
    /// Which learner to ask if one is enough.
    preferred: usize,
    timeout: RetryTime,
}

impl Reads {
    /// The numbers begin at one of 2^62 places, which `random` chooses. All are above those of
    /// release 0.1, whose clients count from 1, and 2^62 reads fit above each.
    pub(super) fn new(random: u64, tuning: &ClientTuning) -> Reads {
        let first = tuning.retry.saturating_mul(FIRST_WAIT_RETRIES);
        Reads {
            under_way: BTreeMap::new(),
            last: 1 << 63 | random >> 2,
            floor: Decree::NONE,
            preferred: 0,
            timeout: RetryTime::new(first, tuning.retry, tuning.retry_max),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.under_way.len()
    }

    /// A number that no other question has.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Later reads are answered from states with this decree.
    pub(super) fn saw(&mut self, decree: Decree) {
        self.floor = self.floor.max(decree);
    }

    /// The next time at which a read needs a flush. `linked`: whether some learner can be asked.
    pub(super) fn deadline(&self, linked: bool) -> Option<Time> {
        let reads = self.under_way.values();
        let at = |read: &Read| {
            if linked && read.asked.is_empty() {
                Time(0)
            } else {
                read.due
            }
        };
        reads.map(at).min()
    }

    /// Other nodes answer from now on. Asks them what has no answer.
    pub(super) fn begin_again(&mut self) {
        for read in self.under_way.values_mut() {
            let Read {
                token,
                question,
                fresh,
                floor,
                begun,
                due,
                repeats_left,
                ..
            } = read;
            let repeats_left = *repeats_left;
            *read = Read::new(*token, question, *fresh, *floor, *begun..*due);
            read.repeats_left = repeats_left;
        }
    }

    /// Asks another learner what only this one was asked.
    pub(super) fn on_link_down(&mut self, node: NodeId) {
        for read in self.under_way.values_mut() {
            if read.asked == NodeSet::one(node) {
                read.asked = NodeSet::EMPTY;
            }
        }
    }
}

impl ClientCore {
    /// Reads without an order. The next [`flush`](Self::flush) sends the question, and
    /// [`ClientEffects::answered`] reports the outcome.
    pub fn read(
        &mut self,
        question: &[u8],
        freshness: Freshness,
        token: u64,
        now: Time,
    ) -> Result<(), CallRefused> {
        let (found, limit) = (question.len(), self.request_bytes_max);
        if found > limit {
            return Err(CallRefused::TooLarge { found, limit });
        }
        if self.reads.len() == QUERIES_MAX {
            return Err(CallRefused::WouldBlock);
        }
        let floor = self.reads.floor;
        let wait = self.retry_time.wait().max(self.reads.timeout.wait());
        let (fresh, floor) = match freshness {
            Freshness::Stale => (false, floor),
            Freshness::After(decree) => (false, floor.max(decree)),
            Freshness::Fresh => (true, floor),
        };
        let number = self.reads.next_number();
        let read = Read::new(token, question, fresh, floor, now..now + wait);
        self.reads.under_way.insert(number, read);
        Ok(())
    }

    /// A [`read`](Self::read) that outlasts time-outs, for a caller that cannot have its question
    /// ordered.
    pub(crate) fn read_persistently(
        &mut self,
        question: &[u8],
        freshness: Freshness,
        token: u64,
        now: Time,
    ) -> Result<(), CallRefused> {
        self.read(question, freshness, token, now)?;
        let reads = self.reads.under_way.values();
        if reads.filter(|read| read.is_persistent()).count() < PERSISTENT_MAX {
            let read = self.reads.under_way.get_mut(&self.reads.last);
            read.expect("it has just begun").repeats_left = REPEATS_MAX;
        }
        Ok(())
    }

    /// Those of `nodes` that have a link.
    pub(super) fn linked(&self, nodes: NodeSet) -> NodeSet {
        nodes.minus(nodes.minus(self.links))
    }

    /// Ends or repeats the reads that are due, and sends the new ones.
    pub(super) fn flush_reads(&mut self, now: Time, fx: &mut dyn ClientEffects) {
        let linked = self.linked(self.learners);
        let mut learners = linked;
        let acceptors = self.linked(self.sender.configuration.acceptors());
        let call_wait = self.retry_time.wait();
        let Reads {
            under_way,
            preferred,
            timeout,
            ..
        } = &mut self.reads;
        under_way.retain(|_, read| {
            if read.due > now {
                return true;
            }
            // The learner may hang.
            *preferred += 1;
            timeout.timed_out(read.begun, now);
            if read.repeats_left == 0 {
                fx.answered(read.token, ReadOutcome::Unanswered);
                return false;
            }
            read.repeat(now..now + call_wait.max(timeout.wait()));
            true
        });
        if self.reply_quorum == 1 && !learners.is_empty() {
            let place = *preferred % learners.len();
            learners = learners.iter().skip(place).take(1).collect();
        }
        let leader = NodeSet::one(self.sender.configuration.leader(self.belief.get()));
        // A leader that does not learn has no state, whatever lease it holds.
        let answers = |leader: &NodeSet| leader.minus(linked).is_empty();
        if self.tuning.read_lease && !answers(&leader) {
            mark_if("fresh read avoids a leader that does not learn", || {
                let mut unsent = under_way.values().filter(|read| read.asked.is_empty());
                let is_linked = leader.minus(self.links).is_empty();
                is_linked && !learners.is_empty() && unsent.any(|read| read.fresh)
            });
        }
        let leader = Some(leader).filter(|leader| self.tuning.read_lease && answers(leader));
        for (number, read) in under_way.iter_mut().filter(|_| !learners.is_empty()) {
            let wanted = leader.filter(|_| read.fresh).unwrap_or(learners);
            let new = wanted.minus(read.asked);
            if !new.is_empty() && (read.asked.is_empty() || self.reply_quorum > 1) {
                read.asked = read.asked.union(new);
                fx.send(new, &query(*number, read, read.floor, read.fresh));
            }
            let others = acceptors.minus(read.asked).minus(read.asked_for_frontier);
            if read.fresh && !others.is_empty() {
                read.asked_for_frontier = read.asked_for_frontier.union(others);
                fx.send(others, &Message::AskFrontier { number: *number });
            }
        }
    }

    pub(super) fn on_answer(
        &mut self,
        now: Time,
        from: NodeId,
        (number, decree): (u64, Decree),
        newest: bool,
        reply: Option<&[u8]>,
        fx: &mut dyn ClientEffects,
    ) {
        if !self.learners.contains(from) {
            self.counters.refused += 1;
            return;
        }
        self.newest.update(from, decree);
        match self.reads.under_way.get_mut(&number) {
            Some(read) if read.has_asked(from) => {
                // The leader holds its lease, and it does not lie.
                if newest && self.reply_quorum == 1 {
                    read.on_newest(decree);
                }
                read.on_answer(from, decree, reply);
                self.end_if_agreed(now, number, fx);
            }
            _ => self.counters.late += 1,
        }
    }

    pub(super) fn on_frontier(
        &mut self,
        now: Time,
        from: NodeId,
        number: u64,
        decree: Decree,
        fx: &mut dyn ClientEffects,
    ) {
        if !self.sender.configuration.acceptors().contains(from) {
            self.counters.refused += 1;
        } else if let Some(read) = self.reads.under_way.get_mut(&number) {
            read.on_frontier(from, decree);
            self.end_if_agreed(now, number, fx);
        } else {
            self.on_receipt(from, number, now);
        }
    }

    fn end_if_agreed(&mut self, now: Time, number: u64, fx: &mut dyn ClientEffects) {
        let read = self.reads.under_way.get_mut(&number);
        let read = read.expect("the caller found it");
        let frontier = self.sender.configuration.quorums().frontier;
        let Some(needed) = read.needed(frontier) else {
            return;
        };
        let newest = self.newest.get();
        if let Some((decree, reply)) = read.agreed(needed, newest, self.reply_quorum) {
            fx.answered(read.token, ReadOutcome::Answered { decree, reply });
            // After a repeat, nobody knows which copy was answered.
            if !read.is_repeated() {
                self.reads.timeout.answered(now.since(read.begun));
            }
            self.reads.under_way.remove(&number);
            self.reads.saw(decree);
            return;
        }
        let is_first_round = read.asked_again.is_empty();
        let outdated = read.take_outdated(needed);
        if !outdated.is_empty() {
            if is_first_round {
                // Most reads take one round trip, and the time-out follows those.
                read.due = read.due + self.reads.timeout.usual();
            }
            fx.send(outdated, &query(number, read, needed, false));
        } else if read.is_complete() {
            fx.answered(read.token, ReadOutcome::Unanswered);
            self.reads.under_way.remove(&number);
        }
    }
}

/// Adds acceptors to `nodes` until a fresh read gets its frontiers even while f of them are silent.
/// Only a cluster whose learners do not vote needs any.
pub(super) fn with_frontier_sources(nodes: NodeSet, configuration: &Configuration) -> NodeSet {
    let acceptors = configuration.acceptors();
    let others = acceptors.minus(nodes);
    let needed = configuration.quorums().frontier + configuration.f();
    let lacking = needed.saturating_sub(acceptors.len() - others.len());
    nodes.union(others.iter().take(lacking).collect())
}

fn query(number: u64, read: &Read, floor: Decree, fresh: bool) -> Message<'_> {
    Message::Query {
        number,
        floor,
        fresh,
        question: &read.question,
    }
}
