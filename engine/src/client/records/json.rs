//! A record in a line of JSON, as the gateway and the command read and write it.

use std::borrow::Cow;
use std::io::Write;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::Deserialize;

use crate::execution::records::record::Record;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Other fields are ignored, so a line of the stream is one, too.
#[derive(Debug, Deserialize)]
#[serde(expecting = "an object with `operation_base64`")]
pub struct RecordLine<'a> {
    #[serde(borrow)]
    operation_base64: Cow<'a, str>,
    key_base64: Option<String>,
    record_headers: Option<Vec<HeaderObject>>,
    is_null: Option<bool>,
}

#[derive(Debug, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with `name` and `value_base64`"
)]
struct HeaderObject {
    name: String,
    /// It must be there, so that a forgotten value does not become null.
    #[serde(deserialize_with = "Option::deserialize")]
    value_base64: Option<String>,
}

impl RecordLine<'_> {
    /// Reads one line. The error says what is wrong with it.
    pub fn parse(line: &str) -> Result<Record, String> {
        if !line.starts_with('{') {
            return Err("this is not a JSON object".to_owned());
        }
        let line: RecordLine<'_> = serde_json::from_str(line).map_err(|why| {
            let why = why.to_string();
            format!("{:.200}", why.replace(" at line 1 ", " at "))
        })?;
        line.into_record()
    }

    /// The error says what is wrong with it.
    pub fn into_record(self) -> Result<Record, String> {
        let decode = |text: Option<String>, field: &str| {
            let decoded = text.map(|text| BASE64.decode(text)).transpose();
            decoded.map_err(|_| format!("`{field}` is not Base64"))
        };
        let value = BASE64.decode(&*self.operation_base64);
        let value = value.map_err(|_| "this is not Base64".to_owned())?;
        let is_null = self.is_null == Some(true);
        if is_null && !value.is_empty() {
            return Err("with `is_null`, `operation_base64` must be empty".to_owned());
        }
        let headers = self.record_headers.into_iter().flatten();
        let headers = headers.map(|it| Ok((it.name, decode(it.value_base64, "value_base64")?)));
        Ok(Record {
            key: decode(self.key_base64, "key_base64")?,
            value: (!is_null).then_some(value),
            headers: headers.collect::<Result<_, String>>()?,
        })
    }
}

/// Appends the fields of a key, of headers and of a null value, each after a comma. A plain operation has none.
pub fn write_attribute_fields<'a>(
    key: Option<&[u8]>,
    headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>,
    is_null: bool,
    out: &mut Vec<u8>,
) {
    if key.is_some() {
        out.extend_from_slice(br#","key_base64":"#);
        write_nullable(key, out);
    }
    let mut has_headers = false;
    for (name, value) in headers {
        let is_first = !std::mem::replace(&mut has_headers, true);
        out.extend_from_slice(if is_first {
            br#","record_headers":["#
        } else {
            b","
        });
        out.extend_from_slice(br#"{"name":"#);
        serde_json::to_writer(&mut *out, name).expect("memory takes any text");
        out.extend_from_slice(br#","value_base64":"#);
        write_nullable(value, out);
        out.push(b'}');
    }
    out.extend(has_headers.then_some(b']'));
    if is_null {
        out.extend_from_slice(br#","is_null":true"#);
    }
}

fn write_nullable(bytes: Option<&[u8]>, out: &mut Vec<u8>) {
    match bytes {
        Some(bytes) => write!(out, "\"{}\"", BASE64.encode(bytes)).expect("memory takes any text"),
        None => out.extend_from_slice(b"null"),
    }
}
