//! The end of some runs: all writers die amid their calls, and the leader too, if f allows it. A
//! fresh read and a new follower must then get all that was acknowledged.
//!
//! Nobody calls any more, so the nodes alone must decide the votes that the leader left open.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use twostep_engine::__private::mark_if;
use twostep_engine::client::call_history::End;
use twostep_engine::journal::writer::QUIET;
use twostep_engine::order::reader::{Missing, Reader};
use twostep_engine::types::{Decree, NodeId, NodeSet, Time};

use super::World;
use super::follower_links::{InFlight, NEVER, WINDOWS};
use crate::checkers::{Property, Violation};
use crate::random::Random;
use crate::workload::{self, Counter};

/// How many of 1000 runs end so, if a correct leader may die, and if not. Liars often use up f.
const PER_MILLE: (u64, u64) = (800, 250);
/// How many of 1000 runs end with only f+1 learners.
const NO_QUORUM_PER_MILLE: u64 = 200;
/// The most calls that writers complete before they die.
const CALLS_MAX: u64 = 20;
/// A follower may need 500 attempts to call a decree gone. They take no time here.
const ATTEMPTS_AT_ONCE: u32 = 600;
/// The client whose identity reads. It never lies, and nobody revokes it.
const READER: usize = 0;

/// Why the end of a run fails.
pub(crate) enum Unread {
    Violation(Violation),
    Stall(String),
}

impl From<Violation> for Unread {
    fn from(violation: Violation) -> Unread {
        Unread::Violation(violation)
    }
}

