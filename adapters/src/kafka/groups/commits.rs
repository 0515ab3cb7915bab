//! OffsetCommit and OffsetFetch.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestPartition;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use kafka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use tokio::time::timeout_at;
use twostep_engine::__private::groups::{
    Action, GroupAnswer, GroupRequest, METADATA_BYTES_MAX, Position, read,
};
use twostep_engine::__private::producers::{self, is_valid_name};
use twostep_engine::{Decree, FollowError, OffsetError};

use super::changes::{Changed, change, enter, error_of, on_refusal};
use crate::kafka::api::{Answer, Close, Request, code, first_error, text};
use crate::kafka::broker::Broker;
use crate::order::Place;

/// From this version on, the answer has an error for the whole group.
const GROUP_ERRORS_SINCE: i16 = 2;

/// Returns the response, and its first error.
pub(super) async fn commit(
    broker: &Broker,
    asked: &OffsetCommitRequest,
) -> (OffsetCommitResponse, Option<ResponseError>) {
    let mut finder = broker.finder();
    let mut topics = Vec::new();
    for topic in &asked.topics {
        let mut partitions = Vec::new();
        for partition in &topic.partitions {
            let stored = match finder.check(&topic.name, partition.partition_index) {
                Ok(()) => store(broker, asked, partition).await,
                refused => refused,
            };
            let answer = OffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code(stored.err()));
            partitions.push(answer);
        }
        let answer = OffsetCommitResponseTopic::default().with_name(topic.name.clone());
        topics.push(answer.with_partitions(partitions));
    }
    let error = first_error(
        topics
            .iter()
            .flat_map(|it| &it.partitions)
            .map(|it| it.error_code),
    );
    (OffsetCommitResponse::default().with_topics(topics), error)
}

/// The cluster has the offsets, so any gateway can answer.
pub(in crate::kafka) async fn committed(
    broker: &Broker,
    request: &Request,
) -> Result<Answer, Close> {
    let asked = request.decode::<OffsetFetchRequest>()?;
    let stored = stored_position(broker, &asked.group_id).await;
    // Older Java clients throw the first error out of `poll`, and retry after the second.
    let of_group = stored.as_ref().err().map(|error| match error {
        ResponseError::CoordinatorNotAvailable => ResponseError::CoordinatorLoadInProgress,
        error => *error,
    });
    let mut position = stored.unwrap_or_default();
    let all = position.as_ref().map(|_| {
        let topic = OffsetFetchRequestTopic::default().with_name(TopicName(text(&broker.topic)));
        topic.with_partition_indexes(vec![0])
    });
    let mut finder = broker.finder();
    let topics = asked.topics.unwrap_or(Vec::from_iter(all));
    let topics = Vec::from_iter(topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().map(|index| {
            let (error, position) = match finder.check(&topic.name, *index) {
                Ok(()) => (of_group, position.take()),
                // As in Kafka, a partition that does not exist has no offset.
                Err(ResponseError::UnknownTopicOrPartition) => (of_group, None),
                Err(error) => (Some(error), None),
            };
            let (offset, metadata) =
                position.map_or((-1, String::new()), |it| (it.offset, it.metadata));
            OffsetFetchResponsePartition::default()
                .with_partition_index(*index)
                .with_error_code(code(error))
                .with_committed_offset(offset)
                .with_metadata(Some(text(metadata)))
        });
        let answer = OffsetFetchResponseTopic::default().with_partitions(partitions.collect());
        answer.with_name(topic.name)
    }));
    let error = first_error(
        topics
            .iter()
            .flat_map(|it| &it.partitions)
            .map(|it| it.error_code),
    );
    let response = OffsetFetchResponse::default()
        .with_error_code(code(
            of_group.filter(|_| request.version >= GROUP_ERRORS_SINCE),
        ))
        .with_topics(topics);
    Ok(request.answer(&response, of_group.or(error)))
}

/// By a fresh read.
pub(super) async fn stored_position(
    broker: &Broker,
    name: &str,
) -> Result<Option<Position>, ResponseError> {
    if !is_valid_name(name) {
        return Err(ResponseError::InvalidGroupId);
    }
    let name = name.to_owned();
    match read(&broker.order.sessions, &GroupRequest::Show { name }).await {
        Ok(GroupAnswer::Position(position)) => Ok(position),
        Ok(GroupAnswer::Refused(refusal)) => Err(on_refusal(broker, refusal)),
        Ok(_) => Err(ResponseError::GroupAuthorizationFailed),
        Err(error) => Err(error_of(&error)),
    }
}

async fn store(
    broker: &Broker,
    asked: &OffsetCommitRequest,
    partition: &OffsetCommitRequestPartition,
) -> Result<(), ResponseError> {
    let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
    if metadata.len() > METADATA_BYTES_MAX {
        return Err(ResponseError::OffsetMetadataTooLarge);
    }
    enter(broker, &asked.group_id).await?;
    let offset = partition.committed_offset;
    let deadline = broker.order.sessions.deadline().into();
    let is_stored_at = async |place: Option<Place>| {
        let place = place.map(|Place(Decree(decree), index)| producers::Place { decree, index });
        let changed = change(broker, &asked.group_id, |group, now| {
            group.check_commit(&asked.member_id, asked.generation_id_or_member_epoch, now)?;
            let position = Position {
                offset,
                metadata: metadata.to_owned(),
                protocol_type: group.protocol_type.clone(),
            };
            Ok(Action::Commit(place, position))
        });
        changed.await.map(|it| matches!(it, Changed::Done { .. }))
    };
    let known = u64::try_from(offset)
        .ok()
        .and_then(|it| broker.offsets.known_place(it));
    if known.is_some() && is_stored_at(known).await? {
        return Ok(());
    }
    // Decrees without operations expire, too. So the offset may be kept, although its known place is gone.
    let found = timeout_at(deadline, place_before(broker, offset)).await;
    let found = found.map_err(|_| ResponseError::CoordinatorNotAvailable)??;
    if !is_stored_at(found).await? {
        // The record has expired, although learners still serve it.
        is_stored_at(None).await?;
    }
    Ok(())
}

/// The group holds the order behind this place. None if the offset is gone, because Kafka stores any offset.
async fn place_before(broker: &Broker, offset: i64) -> Result<Option<Place>, ResponseError> {
    let offsets = &broker.offsets;
    let Ok(offset) = u64::try_from(offset) else {
        return Ok(None);
    };
    let found = match offsets.search_again(&broker.order, offset).await {
        Err(OffsetError::Gone(_) | OffsetError::Lost { .. }) => return Ok(None),
        Err(OffsetError::Beyond { .. }) => {
            let end = offsets.served_end(broker.client()).await;
            end.map(|it| it.place).map_err(OffsetError::from)
        }
        found => found,
    };
    found.map(Some).map_err(|error| match error {
        OffsetError::Follow(FollowError::Withheld) => ResponseError::GroupAuthorizationFailed,
        _ => ResponseError::CoordinatorNotAvailable,
    })
}
