//! One client's debts under one leader (`engine/docs/gate.md`, "Usage").
//!
//! Each request is a bundle of one unit. The client has one producer and one idempotency key. A hostile
//! client sends any request, any number of times. A lying leader orders any request that the client
//! has ever sent, in any order. No time passes, so the rates forgive nothing.

use std::collections::{BTreeSet, VecDeque};

const SEQS: u8 = 4;
const LIMIT: u8 = 2;
/// The leader looks bundles up below this headroom, and the other proposers below the next.
const LEADER_MARGIN: u8 = 1;
const PROPOSER_MARGIN: u8 = 2;
/// The model leaves a correct leader no slack.
const ALLOWANCE: u8 = LIMIT;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Omitted {
    Nothing,
    BoundOnFlight,
    Lookup,
    OneAtATime,
    LookupOfProposers,
    /// Gaps count for the client.
    GapsAsReplays,
    Allowance,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Content {
    Line(u8),
    Keyed,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Request {
    seq: u8,
    content: Content,
}

#[derive(Clone, Copy, PartialEq)]
enum Outcome {
    Appended,
    Refused,
    Replayed,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    used_seqs: BTreeSet<u8>,
    next_line: u8,
    has_key: bool,
    refused: u8,
    replayed: u8,
    /// What the disks hold. No rule reads these two.
    appended: u8,
    wasted: u8,
    in_flight: VecDeque<Request>,
    /// What a correct client has sent.
    sent: BTreeSet<Request>,
}

impl State {
    fn look_up(&self, request: Request, omitted: Omitted) -> Outcome {
        match request.content {
            _ if self.used_seqs.contains(&request.seq) => Outcome::Replayed,
            Content::Keyed if self.has_key => Outcome::Refused,
            Content::Line(line) if line < self.next_line => Outcome::Refused,
            Content::Line(line) if line > self.next_line => match omitted {
                Omitted::GapsAsReplays => Outcome::Refused,
                _ => Outcome::Replayed,
            },
            _ => Outcome::Appended,
        }
    }

    fn execute(mut self, request: Request, omitted: Omitted) -> State {
        let outcome = self.look_up(request, omitted);
        self.used_seqs.insert(request.seq);
        self.wasted += u8::from(outcome != Outcome::Appended);
        match outcome {
            Outcome::Refused => self.refused += 1,
            Outcome::Replayed => self.replayed += 1,
            Outcome::Appended => {
                self.appended += 1;
                self.has_key |= request.content == Content::Keyed;
                self.next_line += u8::from(request.content != Content::Keyed);
                self.refused = self.refused.saturating_sub(1);
                self.replayed = self.replayed.saturating_sub(1);
            }
        }
        self
    }

    fn headroom(&self) -> u8 {
        LIMIT.saturating_sub(self.refused.max(self.replayed))
    }

    /// Whether the waste of this request leaves `margin` free.
    fn fits(&self, request: Request, margin: u8, omitted: Omitted) -> bool {
        match self.look_up(request, omitted) {
            Outcome::Appended => true,
            Outcome::Refused => self.refused + 1 + margin <= LIMIT,
            Outcome::Replayed => self.replayed + 1 + margin <= LIMIT,
        }
    }

    /// Rules 1 and 2.
    fn leader_proposes(&self, request: Request, omitted: Omitted) -> bool {
        let flying = self.in_flight.len();
        if self.headroom() >= LEADER_MARGIN {
            return flying < usize::from(self.headroom()) || omitted == Omitted::BoundOnFlight;
        }
        (flying == 0 || omitted == Omitted::OneAtATime)
            && (self.fits(request, 0, omitted) || omitted == Omitted::Lookup)
    }

    /// Rule 3. No proposer tracks a settled request.
    fn proposer_times(&self, request: Request, omitted: Omitted) -> bool {
        !self.used_seqs.contains(&request.seq)
            && (self.headroom() >= PROPOSER_MARGIN
                || omitted == Omitted::LookupOfProposers
                || self.fits(request, PROPOSER_MARGIN - LEADER_MARGIN, omitted))
    }

    /// Rule 4.
    fn deposes(&self, omitted: Omitted) -> bool {
        self.refused.max(self.replayed) > ALLOWANCE && omitted != Omitted::Allowance
    }

    /// The order may hold two debts at their limit, with the one request that exceeds it.
    fn check_disks(&self) -> Result<(), &'static str> {
        if self.wasted > 2 * ALLOWANCE + 1 + 2 * self.appended {
            return Err("the disks hold more waste than stated");
        }
        Ok(())
    }
}

/// Visits each state, and returns their number.
fn visit(
    steps: impl Fn(&State) -> Result<Vec<State>, &'static str>,
) -> Result<usize, &'static str> {
    let mut seen = BTreeSet::new();
    let mut waiting = VecDeque::from([State::default()]);
    while let Some(state) = waiting.pop_front() {
        if seen.insert(state.clone()) {
            state.check_disks()?;
            waiting.extend(steps(&state)?);
        }
    }
    Ok(seen.len())
}

