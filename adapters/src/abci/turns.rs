//! Which learner makes the next block, as one learner sees it. `engine/docs/blocks.md` has the rules.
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
/// After a wish has lasted this long, and two blocks for each learner, it is overdue.
const INSISTS_AFTER: Duration = Duration::from_secs(5);
/// A learner that had the turn and made no block does not get it for this long, unless its wish is neglected.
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
    /// How long this learner has lately needed to make a block, and how long its last attempt took.
    making_time: Duration,
    last_attempt: Duration,
    /// How long its application took to judge the last proposal, and to execute the last block.
    judging_time: Duration,
    pub executing_time: Duration,
    /// Somebody wants a block of this height.
    pub wanted: i64,
    /// The hash of the last block that this learner has made or approved.
    pub seen: Bytes,
    own_turn_at: Instant,
    wishes: BTreeMap<NodeId, Wish>,
    failed_at: BTreeMap<NodeId, Instant>,
}

/// A learner wants the turn. It tells all learners, also itself.
struct Wish {
    since: Instant,
    repeated_at: Instant,
    /// The blocks of others since the wish began.
    passed_over: usize,
}

impl Wish {
    /// Whether it is half-way to being overdue.
    fn is_neglected(&self, learners: usize) -> bool {
        self.passed_over > learners && self.repeated_at >= self.since + INSISTS_AFTER / 2
    }

