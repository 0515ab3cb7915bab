//! Tells the other nodes which decrees this node holds, and counts the copies of the order.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use rangemap::RangeSet;
use tracing::warn;
use twostep_protocol::__private::Rule;

use super::peers::{Bulletin, HeardBulletin};
use super::shared::KeptOrder;
use super::upkeep::Upkeep;
use crate::disk::lock;
use crate::node::observe::storage::StorageStatus;
use crate::order::epoch_of;
use crate::order::holdings::{Holdings, common_floor, copies, even_ranges};
use crate::platform::wall_clock;
use crate::types::{Decree, NodeId, NodeSet};

const EVERY: Duration = Duration::from_secs(1);
/// A bulletin stays valid for this many rounds.
const FRESH_ROUNDS: u32 = 3;
/// A node that may run an earlier release gets a bulletin once in this many rounds.
const UNHEARD_ROUNDS: u64 = 32;
/// The bounds of the pause between two NOOP fills for one node, in rounds.
const FILL_PAUSE_MIN: u64 = 2;
const FILL_PAUSE_MAX: u64 = 3600;

/// Which nodes get a bulletin.
#[derive(Clone, Copy)]
pub(super) enum Recipients {
    All,
    /// Skips nodes that may run an older release, which counts bulletins as malformed.
    Upgraded,
}

impl Upkeep {
    /// The holdings that the other learners have reported in fresh bulletins.
    pub fn peer_holdings(&self) -> Vec<(NodeId, Holdings)> {
        let bulletins = self.order.fresh_bulletins().into_iter();
        let learners = self.order.configuration().learners();
        let of_learners = bulletins.filter(|(node, _)| learners.contains(*node));
        of_learners.map(|(node, it)| (node, it.holdings)).collect()
    }

    pub fn send_bulletin(&self, recipients: Recipients) {
        let order = &self.order;
        let now = self.order.configuration();
        let bulletin = Bulletin {
            epoch: now.epoch().0,
            holdings: order.holdings(),
            is_repairing: order.storage().is_some_and(|it| it.is_repairing()),
            wants_window: self.wants_window(),
            clock: own_clock(),
        };
        let expired = order.recent.retention().state().expired;
        let unheard = match recipients {
            Recipients::All => NodeSet::EMPTY,
            Recipients::Upgraded => order.unheard(),
        };
        for node in now
            .nodes()
            .minus(unheard)
            .minus(NodeSet::one(order.me))
            .iter()
        {
            order.peers.send_bulletin(node, &bulletin, expired);
        }
    }

    fn wants_window(&self) -> bool {
        self.needs_noop_fill.load(Ordering::Relaxed) || self.erasure.wants_fill()
    }

    /// A decree that has expired under the cluster's retention, by the word of f+1 other learners. So
    /// a node that cannot execute, such as on a full disk, still learns of it.
    pub fn expired_elsewhere(&self) -> u64 {
        let now = self.order.configuration();
        let peers = self.order.peers.lock();
        let heard = peers.heard.iter().filter(|(node, heard)| {
            now.learners().contains(**node) && heard.bulletin.epoch >= now.epoch().0
        });
        let mut expired = Vec::from_iter(heard.map(|(_, heard)| heard.expired));
        expired.sort_unstable();
        let vouched = expired.into_iter().rev().nth(now.quorums().reply - 1);
        vouched.unwrap_or(0)
    }

    /// A time that f+1 clocks have passed, including this node's. A single wrong clock must not
    /// expire any decree.
    pub fn shared_clock(&self) -> Option<Duration> {
        let mut clocks = Vec::from_iter(self.order.fresh_bulletins().iter().map(|it| it.1.clock));
        let own = own_clock();
        clocks.push(own);
        clocks.sort_unstable();
        Some(own.min(*clocks.iter().rev().nth(self.order.configuration().f())?))
    }
}

fn own_clock() -> Duration {
    wall_clock()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
}

impl KeptOrder {
    pub(super) fn fresh_bulletins(&self) -> Vec<(NodeId, Bulletin)> {
        let epoch = self.configuration().epoch().0;
        let peers = self.peers.lock();
        let is_fresh =
            |it: &HeardBulletin| it.age_rounds <= FRESH_ROUNDS && it.bulletin.epoch == epoch;
        let fresh = peers.heard.iter().filter(|(_, heard)| is_fresh(heard));
        fresh
            .map(|(node, it)| (*node, it.bulletin.clone()))
            .collect()
    }

