//! Batches without a producer id. Nothing but the gateway keeps their order, so a connection has one
//! append in flight. It carries all batches that wait.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;
use twostep_engine::__private::records::{Content, PLAIN_RECORDS_MAX, append_content};
use twostep_engine::SessionPool;

use super::failure::Failure;
use super::outcome::{Outcome, Placed};
use crate::kafka::records::Unpacked;
use crate::kafka::turn::Turn;

/// An append of more would delay the other clients of the gateway, and save little.
const MERGED_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct PlainBatches(Mutex<VecDeque<Waiting>>);

struct Waiting {
    records: Unpacked,
    outcome: oneshot::Sender<Outcome>,
}

impl PlainBatches {
    /// The first polls of these futures must have the order of their turns.
    pub async fn append<T>(
        &self,
        sessions: &SessionPool,
        records: Unpacked,
        (turn, patience): (&mut Turn<T>, Duration),
    ) -> Outcome {
        let (sender, mut outcome) = oneshot::channel();
        self.waiting().push_back(Waiting {
            records,
            outcome: sender,
        });
        turn.wait().await;
        let mut may_merge = true;
        loop {
            if let Ok(outcome) = outcome.try_recv() {
                return outcome;
            }
            let batches = self.take(may_merge);
            let ended = timeout(patience, append_all(sessions, &batches)).await;
            let ended = ended.unwrap_or_else(|_| Err(Failure::unknown()));
            if batches.len() > 1 && ended.as_ref().is_err_and(|it| !it.is_retriable()) {
                // The learners may have refused the append because of another batch.
                batches
                    .into_iter()
                    .rev()
                    .for_each(|it| self.waiting().push_front(it));
                may_merge = false;
            } else {
                tell(batches, ended);
            }
        }
    }

    /// The oldest batch, and those that fit behind it.
    fn take(&self, may_merge: bool) -> Vec<Waiting> {
        let mut waiting = self.waiting();
        let mut bytes = 0;
        let mut count = 0;
        let fitting = waiting.iter().take_while(|next| {
            bytes += next.records.bytes_max();
            count += next.records.count();
            may_merge && bytes <= MERGED_BYTES_MAX && count <= PLAIN_RECORDS_MAX
        });
        let taken = fitting.count().max(1);
        waiting.drain(..taken).collect()
    }

    fn waiting(&self) -> MutexGuard<'_, VecDeque<Waiting>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn append_all(sessions: &SessionPool, batches: &[Waiting]) -> Outcome {
    let mut content = Content::default();
    content.wants_time = true;
    batches
        .iter()
        .for_each(|it| it.records.add_to(&mut content));
    let details = append_content(sessions, &content).await?;
    Placed::of(details.offset, details.time, false)
}

fn tell(batches: Vec<Waiting>, mut outcome: Outcome) {
    for batch in batches {
        let _ = batch.outcome.send(outcome.clone());
        if let Ok(placed) = &mut outcome {
            placed.offset += batch.records.count() as u64;
        }
    }
}
