//! Errors as HTTP clients get them.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use twostep_engine::{AppendError, CallError, FollowError, PoolError};

pub(super) struct Problem(pub StatusCode, pub String);

impl Problem {
    pub fn bad(what: impl Into<String>) -> Problem {
        Problem(StatusCode::BAD_REQUEST, what.into())
    }

    pub fn to_json(&self) -> serde_json::Value {
        json!({"error": self.1, "status": self.0.as_u16()})
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        (self.0, Json(self.to_json())).into_response()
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
            AppendError::Pool(PoolError::Call(CallError::Rejected(_))) => {
                let why = "the cluster has refused this client's operation; the client may be read-only or revoked";
                return Problem(StatusCode::FORBIDDEN, why.to_owned());
            }
            AppendError::Pool(_) => StatusCode::SERVICE_UNAVAILABLE,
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
