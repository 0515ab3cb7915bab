//! Judges the promise about the order: each correct learner gets each decree within retention.
//!
//! Operators wait for the repair before they take a copy away. The faults of a scenario do not, so they
//! may forfeit a decree.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use twostep_engine::__private::{Holdings, Rule, StorageStatus};
use twostep_engine::configuration::Configuration;
use twostep_engine::execution::notes::Note;
use twostep_engine::order::Learners;
use twostep_engine::order::messages::{Answer, Content, Question, Topic};
use twostep_engine::order::reader::Reader;
use twostep_engine::types::{Decree, NodeId, NodeSet};

use super::World;
use super::mirror::complete;
use crate::checkers::{Finding, Property, Violation, found};

/// The longest repair, in seconds of the upkeep.
const REPAIR_SECONDS_MAX: u32 = 50;

/// One learner answers in the place of all.
struct Alone<'a, 'f>(&'a World<'f>, NodeId);

impl Learners for Alone<'_, '_> {
    fn view(&self) -> (Arc<Configuration>, NodeId) {
        (Arc::clone(&self.0.configuration), self.1)
    }

    async fn ask(&self, _: NodeId, question: Question) -> Option<Answer> {
        self.0.ask_about_order(self.1, question)
    }

    async fn pause(&self) {}
}

