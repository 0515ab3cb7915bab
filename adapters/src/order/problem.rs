//! Errors as HTTP clients get them.

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use twostep_engine::{
    AppendError, BatchError, CallError, FollowError, OpenError, PoolError, Rejection, SessionError,
};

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

    /// Nothing was done, and a retry may help.
    pub fn unavailable(why: impl Into<String>) -> Problem {
        Problem(StatusCode::SERVICE_UNAVAILABLE, why.into())
    }

    pub fn cut_off() -> Problem {
        Problem::unavailable(
            "too few nodes answer this gateway; see `twostep status --dir NODE-FOLDER`, or use another gateway",
        )
    }

    pub fn ending() -> Problem {
        Problem::unavailable("this gateway ends; connect again")
    }

    pub fn is_passing(&self) -> bool {
        self.0 == StatusCode::SERVICE_UNAVAILABLE
    }

    pub fn to_json(&self) -> serde_json::Value {
        json!({"error": self.1, "status": self.0.as_u16()})
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let again = self.is_passing().then_some([(RETRY_AFTER, "1")]);
        (self.0, again, Json(self.to_json())).into_response()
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
            AppendError::Pool(
                PoolError::Call(CallError::Rejected(_))
                | PoolError::Session(SessionError::Open(OpenError::Rejected(
                    Rejection::SessionLapsed,
                ))),
            ) => {
                let why = "the cluster has refused this client's operation; the client may be read-only or revoked";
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
            BatchError::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            BatchError::Unsupported => StatusCode::NOT_IMPLEMENTED,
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
