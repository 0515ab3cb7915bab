//! ListOffsets: the first offset, the next one, or the first at a time.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use tokio::time::timeout_at;
use twostep_engine::__private::streams::{decree_before, offset_after};
use twostep_engine::{FollowError, Timestamp};

use super::reader::Reader;
use crate::kafka::api::{Answer, Close, Request, code, first_error};
use crate::kafka::broker::Broker;
use crate::kafka::offsets::{UNDECIDED, error_of};
use crate::order::Place;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const NONE: i64 = -1;

/// An offset, and the time of its record.
type Listed = Result<(i64, i64), ResponseError>;

pub(in crate::kafka) async fn list_offsets(
    broker: &Broker,
    request: &Request,
) -> Result<Answer, Close> {
    let mut finder = broker.finder();
    let mut topics = Vec::new();
    for topic in request.decode::<ListOffsetsRequest>()?.topics {
        let mut partitions = Vec::new();
        for partition in topic.partitions {
            let listed = async {
                finder.check(&topic.name, partition.partition_index)?;
                let deadline = broker.search_deadline();
                let listed = timeout_at(deadline, list(broker, partition.timestamp)).await;
                match listed.map_err(|_| UNDECIDED)? {
                    // The retention has moved during the search.
                    Err(ResponseError::OffsetOutOfRange) => Err(UNDECIDED),
                    listed => listed,
                }
            };
            let listed = listed.await;
            let (offset, time) = listed.unwrap_or((NONE, NONE));
            let answer = ListOffsetsPartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code(listed.err()))
                .with_offset(offset)
                .with_timestamp(time);
            partitions.push(answer);
        }
        let answer = ListOffsetsTopicResponse::default().with_name(topic.name);
        topics.push(answer.with_partitions(partitions));
    }
    let error = first_error(
        topics
            .iter()
            .flat_map(|it| &it.partitions)
            .map(|it| it.error_code),
    );
    Ok(request.answer(&ListOffsetsResponse::default().with_topics(topics), error))
}

async fn list(broker: &Broker, time_ms: i64) -> Listed {
    let client = broker.client();
    let offsets = &broker.offsets;
    let found = match time_ms {
        LATEST => offsets.fresh_end(client).await,
        EARLIEST => offsets.beginning(client).await,
        0.. => return Box::pin(first_since(broker, time_ms.cast_unsigned())).await,
        _ => return Err(ResponseError::UnsupportedVersion),
    };
    Ok((found.map_err(error_of)?.offset.cast_signed(), NONE))
}

async fn first_since(broker: &Broker, time_ms: u64) -> Listed {
    let client = broker.client();
    let offsets = &broker.offsets;
    let time = Timestamp(time_ms.saturating_mul(1_000_000));
    let turn = broker.order.large_reads.acquire().await;
    let offset = match decree_before(&broker.order.sessions, time).await {
        Ok(before) => offset_after(client, Place::behind(before).cursor(client)).await,
        Err(FollowError::Gone(_)) => Ok(None),
        Err(error) => Err(error),
    };
    drop(turn);
    let offset = match offset.map_err(error_of)? {
        Some(offset) => offset,
        None => offsets.beginning(client).await.map_err(error_of)?.offset,
    };
    let mut reader = Reader::open(broker, offset).await?;
    let mut found = None;
    while found.is_none() {
        if reader.at.offset >= reader.high_watermark()
            && reader.at.offset >= offsets.fresh_end(client).await.map_err(error_of)?.offset
        {
            return Ok((NONE, NONE));
        }
        let piece = reader.piece().await?;
        // If the order had not reached the time during the search, earlier records may follow.
        reader.read(&piece, |entry, offset| {
            found = (entry.time >= time).then_some((offset, entry.time.0 / 1_000_000));
            found.is_none()
        });
    }
    Ok(found.map_or((NONE, NONE), |(offset, time)| {
        (offset.cast_signed(), time.cast_signed())
    }))
}
