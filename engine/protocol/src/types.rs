//! The numbers of the protocol, each with its own type, so that none can take the place of another.
//!
//! Protocol.md section 1 explains the terms.

#![deny(missing_docs)]

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

pub use twostep_crypto::{ClientId, ClusterId, Digest, Epoch, NodeId, Party};

/// The number of one slot of the order. The first decree is 1. 0 means "none yet".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Decree(pub u64);

impl Decree {
    /// Before the first decree.
    pub const NONE: Decree = Decree(0);

    /// The next decree. Saturates, so that a hostile number cannot overflow.
    pub fn next(self) -> Decree {
        Decree(self.0.saturating_add(1))
    }

    /// `self + count`, saturating.
    pub fn plus(self, count: u64) -> Decree {
        Decree(self.0.saturating_add(count))
    }

    /// The number of decrees from `base`, exclusive, to this one, inclusive; 0 if `base` is higher.
    pub fn since(self, base: Decree) -> u64 {
        self.0.saturating_sub(base.0)
    }
}

impl fmt::Display for Decree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The time of one leader: `leader(r) = r mod P`. It is also the proposal number (psn), since a
/// leader proposes once for each decree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Regency(pub u64);

impl fmt::Display for Regency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The digest of a batch, for which acceptors vote (protocol.md section 1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(pub Digest);

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The number of a journal record of one node. Records are numbered from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordSeq(pub u64);

/// A client's session, named by the position of its Open in the order, so no id is ever reused
/// (protocol.md section 5.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId {
    /// The decree that ordered the Open.
    pub decree: Decree,
    /// The position of the Open among the requests of that decree.
    pub index: u32,
}

impl SessionId {
    /// No session.
    pub const NONE: SessionId = SessionId::new(0, 0);

    /// What an Open carries in place of a session: the newest decree that its client knew. Learners
    /// refuse an Open that names an old one, so nobody can replay it.
    pub const fn opening(recent: Decree) -> SessionId {
        SessionId::new(recent.0, u32::MAX)
    }

    /// Whether this is the mark of an Open. No decree has that many requests.
    pub const fn is_opening(self) -> bool {
        self.index == u32::MAX
    }

    /// The session of the Open at this position.
    pub const fn new(decree: u64, index: u32) -> SessionId {
        let decree = Decree(decree);
        SessionId { decree, index }
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_opening() {
            return write!(f, "opening after {}", self.decree);
        }
        write!(f, "{}.{}", self.decree, self.index)
    }
}

/// The number of a request in its session, ascending from 1. In an Open it is a nonce.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seq(pub u64);

impl fmt::Display for Seq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Nanoseconds since the host started. The engine reads no clock: the host passes the time in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

impl Time {
    /// The time since `earlier`; zero if `earlier` lies ahead.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Time {
    type Output = Time;
    fn add(self, by: Duration) -> Time {
        Time(
            self.0
                .saturating_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)),
        )
    }
}

impl Sub<Time> for Time {
    type Output = Duration;
    fn sub(self, earlier: Time) -> Duration {
        self.since(earlier)
    }
}

/// A time of day: nanoseconds since 1970. Hosts read it from their wall clocks, and each decree has an
/// agreed one (protocol.md section 11).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// No time is known.
    pub const NONE: Timestamp = Timestamp(0);
}

impl Add<Duration> for Timestamp {
    type Output = Timestamp;
    fn add(self, by: Duration) -> Timestamp {
        Timestamp((Time(self.0) + by).0)
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Timestamp;
    fn sub(self, by: Duration) -> Timestamp {
        let by = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
        Timestamp(self.0.saturating_sub(by))
    }
}

/// The earlier of two optional deadlines.
pub fn earlier(one: Option<Time>, other: Option<Time>) -> Option<Time> {
    one.into_iter().chain(other).min()
}

/// The most nodes of one configuration: a [`NodeSet`] has one bit for each.
pub const NODES_MAX: usize = 128;

/// A set of nodes. Quorums are counted with it, so that no node counts twice.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeSet(u128);

impl NodeSet {
    /// No node.
    pub const EMPTY: NodeSet = NodeSet(0);

    /// The set of one node. A node above [`NODES_MAX`] is in no set.
    pub fn one(node: NodeId) -> NodeSet {
        NodeSet(1u128.checked_shl(u32::from(node.0)).unwrap_or(0))
    }

    /// Adds `node`; false if the set held it already.
    pub fn insert(&mut self, node: NodeId) -> bool {
        let before = self.0;
        self.0 |= NodeSet::one(node).0;
        self.0 != before
    }

    /// Removes `node`.
    pub fn remove(&mut self, node: NodeId) {
        self.0 &= !NodeSet::one(node).0;
    }

    /// Whether the set holds `node`.
    pub fn contains(self, node: NodeId) -> bool {
        self.0 & NodeSet::one(node).0 != 0
    }

    /// The number of nodes.
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The nodes of either set.
    pub fn union(self, other: NodeSet) -> NodeSet {
        NodeSet(self.0 | other.0)
    }

    /// The nodes of this set that are not in the other.
    pub fn minus(self, other: NodeSet) -> NodeSet {
        NodeSet(self.0 & !other.0)
    }

    /// The nodes in ascending order.
    pub fn iter(self) -> impl Iterator<Item = NodeId> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            if rest == 0 {
                return None;
            }
            let node = rest.trailing_zeros();
            rest &= rest - 1;
            Some(NodeId(
                u16::try_from(node).expect("a word has fewer than 2^16 bits"),
            ))
        })
    }
}

impl FromIterator<NodeId> for NodeSet {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> NodeSet {
        let mut set = NodeSet::EMPTY;
        for node in nodes {
            set.insert(node);
        }
        set
    }
}

impl fmt::Debug for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set()
            .entries(self.iter().map(|node| node.0))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_counts_once() {
        let mut set = NodeSet::EMPTY;
        assert!(set.insert(NodeId(3)));
        assert!(!set.insert(NodeId(3)), "a second insert must not count");
        assert!(set.insert(NodeId(127)));
        assert!(!set.insert(NodeId(128)), "beyond the last bit: in no set");
        assert_eq!(set.len(), 2);
        assert_eq!(set.iter().collect::<Vec<_>>(), [NodeId(3), NodeId(127)]);
    }

    #[test]
    fn hostile_numbers_saturate() {
        assert_eq!(Decree(u64::MAX).next(), Decree(u64::MAX));
        assert_eq!(Decree(3).since(Decree(7)), 0);
        assert_eq!(Time(u64::MAX) + Duration::from_secs(1), Time(u64::MAX));
    }
}
