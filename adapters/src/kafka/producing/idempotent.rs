//! Batches with a producer id, as appends of an expiring id (`engine/docs/groups.md`).
//!
//! | when | the gateway |
//! |---|---|
//! | a batch arrives, and the connection knows the generation of its id | appends it at once, through the sequencer |
//! | its turn comes, and it is fenced, or its generation is unknown | joins the id, and appends it |
//! | its turn comes, and it has met a gap | fails it like the batch before it. If that one has not failed, the gateway tries again |
//!
//! So a client sees a gap only if it has made one. It would raise its epoch, and could append a batch twice.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use twostep_engine::__private::producers::{Form, Generation, NamedAppend, Names, Produced};
use twostep_engine::__private::records::Content;
use twostep_engine::ProducerError;

use super::failure::Failure;
use super::outcome::{Outcome, Placed};
use crate::kafka::records::{Flaw, Identity, Unpacked};
use crate::kafka::turn::Turn;
use crate::order::Order;

/// A client has one id on a connection, and a few more after errors. A forgotten one costs a join.
const KNOWN_MAX: usize = 16;
const WRAPS_AT: u64 = 1 << 31;
/// Each try that is fenced needs another join.
const JOINS_MAX: usize = 3;

pub(super) struct Ids<'a> {
    order: &'a Order,
    known: Mutex<HashMap<u64, Known>>,
    /// The connection keeps a failure when an id is fenced, so that no later batch creates the id again.
    failed: Mutex<HashMap<u64, Failed>>,
}

#[derive(Clone, Copy)]
struct Known {
    epoch: u16,
    generation: Generation,
    /// The id's next sequence is at least this.
    next: u64,
}

/// The first batch of an id that has failed, until it or a later one succeeds.
#[derive(Clone, Copy)]
struct Failed {
    identity: Identity,
    is_retriable: bool,
}

struct Batch<'a> {
    identity: Identity,
    name: &'a str,
    content: &'a Content<'a>,
    patience: Duration,
}

/// Only a try that has `Ended` may have appended the batch.
enum Tried {
    Ended(Outcome),
    /// The generation is unknown, or fenced.
    NeedsJoin,
    Gap,
    /// The sequence may have wrapped more often than the connection knew.
    Taken,
}

