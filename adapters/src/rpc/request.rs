//! Requests, parameters and errors of JSON-RPC, in the dialect of CometBFT.

use std::collections::BTreeMap;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

/// As in CometBFT.
const PAGE_SIZE: usize = 30;
const PAGE_SIZE_MAX: usize = 100;
/// A parsed value takes far more memory than its text. A batch of the longest requests has 120.
const VALUES_MAX: usize = 256;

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

    pub fn text(self) -> String {
        match self {
            RpcError::Parse(error) => error.to_string(),
            RpcError::Request(why)
            | RpcError::Method(why)
            | RpcError::Params(why)
            | RpcError::Internal(why) => why,
        }
    }
}

pub fn response(id: &Value, outcome: Result<Value, RpcError>) -> Value {
    let error = match outcome {
        Ok(result) => {
            return Value::from_iter([
                ("jsonrpc", "2.0".into()),
                ("id", id.clone()),
                ("result", result),
            ]);
        }
        Err(error) => error,
    };
    let (code, message) = match error {
        RpcError::Parse(_) => (-32700, "Parse error. Invalid JSON"),
        RpcError::Request(_) => (-32600, "Invalid Request"),
        RpcError::Method(_) => (-32601, "Method not found"),
        RpcError::Params(_) => (-32602, "Invalid params"),
        RpcError::Internal(_) => (-32603, "Internal error"),
    };
    json!({"jsonrpc": "2.0", "id": id, "error": {"code": code, "message": message, "data": error.text()}})
}

/// Parses the text of a request or of a batch.
pub fn parse(text: &[u8]) -> Result<Value, RpcError> {
    let (mut values, mut is_in_string, mut bytes) = (0, false, text.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => drop(bytes.next()),
            b',' | b'[' | b'{' if !is_in_string => values += 1,
            _ => {}
        }
    }
    if values > VALUES_MAX {
        return Err(RpcError::Request(format!(
            "a request has at most {VALUES_MAX} values"
        )));
    }
    serde_json::from_slice(text).map_err(RpcError::Parse)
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
        let kind = if "true".parse::<T>().is_ok() {
            "true or false"
        } else {
            "a whole number"
        };
        let wrong = || RpcError::Params(format!("{name}: expected {kind}"));
        unquoted(&text).unwrap_or(text).parse().map_err(|_| wrong())
    }

    pub fn page_size(&self, place: usize, name: &str) -> Result<usize, RpcError> {
        let size = usize::try_from(self.get::<i64>(place, name)?)
            .ok()
            .filter(|size| *size > 0);
        Ok(size.unwrap_or(PAGE_SIZE).min(PAGE_SIZE_MAX))
    }

    /// How many entries to skip and to take, by the parameters `page` at this place and `per_page` after it.
    pub fn page(&self, place: usize) -> Result<(usize, usize), RpcError> {
        let (page, size) = (
            self.get::<usize>(place, "page")?,
            self.page_size(place + 1, "per_page")?,
        );
        Ok((page.saturating_sub(1).saturating_mul(size), size))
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_count_only_outside_of_strings() {
        let commas = ",".repeat(1000);
        assert!(parse(format!(r#"["\"{commas}"]"#).as_bytes()).is_ok());
        let many = format!(r#"["\\",{}0]"#, "0,".repeat(VALUES_MAX));
        assert!(matches!(parse(many.as_bytes()), Err(RpcError::Request(_))));
    }

    proptest! {
        #[test]
        fn any_parameters_are_read_or_refused_by_name(
            text in r#"("|0x|-|\\|[0-9a-f]{1,20}|=|é|true|\[|\]|,){0,6}"#,
            is_uri: bool,
        ) {
            let params = match parse(format!(r#"{{"params":{{"page":{text}}}}}"#).as_bytes()) {
                Ok(request) if !is_uri => Request::from(request).params,
                _ => Params::Uri([("page".to_owned(), text)].into()),
            };
            let outcomes = [
                params.page(0).map(|(_, size)| assert!(size <= PAGE_SIZE_MAX)),
                params.get::<bool>(0, "page").map(drop),
                params.bytes(0, "page", Encoding::Base64).map(drop),
                params.bytes(0, "page", Encoding::Hex).map(drop),
            ];
            for refusal in outcomes.into_iter().filter_map(Result::err) {
                prop_assert!(refusal.text().starts_with("page: expected"));
            }
        }
    }
}
