//! Tells the other nodes what this one has, and counts the copies of the order.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rangemap::RangeSet;
use tracing::warn;
use twostep_protocol::__private::Rule;

use super::peers::Bulletin;
use super::upkeep::Upkeep;
use crate::disk::lock;
use crate::order::epoch_of;
use crate::order::holdings::{Holdings, common_floor, copies, even_ranges};
use crate::types::{Decree, NodeId, NodeSet};

const EVERY: Duration = Duration::from_secs(1);
/// A node counts for this many rounds after its last bulletin.
const FRESH_ROUNDS: u32 = 3;
/// A node that may run an earlier release gets a bulletin once in this many rounds.
const UNHEARD_ROUNDS: u64 = 32;

impl Upkeep {
    /// What the other learners have said lately.
    pub fn peer_holdings(&self) -> Vec<(NodeId, Holdings)> {
        let bulletins = self.fresh_bulletins().into_iter();
        let learners = self.order.configuration().learners();
        let of_learners = bulletins.filter(|(node, _)| learners.contains(*node));
        of_learners.map(|(node, it)| (node, it.holdings)).collect()
    }

    fn fresh_bulletins(&self) -> Vec<(NodeId, Bulletin)> {
        let epoch = self.order.configuration().epoch().0;
        let peers = self.order.peers.lock();
        let is_fresh = |(age, it): &(u32, Bulletin)| *age <= FRESH_ROUNDS && it.epoch == epoch;
        let fresh = peers.heard.iter().filter(|(_, heard)| is_fresh(heard));
        fresh.map(|(node, it)| (*node, it.1.clone())).collect()
    }

    /// Sends a bulletin now. Unless it goes `to_all`, it spares nodes that may not understand it.
    pub fn tell_peers(&self, to_all: bool) {
        let (order, now) = (&self.order, self.order.configuration());
        let bulletin = Bulletin {
            epoch: now.epoch().0,
            holdings: order.holdings(),
            is_repairing: order.storage().is_some_and(|it| it.is_repairing()),
            wants_window: self.wants_window.load(Ordering::Relaxed),
        };
        order
            .peers
            .is_window_wanted
            .fetch_or(bulletin.wants_window, Ordering::AcqRel);
        let unheard = if to_all {
            NodeSet::EMPTY
        } else {
            self.unheard()
        };
        for node in now
            .nodes()
            .minus(unheard)
            .minus(NodeSet::one(order.me))
            .iter()
        {
            order.peers.tell(node, &bulletin);
        }
    }

    /// The nodes that may run a release without bulletins.
    fn unheard(&self) -> NodeSet {
        let now = self.order.configuration();
        if Rule::LinkedNotes.holds_in(now.version()) {
            return NodeSet::EMPTY;
        }
        let heard: NodeSet = self.order.peers.lock().heard.keys().copied().collect();
        now.nodes().minus(heard).minus(NodeSet::one(self.order.me))
    }
}

pub(super) async fn run(upkeep: &Upkeep) {
    // How far the order was in the last rounds. Fresh bulletins are newer than the first of these.
    let (mut ends, mut epoch) = (VecDeque::new(), None);
    for round in 0_u64.. {
        for (age, _) in upkeep.order.peers.lock().heard.values_mut() {
            *age = age.saturating_add(1);
        }
        upkeep.tell_peers(round.is_power_of_two() || round.is_multiple_of(UNHEARD_ROUNDS));
        let now = upkeep.order.configuration();
        if epoch.replace(now.epoch()) != Some(now.epoch()) {
            ends.clear();
        }
        let (own, peers) = (upkeep.order.holdings(), upkeep.peer_holdings());
        let is_learner = now.learners().contains(upkeep.order.me);
        let mut all = Vec::from_iter(peers.iter().map(|(_, holdings)| holdings));
        all.extend(is_learner.then_some(&own));
        let mut reached = Vec::from_iter(all.iter().map(|one| one.end));
        reached.sort_unstable();
        let quorum = now.quorums().reply;
        ends.push_back(
            reached
                .iter()
                .rev()
                .nth(quorum - 1)
                .map_or(own.end, |end| *end),
        );

        let span = common_floor(all.iter().copied(), quorum)..ends[0];
        let ranges = even_ranges(all.iter().copied(), span).into_iter();
        let least = ranges
            .map(|range| copies(all.iter().copied(), range.start))
            .min();
        let is_known = ends.len() > FRESH_ROUNDS as usize
            && ends.pop_front().is_some()
            && now.learners().minus(upkeep.unheard()) == now.learners();
        let repairing = upkeep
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
            note_lost(upkeep, &own, &all);
        }
        upkeep.sleep(EVERY).await;
    }
}

/// All learners have spoken. Finds the own gaps that none of them can fill.
fn note_lost(upkeep: &Upkeep, own: &Holdings, all: &[&Holdings]) {
    let epochs = lock(&upkeep.order.configurations).clone();
    let quorum = epochs[epochs.len() - 1].quorums().reply;
    let mut lost = RangeSet::new();
    for range in even_ranges(all.iter().copied(), own.floor..own.end)
        .into_iter()
        .rev()
    {
        let epoch = epoch_of(&epochs, Decree(range.start));
        // One copy proves itself by the links of the decrees after it.
        let is_linked = epoch.is_none_or(|epoch| Rule::LinkedNotes.holds_in(epoch.version()))
            && !lost.contains(&range.end);
        // A learner that is behind may still execute it from its journal.
        let may_have = |one: &&&Holdings| one.has(range.start) || one.end <= range.start;
        let holders = all.iter().filter(may_have).count();
        if own.lacks(range.start) && holders < if is_linked { 1 } else { quorum } {
            lost.insert(range);
        }
    }
    let mut contents = upkeep.shelf.lock();
    if contents.is_inherited
        && let Some(first) = lost.get(&contents.floor).cloned()
    {
        lost.remove(first.clone());
        contents.raise_floor(first.end);
    }
    contents.is_inherited &= contents.gaps.contains(&contents.floor);
    for range in lost.iter().filter(|range| !contents.lost.overlaps(range)) {
        let (first, last) = (range.start, range.end - 1);
        warn!("DECREES {first} TO {last} ARE LOST: too few learners have them for a repair");
    }
    contents.lost = lost.intersection(&contents.gaps).collect();
}
