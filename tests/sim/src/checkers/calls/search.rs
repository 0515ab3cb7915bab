//! Linearizability of one key: the search of Wing and Gong with Lowe's memory of configurations.
//!
//! A history is linearizable if each answered call can take effect at one moment between its start
//! and its reply, and each open call at one moment after its start or never, so that the key gives
//! the same replies.
//!
//! ```text
//! calls      ├── put 1 ──┤      ├───── get: 2 ─────┤
//!                  ├──────── put 2 ────────┤
//! moments         1            2      3                 put 1, put 2, get
//! ```
//!
//! The search places calls in order. The next call must have started before the first reply among
//! those that are left. If none fits, the search takes the last choice back. A configuration (the
//! placed calls, and what is stored) that was seen before leads nowhere new. The search remembers
//! it as one word of 128 bits: the exclusive or of a random word for each placed call. Two
//! configurations with the same word are as unlikely as a broken digest.
//!
//! Four rules keep the search linear in practice:
//!
//! - a call that fits and changes nothing, such as a get, is placed at once;
//! - an open call is placed only if it changes something and the next call does not fit without it;
//! - equal open calls are placed in the order of their starts;
//! - calls are tried in the order of their decrees, so that a correct history needs no wrong
//!   choice. If the first one does not fit, calls that bring the key closer to it come next.
//!
//! [`layers`](super::layers) runs the same search on the calls of one decree after another.
//!
//! *Bounds.* [`CONFIGURATIONS_MAX`] configurations. A key that needs more is undecided, which does
//! not mean correct.
//!
//! *Sources.* Wing and Gong, "Testing and verifying concurrent objects", 1993; Lowe, "Testing for
//! linearizability", 2017.

use std::collections::{BTreeMap, HashSet};

use twostep_crypto::SplitMix;

use super::pending::{PendingCalls, Step};
use super::register::{Interner, Op, Reply, Stored};

/// The search of one key looks at this many configurations.
pub const CONFIGURATIONS_MAX: usize = 2 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchResult {
    Linearizable,
    Violated(LongestOrder),
    /// The search reached its bound.
    Undecided,
}

/// The end of the longest order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongestOrder {
    pub placed: usize,
    /// Among the steps that are left, the one with the first reply.
    pub step: usize,
    pub held: Stored,
}

/// Searches any order for the calls of a key that is absent at first.
pub fn search(interner: &Interner, steps: &[Step]) -> SearchResult {
    let mut search = Search::new(interner, steps);
    let answered = (0..steps.len()).filter(|step| !steps[*step].is_open());
    search.begin(&answered.collect::<Vec<_>>(), u64::MAX, Stored::Absent, &[]);
    match search.advance() {
        Advance::End => SearchResult::Linearizable,
        Advance::OverBound => SearchResult::Undecided,
        Advance::Exhausted => search
            .longest
            .map_or(SearchResult::Linearizable, SearchResult::Violated),
    }
}

/// Open calls with the same operation.
struct OpenGroup {
    op: Op,
    /// The steps, sorted by their starts.
    steps: Vec<usize>,
    placed: usize,
}

/// A choice, and the configuration before it.
struct Choice {
    what: Put,
    held: Stored,
    without: Option<Stored>,
    /// Where to continue after taking this choice back.
    cursor: Cursor,
}

/// An answered step, or the next call of a group of open ones.
#[derive(Clone, Copy)]
enum Put {
    Answered(usize),
    Open(usize),
}

/// The position among the choices of one configuration. There are four rounds: answered calls by
/// decree and open ones in turn.
#[derive(Clone, Copy, Default)]
struct Cursor {
    round: u8,
    after: Option<(u64, usize)>,
}

impl Cursor {
    const SPENT: Cursor = Cursor {
        round: ROUNDS,
        after: None,
    };
}

const ROUNDS: u8 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advance {
    /// All answered steps are placed. There may be other orders.
    End,
    /// There is no other order.
    Exhausted,
    /// The search reached its bound.
    OverBound,
}

/// Searches orders for some answered steps of a key together with any of its open calls.
pub struct Search<'a> {
    interner: &'a Interner,
    steps: &'a [Step],
    pending: PendingCalls,
    /// The first reply among the steps of later decrees.
    until: u64,
    open: Vec<OpenGroup>,
    /// The groups whose effect depends on the stored value: additions and swaps.
    dependent: Vec<usize>,
    /// Whether all open additions have the same sign.
    one_way: bool,
    /// The groups of puts by their value.
    puts: BTreeMap<Stored, usize>,
    /// Groups that may help any step: deletions, additions, swaps, and puts before those.
    always: Vec<usize>,
    pub held: Stored,
    /// What would be stored without the last placed call, if that was an open one.
    without: Option<Stored>,
    /// The exclusive or of the words of all placed calls.
    word: u128,
    seen: HashSet<u128>,
    /// Configurations seen in the current layer.
    configurations: usize,
    choices: Vec<Choice>,
    cursor: Cursor,
    /// The number of placed answered steps.
    placed: usize,
    /// None if there were no steps.
    pub longest: Option<LongestOrder>,
}

