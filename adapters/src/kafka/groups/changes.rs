//! Changes a group: in the memory of the coordinator, and in the cluster.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio::time::{Instant, sleep};
use tracing::warn;
use twostep_engine::__private::groups::{Action, GroupAnswer, GroupRefusal, GroupRequest, call};
use twostep_engine::__private::producers::is_valid_name;
use twostep_engine::ConsumerError;

use crate::kafka::broker::Broker;
use crate::kafka::coordinator::Waiter;
use crate::kafka::coordinator::group::Group;

const TICK: Duration = Duration::from_millis(200);
/// The cluster keeps a group for seven days after such a sign of life.
const TOUCH_EVERY: Duration = Duration::from_hours(1);
const WARN_EVERY: Duration = Duration::from_secs(60);

/// What has come of a request that has not failed for good.
pub(super) enum Changed {
    Done {
        existed: bool,
    },
    /// The place of a commit has expired, so nothing has changed.
    PlaceIsGone,
}

/// Succeeds if the name is valid, and this gateway coordinates.
pub(super) async fn enter(broker: &Broker, name: &str) -> Result<(), ResponseError> {
    if !is_valid_name(name) {
        return Err(ResponseError::InvalidGroupId);
    }
    broker.lease.hold().await
}

/// Applies a rule to a group, which may be empty. The group may grow by `bytes`.
pub(super) fn with_group<T>(
    broker: &Broker,
    (name, bytes): (&str, usize),
    rule: impl FnOnce(&mut Group<Waiter>, Duration) -> T,
) -> Result<T, ResponseError> {
    let mut state = broker.coordinator.state(&broker.lease);
    state.apply(broker.coordinator.began.elapsed(), (name, bytes), rule)
}

/// The groups with members, and their protocol types.
pub(super) fn active_groups(broker: &Broker) -> Vec<(String, String)> {
    let state = broker.coordinator.state(&broker.lease);
    let active = state.groups.iter().filter(|(_, it)| !it.members.is_empty());
    Vec::from_iter(active.map(|(name, it)| (name.clone(), it.protocol_type.clone())))
}

/// Lets the cluster change a group, if `plan` allows that. The check and the ticket are one step, so the
/// fence of a later generation outdates the request.
pub(super) async fn change(
    broker: &Broker,
    name: &str,
    plan: impl Fn(&mut Group<Waiter>, Duration) -> Result<Action, ResponseError>,
) -> Result<Changed, ResponseError> {
    let coordinator = &broker.coordinator;
    let sessions = &broker.order.sessions;
    let is_drained = coordinator.is_drained.read().await;
    let deadline = Instant::from_std(sessions.deadline());
    while !*is_drained && Instant::now() < deadline {
        let (action, ticket) = {
            let mut state = coordinator.state(&broker.lease);
            let action = state.apply(coordinator.began.elapsed(), (name, 0), &plan)??;
            state.ticket.counter += 1;
            (action, state.ticket)
        };
        let name = name.to_owned();
        match call(
            sessions,
            &GroupRequest::Change {
                ticket,
                name,
                action,
            },
        )
        .await
        {
            Ok(GroupAnswer::Done { existed }) => return Ok(Changed::Done { existed }),
            Ok(GroupAnswer::Refused(GroupRefusal::Expired)) => return Ok(Changed::PlaceIsGone),
            Ok(GroupAnswer::Refused(GroupRefusal::Outdated)) => {}
            Ok(GroupAnswer::Refused(GroupRefusal::Deposed)) => {
                broker.lease.on_deposed(ticket.term);
                return Err(ResponseError::NotCoordinator);
            }
            Ok(GroupAnswer::Refused(refusal)) => return Err(on_refusal(broker, refusal)),
            Ok(_) | Err(ConsumerError::Unknown) => return Err(ResponseError::RequestTimedOut),
            Err(error) => return Err(error_of(&error)),
        }
    }
    Err(ResponseError::CoordinatorNotAvailable)
}

/// For a request that has changed nothing.
pub(super) fn error_of(error: &ConsumerError) -> ResponseError {
    match error {
        ConsumerError::Forbidden => ResponseError::GroupAuthorizationFailed,
        _ => ResponseError::CoordinatorNotAvailable,
    }
}

/// Ends sessions and rebalances, and keeps groups with members from expiring. It runs until it is dropped.
pub(in crate::kafka) async fn keep(broker: &Arc<Broker>) {
    let coordinator = &broker.coordinator;
    let mut touched_at = Instant::now();
    loop {
        sleep(TICK).await;
        let members = coordinator
            .state(&broker.lease)
            .on_tick(coordinator.began.elapsed());
        broker
            .metrics
            .members
            .set(members.try_into().unwrap_or(i64::MAX));
        broker
            .metrics
            .coordinator
            .set(broker.lease.term().is_some().into());
        if touched_at.elapsed() >= TOUCH_EVERY {
            touched_at = Instant::now();
            tokio::spawn(touch_all(Arc::clone(broker)));
        }
    }
}

async fn touch_all(broker: Arc<Broker>) {
    for (name, _) in active_groups(&broker) {
        let _ = change(&broker, &name, |_, _| Ok(Action::Fence)).await;
    }
}

pub(super) fn on_refusal(broker: &Broker, refusal: GroupRefusal) -> ResponseError {
    let (error, advice) = match refusal {
        GroupRefusal::Forbidden => return ResponseError::GroupAuthorizationFailed,
        GroupRefusal::NameTaken => (
            ResponseError::InvalidGroupId,
            "a named consumer of this client has its name; choose another group.id",
        ),
        GroupRefusal::TooOften => (
            ResponseError::CoordinatorLoadInProgress,
            "a client can commit 1,000 times a second; commit less often",
        ),
        GroupRefusal::TooManyGroups => (
            ResponseError::PolicyViolation,
            "a client can have 1,024 groups, or 8 once all clients have 16,384; delete some",
        ),
        _ => return ResponseError::InvalidRequest,
    };
    let warned_at = &mut broker.coordinator.state(&broker.lease).warned_at;
    if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
        *warned_at = Some(Instant::now());
        warn!("the cluster has refused the request of a group: {advice}");
    }
    error
}
