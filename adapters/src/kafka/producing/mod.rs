//! Produce and InitProducerId. A batch becomes one append and is never split, because its client derives
//! each offset from the first.

mod failure;
mod idempotent;
mod outcome;
mod plain;
mod unpacking;

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse, ProducerId,
};
use tokio::time::Instant;
use twostep_engine::__private::revocation;
use twostep_engine::ProducerError;

use self::failure::Failure;
pub(super) use self::failure::NO_TRANSACTIONS;
use self::idempotent::Ids;
use self::outcome::Outcome;
use self::plain::PlainBatches;
use super::api::{Answer, Close, Request, code, first_error, text};
use super::broker::Broker;
use super::memory::{Charge, Memory, Within};
use super::records::{Batch, Flaw, Identity, Unpacked};
use super::turn::Turn;
use crate::budget::USED_UP;

/// An append exists as a draft, as a call and in a bundle.
const COPIES: usize = 3;
const PATIENCE_MIN: Duration = Duration::from_millis(100);

/// The producers of one connection.
pub(super) struct Producers<'a> {
    broker: &'a Broker,
    ids: Ids<'a>,
    plain: PlainBatches,
}

/// A request whose batch is unpacked and checked.
pub(super) struct Produce {
    /// It has the errors of all partitions but ours.
    response: ProduceResponse,
    ours: Option<Ours>,
    is_answered: bool,
    patience: Duration,
    _charge: Charge,
}

struct Ours {
    /// Its topic and its partition in the response.
    place: (usize, usize),
    identity: Option<Identity>,
    records: Result<Unpacked, Failure>,
}

pub(super) struct Produced {
    pub answer: Answer,
    pub is_answered: bool,
    /// Whether the connection goes on.
    pub then: Result<(), Close>,
}

