//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use tokio::sync::oneshot;
use twostep_engine::__private::groups::Action;
use twostep_engine::__private::producers::is_valid_name;

use super::changes::{change, enter, with_group};
use super::commits::stored_position;
use crate::kafka::api::{Answer, Close, Request, code, text};
use crate::kafka::broker::Broker;
use crate::kafka::coordinator::group::{
    ENTRY_BYTES, Join, MemberId, Profile, Reply, Success, is_final,
};

/// From this version on, a client joins again with the id that it is given.
const JOINS_TWICE_SINCE: i16 = 4;
/// A member's id begins with at most this many characters of its client's.
const CLIENT_ID_MAX: usize = 128;
/// Clients offer a few. Choosing one compares all with all.
const PROTOCOLS_MAX: usize = 16;

pub(in crate::kafka) async fn join(
    broker: &Broker,
    request: &Request,
    address: SocketAddr,
) -> Result<Answer, Close> {
    let asked = request.decode::<JoinGroupRequest>()?;
    let name = asked.group_id.to_string();
    let mut id = asked.member_id.to_string();
    let joined = async {
        let join = join_of(asked, request, address)?;
        enter(broker, &name).await?;
        // librdkafka reports such an error only here. After one in SyncGroup, it silently joins again at once.
        if id.is_empty()
            && let Err(error) = stored_position(broker, &name).await
            && is_final(error)
        {
            return Err(error);
        }
        let (MemberId::Known(chosen) | MemberId::New(chosen) | MemberId::Promised(chosen)) =
            &join.id;
        let chosen = chosen.clone();
        let (waiter, reply) = oneshot::channel();
        let bytes = 4 * ENTRY_BYTES + join.profile.bytes();
        with_group(broker, (&name, bytes), |group, now| {
            group.join(join, waiter, now);
        })?;
        let reply = replied(reply).await;
        if matches!(reply, Ok(_) | Err(ResponseError::MemberIdRequired)) {
            id = chosen;
        }
        reply
    };
    let joined = joined.await;
    let error = joined.as_ref().err().copied();
    let mut response = JoinGroupResponse::default()
        .with_error_code(code(error))
        .with_generation_id(-1)
        .with_protocol_name(Some(text("")))
        .with_member_id(text(id));
    if let Ok(Success::Joined(joined)) = joined {
        let members = joined.members.into_iter().map(|(id, metadata)| {
            let member = JoinGroupResponseMember::default().with_member_id(text(id));
            member.with_metadata(metadata)
        });
        response.generation_id = joined.generation;
        response.protocol_name = Some(text(joined.protocol));
        response.leader = text(joined.leader);
        response.members = members.collect();
    }
    Ok(request.answer(&response, error))
}

pub(in crate::kafka) async fn sync(
    broker: &Arc<Broker>,
    request: &Request,
) -> Result<Answer, Close> {
    let asked = request.decode::<SyncGroupRequest>()?;
    let name = asked.group_id.to_string();
    let id = asked.member_id.to_string();
    let generation = asked.generation_id;
    // A copy, so that a member does not keep the whole frame.
    let assignments = asked.assignments.into_iter();
    let assignments = assignments.map(|it| {
        (
            it.member_id.to_string(),
            Bytes::copy_from_slice(&it.assignment),
        )
    });
    let assignments = Vec::from_iter(assignments);
    let synced = async {
        enter(broker, &name).await?;
        let (waiter, reply) = oneshot::channel();
        let bytes = assignments.iter().map(|(_, it)| it.len()).sum();
        let must_fence = with_group(broker, (&name, bytes), |group, now| {
            group.sync((&id, generation), assignments, waiter, now)
        })?;
        if must_fence {
            // The other members wait for it, even if the leader hangs up.
            tokio::spawn(fence(Arc::clone(broker), name, (id, generation)));
        }
        replied(reply).await
    };
    let synced = synced.await;
    // Java's client does not expect the first error here.
    let error = synced.as_ref().err().map(|error| match error {
        ResponseError::CoordinatorLoadInProgress => ResponseError::CoordinatorNotAvailable,
        error => *error,
    });
    let mut response = SyncGroupResponse::default().with_error_code(code(error));
    if let Ok(Success::Assigned(assignment)) = synced {
        response.assignment = assignment;
    }
    Ok(request.answer(&response, error))
}

