//! A learner whose snapshot is older than its log fetches the bodies in between again.
//!
//! ```text
//!  snapshot s          log.base()          learned
//!      ├── values only ────┼── values, bodies ──┤
//! ```
//!
//! A learner without a state goes on learning while it receives a snapshot, since the window may need its
//! signatures. Its log in memory may drop the decrees above the snapshot meanwhile, but keeps their values.
//!
//! | event | rule (protocol.md section 5.4) |
//! |---|---|
//! | it has all chunks | it fetches the body of s + 1, and installs the snapshot only then |
//! | it has installed the snapshot | it fetches the next bodies and executes them. It learns nothing new until it has reached its log |
//! | a body is missing | it reads its own journal |
//! | the journal has not answered after T0/4 | it also fetches the next bodies from other nodes, until the journal is faster |
//! | no body comes for 8·T0 | it gives the state up, and learns again. Nobody has a journal, so it needs a newer snapshot |
//!
//! *Bounds.* At most [`IN_FLIGHT_MAX`] bodies are asked for or wait for their execution. With other learners
//! as sources it is up to [`PULL_MAX`], if that many recent bodies fit into [`IN_FLIGHT_BYTES`].

use std::ops::RangeInclusive;

use twostep_net::pool::Body;

use crate::machine::{ArchiveTask, Question, Refusal};
use crate::protocol::ordering::Ordering;
use crate::protocol::state_transfer::StateTransfer;
use crate::protocol::state_transfer::body_sources::BodySources;
use crate::protocol::state_transfer::pull::PULL_MAX;
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeId, Time, Value};

const IN_FLIGHT_MAX: u64 = 16;
const IN_FLIGHT_BYTES: usize = 16 << 20;

/// How long a learner waits for the next body. In T0.
const PATIENCE_T0: u32 = 8;

#[derive(Debug)]
pub(super) struct Refetching {
    /// The decrees whose bodies it needs now.
    wanted: RangeInclusive<u64>,
    /// Since when it needs the first one, or waited for its own execution.
    moved_at: Time,
    asked_up_to: u64,
    /// When it asks again, for the bodies that it had asked for one round before.
    again_at: Time,
    overdue_up_to: u64,
    /// Whether the journal is overdue, or the newest body came from another node.
    needs_others: bool,
}

impl StateTransfer {
    /// Asks the journal for the bodies between a snapshot and the log.
    pub fn refetch(&mut self, ordering: &mut Ordering, turn: &mut Turn<'_>) {
        let Some(wanted) = self.dropped_range(ordering) else {
            if self.refetching.take().is_some() {
                ordering.execution.refetched.clear();
            }
            return;
        };
        let (now, t0, first) = (turn.now, turn.member.t0(), *wanted.start());
        let refetched = &mut ordering.execution.refetched;
        refetched.retain(|decree, _| wanted.contains(&decree.0));
        let holds_first = refetched.contains_key(&Decree(first));
        self.refetching
            .take_if(|state| first < *state.wanted.start());
        let state = self.refetching.get_or_insert_with(|| Refetching {
            wanted: wanted.clone(),
            moved_at: now,
            asked_up_to: 0,
            again_at: now + t0 / 4,
            overdue_up_to: 0,
            needs_others: false,
        });
        if first != *state.wanted.start() || holds_first {
            state.moved_at = now;
        }
        state.wanted = wanted;
        if ordering.execution.diverged.is_none() && now.since(state.moved_at) >= t0 * PATIENCE_T0 {
            self.refetching = None;
            return ordering.give_up_state(Decree(first), turn);
        }
        state.ask(ordering, turn);
    }

    /// The bodies between a snapshot and the log that other nodes must send, ascending.
    pub(super) fn dropped_bodies(&self, ordering: &Ordering) -> Vec<(Decree, Value)> {
        let state = self.refetching.iter().filter(|state| state.needs_others);
        let decrees = state.flat_map(|state| state.wanted.clone()).map(Decree);
        let missing = decrees.filter_map(|decree| Some((decree, lacking(decree, ordering)?)));
        missing.collect()
    }

    /// The next decrees to execute, as far as the log has dropped them.
    fn dropped_range(&self, ordering: &Ordering) -> Option<RangeInclusive<u64>> {
        let above = match ordering.execution.diverged {
            Some(_) => self.snapshots.received()?,
            None => ordering.execution.delivered,
        };
        let base = ordering.learner.as_ref()?.log.base();
        let state = self.refetching.as_ref();
        let last = state.map_or(above.plus(IN_FLIGHT_MAX), |state| {
            state.last_wanted(above, &self.bodies)
        });
        (above < base).then(|| above.next().0..=last.min(base).0)
    }

    /// Whether this node fetches the body of this value again.
    pub fn refetches(&self, decree: Decree, value: Value, ordering: &Ordering) -> bool {
        let state = self.refetching.as_ref();
        state.is_some_and(|state| state.wanted.contains(&decree.0))
            && lacking(decree, ordering) == Some(value)
    }

    /// A body that it [refetches](Self::refetches) came. The value is decided, so it proves the body.
    pub fn on_refetched(
        &mut self,
        from: NodeId,
        (decree, value): (Decree, Value),
        body: Body,
        ordering: &mut Ordering,
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let batch = turn.member.parse(body)?;
        if batch.value() != value {
            return Err(Refusal::WrongBody);
        }
        if let Some(state) = &mut self.refetching {
            state.needs_others = from != turn.member.me;
        }
        self.bodies.on_body(batch.body().len());
        ordering.execution.refetched.insert(decree, batch);
        turn.agenda.learn = true;
        Ok(())
    }
}

impl Refetching {
    pub fn deadline(&self) -> Time {
        self.again_at
    }

    /// What was asked for stays wanted, also if bodies get longer.
    fn last_wanted(&self, above: Decree, bodies: &BodySources) -> Decree {
        let fitting = if self.needs_others {
            bodies.count_in(IN_FLIGHT_BYTES)
        } else {
            0
        };
        let asked = Decree(*self.wanted.end()).since(above);
        above.plus((fitting as u64).max(asked).clamp(IN_FLIGHT_MAX, PULL_MAX))
    }

    fn ask(&mut self, ordering: &Ordering, turn: &mut Turn<'_>) {
        let (member, (first, last)) = (turn.member, self.wanted.clone().into_inner());
        let last = last.min(first + IN_FLIGHT_MAX - 1);
        read_journal(first.max(self.asked_up_to + 1)..=last, ordering, turn);
        self.asked_up_to = last;
        if self.overdue_up_to == 0 {
            self.overdue_up_to = last;
        }
        if self.again_at > turn.now {
            return;
        }
        self.needs_others |= read_journal(first..=self.overdue_up_to.min(last), ordering, turn);
        self.overdue_up_to = last;
        self.again_at = turn.now + member.t0() / 4;
    }
}

/// The value of a dropped decree, unless its body is here again.
fn lacking(decree: Decree, ordering: &Ordering) -> Option<Value> {
    let value = ordering.learner.as_ref()?.log.dropped_value(decree);
    value.filter(|_| !ordering.execution.refetched.contains_key(&decree))
}

/// Asks the own journal for the missing bodies. Returns whether any is missing.
fn read_journal(decrees: RangeInclusive<u64>, ordering: &Ordering, turn: &mut Turn<'_>) -> bool {
    let (asker, mut asked) = (turn.member.me, false);
    for decree in decrees.map(Decree) {
        if let Some(value) = lacking(decree, ordering) {
            turn.ask(Question::Archive(ArchiveTask::Body {
                asker,
                decree,
                value,
            }));
            asked = true;
        }
    }
    asked
}
