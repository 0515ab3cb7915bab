//! How long this node would need to send a body to all others (protocol.md section 4, "Probes").
//!
//! The links of a node that does not lead are almost idle, so only a probe shows what they carry. Its time
//! includes a round trip and all queues. So it can only be too long, and deposes nobody by chance.

use std::time::Duration;

use crate::message::Message;
use crate::protocol::member::Member;
use crate::protocol::turn::Turn;
use crate::types::{Decree, Digest, NodeId, NodeSet, Time, Value};

/// All copies of a probe together. Bytes.
const COPIES_MIN: usize = 16 << 10;
const COPIES_MAX: usize = 1 << 20;
/// Probes take about one part in this many of the time of the links.
const PAUSE_FACTOR: u32 = 32;
/// In intervals: how long a probe may stay without answers, how long probes outlast their cause, and how
/// long a result counts.
const LOST_AFTER: u32 = 4;
const GO_ON_FOR: u32 = 16;
const COUNTS_FOR: u32 = 64;
/// Sets the number of its ping apart from those that measure round trips.
const MARK: u64 = 1 << 63;

#[derive(Debug, Default)]
pub(super) struct LinkProbe {
    open: Option<Probe>,
    /// The newest first, each with its time.
    answered: [Option<(Probe, Duration)>; 8],
    next_bytes: usize,
    next_at: Time,
    until: Option<Time>,
    /// The earliest time for another probe out of turn.
    verifies_from: Time,
}

#[derive(Clone, Copy, Debug)]
struct Probe {
    bytes: usize,
    sent_at: Time,
    /// If it takes less, the round trip hides the rate.
    telling: Duration,
    answered_by: NodeSet,
}

impl LinkProbe {
    /// Probes go on for a while, so that the leader cannot choose their times.
    pub fn want(&mut self, turn: &Turn<'_>) {
        self.until = Some(turn.now + turn.member.interval() * GO_ON_FOR);
    }

    /// Probes at once, because the results excuse a leader that may be dead, and the links may be idle by now.
    /// The leader can choose this time, so ordinary probes must come in between.
    pub fn verify(&mut self, turn: &Turn<'_>) {
        let (now, member) = (turn.now, turn.member);
        if self.verifies_from <= now && self.time_for(0, now, member).is_some() {
            self.want(turn);
            self.verifies_from = now + member.interval() * GO_ON_FOR;
            if self.open.is_none() {
                self.next_at = now;
            }
        }
    }

    /// Sends no probe until one is wanted, and then at once.
    pub fn stop(&mut self) {
        (self.until, self.next_at, self.verifies_from) = (None, Time(0), Time(0));
    }

    /// None unless it probes at present.
    pub fn deadline(&self) -> Option<Time> {
        self.until.map(|_| self.next_at)
    }

    /// How long the newest probe took.
    pub fn newest(&self) -> Option<Duration> {
        self.answered[0].map(|(_, took)| took)
    }

    /// Sends a probe, if one is due. `round_trip`: the newest one to a quorum.
    pub fn measure(&mut self, round_trip: Duration, turn: &mut Turn<'_>) {
        let (now, member) = (turn.now, turn.member);
        self.until.take_if(|until| *until <= now);
        if self.until.is_none() || now < self.next_at {
            return;
        }
        let bytes = if self.open.is_none() && self.time_for(0, now, member).is_some() {
            self.next_bytes
        } else {
            body_bytes(COPIES_MIN, member)
        };
        let padding = Message::Fetched {
            decree: Decree::NONE,
            value: Value(Digest([0; 32])),
            body: member.pool.copy(&vec![0; bytes]),
        };
        let number = now.0 | MARK;
        turn.send(member.others(), &padding);
        turn.send(member.acceptors(), &Message::Ping { number });
        self.next_at = now + member.interval() * LOST_AFTER;
        self.open = Some(Probe {
            bytes,
            sent_at: now,
            // Probes lengthen the round trips of busy nodes, so those must not let them grow further.
            telling: round_trip.min(member.t0() / 10) * 2 + member.t0() / 16,
            answered_by: NodeSet::one(member.me),
        });
    }

    pub fn on_pong(&mut self, from: NodeId, number: u64, now: Time, member: &Member) {
        let is_complete = |probe: &mut Probe| {
            if probe.sent_at.0 | MARK == number {
                probe.answered_by.insert(from);
            }
            member.acceptors().minus(probe.answered_by).len() <= member.quorums().f
        };
        let Some(probe) = self.open.take_if(is_complete) else {
            return;
        };
        let took = now.since(probe.sent_at);
        self.answered.rotate_right(1);
        self.answered[0] = Some((probe, took));
        let bytes = if took < probe.telling {
            probe.bytes * 2
        } else if took < probe.telling * 2 {
            probe.bytes
        } else {
            probe.bytes / 2
        };
        let [least, most] = [COPIES_MIN, COPIES_MAX].map(|copies| body_bytes(copies, member));
        self.next_bytes = bytes.clamp(least, most);
        let interval = member.interval();
        self.next_at = if self.next_bytes > probe.bytes {
            now
        } else {
            // No other node knows to the nanosecond when the answer came.
            let per_cent = 50 + took.subsec_nanos() % 101;
            now + (took * PAUSE_FACTOR).clamp(interval, interval * GO_ON_FOR / 2) * per_cent / 100
        };
    }

    /// The time for this many bytes to each node. None without a recent probe.
    pub fn time_for(&self, bytes: usize, now: Time, member: &Member) -> Option<Duration> {
        let answered = self.answered.iter().flatten();
        answered
            .filter(|(probe, _)| now.since(probe.sent_at) < member.interval() * COUNTS_FOR)
            .map(|(probe, took)| took.as_nanos() * bytes as u128 / probe.bytes as u128)
            .min()
            .map(Duration::from_nanos_u128)
    }
}

fn body_bytes(copies: usize, member: &Member) -> usize {
    let most = member.configuration.limits().body_bytes_max as usize;
    most.min(copies / member.others().len().max(1))
}