pub(in crate::kafka) async fn heartbeat(
    broker: &Broker,
    request: &Request,
) -> Result<Answer, Close> {
    let asked = request.decode::<HeartbeatRequest>()?;
    let heard = enter(broker, &asked.group_id).await.and_then(|()| {
        with_group(broker, (&asked.group_id, 0), |group, now| {
            group.heartbeat(&asked.member_id, asked.generation_id, now)
        })?
    });
    let response = HeartbeatResponse::default().with_error_code(code(heard.err()));
    Ok(request.answer(&response, heard.err()))
}

pub(in crate::kafka) async fn leave(broker: &Broker, request: &Request) -> Result<Answer, Close> {
    let asked = request.decode::<LeaveGroupRequest>()?;
    let left = enter(broker, &asked.group_id).await.and_then(|()| {
        with_group(broker, (&asked.group_id, 0), |group, now| {
            group.leave(&asked.member_id, now)
        })?
    });
    let response = LeaveGroupResponse::default().with_error_code(code(left.err()));
    Ok(request.answer(&response, left.err()))
}

/// After the fence, no commit of an earlier generation has any effect.
async fn fence(broker: Arc<Broker>, name: String, (leader, generation): (String, i32)) {
    let fenced = match change(&broker, &name, |_, _| Ok(Action::Fence)).await {
        // Clients give up after a timeout in this answer.
        Err(ResponseError::RequestTimedOut) => Err(ResponseError::CoordinatorNotAvailable),
        fenced => fenced.map(drop),
    };
    let _ = with_group(&broker, (&name, 0), |group, now| {
        group.on_fenced((&leader, generation), fenced, now);
    });
}

/// The coordinator drops its waiters when it loses the lease.
async fn replied(reply: oneshot::Receiver<Reply>) -> Reply {
    reply.await.unwrap_or(Err(ResponseError::NotCoordinator))
}

fn join_of(
    asked: JoinGroupRequest,
    request: &Request,
    address: SocketAddr,
) -> Result<Join, ResponseError> {
    if !is_valid_name(&asked.protocol_type) || asked.protocols.len() > PROTOCOLS_MAX {
        return Err(ResponseError::InconsistentGroupProtocol);
    }
    let client_id = String::from_utf8_lossy(&request.client_id);
    let client_id = String::from_iter(client_id.chars().take(CLIENT_ID_MAX));
    let new_id = || {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|_| ResponseError::CoordinatorLoadInProgress)?;
        Ok(format!("{client_id}-{:032x}", u128::from_le_bytes(random)))
    };
    let id = match asked.member_id.as_str() {
        "" if request.version >= JOINS_TWICE_SINCE => MemberId::Promised(new_id()?),
        "" => MemberId::New(new_id()?),
        known => MemberId::Known(known.to_owned()),
    };
    let millis = |count: i32| count.try_into().ok().map(Duration::from_millis);
    let session = millis(asked.session_timeout_ms).unwrap_or_default();
    let protocols = asked.protocols.into_iter();
    let protocols = protocols.map(|it| (it.name.to_string(), Bytes::copy_from_slice(&it.metadata)));
    Ok(Join {
        id,
        protocol_type: asked.protocol_type.to_string(),
        profile: Profile {
            client_id,
            host: format!("/{}", address.ip()),
            session,
            rebalance: millis(asked.rebalance_timeout_ms).unwrap_or(session),
            protocols: protocols.collect(),
        },
    })
}
