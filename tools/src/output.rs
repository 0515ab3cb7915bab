//! Users' bytes and paths in what commands print.

use std::io::{self, Write};

use serde_json::{Map, Value};
pub use twostep_crypto::__private::quoted;

/// Prints a line of an endless output. Returns whether somebody still reads it.
pub fn print_while_read(line: &[u8]) -> bool {
    let outcome = io::stdout().write_all(&[line, b"\n"].concat());
    let goes_on = outcome.is_ok();
    crate::printed(outcome);
    goes_on
}

/// An object with these fields. Bytes that are no UTF-8 are hexadecimal, in a field `NAME_hex`.
pub fn json_of(fields: &[(&str, Option<&[u8]>)]) -> Value {
    let field = |(name, bytes): &(&str, Option<&[u8]>)| match bytes
        .map(|bytes| str::from_utf8(bytes).or(Err(bytes)))
        .transpose()
    {
        Ok(text) => ((*name).to_owned(), Value::from(text)),
        Err(bytes) => (format!("{name}_hex"), hex::encode(bytes).into()),
    };
    Value::Object(Map::from_iter(fields.iter().map(field)))
}
