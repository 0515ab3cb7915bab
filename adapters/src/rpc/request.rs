//! Requests, parameters and errors of JSON-RPC, in the dialect of CometBFT.

use std::collections::BTreeMap;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

#[derive(Debug)]
pub enum RpcError {
    Parse(serde_json::Error),
    Request(String),
    Method(String),
    Params(String),
    Internal(String),
}

impl RpcError {
    pub fn internal(why: impl std::fmt::Display) -> RpcError {
        RpcError::Internal(why.to_string())
    }
}

pub fn response(id: &Value, outcome: Result<Value, RpcError>) -> Value {
    let (code, message, data) = match outcome {
        Ok(result) => return json!({"jsonrpc": "2.0", "id": id, "result": result}),
        Err(RpcError::Parse(error)) => (-32700, "Parse error. Invalid JSON", error.to_string()),
        Err(RpcError::Request(why)) => (-32600, "Invalid Request", why),
        Err(RpcError::Method(name)) => (-32601, "Method not found", name),
        Err(RpcError::Params(why)) => (-32602, "Invalid params", why),
        Err(RpcError::Internal(why)) => (-32603, "Internal error", why),
    };
    json!({"jsonrpc": "2.0", "id": id, "error": {"code": code, "message": message, "data": data}})
}

pub struct Request {
    pub id: Value,
    pub method: String,
    pub params: Params,
}

impl From<Value> for Request {
    fn from(mut request: Value) -> Request {
        let mut take = |name| request.get_mut(name).map(Value::take).unwrap_or_default();
        Request {
            id: take("id"),
            method: take("method").as_str().unwrap_or_default().to_owned(),
            params: Params::Json(take("params")),
        }
    }
}

pub enum Params {
    /// By name, or by place.
    Json(Value),
    /// Strings stand in quotes. Bytes are such a string, or `0x` and hexadecimal digits.
    Uri(BTreeMap<String, String>),
}

/// How JSON gives the bytes of a parameter.
#[derive(Clone, Copy)]
pub enum Encoding {
    Base64,
    Hex,
}

impl Params {
    /// A string, a number or a flag. A missing one has its default.
    pub fn get<T: FromStr + Default>(&self, place: usize, name: &str) -> Result<T, RpcError> {
        let Some(text) = self.text(place, name) else {
            return Ok(T::default());
        };
        let wrong = || RpcError::Params(format!("{name}: expected {}", std::any::type_name::<T>()));
        unquoted(&text).unwrap_or(text).parse().map_err(|_| wrong())
    }

    pub fn bytes(&self, place: usize, name: &str, encoding: Encoding) -> Result<Vec<u8>, RpcError> {
        let Some(text) = self.text(place, name) else {
            return Ok(Vec::new());
        };
        let (bytes, expected) = match (self, encoding) {
            (Params::Uri(_), _) if let Some(digits) = text.strip_prefix("0x") => {
                (hex::decode(digits).ok(), "hexadecimal digits")
            }
            (Params::Uri(_), _) => (
                unquoted(&text).map(String::into_bytes),
                "\"text\" in quotes, or 0x and hexadecimal digits",
            ),
            (_, Encoding::Base64) => (BASE64_STANDARD.decode(&text).ok(), "base64"),
            (_, Encoding::Hex) => (hex::decode(&text).ok(), "hexadecimal digits"),
        };
        bytes.ok_or_else(|| RpcError::Params(format!("{name}: expected {expected}")))
    }

    fn text(&self, place: usize, name: &str) -> Option<String> {
        match self {
            Params::Uri(all) => all.get(name).filter(|text| !text.is_empty()).cloned(),
            Params::Json(all) => match all.get(name).or_else(|| all.get(place))? {
                Value::Null => None,
                Value::String(text) => Some(text.clone()),
                other => Some(other.to_string()),
            },
        }
    }
}

fn unquoted(text: &str) -> Option<String> {
    serde_json::from_str(text).ok()
}
