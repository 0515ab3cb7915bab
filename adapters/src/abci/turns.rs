//! Which learner makes the next block, as one learner sees it. `docs/abci.md` has the rules.
//!
//! Only speed and fairness depend on this. Of two blocks for one height, the first in the order counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use prost::bytes::Bytes;
use twostep_engine::NodeId;
use twostep_engine::types::NodeSet;

use super::block::Header;
use super::proposal::Making;

/// The bounds of [`Turns::patience`].
pub const PATIENCE_MIN: Duration = Duration::from_secs(2);
const PATIENCE_MAX: Duration = Duration::from_secs(60);
/// A learner wants the turn if a transaction has waited this long, and it has made no block meanwhile.
const STARVES_AFTER: Duration = Duration::from_secs(1);
/// After this time, and two blocks for each learner, it approves only blocks that bring the turn nearer.
const INSISTS_AFTER: Duration = Duration::from_secs(5);
const WISH_HOLDS_FOR: Duration = Duration::from_secs(2);
/// A learner that had the turn and made no block does not get it for this long.
const SHUNNED_FOR: Duration = Duration::from_secs(10);

pub struct Turns {
    /// The learner that the newest block names.
    named: NodeId,
    named_at: Instant,
    /// When that block came, or else when this learner judged a maker's first proposal of the next one.
    pub heard_at: Instant,
    heard: BTreeSet<u32>,
    /// Since then the application has such a proposal.
    judges_since: Option<Instant>,
    /// How long this learner has lately needed to make or to judge a block.
    own_work: Duration,
    /// Somebody wants a block of this height.
    pub wanted: i64,
    /// The hash of the last block that this learner has made or approved.
    pub seen: Bytes,
    own_turn_at: Instant,
    /// The blocks of others since this learner began to starve.
    passed_over: usize,
    wishes: BTreeMap<NodeId, Instant>,
    failed_at: BTreeMap<NodeId, Instant>,
}

/// The steps from one learner to another in the ring of their numbers.
fn distance(from: NodeId, to: NodeId) -> u16 {
    to.0.wrapping_sub(from.0)
}

fn node(number: u32) -> NodeId {
    NodeId(number.try_into().unwrap_or(u16::MAX))
}

impl Turns {
    pub fn new(now: Instant) -> Turns {
        Turns {
            named: NodeId(0),
            named_at: now,
            heard_at: now,
            heard: BTreeSet::new(),
            judges_since: None,
            own_work: Duration::ZERO,
            wanted: 0,
            seen: Bytes::new(),
            own_turn_at: now,
            passed_over: 0,
            wishes: BTreeMap::new(),
            failed_at: BTreeMap::new(),
        }
    }

    /// How many of these learners come before `me`.
    pub fn rank(&self, me: NodeId, among: NodeSet) -> u32 {
        let is_before = |one: &NodeId| distance(self.named, *one) < distance(self.named, me);
        among.iter().filter(is_before).map(|_| 1).sum()
    }

    /// `waits_since`: when the oldest transaction came that the block has left in the mempool.
    pub fn on_block(
        &mut self,
        header: &Header,
        (me, waits_since): (Option<NodeId>, Option<Instant>),
        now: Instant,
    ) {
        (self.named_at, self.heard_at) = (now, now);
        self.heard.clear();
        let Some(making) = &header.making else { return };
        let maker = node(making.maker);
        if maker != self.named {
            self.failed_at.insert(self.named, now);
        }
        self.failed_at.retain(|_, at| now < *at + SHUNNED_FOR);
        self.wishes.remove(&maker);
        self.named = node(making.next_maker);
        if Some(maker) == me {
            self.own_turn_at = now;
        }
        let starves = self.starves(waits_since, now);
        self.passed_over = if starves { self.passed_over + 1 } else { 0 };
    }

    /// The time that each learner gets for a block, before the next one in the ring makes it. Only this
    /// learner's own work raises it, so a maker gains nothing by waiting.
    pub fn patience(&self) -> Duration {
        PATIENCE_MAX.min(PATIENCE_MIN + 2 * self.own_work)
    }

    pub fn on_own_work(&mut self, took: Duration) {
        self.own_work = took.clamp(self.own_work, PATIENCE_MAX / 2);
    }

    /// Quick blocks lower the patience again, by a quarter each.
    pub fn on_height_took(&mut self, took: Duration) {
        self.own_work = took.clamp(self.own_work * 3 / 4, self.own_work);
    }

    /// A maker that proposes again and again gains no more time.
    pub fn on_proposal(&mut self, making: &Making, now: Instant) {
        self.judges_since = self.heard.insert(making.maker).then_some(now);
    }

    pub fn on_judged(&mut self, now: Instant) {
        if let Some(since) = self.judges_since.take() {
            self.heard_at = now;
            self.on_own_work(now - since);
        }
    }

    pub fn is_judging(&self) -> bool {
        self.judges_since.is_some()
    }

    /// This learner's application has left out all that waits, so another turn would not help soon.
    pub fn rest(&mut self, now: Instant) {
        self.own_turn_at = now + INSISTS_AFTER;
    }

