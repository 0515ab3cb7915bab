//! The lease, and one group whose requests may be ordered at any later time (protocol.md section 23).
//!
//! Two gateways take the lease from each other at any time, because the model has no clock. A deposed one does not
//! know that, and keeps sending. The group may expire, and a coordinator may give each request up.

use std::collections::BTreeSet;

const REQUESTS: u8 = 4;
const TERMS: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Omitted {
    Nothing,
    Term,
    Counter,
    FenceOfGroup,
    FloorOfFence,
    FloorOfDeletion,
    FloorOfExpiry,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Commit,
    Fence,
    Delete,
}

/// Counters rise within a term. The model numbers all requests, so that it can also judge by them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Request {
    term: u8,
    counter: u8,
    action: Action,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    term: u8,
    floor: u8,
    /// The term and the counter of the stored group.
    group: Option<(u8, u8)>,
    /// The term that each gateway believes to hold.
    believed: [u8; 2],
    sent: u8,
    network: BTreeSet<Request>,
    /// The newest request of the present term that has run, and how many commits have.
    newest_run: u8,
    commits: u8,
}

impl State {
    fn counter(&self) -> u8 {
        match self.group {
            Some((term, counter)) if term == self.term => counter,
            Some(_) => 0,
            None => self.floor,
        }
    }

    fn execute(mut self, request: Request, omitted: Omitted) -> Result<State, &'static str> {
        self.network.remove(&request);
        if request.term != self.term && omitted != Omitted::Term
            || request.counter <= self.counter() && omitted != Omitted::Counter
        {
            return Ok(self);
        }
        if request.term < self.term {
            return Err("a deposed coordinator changed the group");
        } else if request.counter < self.newest_run {
            return Err("a late request undid a later one");
        }
        self.newest_run = request.counter;
        let ticket = Some((request.term, request.counter));
        match (request.action, self.group, omitted) {
            (Action::Commit, ..) => {
                self.group = ticket;
                self.commits += 1;
            }
            (Action::Fence, Some(_), Omitted::FenceOfGroup)
            | (Action::Fence, None, Omitted::FloorOfFence) => {}
            (Action::Fence, Some(_), _) => self.group = ticket,
            (Action::Delete, _, Omitted::FloorOfDeletion) => self.group = None,
            (Action::Fence | Action::Delete, ..) => {
                self.group = None;
                self.floor = self.floor.max(request.counter);
            }
        }
        Ok(self)
    }

    fn expire(mut self, omitted: Omitted) -> State {
        if omitted != Omitted::FloorOfExpiry {
            self.floor = self.floor.max(self.counter());
        }
        self.group = None;
        self
    }

    fn take_over(mut self, gateway: usize) -> State {
        self.term += 1;
        self.believed[gateway] = self.term;
        self.floor = 0;
        self.newest_run = 0;
        self
    }
}

/// Returns the most commits that have run.
fn search(omitted: Omitted) -> Result<u8, &'static str> {
    let mut seen = BTreeSet::new();
    let mut waiting = vec![State::default()];
    while let Some(state) = waiting.pop() {
        if !seen.insert(state.clone()) {
            continue;
        }
        for (gateway, term) in state.believed.into_iter().enumerate() {
            if state.term < TERMS {
                waiting.push(state.clone().take_over(gateway));
            }
            if term == 0 || state.sent == REQUESTS {
                continue;
            }
            for action in [Action::Commit, Action::Fence, Action::Delete] {
                let mut next = state.clone();
                next.sent += 1;
                next.network.insert(Request {
                    term,
                    counter: next.sent,
                    action,
                });
                waiting.push(next);
            }
        }
        waiting.push(state.clone().expire(omitted));
        for request in &state.network {
            waiting.push(state.clone().execute(*request, omitted)?);
        }
    }
    Ok(seen.iter().map(|state| state.commits).max().unwrap())
}

#[test]
fn no_late_or_deposed_request_changes_a_group() {
    assert_eq!(search(Omitted::Nothing), Ok(REQUESTS));
}

#[test]
fn each_rule_is_needed() {
    for omitted in [
        Omitted::Term,
        Omitted::Counter,
        Omitted::FenceOfGroup,
        Omitted::FloorOfFence,
        Omitted::FloorOfDeletion,
        Omitted::FloorOfExpiry,
    ] {
        assert!(search(omitted).is_err(), "{omitted:?}");
    }
}
