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
use tokio::time::{Instant, sleep, timeout};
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
/// A batch is sent again after its id has expired or its sequence was far off, but not for ever.
const TRIES_MAX: usize = 3;

pub(super) struct Ids<'a> {
    order: &'a Order,
    known: Mutex<HashMap<u64, Known>>,
}

#[derive(Clone)]
struct Known {
    epoch: u16,
    generation: Generation,
    /// The id's next sequence is at least this.
    next: u64,
    /// The last batch that failed for a reason of its own, and when its turn ended.
    failed: Option<(Failure, Instant)>,
}

/// The outcome of a batch. After a failed join, the connection must end.
pub(super) struct Ended {
    pub outcome: Outcome,
    pub has_failed_to_join: bool,
}

/// None if the gateway stops.
type Try = Option<Result<Produced, ProducerError>>;

impl<'a> Ids<'a> {
    pub fn new(order: &'a Order) -> Ids<'a> {
        Ids {
            order,
            known: Mutex::default(),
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
            failed: None,
        };
        known.insert(id, joined);
        Ok(())
    }

    /// `patience` counts from the batch's turn on.
    pub async fn append<T>(
        &self,
        identity: Identity,
        records: Result<Unpacked, Failure>,
        (turn, patience): (&mut Turn<T>, Duration),
    ) -> Ended {
        let arrived = Instant::now();
        let name = name_of(identity.id);
        let mut has_failed_to_join = false;
        let outcome = async {
            let records = records?;
            let mut content = Content::default();
            content.wants_time = true;
            records.add_to(&mut content);
            let request_bytes = self.order.sessions.client().request_bytes_max();
            if !content.fits(NamedAppend::bytes_max(&name, request_bytes)) {
                return Err(Flaw::TooLarge.into());
            }
            let batch = (identity, name.as_str(), &content);
            let early = self.try_early(batch, (&mut *turn, patience)).await?;
            if let Some(Some(Ok(produced))) = early {
                return Placed::of(produced.offset, produced.time, produced.is_repeat);
            }
            turn.wait().await;
            let settled = self.settle(batch, early, (arrived, patience), &mut has_failed_to_join);
            let settled = Box::pin(timeout(patience, settled)).await;
            settled.unwrap_or_else(|_| Err(Failure::unknown()))
        };
        let outcome = outcome.await;
        turn.wait().await;
        self.note(identity, arrived, &outcome);
        Ended {
            outcome,
            has_failed_to_join,
        }
    }

    /// None if the generation is unknown. It waits for missing batches only until its turn.
    async fn try_early<T>(
        &self,
        batch: (Identity, &str, &Content<'_>),
        (turn, patience): (&mut Turn<T>, Duration),
    ) -> Result<Option<Try>, Failure> {
        let has_turn = Notify::new();
        let late = async {
            turn.wait().await;
            has_turn.notify_one();
            sleep(patience).await;
        };
        match select(pin!(self.try_once(batch, has_turn.notified())), pin!(late)).await {
            Either::Left((tried, _)) => Ok(tried),
            Either::Right(_) => Err(Failure::unknown()),
        }
    }

    /// All earlier requests of the connection have their answers.
    async fn settle(
        &self,
        batch: (Identity, &str, &Content<'_>),
        early: Option<Try>,
        (arrived, patience): (Instant, Duration),
        has_failed_to_join: &mut bool,
    ) -> Outcome {
        let (identity, ..) = batch;
        let mut last = early;
        for tries in 0..=TRIES_MAX {
            let is_early = tries == 0;
            match last {
                Some(None) => return Err(Failure::ending()),
                Some(Some(Ok(it))) => return Placed::of(it.offset, it.time, it.is_repeat),
                // The learners' `next` may show that the sequence has wrapped more often than known.
                Some(Some(Err(ProducerError::Gap { .. } | ProducerError::Taken { .. })))
                    if is_early => {}
                None | Some(Some(Err(ProducerError::Fenced))) => {}
                Some(Some(Err(error))) => return Err(error.into()),
            }
            let is_gap = matches!(last, Some(Some(Err(ProducerError::Gap { .. }))));
            let known = self.get(identity);
            let earlier = known.as_ref().and_then(|it| it.failed.clone());
            let earlier = earlier.filter(|(_, at)| arrived <= *at);
            if known.is_none() {
                // This stays set if the join times out.
                *has_failed_to_join = true;
                let joined = self.join(identity).await.map_err(|error| match error {
                    ProducerError::Unknown => {
                        Failure::not_now("the cluster did not answer in time")
                    }
                    error => error.into(),
                });
                *has_failed_to_join = joined.as_ref().is_err_and(Failure::is_retriable);
                joined?;
            }
            // A batch before it may still be in flight at another gateway, unless it has failed here.
            let wait = earlier.as_ref().map_or(patience / 2, |_| Duration::ZERO);
            if !is_gap || earlier.is_none() {
                last = self.try_once(batch, sleep(wait)).await;
            }
            if let Some(Some(Err(ProducerError::Gap { .. }))) = last
                && earlier.is_some_and(|(failure, _)| failure.is_retriable())
            {
                return Err(Failure::not_now("the batch before this one has failed"));
            }
        }
        Err(Failure::not_now("the producer id changes too often"))
    }

    /// None if the generation is unknown. After `give_up`, a gap ends the try.
    async fn try_once(
        &self,
        (identity, name, content): (Identity, &str, &Content<'_>),
        give_up: impl Future<Output = ()>,
    ) -> Option<Try> {
        let known = self.get(identity)?;
        let head = NamedAppend {
            name,
            generation: known.generation,
            sequence: unwrapped(identity.sequence, known.next),
            form: Form::Batch,
        };
        let tried = self
            .order
            .sequencer
            .append_until(head, content, give_up)
            .await;
        let mut all = self.known();
        let is_same = |it: &&mut Known| it.generation == head.generation;
        match (&tried, all.get_mut(&identity.id).filter(is_same)) {
            (Some(Err(ProducerError::Fenced)), Some(_)) => drop(all.remove(&identity.id)),
            (Some(Ok(Produced { next, .. }) | Err(ProducerError::Taken { next })), Some(known)) => {
                known.next = known.next.max(*next);
            }
            _ => {}
        }
        Some(tried)
    }

    /// Only batches that have arrived before a failure share it, so a lasting gap is reported as one.
    fn note(&self, identity: Identity, arrived: Instant, outcome: &Outcome) {
        let mut all = self.known();
        let Some(known) = all
            .get_mut(&identity.id)
            .filter(|it| it.epoch == identity.epoch)
        else {
            return;
        };
        match outcome {
            Ok(_) => known.failed = None,
            Err(_) if known.failed.as_ref().is_some_and(|(_, at)| arrived <= *at) => {}
            Err(failure) => known.failed = Some((failure.clone(), Instant::now())),
        }
    }

    fn get(&self, identity: Identity) -> Option<Known> {
        let known = self.known().get(&identity.id).cloned();
        known.filter(|it| it.epoch == identity.epoch)
    }

    fn known(&self) -> MutexGuard<'_, HashMap<u64, Known>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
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
