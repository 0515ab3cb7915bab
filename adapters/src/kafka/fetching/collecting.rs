//! Collects the records of one answer, within its client's limits and the gateway's budget.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::FutureExt;
use kafka_protocol::ResponseError;
use tokio::time::{Instant, sleep, timeout_at};

use super::reader::Reader;
use crate::kafka::broker::Broker;
use crate::kafka::memory::{Charge, RETRY_EVERY, RecordCharge};
use crate::kafka::offsets::Run;
use crate::kafka::records::{BatchWriter, Stamp};
use crate::order::{Piece, Place};
use crate::peer::{HeldSlot, Peer, find_slot};

/// A longer answer would keep the other connections waiting.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// What a consumer asks for.
#[derive(Clone, Copy)]
pub(super) struct Wish {
    pub offset: u64,
    pub bytes_min: usize,
    pub bytes_max: usize,
    /// How long it waits at the end of the order.
    pub wait: Duration,
}

/// The memory of an answer, until that has left.
pub(in crate::kafka) struct Room {
    charge: RecordCharge,
    overdraft: Option<HeldSlot>,
}

pub(super) struct Collector<'a> {
    broker: &'a Broker,
    peer: &'a Arc<Peer>,
    wish: Wish,
    writer: BatchWriter,
    room: Room,
    runs: Vec<Run>,
    count: u64,
}

impl<'a> Collector<'a> {
    pub fn new(broker: &'a Broker, peer: &'a Arc<Peer>, charge: Charge, wish: Wish) -> Self {
        Collector {
            broker,
            peer,
            wish,
            writer: BatchWriter::default(),
            room: Room {
                charge: RecordCharge(charge),
                overdraft: None,
            },
            runs: Vec::new(),
            count: 0,
        }
    }

    /// A record that is known to exist may take as long as any question to the cluster. Otherwise a
    /// consumer with a short wait would never get one from distant learners.
    pub async fn collect(&mut self, reader: &mut Reader<'_>) -> Result<(), ResponseError> {
        let waits_until = Instant::now() + self.wish.wait;
        let fetches_until = waits_until.max(self.broker.order.sessions.deadline().into());
        loop {
            if let Some(offset) = reader.offset_after_gap().filter(|_| self.writer.is_empty()) {
                let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
                self.writer.skip_to(offset, now * 1000);
                reader.at.offset = offset;
                return Ok(());
            }
            let is_due = self.writer.is_empty() && reader.at.offset < reader.high_watermark();
            let until = if is_due { fetches_until } else { waits_until };
            let piece = match self.writer.len() >= self.wish.bytes_min && !is_due {
                true => reader.piece().now_or_never(),
                false => timeout_at(until, reader.piece()).await.ok(),
            };
            let piece = match piece {
                Some(Ok(piece)) => piece,
                Some(Err(error)) if self.writer.is_empty() => return Err(error),
                _ => return Ok(()),
            };
            if self.take(reader, &piece) {
                continue;
            }
            drop(piece);
            if !self.writer.is_empty() || Instant::now() >= fetches_until {
                return Ok(());
            }
            sleep(RETRY_EVERY).await;
        }
    }

    pub fn finish(self) -> (Vec<Vec<u8>>, Room) {
        let mut landmarks = self.broker.offsets.landmarks();
        self.runs.into_iter().for_each(|run| landmarks.add(run));
        self.broker.order.metrics.streamed.inc_by(self.count);
        (self.writer.finish(), self.room)
    }

    /// Returns false once a record does not fit. The first one fits any limit of the client.
    fn take(&mut self, reader: &mut Reader<'_>, piece: &Piece) -> bool {
        let bytes_max = self.wish.bytes_max.min(ANSWER_BYTES_MAX);
        reader.read(piece, |entry, offset| {
            let is_first = self.writer.is_empty();
            let Room { charge, overdraft } = &mut self.room;
            let fits = |bytes: usize| {
                // Steps spare the budget an update for each record.
                let step = bytes.next_multiple_of(4 << 10);
                if (is_first || bytes <= bytes_max) && charge.try_cover(step) {
                    return true;
                }
                if is_first {
                    let slot = find_slot(&self.broker.offsets.overdraft, "memory");
                    *overdraft = slot.map(|it| self.peer.hold(it));
                }
                is_first && overdraft.is_some()
            };
            let stamp = Stamp {
                offset,
                time_ms: entry.time.0 / 1_000_000,
                sender: entry.client,
            };
            let attributes = entry.attributes;
            let value = (!attributes.is_null).then_some(entry.operation);
            if !self.writer.add(
                stamp,
                (attributes.key, value, || attributes.headers()),
                fits,
            ) {
                return false;
            }
            let place = Place(entry.decree, entry.index);
            if !self
                .runs
                .last_mut()
                .is_some_and(|run| run.extend(place, offset + 1))
            {
                self.runs.push(Run::new(place, offset + 1));
            }
            self.count += 1;
            true
        })
    }
}