impl<'a> Search<'a> {
    pub fn new(interner: &'a Interner, steps: &'a [Step]) -> Search<'a> {
        let mut open: BTreeMap<Op, Vec<usize>> = BTreeMap::new();
        for (place, step) in steps.iter().enumerate().filter(|(_, step)| step.is_open()) {
            open.entry(step.op).or_default().push(place);
        }
        let group = |(op, mut alike): (Op, Vec<usize>)| {
            alike.sort_by_key(|place| steps[*place].invoked);
            OpenGroup {
                op,
                steps: alike,
                placed: 0,
            }
        };
        let open: Vec<OpenGroup> = open.into_iter().map(group).collect();
        let depends = |place: &usize| matches!(open[*place].op, Op::Add(_) | Op::Swap(..));
        let put = |place: usize| match open[place].op {
            Op::Put(held) => Some((held, place)),
            _ => None,
        };
        let expected = |held: Stored| {
            let expects =
                |group: &OpenGroup| matches!(group.op, Op::Swap(expected, _) if expected == held);
            open.iter().any(expects)
        };
        let helps = |place: &usize| match open[*place].op {
            Op::Put(held) => interner.as_number(held).is_some() || expected(held),
            _ => true,
        };
        Search {
            interner,
            steps,
            pending: PendingCalls::default(),
            until: u64::MAX,
            dependent: (0..open.len()).filter(depends).collect(),
            one_way: one_way(&open),
            puts: (0..open.len()).filter_map(put).collect(),
            always: (0..open.len()).filter(helps).collect(),
            open,
            held: Stored::Absent,
            without: None,
            word: 0,
            seen: HashSet::new(),
            configurations: 0,
            choices: Vec::new(),
            cursor: Cursor::default(),
            placed: 0,
            longest: None,
        }
    }

    /// Starts again with these answered steps. The key stores `held`, and the open calls of `used`
    /// are placed already.
    pub fn begin(&mut self, answered: &[usize], until: u64, held: Stored, used: &[usize]) {
        self.pending = PendingCalls::new(self.steps, answered);
        self.until = until;
        self.open.iter_mut().for_each(|group| group.placed = 0);
        used.iter().for_each(|group| self.open[*group].placed += 1);
        (self.held, self.without) = (held, None);
        (self.word, self.placed, self.cursor) = (0, 0, Cursor::default());
        self.choices.clear();
        self.seen.clear();
    }

    /// Begins a layer of later calls, with a new bound.
    pub fn next_layer(&mut self) {
        (self.longest, self.configurations) = (None, 0);
    }

    /// Searches the next order of all steps.
    pub fn advance(&mut self) -> Advance {
        if self.pending.is_empty() && !self.back() {
            return Advance::Exhausted;
        }
        while let Some(first) = self.pending.first_answer() {
            let placed = self.placed;
            if self.longest.is_none_or(|longest| placed >= longest.placed) {
                self.longest = Some(LongestOrder {
                    placed,
                    step: first,
                    held: self.held,
                });
            }
            let mut cursor = self.cursor;
            let goes_on = match self.choose(&mut cursor) {
                Some(what) => self.enter(what, cursor) || self.back(),
                None => self.back(),
            };
            if !goes_on {
                return Advance::Exhausted;
            }
            if self.configurations > CONFIGURATIONS_MAX {
                return Advance::OverBound;
            }
        }
        Advance::End
    }

    /// The groups of the open calls placed since [`Search::begin`].
    pub fn opened(&self) -> impl Iterator<Item = usize> {
        self.choices.iter().filter_map(|choice| match choice.what {
            Put::Open(group) => Some(group),
            Put::Answered(_) => None,
        })
    }

    /// The next call must have started by this time.
    fn made_by(&self) -> u64 {
        let first = self.pending.first_answer();
        first.map_or(self.until, |step| self.steps[step].answered.min(self.until))
    }

    fn choose(&self, cursor: &mut Cursor) -> Option<Put> {
        if cursor.round == 0 && cursor.after.is_none() {
            // If a call changes nothing, no other choice is needed.
            if let Some(step) = self.candidates().find(|step| self.is_still(*step)) {
                *cursor = Cursor::SPENT;
                return Some(Put::Answered(step));
            }
        }
        let place_of = |step: usize| (self.steps[step].decree, step);
        let first = self.candidates().min_by_key(|step| place_of(*step))?;
        let made_by = self.made_by();
        let openable = self.openable();
        while cursor.round < ROUNDS {
            let early = cursor.round < 2;
            let next = if cursor.round.is_multiple_of(2) {
                // Answered calls: first the one with the lowest decree and those that help it,
                // later the others.
                let fitting = self.candidates().filter(|step| {
                    let Some(after) = self.fits(*step, self.held) else {
                        return false;
                    };
                    let alike = self.steps[*step].decree == self.steps[first].decree;
                    early == (*step == first || alike && self.helps(after, first))
                });
                let places = fitting.map(place_of);
                places.filter(|place| Some(*place) > cursor.after).min()
            } else {
                // Open calls: first those that help, later the others.
                openable.iter().find_map(|place| {
                    let untried = Some((0, *place)) > cursor.after;
                    let after = untried.then(|| self.opens(*place, made_by))??;
                    (early == self.helps(after, first)).then_some((0, *place))
                })
            };
            let Some(place) = next else {
                *cursor = Cursor {
                    round: cursor.round + 1,
                    after: None,
                };
                continue;
            };
            cursor.after = Some(place);
            return Some(match cursor.round {
                0 | 2 => Put::Answered(place.1),
                _ => Put::Open(place.1),
            });
        }
        None
    }

    /// The answered steps that may come next. After an open call these are only the steps that need
    /// it.
    fn candidates(&self) -> impl Iterator<Item = usize> {
        let until = self.until;
        self.pending.candidates().filter(move |step| {
            let needs = |without| self.needs_more(*step, without);
            self.steps[*step].invoked <= until && self.without.is_none_or(needs)
        })
    }

    /// What is stored after `step`, if the step gets its reply.
    fn fits(&self, step: usize, held: Stored) -> Option<Stored> {
        let Step { op, reply, .. } = self.steps[step];
        let (after, answer) = self.interner.step(held, op);
        reply.is_none_or(|reply| reply == answer).then_some(after)
    }

    /// Whether the step does not fit with `held`, or its reply does not tell its effect.
    fn needs_more(&self, step: usize, held: Stored) -> bool {
        self.is_vague(step) || self.fits(step, held).is_none()
    }

    /// Whether the reply of the step does not tell its effect.
    fn is_vague(&self, step: usize) -> bool {
        let reply = self.steps[step].reply;
        matches!(reply, None | Some(Reply::NotANumber | Reply::Overflow))
    }

    /// Whether the call fits and changes nothing wherever it fits. A put of the stored value may
    /// change something later.
    fn is_still(&self, step: usize) -> bool {
        let Step { op, reply, .. } = self.steps[step];
        let refused = matches!(
            reply,
            Some(Reply::Absent | Reply::Mismatch(_) | Reply::NotANumber | Reply::Overflow)
        );
        (op == Op::Get || refused) && self.fits(step, self.held).is_some()
    }

    /// The groups of open calls that may help a step to fit, ascending. There is none if all next
    /// steps fit already. Of the puts, only those of a needed value can help.
    fn openable(&self) -> Vec<usize> {
        let (mut openable, mut needy) = (Vec::new(), false);
        for step in self
            .candidates()
            .filter(|step| self.needs_more(*step, self.held))
        {
            let needed = match (self.steps[step].op, self.steps[step].reply) {
                (Op::Get, Some(Reply::Value(held))) | (_, Some(Reply::Mismatch(held))) => held,
                (Op::Swap(expected, _), Some(Reply::Done)) => expected,
                (Op::Add(_), Some(Reply::Number(_))) | (_, Some(Reply::Absent)) => Stored::Absent,
                _ => return (0..self.open.len()).collect(),
            };
            openable.extend(self.puts.get(&needed));
            needy = true;
        }
        if needy {
            openable.extend(&self.always);
        }
        openable.sort_unstable();
        openable.dedup();
        openable
    }

    /// What is stored after the next call of this group, if it started in time, changes something,
    /// and a call that needs it may follow.
    fn opens(&self, group: usize, made_by: u64) -> Option<Stored> {
        let group = &self.open[group];
        let step = *group.steps.get(group.placed)?;
        let overwrites = matches!(group.op, Op::Put(_) | Op::Delete);
        if self.steps[step].invoked > made_by || self.without.is_some() && overwrites {
            return None;
        }
        let (after, _) = self.interner.step(self.held, group.op);
        let follows =
            |step: usize| self.fits(step, after).is_some() && self.needs_more(step, self.held);
        let useful = || {
            self.pending.candidates().any(follows)
                || self
                    .dependent
                    .iter()
                    .any(|other| self.depends(*other, after))
        };
        (after != self.held && useful()).then_some(after)
    }

    /// Whether the next call of this group, an addition or a swap, may help after an open call that
    /// leaves `after`. If all additions have the same sign, only one that comes closer to a needed
    /// number can.
    fn depends(&self, group: usize, after: Stored) -> bool {
        let group = &self.open[group];
        let then = self.interner.step(after, group.op).0;
        if group.placed == group.steps.len() || then == after {
            return false;
        }
        let closer = |wanted| self.closer(after, then, wanted);
        let swaps = |other: &usize| match self.open[*other].op {
            Op::Swap(Stored::Number(wanted), _) => closer(Some(wanted)),
            _ => false,
        };
        !(self.one_way && matches!(group.op, Op::Add(_)))
            || self
                .pending
                .candidates()
                .any(|step| self.is_vague(step) || closer(self.wanted(step)))
            || self.dependent.iter().any(swaps)
    }

    /// Whether `held` lets `first` fit, which does not fit now, or brings the key closer to that.
    fn helps(&self, held: Stored, first: usize) -> bool {
        self.fits(first, self.held).is_none()
            && (self.fits(first, held).is_some()
                || self.closer(self.held, held, self.wanted(first)))
    }

    /// The stored number that a step needs, if it needs one.
    fn wanted(&self, step: usize) -> Option<i64> {
        match (self.steps[step].op, self.steps[step].reply) {
            (Op::Add(by), Some(Reply::Number(sum))) => sum.checked_sub(by),
            (Op::Swap(Stored::Number(expected), _), Some(Reply::Done)) => Some(expected),
            (_, Some(Reply::Value(held) | Reply::Mismatch(held))) => self.interner.as_number(held),
            _ => None,
        }
    }

    fn closer(&self, before: Stored, after: Stored, wanted: Option<i64>) -> bool {
        let distance = |held: Stored| Some(self.interner.as_number(held)?.abs_diff(wanted?));
        matches!((distance(after), distance(before)), (Some(after), Some(before)) if after < before)
    }

    /// Places a call. Returns false if the configuration was seen before.
    fn enter(&mut self, what: Put, cursor: Cursor) -> bool {
        self.choices.push(Choice {
            what,
            held: self.held,
            without: self.without,
            cursor,
        });
        let step = match what {
            Put::Answered(step) => {
                self.pending.take(step);
                self.placed += 1;
                self.without = None;
                step
            }
            Put::Open(group) => {
                let group = &mut self.open[group];
                group.placed += 1;
                self.without = Some(self.held);
                group.steps[group.placed - 1]
            }
        };
        (self.held, _) = self.interner.step(self.held, self.steps[step].op);
        self.word ^= word(0, step as u64);
        self.cursor = Cursor::default();
        let without = self.without.map_or(0, |without| word_of(4, without));
        let new = self
            .seen
            .insert(self.word ^ word_of(1, self.held) ^ without);
        self.configurations += usize::from(new);
        new
    }

    /// Takes the last choice back. Returns false if there is none.
    fn back(&mut self) -> bool {
        let Some(choice) = self.choices.pop() else {
            return false;
        };
        let step = match choice.what {
            Put::Answered(step) => {
                self.pending.give_back(step);
                self.placed -= 1;
                step
            }
            Put::Open(group) => {
                let group = &mut self.open[group];
                group.placed -= 1;
                group.steps[group.placed]
            }
        };
        self.word ^= word(0, step as u64);
        (self.held, self.without) = (choice.held, choice.without);
        self.cursor = choice.cursor;
        true
    }
}

fn one_way(open: &[OpenGroup]) -> bool {
    let sign = |group: &OpenGroup| match group.op {
        Op::Add(by) => Some(by.signum()),
        _ => None,
    };
    let mut signs = open.iter().filter_map(sign);
    let first = signs.next();
    signs.all(|sign| Some(sign) == first)
}

/// The word of a stored value. It uses the three kinds from `kind` on.
fn word_of(kind: u64, held: Stored) -> u128 {
    match held {
        Stored::Absent => word(kind, 0),
        Stored::Number(number) => word(kind + 1, number.cast_unsigned()),
        Stored::Text(text) => word(kind + 2, u64::from(text)),
    }
}

/// A pseudo-random word for a number of a kind.
fn word(kind: u64, number: u64) -> u128 {
    let half = |salt: u64| {
        let seed = number.wrapping_add(kind.wrapping_mul(0xd6e8_feb8_6659_fd93));
        let seed = seed.wrapping_add(salt).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        u128::from(SplitMix(seed).next_u64())
    };
    half(0x0123_4567) << 64 | half(0x89ab_cdef)
}
