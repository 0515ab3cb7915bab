//! One expiring id whose requests may be ordered at any later time (protocol.md section 22).
//!
//! A producer sends two batches in each epoch. It repeats any of them through a gateway that must join first, and a
//! gateway may give its join up. The id may expire at any time.

use std::collections::BTreeSet;

const JOINS: u8 = 4;
const BATCHES: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Omitted {
    Nothing,
    JoinKeepsSequence,
    FenceOfEpochs,
    GenerationOfEpoch,
    GenerationOfLife,
    DateOfExpiry,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Join {
    call: u8,
    epoch: u8,
    sequence: u8,
    seen: u8,
    /// How often the id had expired when the gateway sent this try.
    life: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Append {
    generation: u8,
    sequence: u8,
    epoch: u8,
    life: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Id {
    generation: u8,
    epoch: u8,
    next: u8,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// Only decrees that change the id count.
    decree: u8,
    id: Option<Id>,
    expired_in: u8,
    life: u8,
    calls: u8,
    joins: BTreeSet<Join>,
    /// They stay in the network for ever.
    appends: BTreeSet<Append>,
    /// The epochs and sequences that this life has appended, and the highest epoch that has joined it.
    appended: BTreeSet<(u8, u8)>,
    highest_epoch: u8,
}

impl State {
    fn join(mut self, join: Join, omitted: Omitted) -> Result<State, &'static str> {
        self.joins.remove(&join);
        let is_awaited = join.call == self.calls;
        let Join { epoch, .. } = join;
        let id = match self.id {
            Some(id) if id.epoch > epoch && omitted != Omitted::FenceOfEpochs => return Ok(self),
            Some(id) if id.epoch >= epoch && omitted == Omitted::JoinKeepsSequence => Id {
                next: join.sequence,
                ..id
            },
            Some(id) if id.epoch >= epoch => id,
            Some(id) => {
                self.decree += 1;
                let is_new = omitted != Omitted::GenerationOfEpoch;
                Id {
                    generation: if is_new { self.decree } else { id.generation },
                    epoch,
                    next: 0,
                }
            }
            None if self.expired_in > join.seen && omitted != Omitted::DateOfExpiry => {
                let seen = self.decree;
                let life = self.life;
                let again = Join { seen, life, ..join };
                self.joins.extend(is_awaited.then_some(again));
                return Ok(self);
            }
            None if join.life < self.life => return Err("a late copy created the id"),
            None => {
                self.decree += 1;
                let is_new = omitted != Omitted::GenerationOfLife;
                Id {
                    generation: if is_new { self.decree } else { 0 },
                    epoch,
                    next: join.sequence,
                }
            }
        };
        self.id = Some(id);
        self.highest_epoch = self.highest_epoch.max(epoch);
        if is_awaited {
            let appends = (join.sequence..BATCHES).map(|sequence| Append {
                generation: id.generation,
                sequence,
                epoch,
                life: self.life,
            });
            self.appends.extend(appends);
        }
        Ok(self)
    }

    fn append(mut self, append: Append) -> Result<State, &'static str> {
        let is_next =
            |id: &&mut Id| (id.generation, id.next) == (append.generation, append.sequence);
        let Some(id) = self.id.as_mut().filter(is_next) else {
            return Ok(self);
        };
        id.next += 1;
        if append.life < self.life {
            Err("a late copy appended after the expiry")
        } else if append.epoch < self.highest_epoch {
            Err("an old epoch appended")
        } else if !self.appended.insert((append.epoch, append.sequence)) {
            Err("a batch was appended twice while its id lived")
        } else {
            Ok(self)
        }
    }

    fn expire(mut self) -> State {
        self.decree += 1;
        self.expired_in = self.decree;
        self.life += 1;
        self.id = None;
        self.appended.clear();
        self.highest_epoch = 0;
        self
    }
}

/// Returns the most batches that one life of the id has appended.
fn search(omitted: Omitted) -> Result<usize, &'static str> {
    let mut seen = BTreeSet::new();
    let mut waiting = vec![State::default()];
    while let Some(state) = waiting.pop() {
        if !seen.insert(state.clone()) {
            continue;
        }
        if state.calls < JOINS {
            for (epoch, sequence) in [(0, 0), (0, 1), (1, 0)] {
                let mut next = state.clone();
                next.calls += 1;
                next.joins.insert(Join {
                    call: next.calls,
                    epoch,
                    sequence,
                    seen: 0,
                    life: next.life,
                });
                waiting.push(next);
            }
        }
        if state.id.is_some() && state.life < 2 {
            waiting.push(state.clone().expire());
        }
        for join in &state.joins {
            waiting.push(state.clone().join(*join, omitted)?);
        }
        for append in &state.appends {
            waiting.push(state.clone().append(*append)?);
        }
    }
    Ok(seen.iter().map(|it| it.appended.len()).max().unwrap())
}

#[test]
fn a_living_id_appends_each_batch_once_and_late_copies_do_nothing() {
    assert_eq!(search(Omitted::Nothing), Ok(2 * usize::from(BATCHES)));
}

#[test]
fn each_rule_is_needed() {
    for omitted in [
        Omitted::JoinKeepsSequence,
        Omitted::FenceOfEpochs,
        Omitted::GenerationOfEpoch,
        Omitted::GenerationOfLife,
        Omitted::DateOfExpiry,
    ] {
        assert!(search(omitted).is_err(), "{omitted:?}");
    }
}
