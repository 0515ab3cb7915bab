//! What Kafka's clients rely on: one coordinator in each term, no change of a group after a later one, and one
//! generation for each epoch of an id. A refusal needs a cause in the order.

use std::collections::BTreeMap;

use super::{Breach, Guarantee};

/// An id lives at least this long without a use.
const ID_LIFETIME_NS: u64 = 86_400 * 1_000_000_000;

/// A term, and a counter.
pub(crate) type Ticket = (u64, u64);
/// An address, and when the process started.
pub(crate) type Process = (String, u64);

/// An executed request of one client, with its answer.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    Renewed {
        process: Process,
        term: u64,
        holder: String,
    },
    /// Its renewal was refused.
    Replaced(Process),
    Left(Process),
    Changed {
        group: String,
        ticket: Ticket,
    },
    Deposed(Ticket),
    Outdated(Ticket),
    Joined {
        id: String,
        epoch: u16,
        /// None if the epoch is fenced.
        generation: Option<String>,
        time_ns: u64,
    },
}

/// What the answers to one client have shown.
#[derive(Debug, Default)]
pub(crate) struct Fencing {
    pub term: u64,
    /// None after it has left.
    holder: Option<Process>,
    /// The latest start at each address.
    starts: BTreeMap<String, u64>,
    tickets: BTreeMap<String, Ticket>,
    ids: BTreeMap<String, Id>,
}

#[derive(Debug)]
struct Id {
    epoch: u16,
    /// The present one is the last.
    generations: Vec<String>,
    used_ns: u64,
}

impl Fencing {
    pub fn add(&mut self, event: &Event) -> Result<(), Breach> {
        let before = format!("{self:?}");
        match self.follow(event.clone()) {
            true => Ok(()),
            false => Guarantee::Fenced.broken(format!("{event:?} follows {before}")),
        }
    }

    /// Returns whether the answer can be true.
    fn follow(&mut self, event: Event) -> bool {
        match event {
            Event::Renewed {
                process,
                term,
                holder,
            } => {
                let start = self.starts.entry(process.0.clone()).or_default();
                *start = process.1.max(*start);
                let is_new = term > self.term;
                if is_new {
                    self.term = term;
                    self.holder = Some(process.clone());
                }
                let is_holder =
                    |it: &Process| it.0 == holder && (it.0 != process.0 || *it == process);
                term == self.term && self.holder.as_ref().is_some_and(is_holder)
            }
            Event::Replaced((address, started)) => self.starts.get(&address) > Some(&started),
            Event::Left(process) => {
                self.holder.take_if(|it| *it == process);
                true
            }
            Event::Changed { group, ticket } => {
                self.is_current(ticket) && self.tickets.insert(group, ticket) < Some(ticket)
            }
            Event::Deposed(ticket) => !self.is_current(ticket),
            Event::Outdated(ticket) => self.tickets.values().any(|it| *it >= ticket),
            Event::Joined {
                id,
                epoch,
                generation,
                time_ns,
            } => self.join(id, (epoch, generation), time_ns),
        }
    }

    fn is_current(&self, (term, _): Ticket) -> bool {
        term == self.term && self.holder.is_some()
    }

    fn join(
        &mut self,
        id: String,
        (epoch, generation): (u16, Option<String>),
        now_ns: u64,
    ) -> bool {
        let Some(generation) = generation else {
            return self.ids.get(&id).is_some_and(|it| it.epoch > epoch);
        };
        let known = self.ids.entry(id).or_insert(Id {
            epoch,
            generations: Vec::new(),
            used_ns: now_ns,
        });
        let is_same = known.generations.last() == Some(&generation);
        let may_have_expired = now_ns.abs_diff(known.used_ns) >= ID_LIFETIME_NS;
        let may_be_new = known.generations.is_empty() || epoch > known.epoch || may_have_expired;
        let fits = match is_same {
            true => epoch == known.epoch,
            false => may_be_new && !known.generations.contains(&generation),
        };
        known.epoch = epoch;
        known.used_ns = now_ns;
        known.generations.extend((!is_same).then_some(generation));
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_change_a_second_holder_and_a_refusal_without_a_cause_are_found() {
        let renewed = |address: &str, term, holder: &str| Event::Renewed {
            process: (address.to_owned(), 1),
            term,
            holder: holder.to_owned(),
        };
        let changed = |ticket| Event::Changed {
            group: "g".to_owned(),
            ticket,
        };
        let joined = |epoch, generation: &str| Event::Joined {
            id: "i".to_owned(),
            epoch,
            generation: Some(generation.to_owned()),
            time_ns: 0,
        };
        let clean = [
            renewed("a", 1, "a"),
            renewed("b", 2, "b"),
            renewed("a", 2, "b"),
            changed((2, 5)),
            joined(1, "x"),
            joined(1, "x"),
        ];
        for wrong in [
            changed((1, 9)),
            changed((2, 5)),
            renewed("a", 2, "a"),
            Event::Deposed((2, 6)),
            Event::Outdated((2, 6)),
            joined(1, "y"),
            joined(2, "x"),
            joined(0, "y"),
        ] {
            let mut fencing = Fencing::default();
            clean.iter().for_each(|event| fencing.add(event).unwrap());
            assert!(fencing.add(&wrong).is_err(), "{wrong:?}");
        }
    }
}
