//! One name whose requests may be ordered at any later time (protocol.md section 15).
//!
//! A user makes one call after the other, and may give each up. A call opens or deletes the name.
//! After an open, the user sends the next two lines of a file, each of them any number of times.

use std::collections::BTreeSet;

const CALLS: u8 = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Omitted {
    Nothing,
    Fence,
    Sequence,
    DateOfOpening,
    DateOfDeletion,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Change {
    call: u8,
    opens: bool,
    seen: u8,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// Only decrees that open or delete count.
    decree: u8,
    /// The decree that opened the name is its generation.
    opened_in: Option<u8>,
    deleted_in: u8,
    next: u8,
    changes: BTreeSet<Change>,
    /// Generation and sequence. They stay in the network for ever.
    appends: BTreeSet<(u8, u8)>,
    calls: u8,
    /// The newest call that has succeeded while its user waited, and its decree.
    answered: u8,
    answered_in: u8,
}

impl State {
    fn change(mut self, change: Change, omitted: Omitted) -> Result<State, &'static str> {
        self.changes.remove(&change);
        let is_awaited = change.call == self.calls;
        let is_outdated = match self.opened_in {
            Some(opened_in) => opened_in > change.seen && omitted != Omitted::DateOfOpening,
            None => {
                change.opens && self.deleted_in > change.seen && omitted != Omitted::DateOfDeletion
            }
        };
        if is_outdated {
            let seen = self.decree;
            self.changes
                .extend(is_awaited.then_some(Change { seen, ..change }));
            return Ok(self);
        }
        if change.call < self.answered && (change.opens || self.opened_in.is_some()) {
            return Err("a late copy changed the name");
        }
        self.decree += 1;
        self.opened_in = change.opens.then_some(self.decree);
        if !change.opens {
            self.deleted_in = self.decree;
            self.next = 0;
        }
        if is_awaited {
            self.answered = change.call;
            self.answered_in = self.decree;
            if change.opens {
                self.appends
                    .extend([self.next, self.next + 1].map(|line| (self.decree, line)));
            }
        }
        Ok(self)
    }
}

/// Returns the most lines that were appended.
fn search(omitted: Omitted) -> Result<u8, &'static str> {
    let mut seen = BTreeSet::new();
    let mut waiting = vec![State::default()];
    while let Some(state) = waiting.pop() {
        if !seen.insert(state.clone()) {
            continue;
        }
        if state.calls < CALLS {
            for opens in [true, false] {
                let mut next = state.clone();
                next.calls += 1;
                next.changes.insert(Change {
                    call: next.calls,
                    opens,
                    seen: 0,
                });
                waiting.push(next);
            }
        }
        for change in &state.changes {
            waiting.push(state.clone().change(*change, omitted)?);
        }
        for &(generation, line) in &state.appends {
            if state
                .opened_in
                .is_some_and(|present| present == generation || omitted == Omitted::Fence)
                && (line == state.next || omitted == Omitted::Sequence)
            {
                if generation < state.answered_in {
                    return Err("a zombie appended");
                } else if line != state.next {
                    return Err("the order is no prefix of the file");
                }
                waiting.push(State {
                    next: state.next + 1,
                    ..state.clone()
                });
            }
        }
    }
    Ok(seen.iter().map(|state| state.next).max().unwrap())
}

#[test]
fn the_order_is_a_prefix_and_late_copies_do_nothing() {
    assert_eq!(search(Omitted::Nothing), Ok(2 * CALLS));
}

#[test]
fn each_rule_is_needed() {
    for omitted in [
        Omitted::Fence,
        Omitted::Sequence,
        Omitted::DateOfOpening,
        Omitted::DateOfDeletion,
    ] {
        assert!(search(omitted).is_err(), "{omitted:?}");
    }
}
