//! What tools ask about groups: ListGroups, DescribeGroups and DeleteGroups.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    GroupId, ListGroupsResponse,
};
use twostep_engine::__private::groups::{Action, GroupAnswer, GroupRequest, read};

use super::changes::{Changed, active_groups, change, enter, error_of, with_group};
use super::commits::stored_position;
use crate::kafka::api::{Answer, Close, Request, code, first_error, text};
use crate::kafka::broker::Broker;
use crate::kafka::coordinator::Waiter;
use crate::kafka::coordinator::group::{Group, State};

/// How many groups of one request wait for the cluster at a time.
const IN_FLIGHT_MAX: usize = 16;

/// Tools ask each broker, so only the coordinator names groups.
pub(in crate::kafka) async fn list(broker: &Broker, request: &Request) -> Answer {
    let listed = match broker.lease.hold().await {
        Ok(()) => all_groups(broker).await,
        Err(ResponseError::NotCoordinator) => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    };
    let error = listed.as_ref().err().copied();
    let groups = listed.into_iter().flatten().map(|(name, protocol_type)| {
        let group = ListedGroup::default().with_group_id(GroupId(text(name)));
        group.with_protocol_type(text(protocol_type))
    });
    let response = ListGroupsResponse::default().with_error_code(code(error));
    request.answer(&response.with_groups(groups.collect()), error)
}

pub(in crate::kafka) async fn describe(
    broker: &Broker,
    request: &Request,
) -> Result<Answer, Close> {
    let names = request.decode::<DescribeGroupsRequest>()?.groups;
    let groups = for_each(names, |name| async move {
        let described = describe_one(broker, &name).await;
        let failed = |error: ResponseError| DescribedGroup::default().with_error_code(error.code());
        described.unwrap_or_else(failed).with_group_id(name)
    });
    let groups = groups.await;
    let error = first_error(groups.iter().map(|it| it.error_code));
    Ok(request.answer(
        &DescribeGroupsResponse::default().with_groups(groups),
        error,
    ))
}

pub(in crate::kafka) async fn delete(broker: &Broker, request: &Request) -> Result<Answer, Close> {
    let names = request.decode::<DeleteGroupsRequest>()?.groups_names;
    let results = for_each(names, |name| async move {
        let error = code(delete_one(broker, &name).await.err());
        DeletableGroupResult::default()
            .with_group_id(name)
            .with_error_code(error)
    });
    let results = results.await;
    let error = first_error(results.iter().map(|it| it.error_code));
    Ok(request.answer(
        &DeleteGroupsResponse::default().with_results(results),
        error,
    ))
}

/// A repeated name gets one result.
async fn for_each<T, F: Future<Output = T>>(
    mut names: Vec<GroupId>,
    work: impl Fn(GroupId) -> F,
) -> Vec<T> {
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    let each = futures_util::stream::iter(names).map(work);
    each.buffered(IN_FLIGHT_MAX).collect().await
}

/// Those with offsets or members, each with its protocol type.
async fn all_groups(broker: &Broker) -> Result<BTreeMap<String, String>, ResponseError> {
    let mut all = BTreeMap::<String, String>::new();
    loop {
        let after = all.keys().next_back().cloned().unwrap_or_default();
        let page = read(&broker.order.sessions, &GroupRequest::List { after }).await;
        match page.map_err(|error| error_of(&error))? {
            GroupAnswer::Names(page) if page.is_empty() => break,
            GroupAnswer::Names(page) => all.extend(page),
            _ => return Err(ResponseError::GroupAuthorizationFailed),
        }
    }
    all.extend(active_groups(broker));
    Ok(all)
}

async fn describe_one(broker: &Broker, name: &str) -> Result<DescribedGroup, ResponseError> {
    enter(broker, name).await?;
    if let Some(described) = with_group(broker, (name, 0), |group, _| with_members(group))? {
        return Ok(described);
    }
    let (state, protocol_type) = match stored_position(broker, name).await? {
        Some(position) => ("Empty", position.protocol_type),
        None => ("Dead", String::new()),
    };
    let described = DescribedGroup::default().with_group_state(text(state));
    Ok(described.with_protocol_type(text(protocol_type)))
}

/// As in Kafka, only a stable group shows its protocol and its assignments.
fn with_members(group: &Group<Waiter>) -> Option<DescribedGroup> {
    let (state, protocol) = match group.state {
        State::Empty => return None,
        State::Joining { .. } => ("PreparingRebalance", None),
        State::Syncing { .. } => ("CompletingRebalance", None),
        State::Stable => ("Stable", Some(group.protocol.as_str())),
    };
    let members = group.members.iter().map(|(id, member)| {
        let metadata = protocol.and_then(|it| member.profile.metadata(it));
        let assignment = protocol.map(|_| &member.assignment);
        DescribedGroupMember::default()
            .with_member_id(text(id))
            .with_client_id(text(&member.profile.client_id))
            .with_client_host(text(&member.profile.host))
            .with_member_metadata(metadata.cloned().unwrap_or_default())
            .with_member_assignment(assignment.cloned().unwrap_or_default())
    });
    let described = DescribedGroup::default()
        .with_group_state(text(state))
        .with_protocol_type(text(&group.protocol_type))
        .with_protocol_data(text(protocol.unwrap_or_default()));
    Some(described.with_members(members.collect()))
}

async fn delete_one(broker: &Broker, name: &str) -> Result<(), ResponseError> {
    enter(broker, name).await?;
    let changed = change(broker, name, |group, _| match group.members.is_empty() {
        true => Ok(Action::Delete),
        false => Err(ResponseError::NonEmptyGroup),
    });
    matches!(changed.await?, Changed::Done { existed: true })
        .then_some(())
        .ok_or(ResponseError::GroupIdNotFound)
}
