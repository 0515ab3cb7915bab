//! Judges the promise about the order: each correct learner gets each decree within retention.
//!
//! Operators wait for the repair before they take a copy away. The faults of a scenario do not, so they
//! may forfeit a decree.

use std::sync::Arc;
use std::time::Duration;

use twostep_engine::__private::{Holdings, Rule, StorageStatus};
use twostep_engine::configuration::Configuration;
use twostep_engine::execution::notes::Note;
use twostep_engine::order::Learners;
use twostep_engine::order::messages::{Answer, Question};
use twostep_engine::order::reader::Reader;
use twostep_engine::types::{Decree, NodeId, NodeSet};

use super::World;
use super::mirror::complete;
use crate::checkers::{Finding, Property, Violation, found};

/// The longest repair, in seconds of the upkeep. A silent liar may cost 24 for each question.
const REPAIR_SECONDS_MAX: u32 = 200;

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
        let is_lost = |decree: &u64| all.iter().all(|one| one.lacks(*decree));
        self.forfeited
            .extend((1..=self.decrees().0).filter(is_lost));
    }

    /// Retention has removed no decree from this one on.
    pub(super) fn floor(&self) -> u64 {
        let all = self.holdings(self.configuration.learners());
        all.iter().map(|one| one.floor).fold(1, u64::max)
    }

    /// The first decree from which on all live learners must have the order, or get it.
    pub(super) fn promised_from(&self) -> u64 {
        let all = self.holdings(self.live_learners());
        let lacked = |decree: &u64| {
            all.iter()
                .any(|one| one.lacks(*decree) && *decree < one.end)
        };
        let decrees = self.floor()..self.decrees().0 + 1;
        decrees
            .clone()
            .rfind(lacked)
            .map_or(decrees.start, |decree| decree + 1)
    }

    fn is_linked(&self, decree: u64) -> bool {
        let mut epochs = self.epochs.clusters.iter();
        let epoch = epochs.rfind(|epoch| epoch.base().0 < decree);
        // A learner that has diverged keeps other links.
        self.corrupted.is_empty()
            && epoch.is_some_and(|it| Rule::LinkedNotes.holds_in(it.version()))
    }

    /// The newest decree that a live learner lacks although the others can prove it.
    fn unrepaired(&self) -> Option<(NodeId, u64)> {
        let (live, quorum) = (self.live_learners(), self.configuration.quorums().reply);
        let all = Vec::from_iter(live.iter().zip(self.holdings(live)));
        let end = all.iter().map(|(_, one)| one.end).min()?;
        let mut has_next = true;
        for decree in (self.floor()..end).rev() {
            let holders = all.iter().filter(|(_, one)| one.has(decree)).count();
            let is_linked = has_next && self.is_linked(decree) && self.is_linked(decree + 1);
            has_next = holders >= if is_linked { 1 } else { quorum };
            if has_next && holders < all.len() {
                return all
                    .iter()
                    .find(|it| !it.1.has(decree))
                    .map(|it| (it.0, decree));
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
        let (all, floor) = (self.holdings(self.configuration.learners()), self.floor());
        let is_lost = |decree: &u64| all.iter().all(|one| one.lacks(*decree));
        for decree in (floor..=self.answered.0).filter(is_lost) {
            if !self.forfeited.contains(&decree) {
                return found(
                    Property::Durability,
                    format!("no correct learner has decree {decree}"),
                );
            }
            self.reached.note("decree lost beyond the promise");
        }
        let mut notes = Vec::new();
        let bytes = self
            .live_learners()
            .iter()
            .map(|node| self.read_copy(node, &mut notes));
        let bytes = bytes
            .collect::<Result<Vec<u64>, Finding>>()?
            .into_iter()
            .max();
        let options = self.nodes.0.iter().map(|node| &node.options);
        let kept = options.filter_map(|it| match (it.order_age_s, it.order_bytes) {
            (0, 0) => None,
            (0, bytes) => Some(bytes),
            _ => Some(0),
        });
        let is_whole = self.promised_from() == floor && self.forfeited.is_empty();
        // The manual promises an order on disk only from protocol version 2 on.
        let mut epochs = self.epochs.clusters.iter();
        let epoch = epochs.rfind(|epoch| epoch.base().0 + 1 < floor);
        if epoch.is_some_and(|epoch| epoch.version() == 1) {
            self.reached.note("order of version 1 not kept");
        } else if floor > 1
            && is_whole
            && kept
                .min()
                .is_none_or(|kept| bytes.is_some_and(|it| it < kept))
        {
            let what = format!(
                "a learner has removed the decrees below {floor}, and no retention allows that"
            );
            return found(Property::Durability, what);
        }
        self.reached
            .note_times("order removed by retention", (floor > 1).into());
        Ok(())
    }

    /// Reads all that a learner claims to have, and compares it with the order and with the `notes` of
    /// other learners. Returns about as many bytes as its retention counts, and no fewer.
    pub(super) fn read_copy(
        &self,
        node: NodeId,
        notes: &mut Vec<Option<Note>>,
    ) -> Result<u64, Finding> {
        let (holdings, id, mut bytes) = (self.nodes[node].holdings(), node.0, 0);
        let mut next = holdings.floor.max(1);
        notes.resize(
            notes
                .len()
                .max(usize::try_from(holdings.end).expect("few decrees")),
            None,
        );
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
                bytes += (one.note.to_bytes().len() + one.note.length + 256) as u64;
                let known = notes[usize::try_from(decree).expect("few decrees")]
                    .get_or_insert_with(|| one.note.clone());
                if *known != one.note || !self.order.has(Decree(decree), one.batch.value()) {
                    return found(
                        Property::Order,
                        format!("n{id} keeps another decree than {decree}"),
                    );
                }
            }
        }
        Ok(bytes)
    }
}
