//! The exit statuses by which scripts tell failures apart. Their numbers are those of `sysexits.h`.

use std::fmt;

use twostep_engine::__private::Revocation;
use twostep_engine::client::{
    AdminError, CallError, CallRefused, ConnectError, OpenError, PoolError, ReadError, SessionError,
};
use twostep_engine::node::program::explained;
use twostep_engine::passive::PassiveError;
use twostep_engine::store::key_value::KeyValueError;
use twostep_engine::store::recipes::RecipeError;
use twostep_engine::{ConsumerError, FollowError, ProducerError};

/// Why a command has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The arguments are wrong. The parser of the command line ends with this number, too.
    Usage = 2,
    /// Nothing has changed, and a repeat would not help.
    Refused = 65,
    /// Nothing has changed. Try again.
    Busy = 69,
    /// It may have been executed, whole or in part.
    Unknown = 74,
    /// The lease of a guarded command has ended.
    Lost = 75,
    /// Anything else, in commands whose status 1 means "absent".
    Failed = 78,
}

/// An error with its own status.
#[derive(Debug)]
pub struct Failure(pub Status, pub String);

impl Failure {
    /// For the error of a later step. Its own status could say that nothing has changed.
    pub fn after(done: &str, error: &anyhow::Error) -> Failure {
        Failure(Status::Unknown, format!("{done}: {}", explained(error)))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.1)
    }
}

impl std::error::Error for Failure {}

impl Status {
    /// None if the cluster has no part in the error.
    pub fn of(error: &anyhow::Error) -> Option<Status> {
        error.chain().find_map(|cause| {
            let mut kinds = [
                cause.downcast_ref().map(|Failure(status, _)| *status),
                cause.downcast_ref().map(Status::of_recipe),
                cause.downcast_ref().map(of_pool),
                cause.downcast_ref().map(of_producer),
                cause.downcast_ref().map(of_consumer),
                cause.downcast_ref().map(of_call),
                cause.downcast_ref().map(of_read),
                cause.downcast_ref().map(of_session),
                cause.downcast_ref().map(of_admin),
                cause.downcast_ref().and_then(of_passive),
                cause.downcast_ref().and_then(of_connect),
            ]
            .into_iter();
            kinds.find_map(|kind| kind)
        })
    }

    pub fn of_recipe(error: &RecipeError) -> Status {
        match error {
            RecipeError::Lost => Status::Lost,
            RecipeError::Refused(KeyValueError::Cached | KeyValueError::WriterWaits) => {
                Status::Busy
            }
            RecipeError::Ttl(_) | RecipeError::Refused(_) => Status::Refused,
            RecipeError::Call(error) => of_pool(error),
            RecipeError::Read(error) => of_read(error),
            RecipeError::Reply(_) => Status::Failed,
        }
    }
}

/// Names the cause of a failure. What is unknown stays so, but nothing is worth a retry.
pub fn after_revocation(error: &anyhow::Error, revocation: Revocation) -> anyhow::Error {
    let why = format!("{}. {revocation}", explained(error));
    match Status::of(error) {
        Some(Status::Busy) => Failure(Status::Refused, why).into(),
        Some(status) => Failure(status, why).into(),
        None => anyhow::Error::msg(why),
    }
}

fn of_connect(error: &ConnectError) -> Option<Status> {
    let ConnectError::Unreachable(missing) = error else {
        return None;
    };
    Some(Revocation::among(missing).map_or(Status::Busy, |_| Status::Refused))
}

fn of_pool(error: &PoolError) -> Status {
    match error {
        PoolError::Unknown => Status::Unknown,
        PoolError::Aborted => Status::Busy,
        PoolError::Session(error) => of_session(error),
        PoolError::Call(error) => of_call(error),
    }
}

fn of_producer(error: &ProducerError) -> Status {
    match error {
        ProducerError::Unknown | ProducerError::FencedInDoubt => Status::Unknown,
        ProducerError::Unavailable(error) => of_pool(error),
        _ => Status::Refused,
    }
}

fn of_consumer(error: &ConsumerError) -> Status {
    match error {
        ConsumerError::Unknown => Status::Unknown,
        ConsumerError::Unavailable(error) => of_pool(error),
        ConsumerError::Order(FollowError::Read(_)) | ConsumerError::TooOften => Status::Busy,
        ConsumerError::BadName | ConsumerError::BadDigest => Status::Usage,
        _ => Status::Refused,
    }
}

fn of_call(error: &CallError) -> Status {
    match error {
        CallError::Busy { .. }
        | CallError::Refused(CallRefused::TooManySessions | CallRefused::WouldBlock) => {
            Status::Busy
        }
        CallError::Rejected(_) | CallError::Refused(_) => Status::Refused,
        CallError::ReplyGone { .. } | CallError::Unknown { .. } | CallError::Stopped => {
            Status::Unknown
        }
    }
}

fn of_read(error: &ReadError) -> Status {
    match error {
        ReadError::NoAnswer | ReadError::Refused(_) => Status::Refused,
        ReadError::NoSession(_) | ReadError::NotOrdered(_) | ReadError::Stopped => Status::Busy,
    }
}

fn of_session(error: &SessionError) -> Status {
    match error {
        SessionError::Open(OpenError::Rejected(_)) => Status::Refused,
        _ => Status::Busy,
    }
}

fn of_admin(error: &AdminError) -> Status {
    match error {
        AdminError::Refused(_) => Status::Refused,
        AdminError::Call(error) => of_call(error),
        AdminError::Answer(_) => Status::Unknown,
    }
}

fn of_passive(error: &PassiveError) -> Option<Status> {
    matches!(error, PassiveError::Store(..) | PassiveError::Outvoted(_)).then_some(Status::Unknown)
}