    fn is_overdue(&self, learners: usize, now: Instant) -> bool {
        self.passed_over > 2 * learners && now.min(self.repeated_at) >= self.since + INSISTS_AFTER
    }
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
            making_time: Duration::ZERO,
            last_attempt: Duration::ZERO,
            judging_time: Duration::ZERO,
            executing_time: Duration::ZERO,
            wanted: 0,
            seen: Bytes::new(),
            own_turn_at: now,
            wishes: BTreeMap::new(),
            failed_at: BTreeMap::new(),
        }
    }

    /// How many of these learners come before `me`.
    pub fn rank(&self, me: NodeId, among: NodeSet) -> u32 {
        let is_before = |one: &NodeId| distance(self.named, *one) < distance(self.named, me);
        among.iter().filter(is_before).map(|_| 1).sum()
    }

    pub fn on_block(
        &mut self,
        header: &Header,
        (me, learners): (Option<NodeId>, usize),
        now: Instant,
    ) {
        let (named_at, patience) = (self.named_at, self.patience_with_wishes());
        (self.named_at, self.heard_at) = (now, now);
        self.heard.clear();
        let Some(making) = &header.making else { return };
        let maker = node(making.maker);
        if maker != self.named {
            self.failed_at.insert(self.named, now);
            // A wish outlasts each turn that a rival could cut short.
            if let Some(wish) = self.wishes.get_mut(&self.named)
                && wish.is_overdue(learners, named_at)
                && now >= named_at + patience
            {
                (wish.since, wish.passed_over) = (now + SHUNNED_FOR, 0);
            }
        }
        self.failed_at.retain(|_, at| now < *at + SHUNNED_FOR);
        self.wishes.remove(&maker);
        for wish in self.wishes.values_mut() {
            wish.passed_over += usize::from(now < wish.repeated_at + patience);
        }
        self.named = node(making.next_maker);
        if Some(maker) == me {
            self.own_turn_at = now;
        }
    }

    /// The time that each learner gets for a block, before the next one in the ring makes it. Only this
    /// learner's own work raises it, so a maker gains nothing by waiting.
    pub fn patience(&self) -> Duration {
        let work = self
            .making_time
            .max(self.judging_time + self.executing_time);
        PATIENCE_MAX.min(PATIENCE_MIN + 2 * work)
    }

    /// The turn of a learner that wants one. A liar's quick blocks do not shorten it.
    fn patience_with_wishes(&self) -> Duration {
        (PATIENCE_MIN + 2 * self.last_attempt).clamp(self.patience(), PATIENCE_MAX)
    }

    pub fn on_own_attempt(&mut self, took: Duration) {
        self.last_attempt = took;
        self.making_time = took.clamp(self.making_time, PATIENCE_MAX / 2);
    }

    /// A learner may make no block for a long time, so each quick one of another maker counts, too.
    pub fn on_height_took(&mut self, took: Duration) {
        self.making_time = took.clamp(self.making_time * 3 / 4, self.making_time);
    }

    /// A maker that proposes again and again gains no more time.
    pub fn on_proposal(&mut self, making: &Making, now: Instant) {
        self.judges_since = self.heard.insert(making.maker).then_some(now);
    }

    pub fn on_judged(&mut self, now: Instant) {
        if let Some(since) = self.judges_since.take() {
            self.heard_at = now;
            self.judging_time = now - since;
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
        let lasting = self
            .wishes
            .get(&from)
            .filter(|it| now < it.repeated_at + PATIENCE_MAX);
        let (since, passed_over) = lasting.map_or((now, 0), |it| (it.since, it.passed_over));
        self.wishes.insert(
            from,
            Wish {
                since,
                repeated_at: now,
                passed_over,
            },
        );
    }

    /// A wish rests unless it is repeated. A learner is silent while it attempts a block.
    fn wishes(&self, now: Instant) -> impl Iterator<Item = (NodeId, &Wish)> {
        let all = self.wishes.iter().map(|(one, wish)| (*one, wish));
        all.filter(move |(_, wish)| now < wish.repeated_at + self.patience_with_wishes())
    }

    pub fn starves(&self, waits_since: Option<Instant>, now: Instant) -> bool {
        waits_since.is_some_and(|since| now >= since.max(self.own_turn_at) + STARVES_AFTER)
    }

    /// The makers may not have heard such a wish. So this learner asks for the turn, to pass it on.
    pub fn knows_neglected_wish(&self, (me, learners): (NodeId, usize), now: Instant) -> bool {
        self.wishes(now)
            .any(|(one, wish)| one != me && wish.is_neglected(learners))
    }

    /// A learner that has left must not get the turn.
    pub fn on_epoch(&mut self) {
        self.wishes.clear();
    }

    pub fn is_shunned(&self, learner: NodeId, now: Instant) -> bool {
        self.failed_at
            .get(&learner)
            .is_some_and(|at| now < *at + SHUNNED_FOR)
    }

    /// The nearest learner that wants the turn, or else the `leader` of the order, which saves a message delay.
    pub fn next_maker(
        &self,
        (me, learners): (NodeId, usize),
        leader: Option<NodeId>,
        now: Instant,
    ) -> NodeId {
        let is_trusted = |one: &NodeId| !self.is_shunned(*one, now);
        let counts = |(one, wish): &(NodeId, &Wish)| {
            *one != me && (is_trusted(one) || wish.is_neglected(learners))
        };
        let wishing = self.wishes(now).filter(counts).map(|(one, _)| one);
        let nearest = wishing.min_by_key(|one| distance(me, *one));
        nearest.or(leader.filter(is_trusted)).unwrap_or(me)
    }

    /// False if the block keeps the turn from a learner whose wish is overdue. All learners refuse it, because
    /// one refusal stops no block. They give in once each has had a turn: a liar may tell its wish only to some.
    pub fn permits(&self, making: &Making, learners: usize, now: Instant) -> bool {
        let (maker, next) = (node(making.maker), node(making.next_maker));
        let turns_passed =
            (now - self.named_at).as_millis() / self.patience_with_wishes().as_millis();
        let is_in_turn = maker == self.named || turns_passed > 0;
        let is_served = |one: NodeId| {
            one == maker
                || is_in_turn
                    && (one == self.named || distance(next, one) < distance(self.named, one))
        };
        let mut overdue = self
            .wishes(now)
            .filter(|(_, wish)| wish.is_overdue(learners, now));
        turns_passed >= learners as u128 || overdue.all(|(one, _)| is_served(one))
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
        turns.on_block(&block(0, 2), (None, 4), now);
        let ranks = |among: &[u16]| [0, 1, 3].map(|me| turns.rank(NodeId(me), set(among)));
        assert_eq!(ranks(&[0, 1, 2, 3]), [2, 3, 1]);
        assert_eq!(ranks(&[0, 1, 3]), [1, 2, 0]);
    }

    #[test]
    fn the_turn_goes_to_a_wish_then_to_the_leader_and_not_to_a_node_that_wasted_it() {
        let (now, me, leader) = (Instant::now(), NodeId(2), Some(NodeId(0)));
        let mut turns = Turns::new(now);
        assert_eq!(turns.next_maker((me, 4), None, now), me);
        assert_eq!(turns.next_maker((me, 4), leader, now), NodeId(0));
        turns.on_block(&block(2, 2), (Some(me), 4), now);
        assert_eq!(turns.next_maker((me, 4), leader, now), me);
        for wisher in [0, 1, 3] {
            turns.on_wish(NodeId(wisher), now);
        }
        assert_eq!(turns.next_maker((me, 4), leader, now), NodeId(3));
        assert_eq!(
            turns.next_maker((me, 4), leader, now + SHUNNED_FOR),
            NodeId(0)
        );
    }

    #[test]
    fn an_overdue_wish_permits_only_blocks_that_bring_its_turn_nearer() {
        let (mut turns, mut now) = (Turns::new(Instant::now()), Instant::now());
        let permitted =
            |turns: &Turns, now| [0, 1, 2, 3].map(|next| turns.permits(&making(0, next), 4, now));
        for _ in 0..=8 {
            now += STARVES_AFTER;
            turns.on_wish(NodeId(2), now);
            assert_eq!(permitted(&turns, now), [true; 4]);
            turns.on_block(&block(0, 0), (None, 4), now);
        }
        assert_eq!(permitted(&turns, now), [false, true, true, false]);
        turns.on_block(&block(0, 1), (None, 4), now);
        assert_eq!(
            permitted(&turns, now),
            [false; 4],
            "it is the turn of another"
        );
        turns.on_block(&block(2, 0), (None, 4), now);
        assert_eq!(permitted(&turns, now), [true; 4]);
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
