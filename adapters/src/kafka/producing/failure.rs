//! Which error a batch gets. An answer covers one request, so only an *unknown* outcome times out, and
//! each other error says that this request has appended nothing.

use kafka_protocol::ResponseError;
use twostep_engine::client::{CallError, OpenError, PoolError, Rejection, SessionError};
use twostep_engine::{AppendError, BatchError, ProducerError};

use crate::kafka::records::Flaw;

pub(in crate::kafka) const NO_TRANSACTIONS: &str =
    "twostep has no transactions; remove transactional.id";

#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub error: ResponseError,
    /// Clients show it from version 8 on.
    pub why: String,
}

impl Failure {
    pub fn new(error: ResponseError, why: impl Into<String>) -> Failure {
        let why = why.into();
        Failure { error, why }
    }

    pub fn unknown() -> Failure {
        Failure::new(
            ResponseError::RequestTimedOut,
            PoolError::Unknown.to_string(),
        )
    }

    pub fn not_now(why: impl Into<String>) -> Failure {
        Failure::new(ResponseError::NotEnoughReplicas, why)
    }

    pub fn out_of_order() -> Failure {
        let why = "this sequence does not follow the producer's last batch, and repeats none of its last five";
        Failure::new(ResponseError::OutOfOrderSequenceNumber, why)
    }

    pub fn ending() -> Failure {
        Failure::new(ResponseError::NotLeaderOrFollower, "this gateway stops")
    }

    pub fn cut_off() -> Failure {
        let why = "this gateway cannot reach the cluster";
        Failure::new(ResponseError::NotLeaderOrFollower, why)
    }

    /// Whether clients send the batch again.
    pub fn is_retriable(&self) -> bool {
        matches!(
            self.error,
            ResponseError::RequestTimedOut
                | ResponseError::NotEnoughReplicas
                | ResponseError::NotLeaderOrFollower
        )
    }
}

impl From<Flaw> for Failure {
    fn from(flaw: Flaw) -> Failure {
        let (error, why) = match flaw {
            Flaw::Corrupt => (
                ResponseError::CorruptMessage,
                "the batch is cut short, or its checksum is wrong",
            ),
            Flaw::Malformed(why) => (ResponseError::InvalidRecord, why),
            Flaw::TooLarge => (
                ResponseError::MessageTooLarge,
                "the batch has more than 65,532 records, or exceeds the cluster's request_bytes_max after decompression, with 25 bytes for each record",
            ),
            Flaw::Transactional => (
                ResponseError::TransactionalIdAuthorizationFailed,
                NO_TRANSACTIONS,
            ),
        };
        Failure::new(error, why)
    }
}

impl From<PoolError> for Failure {
    fn from(error: PoolError) -> Failure {
        match error {
            PoolError::Unknown | PoolError::Call(CallError::ReplyGone { .. }) => Failure::unknown(),
            PoolError::Call(CallError::Rejected(_))
            | PoolError::Session(SessionError::Open(OpenError::Rejected(
                Rejection::SessionLapsed,
            ))) => ProducerError::Forbidden.into(),
            error => Failure::not_now(error.to_string()),
        }
    }
}

impl From<ProducerError> for Failure {
    fn from(error: ProducerError) -> Failure {
        let code = match error {
            ProducerError::Gap { .. }
            | ProducerError::Taken { .. }
            | ProducerError::Reused { .. } => return Failure::out_of_order(),
            ProducerError::Fenced => {
                let why = "this producer id has a later epoch";
                return Failure::new(ResponseError::InvalidProducerEpoch, why);
            }
            ProducerError::TooManyNames => {
                let why = "too many producer ids were used in the last 15 minutes; keep producers open longer";
                return Failure::not_now(why);
            }
            ProducerError::TooLarge(_)
            | ProducerError::OperationTooLarge(_)
            | ProducerError::NeedsCompression => ResponseError::MessageTooLarge,
            ProducerError::Forbidden => ResponseError::TopicAuthorizationFailed,
            ProducerError::Quota | ProducerError::Unavailable(_) => {
                ResponseError::NotEnoughReplicas
            }
            ProducerError::RecordsUnsupported | ProducerError::Unsupported => {
                ResponseError::InvalidRecord
            }
            _ => return Failure::unknown(),
        };
        Failure::new(code, error.to_string())
    }
}

impl From<BatchError> for Failure {
    fn from(error: BatchError) -> Failure {
        let code = match error {
            BatchError::Append(AppendError::Pool(error)) => return error.into(),
            BatchError::TooLarge(_)
            | BatchError::OperationTooLarge(_)
            | BatchError::NeedsCompression
            | BatchError::Append(AppendError::TooLarge(_)) => ResponseError::MessageTooLarge,
            BatchError::Quota => ResponseError::NotEnoughReplicas,
            BatchError::Append(AppendError::Unsupported) => ResponseError::TopicAuthorizationFailed,
            BatchError::RecordsUnsupported | BatchError::Unsupported => {
                ResponseError::InvalidRecord
            }
            _ => return Failure::unknown(),
        };
        Failure::new(code, error.to_string())
    }
}
