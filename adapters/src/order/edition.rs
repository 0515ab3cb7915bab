//! Which fields an answer has. A Java client that openapi-generator made from an `openapi.json` before 0.5.0
//! throws at each field that it does not know. Later descriptions allow further fields, so no other edition will follow.

use axum::http::header::{CONTENT_TYPE, USER_AGENT};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use serde::Serialize;
use serde_json::{Value, json};

/// Such a client names the version of its description.
const STRICT_AGENTS: [&str; 2] = [
    "OpenAPI-Generator/0.3.0/java",
    "OpenAPI-Generator/0.4.0/java",
];
/// What the answers to appends, opens and the list of consumers have gained since.
const LATER_FIELDS: [&str; 7] = [
    "offset",
    "first_offset",
    "last_offset",
    "mark_base64",
    "lag_operations",
    "member",
    "label",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Edition {
    Current,
    /// The fields of release 0.4.0.
    Strict,
}

impl Edition {
    pub fn of(headers: &HeaderMap) -> Edition {
        match headers.get(USER_AGENT) {
            Some(agent) if STRICT_AGENTS.iter().any(|strict| agent == strict) => Edition::Strict,
            _ => Edition::Current,
        }
    }

    pub fn trim(self, mut answer: Value) -> Value {
        if let (Edition::Strict, Value::Object(fields)) = (self, &mut answer) {
            fields.retain(|name, _| !LATER_FIELDS.contains(&name.as_str()));
        }
        answer
    }

    pub fn respond(self, answer: &impl Serialize) -> Response {
        let text = match self {
            Edition::Current => serde_json::to_vec(answer),
            Edition::Strict => serde_json::to_vec(&self.trim(json!(answer))),
        };
        let mut response = Response::new(text.expect("an answer has only text as keys").into());
        response.headers_mut().insert(
            CONTENT_TYPE,
            const { HeaderValue::from_static("application/json") },
        );
        response
    }
}