fn hostile_client(omitted: Omitted) -> Result<usize, &'static str> {
    let contents = [Content::Keyed, Content::Line(0), Content::Line(1)];
    let requests = (0..SEQS).flat_map(|seq| contents.map(|content| Request { seq, content }));
    let requests = Vec::from_iter(requests);
    visit(|state| {
        if state.deposes(omitted) {
            return Err("a correct leader exceeds its allowance");
        }
        let mut steps = Vec::new();
        for request in &requests {
            let proposes = state.leader_proposes(*request, omitted);
            if state.in_flight.is_empty() && !proposes && state.proposer_times(*request, omitted) {
                return Err("a correct leader is judged by a request that it must drop");
            }
            if proposes && state.in_flight.len() <= usize::from(LIMIT) {
                let mut next = state.clone();
                next.in_flight.push_back(*request);
                steps.push(next);
            }
        }
        let mut next = state.clone();
        if let Some(request) = next.in_flight.pop_front() {
            steps.push(next.execute(request, omitted));
        }
        Ok(steps)
    })
}

/// The producer sends each line once, and again only after its gap was answered.
fn lying_leader(omitted: Omitted) -> Result<usize, &'static str> {
    visit(|state| {
        if state.refused > 0 {
            return Err("the leader has drained a correct client");
        }
        if state.deposes(omitted) {
            return Ok(Vec::new());
        }
        let is_open = |request: &&Request| !state.used_seqs.contains(&request.seq);
        let open = Vec::from_iter(state.sent.iter().filter(is_open));
        let is_next = |request: &&&Request| request.content == Content::Line(state.next_line);
        if let Some(next) = open.iter().find(is_next)
            && !state.proposer_times(**next, omitted)
        {
            return Err("the leader can censor a correct client");
        }
        let ordered = state.sent.iter();
        let mut steps = Vec::from_iter(ordered.map(|one| state.clone().execute(*one, omitted)));
        let seq = u8::try_from(state.sent.len()).unwrap();
        let content = (state.next_line..)
            .map(Content::Line)
            .find(|line| open.iter().all(|request| request.content != *line));
        if let Some(content) = content.filter(|_| seq <= SEQS) {
            let mut next = state.clone();
            next.sent.insert(Request { seq, content });
            steps.push(next);
        }
        Ok(steps)
    })
}

#[test]
fn a_hostile_client_deposes_no_correct_leader_and_wastes_a_bounded_amount() {
    assert!(hostile_client(Omitted::Nothing).unwrap() > 1000);
}

#[test]
fn a_leader_that_replays_and_reorders_neither_drains_nor_censors_a_client() {
    assert!(lying_leader(Omitted::Nothing).unwrap() > 100);
}

#[test]
fn each_rule_is_needed() {
    let exceeds = Err("a correct leader exceeds its allowance");
    for omitted in [Omitted::BoundOnFlight, Omitted::Lookup, Omitted::OneAtATime] {
        assert_eq!(hostile_client(omitted), exceeds, "{omitted:?}");
    }
    assert_eq!(
        hostile_client(Omitted::LookupOfProposers),
        Err("a correct leader is judged by a request that it must drop")
    );
    assert_eq!(
        lying_leader(Omitted::GapsAsReplays),
        Err("the leader has drained a correct client")
    );
    assert_eq!(
        lying_leader(Omitted::Allowance),
        Err("the disks hold more waste than stated")
    );
}