impl<'a> Ids<'a> {
    pub fn new(order: &'a Order) -> Ids<'a> {
        Ids {
            order,
            known: Mutex::default(),
            failed: Mutex::default(),
        }
    }

    /// Joins an id, or creates it at this sequence.
    pub async fn join(&self, identity: Identity) -> Result<(), ProducerError> {
        let Identity {
            id,
            epoch,
            sequence,
        } = identity;
        let names = Names::of(&self.order.sessions);
        let opened = names.join(&name_of(id), epoch, sequence.into()).await?;
        let mut known = self.known();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        let joined = Known {
            epoch,
            generation: opened.generation,
            next: opened.next,
        };
        known.insert(id, joined);
        Ok(())
    }

    /// Returns in the batch's turn. `patience` counts from the beginning of that turn.
    pub async fn append<T>(
        &self,
        identity: Identity,
        records: Result<Unpacked, Failure>,
        (turn, patience): (&mut Turn<T>, Duration),
    ) -> Outcome {
        let outcome = async {
            let records = records?;
            let name = name_of(identity.id);
            let mut content = Content::default();
            content.wants_time = true;
            records.add_to(&mut content);
            let request_bytes = self.order.sessions.client().request_bytes_max();
            if !content.fits(NamedAppend::bytes_max(&name, request_bytes)) {
                return Err(Flaw::TooLarge.into());
            }
            let batch = Batch {
                identity,
                name: &name,
                content: &content,
                patience,
            };
            let early = match self.try_early(&batch, turn).await {
                Tried::Ended(outcome) => return outcome,
                early => early,
            };
            turn.wait().await;
            let settled = Box::pin(timeout(patience, self.settle(&batch, &early))).await;
            settled.unwrap_or_else(|_| Err(Failure::unknown()))
        };
        let outcome = outcome.await;
        turn.wait().await;
        self.note(identity, &outcome);
        outcome
    }

    /// It waits for missing batches only until its turn.
    async fn try_early<T>(&self, batch: &Batch<'_>, turn: &mut Turn<T>) -> Tried {
        let has_turn = Notify::new();
        let late = async {
            turn.wait().await;
            has_turn.notify_one();
            sleep(batch.patience).await;
        };
        match select(pin!(self.try_once(batch, has_turn.notified())), pin!(late)).await {
            Either::Left((tried, _)) => tried,
            Either::Right(_) => Tried::Ended(Err(Failure::unknown())),
        }
    }

    /// All earlier requests of the connection have their answers, and no try of this batch has run.
    async fn settle(&self, batch: &Batch<'_>, early: &Tried) -> Outcome {
        let earlier = locked(&self.failed).get(&batch.identity.id).copied();
        let earlier = earlier.filter(|it| precedes(it.identity, batch.identity));
        let comes_again = earlier.is_some_and(|it| it.is_retriable);
        let gap = || match comes_again {
            true => Failure::not_now("the batch before this one has failed"),
            false => Failure::out_of_order(),
        };
        if matches!(early, Tried::Gap) && earlier.is_some() {
            return Err(gap());
        }
        // The batch before it may be in flight at another gateway, unless it has failed here.
        let wait = earlier.map_or(batch.patience / 2, |_| Duration::ZERO);
        for _ in 0..JOINS_MAX {
            if self.get(batch.identity).is_none() {
                // A forgotten id must not begin above a batch that will come again.
                let first = earlier.filter(|it| it.is_retriable).map(|it| it.identity);
                self.join(first.unwrap_or(batch.identity))
                    .await
                    .map_err(|error| match error {
                        ProducerError::Unknown => {
                            Failure::not_now("the cluster did not answer in time")
                        }
                        error => error.into(),
                    })?;
            }
            match self.try_once(batch, sleep(wait)).await {
                Tried::Ended(outcome) => return outcome,
                Tried::Gap => return Err(gap()),
                Tried::Taken => return Err(Failure::out_of_order()),
                Tried::NeedsJoin => {}
            }
        }
        Err(Failure::not_now("the producer id changes too often"))
    }

    /// After `give_up`, a gap ends the try.
    async fn try_once(&self, batch: &Batch<'_>, give_up: impl Future<Output = ()>) -> Tried {
        let Identity { id, sequence, .. } = batch.identity;
        let Some(known) = self.get(batch.identity) else {
            return Tried::NeedsJoin;
        };
        let head = NamedAppend {
            name: batch.name,
            generation: known.generation,
            sequence: unwrapped(sequence, known.next),
            form: Form::Batch,
        };
        let sequencer = &self.order.sequencer;
        let Some(ended) = sequencer.append_until(head, batch.content, give_up).await else {
            return Tried::Ended(Err(Failure::ending()));
        };
        let mut all = self.known();
        let is_same = |it: &&mut Known| it.generation == head.generation;
        match (&ended, all.get_mut(&id).filter(is_same)) {
            (Err(ProducerError::Fenced), Some(_)) => drop(all.remove(&id)),
            (Ok(Produced { next, .. }) | Err(ProducerError::Taken { next }), Some(known)) => {
                known.next = known.next.max(*next);
            }
            _ => {}
        }
        match ended {
            Ok(it) => Tried::Ended(Placed::of(it.offset, it.time, it.is_repeat)),
            Err(ProducerError::Fenced) => Tried::NeedsJoin,
            Err(ProducerError::Gap { .. }) => Tried::Gap,
            Err(ProducerError::Taken { .. }) => Tried::Taken,
            Err(error) => Tried::Ended(Err(error.into())),
        }
    }

    /// A client may send later batches long after a failure, because it retries only when all have their answers.
    fn note(&self, identity: Identity, outcome: &Outcome) {
        let mut all = locked(&self.failed);
        let before = all.get(&identity.id).map(|it| it.identity);
        match outcome {
            Ok(_) if before.is_some_and(|it| precedes(identity, it)) => {}
            Ok(_) => drop(all.remove(&identity.id)),
            Err(_) if before.is_some_and(|it| precedes(it, identity)) => {}
            Err(failure) => {
                if all.len() >= KNOWN_MAX && before.is_none() {
                    all.clear();
                }
                let failed = Failed {
                    identity,
                    is_retriable: failure.is_retriable(),
                };
                all.insert(identity.id, failed);
            }
        }
    }

    fn get(&self, identity: Identity) -> Option<Known> {
        let known = self.known().get(&identity.id).copied();
        known.filter(|it| it.epoch == identity.epoch)
    }

    fn known(&self) -> MutexGuard<'_, HashMap<u64, Known>> {
        locked(&self.known)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Both batches are of one id.
fn precedes(one: Identity, other: Identity) -> bool {
    let distance = u64::from(other.sequence.wrapping_sub(one.sequence)) % WRAPS_AT;
    one.epoch == other.epoch && (1..WRAPS_AT / 2).contains(&distance)
}

fn name_of(id: u64) -> String {
    format!("kafka:{id}")
}

/// The sequence that is nearest to `next`, among those that wrap to `sequence`.
fn unwrapped(sequence: u32, next: u64) -> u64 {
    let wraps = (next + WRAPS_AT / 2).saturating_sub(sequence.into()) / WRAPS_AT;
    wraps * WRAPS_AT + u64::from(sequence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sequence_is_taken_near_the_next_one_on_both_sides_of_a_wrap() {
        let last = u32::MAX >> 1;
        for (sequence, next, expected) in [
            (7, 0, 7),
            (last, 0, WRAPS_AT - 1),
            (1, WRAPS_AT - 1, WRAPS_AT + 1),
            (last, WRAPS_AT + 1, WRAPS_AT - 1),
            (5, 3 * WRAPS_AT + 9, 3 * WRAPS_AT + 5),
        ] {
            assert_eq!(unwrapped(sequence, next), expected);
        }
    }
}