    pub fn on_wish(&mut self, from: NodeId, now: Instant) {
        self.wishes.insert(from, now);
    }

    pub fn starves(&self, waits_since: Option<Instant>, now: Instant) -> bool {
        waits_since.is_some_and(|since| now >= since.max(self.own_turn_at) + STARVES_AFTER)
    }

    /// The nearest learner that wants the turn, or else the `leader` of the order, which saves a message delay.
    pub fn next_maker(&self, me: NodeId, leader: Option<NodeId>, now: Instant) -> NodeId {
        let is_trusted = |one: &NodeId| {
            let failed_at = self.failed_at.get(one);
            *one != me && failed_at.is_none_or(|at| now >= *at + SHUNNED_FOR)
        };
        let wishes = self.wishes.iter();
        let wishing = wishes.filter(|(_, at)| now < **at + WISH_HOLDS_FOR);
        let trusted = wishing.map(|(one, _)| *one).filter(is_trusted);
        let nearest = trusted.min_by_key(|one| distance(me, *one));
        nearest.or(leader.filter(is_trusted)).unwrap_or(me)
    }

    /// False if the block is one more of a maker that keeps this learner's transactions out.
    pub fn permits(
        &self,
        making: &Making,
        (me, learners): (NodeId, usize),
        (waits_since, now): (Option<Instant>, Instant),
    ) -> bool {
        let since = waits_since.map(|since| since.max(self.own_turn_at));
        let insists = self.passed_over > 2 * learners
            && since.is_some_and(|since| now >= since + INSISTS_AFTER);
        let maker = node(making.maker);
        let is_nearer = distance(node(making.next_maker), me) < distance(self.named, me);
        let is_in_turn = maker == self.named || now >= self.named_at + PATIENCE_MIN;
        !insists || maker == me || is_nearer && is_in_turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn making(maker: u32, next_maker: u32) -> Making {
        Making {
            maker,
            next_maker,
            ..Making::default()
        }
    }

    fn block(maker: u32, next_maker: u32) -> Header {
        Header {
            making: Some(making(maker, next_maker)),
            ..Header::default()
        }
    }

    fn set(nodes: &[u16]) -> NodeSet {
        nodes.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn the_ring_begins_at_the_named_learner_and_skips_those_that_are_down() {
        let now = Instant::now();
        let mut turns = Turns::new(now);
        turns.on_block(&block(0, 2), (None, None), now);
        let ranks = |among: &[u16]| [0, 1, 3].map(|me| turns.rank(NodeId(me), set(among)));
        assert_eq!(ranks(&[0, 1, 2, 3]), [2, 3, 1]);
        assert_eq!(ranks(&[0, 1, 3]), [1, 2, 0]);
    }

    #[test]
    fn the_turn_goes_to_a_wish_then_to_the_leader_and_not_to_who_wasted_it() {
        let (now, me, leader) = (Instant::now(), NodeId(2), Some(NodeId(0)));
        let mut turns = Turns::new(now);
        assert_eq!(turns.next_maker(me, None, now), me);
        assert_eq!(turns.next_maker(me, leader, now), NodeId(0));
        turns.on_block(&block(2, 2), (Some(me), None), now);
        assert_eq!(turns.next_maker(me, leader, now), me);
        for wisher in [0, 1, 3] {
            turns.on_wish(NodeId(wisher), now);
        }
        assert_eq!(turns.next_maker(me, leader, now), NodeId(3));
        assert_eq!(turns.next_maker(me, leader, now + SHUNNED_FOR), NodeId(0));
    }

    #[test]
    fn a_learner_that_is_passed_over_approves_only_blocks_that_bring_its_turn_nearer() {
        let (begun, me) = (Instant::now(), NodeId(2));
        let (mut turns, now) = (Turns::new(begun), begun + INSISTS_AFTER);
        let permitted = |turns: &Turns| {
            [0, 1, 2, 3].map(|next| turns.permits(&making(0, next), (me, 4), (Some(begun), now)))
        };
        for _ in 0..=8 {
            assert_eq!(permitted(&turns), [true; 4]);
            turns.on_block(&block(0, 0), (Some(me), Some(begun)), now);
        }
        assert_eq!(permitted(&turns), [false, true, true, false]);
        turns.on_block(&block(0, 1), (Some(me), Some(begun)), now);
        assert_eq!(permitted(&turns), [false; 4], "it is the turn of another");
        turns.on_block(&block(2, 0), (Some(me), Some(begun)), now);
        assert_eq!(permitted(&turns), [true; 4]);
    }

    #[test]
    fn a_maker_gains_time_once_for_each_height() {
        let begun = Instant::now();
        let mut turns = Turns::new(begun);
        for later in [1, 2] {
            turns.on_proposal(&making(0, 0), begun + PATIENCE_MIN * later);
            turns.on_judged(begun + PATIENCE_MIN * later);
        }
        assert_eq!(turns.heard_at, begun + PATIENCE_MIN);
    }
}
