//! The errors of appends and of named producers, as HTTP clients get them.

use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use twostep_engine::{AppendError, BatchError, ProducerError, SessionPool};

use super::problem::Problem;

const QUOTA: &str = "quota";

/// A problem, and the fields that tell a program how to continue.
pub(super) struct Failure {
    problem: Problem,
    reason: Option<&'static str>,
    next: Option<u64>,
}

impl Failure {
    /// The reason tells it from the 404 of a gateway without these routes.
    pub fn absent() -> Failure {
        let why = "this client has no producer of that name; GET /order/producers lists them";
        Failure {
            problem: Problem(StatusCode::NOT_FOUND, why.to_owned()),
            reason: Some("absent"),
            next: None,
        }
    }

    /// For a single append, too.
    pub fn of_batch(error: BatchError) -> Failure {
        Failure {
            reason: (error == BatchError::Quota).then_some(QUOTA),
            problem: error.into(),
            next: None,
        }
    }

    /// See [`Problem::explain_delay`].
    pub fn explained(mut self, sessions: &SessionPool) -> Failure {
        self.reason = self.reason.or_else(|| self.problem.explain_delay(sessions));
        self
    }

    /// See [`Problem::of_append`].
    pub fn of_keyed_append(self, headers: &HeaderMap) -> Failure {
        Failure {
            problem: self.problem.of_append(headers),
            ..self
        }
    }

    pub fn of_append(self) -> Failure {
        Failure {
            problem: self.problem.of_named_append(),
            ..self
        }
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Failure {
        Failure {
            problem,
            reason: None,
            next: None,
        }
    }
}

impl From<ProducerError> for Failure {
    fn from(error: ProducerError) -> Failure {
        let (status, reason, next) = match error {
            ProducerError::Fenced => (StatusCode::PRECONDITION_FAILED, Some("fenced"), None),
            ProducerError::Gap { next } => {
                (StatusCode::PRECONDITION_FAILED, Some("gap"), Some(next))
            }
            ProducerError::Taken { next } => (StatusCode::CONFLICT, Some("taken"), Some(next)),
            ProducerError::Reused { next } => {
                (StatusCode::UNPROCESSABLE_ENTITY, Some("reused"), Some(next))
            }
            ProducerError::TooManyNames => (
                StatusCode::UNPROCESSABLE_ENTITY,
                Some("too_many_names"),
                None,
            ),
            ProducerError::BadName | ProducerError::BadMark => {
                (StatusCode::BAD_REQUEST, None, None)
            }
            ProducerError::TooLarge(_)
            | ProducerError::OperationTooLarge(_)
            | ProducerError::NeedsCompression => (StatusCode::PAYLOAD_TOO_LARGE, None, None),
            ProducerError::Forbidden => (StatusCode::FORBIDDEN, None, None),
            ProducerError::Quota => (StatusCode::FORBIDDEN, Some(QUOTA), None),
            ProducerError::Unsupported | ProducerError::RecordsUnsupported => {
                (StatusCode::NOT_IMPLEMENTED, None, None)
            }
            ProducerError::Unavailable(error) => {
                return Problem::from(AppendError::Pool(error)).into();
            }
            // "Unknown" is true of any other error.
            _ => {
                let why = "no answer from the cluster in time: this may have been executed; repeat the request";
                return Problem(StatusCode::GATEWAY_TIMEOUT, why.to_owned()).into();
            }
        };
        Failure {
            problem: Problem(status, error.to_string()),
            reason,
            next,
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut body = self.problem.to_json();
        if let Some(reason) = self.reason {
            body["reason"] = reason.into();
        }
        if let Some(next) = self.next {
            body["next"] = next.into();
        }
        self.problem.respond_with(body)
    }
}