    /// The storage status, or None if the node has no disk.
    pub fn storage(&self) -> Option<StorageStatus> {
        let gaps = self.holdings().gaps;
        let count = |ranges: &mut dyn Iterator<Item = &Range<u64>>| -> u64 {
            ranges.map(|range| range.end - range.start).sum()
        };
        let contents = self.shelf.as_ref()?.lock();
        let lost = count(&mut contents.lost().iter());
        let last_lost = contents.lost().last().map_or(0, |range| range.end - 1);
        drop(contents);
        let now = self.configuration();
        let heard = now.learners().minus(self.unheard());
        // During an upgrade, no repair can end before the other learners have been upgraded, too.
        let may_repair = heard == now.learners() || heard.len() > now.quorums().reply;
        let repairs = may_repair && now.learners().contains(self.me);
        let damaged_files = self.health.damaged_files();
        Some(StorageStatus {
            lacking: count(&mut gaps.iter()).saturating_sub(lost) * u64::from(repairs),
            lost,
            last_lost,
            damaged_files,
            is_unsaved: self.is_failing.load(Ordering::Acquire),
            ..*self.health.figures()
        })
    }

    /// The nodes that may run a release without bulletins.
    pub(super) fn unheard(&self) -> NodeSet {
        let now = self.configuration();
        if Rule::LinkedNotes.holds_in(now.version()) {
            return NodeSet::EMPTY;
        }
        let heard: NodeSet = self.peers.lock().heard.keys().copied().collect();
        now.nodes().minus(heard).minus(NodeSet::one(self.me))
    }
}

/// Limits how often each node can make the cluster order a window of NOOPs.
#[derive(Default)]
struct NoopFillLimiter(BTreeMap<NodeId, LastFill>);

struct LastFill {
    round: u64,
    /// The number of rounds until the node may get its next fill.
    pause: u64,
}

impl NoopFillLimiter {
    /// Whether the node gets a fill now. NOOPs use disk space, so each fill doubles the pause.
    fn grants(&mut self, node: NodeId, round: u64) -> bool {
        let pause = match self.0.get(&node) {
            Some(last) if round < last.round + last.pause => return false,
            Some(last) if round < last.round + last.pause + FILL_PAUSE_MAX => 2 * last.pause,
            _ => FILL_PAUSE_MIN,
        };
        let pause = pause.min(FILL_PAUSE_MAX);
        self.0.insert(node, LastFill { round, pause });
        true
    }
}

/// The floors of the learners in the last rounds. Learners apply retention at slightly different
/// times. So a peer's deletion counts as a lost copy only if this node's retention has not caught
/// up within these rounds.
#[derive(Default)]
struct RecentFloors(VecDeque<BTreeMap<NodeId, u64>>);

impl RecentFloors {
    /// Records the holdings of a round. Returns the lowest number of copies of any decree in
    /// `span`.
    fn least_copies(
        &mut self,
        reported: &[(NodeId, Holdings)],
        span: Range<u64>,
        owed_from: u64,
    ) -> Option<usize> {
        if self.0.len() > FRESH_ROUNDS as usize {
            self.0.pop_front();
        }
        self.0.push_back(
            reported
                .iter()
                .map(|(node, it)| (*node, it.floor))
                .collect(),
        );
        let counted = Vec::from_iter(reported.iter().map(|(node, holdings)| {
            let floor = self.0.iter().filter_map(|round| round.get(node)).min();
            Holdings {
                floor: floor
                    .copied()
                    .filter(|floor| *floor > owed_from)
                    .unwrap_or(0),
                ..holdings.clone()
            }
        }));
        let ranges = even_ranges(&counted, span).into_iter();
        ranges.map(|range| copies(&counted, range.start)).min()
    }
}

