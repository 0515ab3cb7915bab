//! Errors as HTTP clients get them.

use axum::Json;
use axum::http::header::{ACCEPT_ENCODING, RETRY_AFTER};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use twostep_engine::__private::quotas::is_throttled;
use twostep_engine::__private::{ENCODED_BODY, Revocation, encodes_body, told_hindrance};
use twostep_engine::{
    AppendError, BatchError, CallError, FollowError, OffsetError, OpenError, PoolError, Rejection,
    SessionError, SessionPool,
};

pub(super) const IDEMPOTENCY_KEY: &str = "idempotency-key";

pub(crate) struct Problem(pub StatusCode, pub String);

impl Problem {
    pub fn bad(what: impl Into<String>) -> Problem {
        Problem(StatusCode::BAD_REQUEST, what.into())
    }

    pub fn not_found() -> Problem {
        Problem(
            StatusCode::NOT_FOUND,
            "no such path; /openapi.json lists them".to_owned(),
        )
    }

    pub fn method(what: &str) -> Problem {
        Problem(StatusCode::METHOD_NOT_ALLOWED, what.to_owned())
    }

    /// This request has done nothing, and a retry may help.
    pub fn unavailable(why: impl Into<String>) -> Problem {
        Problem(StatusCode::SERVICE_UNAVAILABLE, why.into())
    }

    pub fn cut_off() -> Problem {
        Problem::unavailable(
            "too few nodes answer this gateway; see `twostep status --dir NODE-DIR`, or use another gateway",
        )
    }

    pub fn revoked(revocation: Revocation) -> Problem {
        Problem(StatusCode::FORBIDDEN, revocation.to_string())
    }

    pub fn withdrawn() -> Problem {
        let why = "this token was withdrawn; connect again with a current one";
        Problem(StatusCode::UNAUTHORIZED, why.to_owned())
    }

    pub fn ending() -> Problem {
        Problem::unavailable("this gateway ends; connect again")
    }

    /// A library that retries shows only the last answer. So a refusal that can follow a 504 warns
    /// that it does not cover the key.
    pub fn of_append(mut self, headers: &HeaderMap) -> Problem {
        if matches!(self.0.as_u16(), 403 | 408 | 503) && headers.contains_key(IDEMPOTENCY_KEY) {
            self.1 +=
                ". This request appended nothing, but an earlier request with its key may have";
        }
        self
    }

    /// The same for an append of a named producer.
    pub fn of_named_append(mut self) -> Problem {
        if matches!(self.0.as_u16(), 403 | 408 | 409 | 412 | 503) {
            self.1 += ". This request appended nothing, but an earlier request with its sequence may have";
        }
        self
    }

    pub fn respond_for(&self, reason: &str) -> Response {
        let mut body = self.to_json();
        body["reason"] = reason.into();
        self.respond_with(body)
    }

    pub fn respond_with(&self, body: serde_json::Value) -> Response {
        let again = self.is_passing().then_some([(RETRY_AFTER, "1")]);
        let is_encoded = self.0 == StatusCode::UNSUPPORTED_MEDIA_TYPE;
        let accepted = is_encoded.then_some([(ACCEPT_ENCODING, "identity")]);
        (self.0, again, accepted, Json(body)).into_response()
    }

    /// If the cluster has not answered in time, adds the cause that the nodes have told, and returns it
    /// as a reason.
    pub fn explain_delay(&mut self, sessions: &SessionPool) -> Option<&'static str> {
        if !self.is_passing() && self.0 != StatusCode::GATEWAY_TIMEOUT {
            return None;
        }
        let Some(hindrance) = told_hindrance(sessions.client()) else {
            return is_throttled(sessions.client()).then_some("throttled");
        };
        self.1 += ". The cluster cannot append: ";
        self.1 += hindrance.in_words();
        Some(hindrance.name())
    }

    pub fn is_passing(&self) -> bool {
        self.0 == StatusCode::SERVICE_UNAVAILABLE
    }

    pub fn to_json(&self) -> serde_json::Value {
        json!({"error": self.1, "status": self.0.as_u16()})
    }
}

/// Refuses a request whose body is compressed, or encoded otherwise.
pub(crate) fn check_plain_body(headers: &HeaderMap) -> Result<(), Problem> {
    if headers
        .iter()
        .any(|(name, value)| encodes_body(name.as_str(), value.as_bytes()))
    {
        return Err(Problem(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            ENCODED_BODY.to_owned(),
        ));
    }
    Ok(())
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        self.respond_with(self.to_json())
    }
}

impl From<AppendError> for Problem {
    fn from(error: AppendError) -> Problem {
        let status = match &error {
            AppendError::KeyReused(_) => StatusCode::UNPROCESSABLE_ENTITY,
            AppendError::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            AppendError::Unsupported => StatusCode::NOT_IMPLEMENTED,
            AppendError::Pool(
                PoolError::Unknown | PoolError::Call(CallError::ReplyGone { .. }),
            ) => StatusCode::GATEWAY_TIMEOUT,
            // The learners may refuse an Open before f+1 nodes have told the client of its revocation.
            AppendError::Pool(PoolError::Session(SessionError::Open(OpenError::Rejected(
                Rejection::SessionLapsed,
            )))) => {
                let why = "the cluster has refused this client a session; admins may have revoked or replaced its keys";
                return Problem(StatusCode::FORBIDDEN, why.to_owned());
            }
            AppendError::Pool(PoolError::Call(CallError::Rejected(_))) => {
                let why = "the cluster has refused this client's operation; the client may be read-only or revoked, or its quota was full";
                return Problem(StatusCode::FORBIDDEN, why.to_owned());
            }
            AppendError::Pool(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Problem(status, error.to_string())
    }
}

impl From<BatchError> for Problem {
    fn from(error: BatchError) -> Problem {
        let status = match error {
            BatchError::Append(error) => return error.into(),
            BatchError::TooLarge(_)
            | BatchError::OperationTooLarge(_)
            | BatchError::NeedsCompression => StatusCode::PAYLOAD_TOO_LARGE,
            BatchError::Quota => StatusCode::FORBIDDEN,
            BatchError::Unsupported | BatchError::RecordsUnsupported => StatusCode::NOT_IMPLEMENTED,
            _ => StatusCode::BAD_REQUEST,
        };
        Problem(status, error.to_string())
    }
}

impl From<FollowError> for Problem {
    fn from(error: FollowError) -> Problem {
        let status = match error {
            FollowError::Gone(_) => StatusCode::GONE,
            FollowError::Beyond { .. } | FollowError::OtherCluster => StatusCode::CONFLICT,
            FollowError::Withheld => StatusCode::FORBIDDEN,
            FollowError::Unsupported => StatusCode::NOT_IMPLEMENTED,
            FollowError::Read(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Problem(status, error.to_string())
    }
}

impl From<OffsetError> for Problem {
    fn from(error: OffsetError) -> Problem {
        let status = match error {
            OffsetError::Follow(error) => return error.into(),
            OffsetError::Gone(_) => StatusCode::GONE,
            OffsetError::Unsupported => StatusCode::NOT_IMPLEMENTED,
            _ => StatusCode::CONFLICT,
        };
        Problem(status, error.to_string())
    }
}
