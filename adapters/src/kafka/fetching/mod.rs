//! Fetch and ListOffsets. Each connection keeps its reader between requests.

mod collecting;
mod listing;
mod reader;

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{timeout, timeout_at};

use self::collecting::{Collector, Room, Wish};
pub(super) use self::listing::list_offsets;
use self::reader::Reader;
use super::api::{Answer, Close, Request, code};
use super::broker::Broker;
use super::memory::Memory;
use super::offsets::UNDECIDED;
use crate::peer::Peer;

/// After such a pause a connection drops its reader, so that the shared tail can stop.
const IDLE_AFTER: Duration = Duration::from_secs(60);

/// Passes the requests of a connection to its reader.
pub(super) struct Fetches(mpsc::Sender<Asked>);

type Asked = (Wish, oneshot::Sender<Result<Fetched, ResponseError>>);

struct Fetched {
    records: Vec<Vec<u8>>,
    high_watermark: u64,
    room: Room,
}

impl Fetches {
    /// The connection must also poll the returned future, which never ends. A reader has work between
    /// requests, too.
    pub fn new<'a>(
        broker: &'a Broker,
        peer: &'a Arc<Peer>,
        memory: Memory,
    ) -> (Fetches, impl Future<Output = ()> + Send + 'a) {
        let (sender, mut requests) = mpsc::channel::<Asked>(1);
        let serve = async move {
            let mut reader = None;
            while let Some((wish, answer)) = next(&mut requests, &mut reader).await {
                let collector = Collector::new(broker, peer, memory.charge(), wish);
                let fetched = Box::pin(fetch(broker, &mut reader, wish.offset, collector)).await;
                let _ = answer.send(fetched);
            }
            pending::<()>().await;
        };
        (Fetches(sender), serve)
    }

    pub async fn fetch(
        &self,
        broker: &Broker,
        request: &Request,
    ) -> Result<(Answer, Option<Room>), Close> {
        let asked = request.decode::<FetchRequest>()?;
        if asked.session_id != 0 {
            let error = Some(ResponseError::FetchSessionIdNotFound);
            let response = FetchResponse::default().with_error_code(code(error));
            return Ok((request.answer(&response, error), None));
        }
        let size = |bytes: i32| usize::try_from(bytes).unwrap_or(0);
        let mut finder = broker.finder();
        let mut response = FetchResponse::default();
        let mut ours = None;
        let mut error = None;
        for (number, topic) in asked.topics.into_iter().enumerate() {
            let answer = FetchableTopicResponse::default().with_topic(topic.topic.clone());
            response.responses.push(answer);
            for partition in topic.partitions {
                let fetched = async {
                    finder.check(&topic.topic, partition.partition)?;
                    if broker.lease.is_cut_off() {
                        return Err(UNDECIDED);
                    }
                    let offset = partition.fetch_offset.try_into();
                    let wish = Wish {
                        offset: offset.map_err(|_| ResponseError::OffsetOutOfRange)?,
                        bytes_min: size(asked.min_bytes),
                        bytes_max: size(asked.max_bytes.min(partition.partition_max_bytes)),
                        wait: Duration::from_millis(size(asked.max_wait_ms) as u64),
                    };
                    self.ask(wish).await
                };
                let fetched = fetched.await;
                let data = describe(&fetched).with_partition_index(partition.partition);
                response.responses[number].partitions.push(data);
                match fetched {
                    // In each served version, the records are the last field of the response so far.
                    Ok(fetched) => ours = Some((request.frame_bytes(&response), fetched)),
                    Err(failure) => error = error.or(Some(failure)),
                }
            }
        }
        let mut answer = request.answer(&response, error);
        let room = ours.map(|(place, fetched)| {
            answer.insert_records(place, fetched.records);
            fetched.room
        });
        Ok((answer, room))
    }

    async fn ask(&self, wish: Wish) -> Result<Fetched, ResponseError> {
        let (answer, fetched) = oneshot::channel();
        self.0.send((wish, answer)).await.map_err(|_| UNDECIDED)?;
        fetched.await.map_err(|_| UNDECIDED)?
    }
}

async fn next(
    requests: &mut mpsc::Receiver<Asked>,
    reader: &mut Option<Box<Reader<'_>>>,
) -> Option<Asked> {
    if let Some(present) = reader {
        let rest = async {
            present.rest().await;
            pending::<()>().await;
        };
        let idle = timeout(IDLE_AFTER, rest);
        if let Either::Left((asked, _)) = select(pin!(requests.recv()), pin!(idle)).await {
            return asked;
        }
    }
    *reader = None;
    requests.recv().await
}

async fn fetch<'a>(
    broker: &'a Broker,
    kept: &mut Option<Box<Reader<'a>>>,
    offset: u64,
    mut collector: Collector<'_>,
) -> Result<Fetched, ResponseError> {
    // A follower cannot go back, so another offset needs another reader.
    let mut reader = match kept.take().filter(|it| it.at.offset == offset) {
        Some(reader) => reader,
        None => {
            let deadline = broker.search_deadline();
            let opened = timeout_at(deadline, Box::pin(Reader::open(broker, offset))).await;
            Box::new(opened.map_err(|_| UNDECIDED)??)
        }
    };
    collector.collect(&mut reader).await?;
    let (records, room) = collector.finish();
    Ok(Fetched {
        records,
        high_watermark: kept.insert(reader).high_watermark(),
        room,
    })
}

/// It leaves the records out. There are no transactions, so each record is stable.
fn describe(fetched: &Result<Fetched, ResponseError>) -> PartitionData {
    let end = fetched
        .as_ref()
        .map_or(-1, |it| it.high_watermark.cast_signed());
    PartitionData::default()
        .with_error_code(code(fetched.as_ref().err().copied()))
        .with_high_watermark(end)
        .with_last_stable_offset(end)
        .with_records(Some(Bytes::new()))
}