pub(super) async fn run(upkeep: &Upkeep) {
    // The end of the order in each recent round. Copies are counted up to the oldest end, because
    // every fresh bulletin was sent after that round.
    let mut ends = VecDeque::new();
    let mut epoch = None;
    let mut limiter = NoopFillLimiter::default();
    let mut changes = 0;
    let mut floors = RecentFloors::default();
    for round in 0..u64::MAX {
        for heard in upkeep.order.peers.lock().heard.values_mut() {
            heard.age_rounds = heard.age_rounds.saturating_add(1);
        }
        let recipients = if round.is_power_of_two() || round.is_multiple_of(UNHEARD_ROUNDS) {
            Recipients::All
        } else {
            Recipients::Upgraded
        };
        upkeep.send_bulletin(recipients);
        let requesters = upkeep
            .order
            .fresh_bulletins()
            .into_iter()
            .filter(|it| it.1.wants_window)
            .map(|it| it.0);
        let own_request = upkeep.wants_window().then_some(upkeep.order.me);
        upkeep.erasure.on_bulletin();
        // Admins wait for the erasure, so earlier fills must not delay it.
        let changed = upkeep.order.recent.retention().state().changes;
        if std::mem::replace(&mut changes, changed) != changed {
            limiter = NoopFillLimiter::default();
        }
        for _ in requesters
            .chain(own_request)
            .filter(|node| limiter.grants(*node, round))
        {
            upkeep
                .order
                .peers
                .is_noop_fill_requested
                .store(true, Ordering::Release);
            upkeep.order.peers.wake_loop();
        }
        let now = upkeep.order.configuration();
        if epoch.replace(now.epoch()) != Some(now.epoch()) {
            ends.clear();
        }
        let own = upkeep.order.holdings();
        let peers = upkeep.peer_holdings();
        let is_learner = now.learners().contains(upkeep.order.me);
        let mut all = Vec::from_iter(peers.iter().map(|(_, holdings)| holdings));
        all.extend(is_learner.then_some(&own));
        let mut reached = Vec::from_iter(all.iter().map(|one| one.end));
        reached.sort_unstable();
        let quorum = now.quorums().reply;
        ends.push_back(reached.iter().rev().nth(quorum - 1).copied());
        // In its first round, a new node has no bulletins, and its own end may be far behind.
        let end = ends.iter().flatten().next().copied().unwrap_or(own.end);

        let mut reported = peers.clone();
        reported.extend(is_learner.then(|| (upkeep.order.me, own.clone())));
        let owed_from = match is_learner {
            true => upkeep.shelf.expiry().owed_from,
            false => u64::MAX,
        };
        // Also count decrees that peers deleted too early, if this node's copy can restore them.
        let refillable = own
            .oldest()
            .map(|oldest| oldest.max(owed_from))
            .filter(|oldest| upkeep.order.had_rule(Rule::LinkedNotes, *oldest));
        let start = common_floor(all.iter().copied(), quorum).min(refillable.unwrap_or(u64::MAX));
        let least = floors.least_copies(&reported, start..end, owed_from);
        let is_known = ends.len() > FRESH_ROUNDS as usize
            && ends.pop_front().is_some()
            && now.learners().minus(upkeep.order.unheard()) == now.learners();
        let repairing = upkeep
            .order
            .fresh_bulletins()
            .into_iter()
            .filter(|it| it.1.is_repairing);
        let repairing_peers = repairing.count() as u64;
        {
            let mut figures = upkeep.order.health.figures();
            figures.copies = is_known.then(|| least.unwrap_or(all.len()) as u64);
            figures.repairing_peers = repairing_peers;
        }
        if is_learner && all.len() == now.learners().len() {
            mark_lost(upkeep, &own, &all);
        }
        upkeep.watch_repair();
        upkeep.sleep(EVERY).await;
    }
}

/// Marks this node's gaps that no learner can fill. `all` must include every learner.
fn mark_lost(upkeep: &Upkeep, own: &Holdings, all: &[&Holdings]) {
    let epochs = lock(&upkeep.order.configurations).clone();
    let quorum = epochs[epochs.len() - 1].quorums().reply;
    let mut lost = RangeSet::new();
    for range in even_ranges(all.iter().copied(), own.floor..own.end)
        .into_iter()
        .rev()
    {
        let epoch = epoch_of(&epochs, Decree(range.start));
        // One copy is enough if the link of the next decree authenticates it.
        let is_linked = epoch.is_none_or(|epoch| Rule::LinkedNotes.holds_in(epoch.version()))
            && !lost.contains(&range.end);
        // A lagging learner may still execute the decree from its journal.
        let may_have = |one: &&&Holdings| one.has(range.start) || one.end <= range.start;
        let holders = all.iter().filter(may_have).count();
        if own.lacks(range.start) && holders < if is_linked { 1 } else { quorum } {
            lost.insert(range);
        }
    }
    let mut contents = upkeep.shelf.lock();
    for range in lost.iter().filter(|range| !contents.lost().overlaps(range)) {
        let first = range.start;
        let last = range.end - 1;
        warn!("DECREES {first} TO {last} ARE LOST: too few learners have them for a repair");
    }
    contents.set_lost(&lost);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_decree_is_not_a_copy_unless_the_retention_has_passed_it() {
        let least = |floors: [u64; 4], owed_from| {
            let all = floors.map(|floor| Holdings::new(floor..100, &RangeSet::new()));
            let reported = Vec::from_iter((0..).map(NodeId).zip(all));
            RecentFloors::default().least_copies(&reported, 1..100, owed_from)
        };
        assert_eq!(least([1, 1, 1, 50], 0), Some(3));
        assert_eq!(least([1, 50, 50, 50], 0), Some(1));
        assert_eq!(least([1, 20, 40, 50], 50), Some(4));
        assert_eq!(least([1, 20, 40, 51], 50), Some(3));
    }

    #[test]
    fn a_node_that_always_wants_a_window_gets_one_an_hour_and_holds_up_no_other() {
        let mut limiter = NoopFillLimiter::default();
        let day = 86_400;
        let granted = (0..day).filter(|round| limiter.grants(NodeId(0), *round));
        assert!((24..36).contains(&granted.count()));
        assert!(limiter.grants(NodeId(1), day));
    }
}
