//! Which large messages may still wait on the link to a peer (protocol.md section 3, "Copies").
//!
//! A timer cannot tell a lost message from one that waits on a slow link. A ping can: a link keeps
//! its order, so the pong shows that all earlier messages have arrived or are lost.
//!
//! | event | rule |
//! |---|---|
//! | a large message leaves | it is in flight to each receiver |
//! | a peer answers a ping | nothing that left before that ping is in flight to the peer |
//! | the same message is due again while it is in flight | the peer gets only a ping |
//!
//! A peer that lies in its pongs changes only what it gets itself.
//!
//! *Bounds.* [`MESSAGES_MAX`] messages for each peer. Older ones count as arrived.

use std::collections::VecDeque;
use std::time::Duration;

use crate::protocol::vote::Vote;
use crate::types::{Decree, Digest, NodeId, NodeSet, Time, Value};

/// A shorter message costs less than the round trip that a ping would add to its retransmission.
pub(crate) const LARGE_BYTES: usize = 16 << 10;

/// This many large messages fill the send buffer of a link.
const MESSAGES_MAX: usize = 1024;

/// Sets these pings apart from those that measure round trips or probe the links.
const MARK: u64 = 1 << 62;

/// How long a late pong shows that its link is slow.
const SLOW_FOR: Duration = Duration::from_secs(16);

/// Names the content of a large message. If two names collide, one message waits for a pong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Payload {
    Proposal(u64),
    Body(u64),
    Chunk(u64),
    Retry(u64),
}

#[derive(Debug)]
pub(crate) struct InFlight {
    links: Vec<Link>,
    /// The newest time that a message or a ping got. No two get the same, even within one turn.
    stamp: Time,
}

#[derive(Clone, Debug, Default)]
struct Link {
    /// Ascending by time.
    messages: VecDeque<(Time, Payload)>,
    /// When the newest ping left that the peer has answered.
    answered: Option<Time>,
    /// The longest recent wait for a pong, and until when it counts.
    slowest: (Duration, Time),
}

impl Payload {
    pub fn proposal(vote: Vote) -> Payload {
        Payload::Proposal(vote.regency.0.rotate_right(16) ^ vote.decree.0)
    }

    pub fn body(decree: Decree, value: Value) -> Payload {
        Payload::Body(decree.0 ^ prefix(&value.0))
    }

    pub fn chunk(decree: Decree, place: u32) -> Payload {
        Payload::Chunk(decree.0.rotate_left(32) ^ u64::from(place))
    }

    pub fn retry(bundle: &Digest) -> Payload {
        Payload::Retry(prefix(bundle))
    }
}

impl InFlight {
    pub fn new(nodes: usize) -> InFlight {
        InFlight {
            links: vec![Link::default(); nodes],
            stamp: Time(0),
        }
    }

    /// Those of `nodes` to which this payload may still be on its way.
    pub fn awaiting(&self, nodes: NodeSet, payload: Payload) -> NodeSet {
        let awaits = |node: &NodeId| {
            let link = self.links.get(usize::from(node.0));
            link.is_some_and(|link| link.messages.iter().any(|(_, sent)| *sent == payload))
        };
        nodes.iter().filter(awaits).collect()
    }

    pub fn on_sent(&mut self, nodes: NodeSet, payload: Payload, now: Time) {
        let stamp = self.next_stamp(now);
        for node in nodes.iter() {
            let Some(Link { messages, .. }) = self.links.get_mut(usize::from(node.0)) else {
                continue;
            };
            if messages.len() == MESSAGES_MAX {
                messages.pop_front();
            }
            // One allocation for each link keeps them off the path of proposals.
            messages.reserve_exact(MESSAGES_MAX - messages.len());
            messages.push_back((stamp, payload));
        }
    }

    /// The number of a ping that follows all messages so far.
    pub fn ping(&mut self, now: Time) -> u64 {
        self.next_stamp(now).0 | MARK
    }

    /// Whether this number is that of an [`InFlight::ping`].
    pub fn is_own(number: u64) -> bool {
        number & MARK != 0
    }

    /// A peer answers a ping of any kind. Returns when that ping left.
    pub fn on_pong(&mut self, node: NodeId, number: u64, now: Time) -> Option<Time> {
        let sent_at = Time(number & (MARK - 1));
        // A later time comes from a liar, or answers an earlier run of this node.
        let is_possible = sent_at <= now.max(self.stamp);
        let link = self.links.get_mut(usize::from(node.0));
        let link = link.filter(|_| is_possible)?;
        link.answered = link.answered.max(Some(sent_at));
        let (took, (slowest, until)) = (now.since(sent_at), link.slowest);
        if took >= slowest || now >= until {
            link.slowest = (took, now + SLOW_FOR);
        }
        let arrived = link.messages.partition_point(|(at, _)| *at <= sent_at);
        link.messages.drain(..arrived);
        Some(sent_at)
    }

    /// When the newest ping left that this peer has answered.
    pub fn answered(&self, node: NodeId) -> Option<Time> {
        self.links.get(usize::from(node.0))?.answered
    }

    /// The longest time that a recent pong of this peer took.
    pub fn slowest(&self, node: NodeId) -> Duration {
        let link = self.links.get(usize::from(node.0));
        link.map_or(Duration::ZERO, |link| link.slowest.0)
    }

    /// It is later than `now`, because an ordinary ping of this turn may have left already.
    fn next_stamp(&mut self, now: Time) -> Time {
        self.stamp = Time(self.stamp.max(now).0 + 1);
        self.stamp
    }
}

fn prefix(digest: &Digest) -> u64 {
    u64::from_le_bytes(*digest.0.first_chunk().expect("a digest has 32 bytes"))
}

#[cfg(test)]
mod tests;