impl<'a> Producers<'a> {
    pub fn new(broker: &'a Broker) -> Producers<'a> {
        Producers {
            broker,
            ids: Ids::new(&broker.order),
            plain: PlainBatches::default(),
        }
    }

    pub async fn create_id(&self, request: &Request) -> Result<Answer, Close> {
        let created = match request.decode::<InitProducerIdRequest>()?.transactional_id {
            Some(_) => Err(ResponseError::TransactionalIdAuthorizationFailed),
            None => self.new_id().await,
        };
        let response = InitProducerIdResponse::default()
            .with_error_code(code(created.err()))
            .with_producer_id(ProducerId(created.map_or(-1, u64::cast_signed)))
            .with_producer_epoch(created.map_or(-1, |_| 0));
        Ok(request.answer(&response, created.err()))
    }

    /// Waits for the memory that the append needs. The connection reads nothing meanwhile, so batches
    /// keep their order.
    pub async fn read(&self, request: &Request, memory: &Memory) -> Result<Produce, Close> {
        let asked = request.decode::<ProduceRequest>()?;
        let check = match (asked.acks, &asked.transactional_id) {
            (_, Some(_)) => Err(ResponseError::TransactionalIdAuthorizationFailed),
            (-1..=1, None) => Ok(()),
            _ => Err(ResponseError::InvalidRequiredAcks),
        };
        let mut finder = self.broker.finder();
        let mut response = ProduceResponse::default();
        let mut found = None;
        let mut entries = 0;
        for topic in asked.topic_data {
            let mut partitions = Vec::new();
            for partition in topic.partition_data {
                let error = check
                    .and_then(|()| finder.check(&topic.name, partition.index))
                    .err();
                if error.is_none() {
                    found = Some((
                        (response.responses.len(), partitions.len()),
                        partition.records,
                    ));
                }
                let answer = PartitionProduceResponse::default().with_index(partition.index);
                partitions.push(answer.with_error_code(code(error)).with_base_offset(-1));
            }
            entries += 1 + partitions.len();
            let answer = TopicProduceResponse::default().with_name(topic.name);
            response
                .responses
                .push(answer.with_partition_responses(partitions));
        }
        let mut charge = memory.charge();
        let bytes = entries * size_of::<PartitionProduceResponse>();
        if !charge.cover(bytes, Within::Whole, self.deadline()).await {
            return Err(Close::Because(USED_UP.to_owned()));
        }
        let ours = match found {
            Some((place, stored)) => Some(self.unpack(place, stored, (&mut charge, bytes)).await),
            None => None,
        };
        let patience = Duration::from_millis(asked.timeout_ms.try_into().unwrap_or(0));
        Ok(Produce {
            response,
            ours,
            is_answered: asked.acks != 0,
            patience: patience.max(PATIENCE_MIN),
            _charge: charge,
        })
    }

    /// The first polls of these futures must have the order of their turns.
    pub async fn produce<T>(
        &self,
        request: &Request,
        mut produce: Produce,
        turn: &mut Turn<T>,
    ) -> Produced {
        if let Some(ours) = produce.ours {
            let began = Instant::now();
            let count = ours.records.as_ref().map_or(0, Unpacked::count);
            let timing = (turn, produce.patience);
            let outcome = match (ours.identity, ours.records) {
                (Some(identity), records) => {
                    Box::pin(self.ids.append(identity, records, timing)).await
                }
                (None, Ok(records)) => {
                    Box::pin(
                        self.plain
                            .append(&self.broker.order.sessions, records, timing),
                    )
                    .await
                }
                (None, Err(failure)) => Err(failure),
            };
            let (topic, partition) = ours.place;
            let answer = &mut produce.response.responses[topic].partition_responses[partition];
            self.tell(outcome, (count, began), answer);
        }
        let topics = produce.response.responses.iter();
        let partitions = topics.flat_map(|it| &it.partition_responses);
        let error = first_error(partitions.map(|it| it.error_code));
        let then = match error.filter(|_| !produce.is_answered) {
            // As in Kafka, this is the only sign that such a producer gets.
            Some(error) => Err(Close::Because(format!(
                "its batch with acks=0 failed with {error:?}"
            ))),
            None => Ok(()),
        };
        Produced {
            answer: request.answer(&produce.response, error),
            is_answered: produce.is_answered,
            then,
        }
    }

    async fn new_id(&self) -> Result<u64, ResponseError> {
        let random = getrandom::u64().map_err(|_| ResponseError::CoordinatorLoadInProgress)?;
        let identity = Identity {
            id: random >> 2,
            epoch: 0,
            sequence: 0,
        };
        match self.ids.join(identity).await {
            Ok(()) => Ok(identity.id),
            Err(error) if error == ProducerError::Forbidden || self.is_revoked() => {
                Err(ResponseError::ClusterAuthorizationFailed)
            }
            Err(_) => Err(ResponseError::CoordinatorLoadInProgress),
        }
    }

    /// `charge` covers `bytes` already.
    async fn unpack(
        &self,
        place: (usize, usize),
        stored: Option<Bytes>,
        (charge, bytes): (&mut Charge, usize),
    ) -> Ours {
        let batch = stored.ok_or(Flaw::Malformed("the request has no batch"));
        let batch = batch.and_then(|it| Batch::parse(&it));
        let identity = batch.as_ref().ok().and_then(|it| it.identity);
        let records = async {
            let batch = batch?;
            if self.broker.lease.is_cut_off() {
                return Err(Failure::cut_off());
            }
            let bytes_max = self.broker.client().request_bytes_max();
            let unpack = || Box::pin(unpacking::unpack(&batch, bytes_max, self.deadline()));
            let records = unpack().await?;
            let needed = bytes + COPIES * records.bytes_max();
            if charge.try_cover(needed, Within::Whole) {
                return Ok(records);
            }
            drop(records);
            match charge.cover(needed, Within::Whole, self.deadline()).await {
                true => unpack().await,
                false => Err(Failure::not_now(USED_UP)),
            }
        };
        Ours {
            place,
            identity,
            records: records.await,
        }
    }

    fn tell(
        &self,
        outcome: Outcome,
        (count, began): (usize, Instant),
        answer: &mut PartitionProduceResponse,
    ) {
        match outcome {
            Ok(placed) => {
                answer.base_offset = placed.offset.cast_signed();
                answer.log_append_time_ms = placed.time_ms.cast_signed();
                self.broker.offsets.on_reached(placed.offset + count as u64);
                let appended = if placed.is_repeat { 0 } else { count };
                self.broker.order.metrics.count_append(began, appended);
            }
            Err(mut failure) => {
                if failure.error == ResponseError::NotEnoughReplicas && self.is_revoked() {
                    failure = ProducerError::Forbidden.into();
                }
                answer.error_code = failure.error.code();
                answer.error_message = Some(text(failure.why));
            }
        }
    }

    fn is_revoked(&self) -> bool {
        revocation(self.broker.client()).is_some()
    }

    fn deadline(&self) -> Instant {
        self.broker.order.sessions.deadline().into()
    }
}