impl World<'_> {
    /// A second of the upkeep, in proportion to the default of T0.
    pub(super) fn second(&self) -> Duration {
        self.scenario.tuning.t0 * 4
    }

    pub(super) fn repair_bound(&self) -> Duration {
        self.second() * REPAIR_SECONDS_MAX + self.rest_bound()
    }

    pub(super) fn storage(&self, node: NodeId) -> StorageStatus {
        let host = self.nodes[node].host.as_ref();
        host.and_then(|host| host.order().storage())
            .unwrap_or_default()
    }

    fn holdings(&self, nodes: NodeSet) -> Vec<Holdings> {
        let nodes = nodes.minus(self.byzantine).iter();
        nodes.map(|node| self.nodes[node].holdings()).collect()
    }

    /// Only the copies of these nodes remain.
    pub(super) fn forfeit(&mut self, remaining: NodeSet) {
        let all = self.holdings(remaining);
        let is_lost = |decree: &u64| all.iter().all(|one| !one.has(*decree));
        self.forfeited
            .extend((1..=self.decrees().0).filter(is_lost));
    }

    /// What nodes say that they have removed. It excuses no decree that the manual promises.
    pub(super) fn highest_floor(&self) -> u64 {
        let all = self.holdings(self.configuration.learners());
        all.iter().map(|one| one.floor).fold(1, u64::max)
    }

    /// The manual promises an order on disk only from protocol version 2 on. Learners must repair
    /// older decrees, too, unless one of them has given these up.
    fn stored_from(&self) -> u64 {
        let promising = self
            .epochs
            .clusters
            .iter()
            .find(|epoch| epoch.version() > 1);
        match promising.map_or(self.decrees(), |epoch| epoch.base()) {
            Decree::NONE => 1,
            last => self.highest_floor().min(last.0 + 1),
        }
    }

    /// No learner was ever allowed to lose a decree from this one on.
    pub(super) fn owed_by_all_from(&self) -> u64 {
        self.kept_by_all_from().max(self.stored_from())
    }

    /// The first decree from which on all live learners must have the order, or get it. The repair
    /// has been judged, so nothing can fill the gaps that are left.
    pub(super) fn promised_from(&self) -> u64 {
        let all = self.holdings(self.live_learners());
        let lacked = |decree: &u64| all.iter().any(|one| !one.has(*decree) && *decree < one.end);
        let first = self.owed_by_all_from();
        (first..=self.decrees().0)
            .rfind(lacked)
            .map_or(first, |decree| decree + 1)
    }

    /// The newest decree from `first` on that a live learner has skipped, and that no repair can bring back.
    /// Before protocol version 3, a repair needs f+1 copies (`docs/upgrading.md`).
    pub(super) fn last_unprovable_gap(&self, first: u64) -> Option<Decree> {
        let all = self.holdings(self.live_learners());
        let is_unprovable = |decree: &u64| {
            let may_have = all
                .iter()
                .filter(|one| one.has(*decree) || *decree >= one.end)
                .count();
            may_have < all.len()
                && may_have <= self.configuration.f()
                && !self.has_linked_notes(*decree)
        };
        (first..=self.decrees().0).rfind(is_unprovable).map(Decree)
    }

    fn is_linked(&self, decree: u64) -> bool {
        // A learner that has diverged keeps other links.
        self.corrupted.is_empty() && self.has_linked_notes(decree)
    }

    fn has_linked_notes(&self, decree: u64) -> bool {
        let mut epochs = self.epochs.clusters.iter();
        let epoch = epochs.rfind(|epoch| epoch.base().0 < decree);
        epoch.is_some_and(|it| Rule::LinkedNotes.holds_in(it.version()))
    }

    /// The newest decree that a live learner should have, and lacks although the others can prove it.
    pub(super) fn unrepaired(&self) -> Option<(NodeId, u64)> {
        let (live, quorum) = (self.live_learners(), self.configuration.quorums().reply);
        let all = Vec::from_iter(live.iter().zip(self.holdings(live)));
        let end = all.iter().map(|(_, one)| one.end).min()?;
        let mut has_next = true;
        for decree in (self.stored_from()..end).rev() {
            let holders = all.iter().filter(|(_, one)| one.has(decree)).count();
            let is_linked = has_next && self.is_linked(decree) && self.is_linked(decree + 1);
            has_next = holders >= if is_linked { 1 } else { quorum };
            let mut lacking = all.iter().filter(|(_, one)| has_next && !one.has(decree));
            if let Some((node, _)) = lacking.find(|(node, _)| decree >= self.kept_from(*node)) {
                return Some((*node, decree));
            }
        }
        None
    }

    /// Runs until `is_done`, which it asks once in each T0. Returns false after `limit`.
    pub(super) fn run_for(
        &mut self,
        limit: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<bool, Finding> {
        let until = self.now + limit;
        while !is_done(self) {
            if self.now >= until {
                return Ok(false);
            }
            let ran = self.run(self.scenario.tuning.t0, |_| false);
            ran.map_err(|found| (found.property, found.what))?;
        }
        Ok(true)
    }

    /// The clients must be idle.
    pub(super) fn await_repair(&mut self) -> Result<(), Finding> {
        let bound = self.repair_bound();
        self.run_for(bound, |world| world.unrepaired().is_none())?;
        if let Some((node, decree)) = self.unrepaired() {
            let what = format!(
                "after {bound:?}, n{} has not repaired decree {decree}",
                node.0
            );
            return found(Property::Durability, what);
        }
        let repaired = self
            .live_learners()
            .iter()
            .map(|node| self.storage(node).repaired);
        self.reached
            .note_times("order repaired", repaired.sum::<u64>().min(1));
        Ok(())
    }

    /// The world is healed and at rest.
    pub(crate) fn judge_copies(&mut self) -> Result<(), Violation> {
        let judged = self.await_repair().and_then(|()| self.check_copies());
        judged.map_err(|finding| self.violation(finding))
    }

    fn check_copies(&mut self) -> Result<(), Finding> {
        let (all, floor) = (
            self.holdings(self.configuration.learners()),
            self.owed_by_all_from(),
        );
        let is_lost = |decree: &u64| all.iter().all(|one| !one.has(*decree));
        for decree in (floor..=self.answered.0).filter(is_lost) {
            if !self.forfeited.contains(&decree) {
                return found(
                    Property::Durability,
                    format!("no correct learner has decree {decree}"),
                );
            }
            self.reached.note("decree lost beyond the promise");
        }
        let mut notes = BTreeMap::new();
        for node in self.live_learners().iter() {
            self.read_copy(node, &mut notes)?;
            self.check_served(node)?;
        }
        self.reached.note_times(
            "order of version 1 not kept",
            (self.stored_from() > self.kept_by_all_from()).into(),
        );
        self.reached.note_times(
            "order removed by retention",
            (self.highest_floor() > 1).into(),
        );
        Ok(())
    }

    /// A learner must call no operation expired that is within the retention.
    fn check_served(&self, node: NodeId) -> Result<(), Finding> {
        let (holdings, id) = (self.nodes[node].holdings(), node.0);
        let first = self.served_from(node).max(self.kept_from(node));
        let Some(decree) = (first..holdings.end).find(|decree| holdings.has(*decree)) else {
            return Ok(());
        };
        let question = Question {
            offset: decree + 1,
            count: 1,
            ..Question::about(Topic::Digests, decree)
        };
        match self
            .ask_about_order(node, question)
            .map(|answer| answer.content)
        {
            Some(Content::Lacks(next)) => found(
                Property::Durability,
                format!("n{id} must serve a cursor in decree {decree}, and skips to {next}"),
            ),
            _ => Ok(()),
        }
    }

    /// Reads all that a learner claims to have, and compares it with the order and with the `notes` of
    /// other learners. A learner that executes again after a divergence serves more than it claims.
    pub(super) fn read_copy(
        &self,
        node: NodeId,
        notes: &mut BTreeMap<u64, Note>,
    ) -> Result<(), Finding> {
        let (holdings, id) = (self.nodes[node].holdings(), node.0);
        let mut next = holdings.floor.max(1);
        let saved = self.nodes[node]
            .host
            .as_ref()
            .map_or(0, |host| host.order().saved());
        while let Some(first) =
            (next..holdings.end.min(saved + 1)).find(|decree| holdings.has(*decree))
        {
            let read = complete(Reader::new(first, 0).read(&Alone(self, node), false));
            let Some(decrees) = read.ok().filter(|decrees| !decrees.is_empty()) else {
                let what = format!("n{id} claims to have decree {first}, and cannot read it");
                return found(Property::Durability, what);
            };
            next = first + decrees.len() as u64;
            for (decree, one) in (first..).zip(decrees) {
                let known = notes.entry(decree).or_insert_with(|| one.note.clone());
                if *known != one.note || !self.order.has(Decree(decree), one.batch.value()) {
                    return found(
                        Property::Order,
                        format!("n{id} keeps another decree than {decree}"),
                    );
                }
            }
        }
        Ok(())
    }
}