impl World<'_> {
    /// Ends the run in this way, if the seed draws it. The world is healed and at rest.
    pub(crate) fn outlive_writers(&mut self, seed: u64) -> Result<(), Unread> {
        let random = &mut Random::fork(seed, "last reader");
        let leader = self.leader();
        let is_mortal = self.is_correct(leader) && self.may_die(leader);
        if !random.chance(if is_mortal { PER_MILLE.0 } else { PER_MILLE.1 }) {
            return Ok(());
        }
        let needed = Decree(self.promised_from());
        self.write_and_die(random)?;
        let until = self.now + self.progress_bound() + self.rest_bound();
        self.read_afresh(until)?;
        let gap = self.last_unprovable_gap(needed.0);
        mark_if("unprovable decree not owed to the last follower", || {
            gap.is_some_and(|gap| gap <= self.answered)
        });
        let needed = gap.map_or(needed, Decree::next);
        self.follow_afresh(needed..=self.answered, until + self.repair_bound(), random)
    }

    /// Stops all but f+1 correct learners, if the seed draws it. They must serve what they all have.
    pub(crate) fn read_without_quorum(&mut self, seed: u64) -> Result<(), Unread> {
        let random = &mut Random::fork(seed, "no quorum");
        let mut correct = Vec::from_iter(self.correct_learners().iter());
        let count = self.configuration.f() + 1;
        if !random.chance(NO_QUORUM_PER_MILLE) || correct.len() < count {
            return Ok(());
        }
        let survivors = NodeSet::from_iter(random.draw(&mut correct, count));
        self.read_from_survivors(survivors, random)
    }

    pub(super) fn read_from_survivors(
        &mut self,
        survivors: NodeSet,
        random: &mut Random,
    ) -> Result<(), Unread> {
        self.trace
            .line(|| format!("all but {survivors:?} stop for good"));
        for node in self.nodes_up().minus(survivors).iter() {
            self.stop(node)?;
        }
        for client in &mut self.clients {
            client.gone = true;
        }
        let executed = survivors.iter().map(|node| self.executed_by(node));
        let needed = Decree(self.promised_from())..=executed.fold(self.answered, Decree::min);
        // By then the survivors count the others as silent, and their journals have written all that
        // nobody waits for. The journal's pause does not shrink with T0.
        self.run(self.second() * 5, |_| false)?;
        mark_if("judge waits for the journal of a survivor", || {
            let mut hosts = survivors.iter().flat_map(|node| &self.nodes[node].host);
            hosts.any(|host| host.order().saved() < needed.end().0)
        });
        self.run(QUIET, |_| false)?;
        self.reached
            .note_times("order read from f+1 learners", (!needed.is_empty()).into());
        self.follow_afresh(needed, self.now, random)
    }

    fn nodes_up(&self) -> NodeSet {
        let nodes = self.progress();
        nodes.filter_map(|(node, far)| far.map(|_| node)).collect()
    }

    /// Whether at most f nodes are faulty with this one.
    fn may_die(&self, node: NodeId) -> bool {
        let others = self.configuration.nodes().minus(NodeSet::one(node));
        let faulty = others.iter().filter(|other| !self.is_correct(*other));
        faulty.count() < self.configuration.f() && !self.trusts_a_liar()
    }

    fn write_and_die(&mut self, random: &mut Random) -> Result<(), Unread> {
        let enough = self.committed + random.between(1, CALLS_MAX);
        self.set_clients_busy(true);
        let bound = self.progress_bound() + self.rest_bound();
        if !self.run(bound, |world| world.committed >= enough)? {
            let what = format!("after {bound:?}: an idle cluster serves no new calls");
            return Err(Unread::Stall(what));
        }
        let leader = self.leader();
        // A liar that stays alive may do more harm.
        let dies = self.nodes_up().contains(leader)
            && self.may_die(leader)
            && (self.is_correct(leader) || random.chance(500));
        if dies {
            // Its last messages reach only some nodes.
            let others = self.configuration.nodes().minus(NodeSet::one(leader));
            let unreached = others.iter().filter(|_| random.chance(400)).collect();
            let step_ns = self.scenario.links.delay_max_ns + self.scenario.syncs.delay_max_ns;
            let lasting = Duration::from_nanos(random.between(0, 4 * step_ns));
            self.cut(NodeSet::one(leader), unreached, lasting);
            self.run(lasting, |_| false)?;
            self.trace
                .line(|| format!("n{} leads and stops for good", leader.0));
            self.stop(leader)?;
        }
        self.trace.line(|| "all writers stop for good".to_owned());
        self.reached.note(if dies {
            "writers and leader died"
        } else {
            "writers died"
        });
        for client in &mut self.clients {
            client.gone = true;
        }
        Ok(())
    }

    /// The highest value of each counter that a correct client got in a reply.
    fn acknowledged(&self) -> BTreeMap<Counter, i64> {
        let mut values = BTreeMap::new();
        for client in self.clients.iter().filter(|client| !client.is_byzantine()) {
            let counters: BTreeMap<_, _> = client.operations().collect();
            for call in client.history() {
                if let End::Committed { reply, .. } = &call.end
                    && let Some(value) = reply.as_deref().and_then(workload::number)
                    && let Some(counter) = counters.get(&call.operation)
                {
                    let highest = values.entry(*counter).or_insert(value);
                    *highest = value.max(*highest);
                }
            }
        }
        values
    }

    fn read_afresh(&mut self, until: Time) -> Result<(), Unread> {
        let (acknowledged, links) = (self.acknowledged(), self.nodes_up());
        let counters = acknowledged.keys().copied();
        self.clients[READER].restart_as_reader((&self.configuration, links), counters, self.now);
        self.schedule_turn(READER, self.now);
        let is_answered = |world: &World<'_>| {
            let mut reads = world.clients[READER].last_reads().values();
            reads.all(Option::is_some)
        };
        let bound = until.since(self.now);
        if !self.run(bound, is_answered)? {
            return Err(Unread::Stall(format!(
                "after {bound:?} without writers: a fresh read has no answer; {} decrees delivered",
                self.decrees()
            )));
        }
        for (counter, read) in self.clients[READER].last_reads() {
            let (decree, value) = read.expect("all reads have their answers");
            if decree < self.answered || value < Some(acknowledged[counter]) {
                let what = format!(
                    "a fresh read finds counter {counter} at {value:?} after decree {decree}, but clients know of {} and of decree {}",
                    acknowledged[counter], self.answered
                );
                return Err(self.violation((Property::Linearizability, what)).into());
            }
        }
        Ok(())
    }

    /// It begins at decree 1. Only retention may remove a `needed` decree.
    fn follow_afresh(
        &mut self,
        needed: RangeInclusive<Decree>,
        until: Time,
        random: &mut Random,
    ) -> Result<(), Unread> {
        let (mut reader, mut attempts) = (Reader::new(1, random.count(0, 9)), 0);
        let (mut in_flight, window) = (InFlight::default(), *random.pick(&WINDOWS));
        let (needed, last) = needed.into_inner();
        while reader.next_decree() <= last.0 {
            let (next, needed) = (
                reader.next_decree(),
                needed.max(Decree(self.owed_by_all_from())),
            );
            let read = self
                .follower_links(&mut in_flight, random)
                .read(&mut reader, window, NEVER);
            let decrees = match read.expect("each read ends") {
                Ok(decrees) => decrees,
                Err(Missing::Gone { kept_from }) if next < needed.0 => {
                    reader.go_to(kept_from.clamp(next + 1, needed.0));
                    continue;
                }
                Err(missing) => {
                    let what = format!("a new follower finds decree {next} {missing:?}");
                    return Err(self.violation((Property::Durability, what)).into());
                }
            };
            for (decree, one) in (next..).map(Decree).zip(&decrees) {
                self.record_read("the last follower", decree, one);
                if one.note.decree != decree.0 || !self.order.has(decree, one.batch.value()) {
                    let what = format!("a new follower gets another decree than {decree}");
                    return Err(self.violation((Property::Order, what)).into());
                }
                self.reached.note("decree at the last follower");
            }
            attempts = if decrees.is_empty() { attempts + 1 } else { 0 };
            if attempts < ATTEMPTS_AT_ONCE {
                continue;
            }
            attempts = 0;
            if next < needed.0 {
                // Too few learners have it for a follower.
                reader.go_to(needed.0);
                continue;
            }
            if self.now >= until {
                return Err(Unread::Stall(format!(
                    "without writers: a new follower lacks decree {next}, and clients know of {}",
                    self.answered
                )));
            }
            self.run(self.scenario.tuning.t0, |_| false)?;
        }
        Ok(())
    }
}
