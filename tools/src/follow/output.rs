//! The lines that `client follow` prints.

use std::io::{self, Write};

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::ValueEnum;
use twostep_engine::__private::records::write_attribute_fields;
use twostep_engine::__private::streams::Entry;
use twostep_engine::{Client, OrderedOperation};

#[derive(Clone, Copy, ValueEnum)]
pub enum Format {
    /// The place, the client, the time and the escaped value
    Text,
    /// The value as it is. Use it to get back a file that `client append` has read
    Raw,
    /// JSON with the offset, key, headers and value. `client append --format json` reads it
    Json,
}

/// The forms that show no offset, key or header.
#[derive(Clone, Copy)]
pub enum ValueLine {
    Text,
    Raw,
    /// That of `--json`.
    Hex,
}

impl ValueLine {
    pub fn write(
        self,
        through: &Client,
        one: &OrderedOperation,
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        match self {
            ValueLine::Text => one.write_text(out),
            ValueLine::Raw => out.extend_from_slice(&one.operation),
            ValueLine::Hex => {
                let (decree, index, client, time) =
                    (one.decree.0, one.index, one.client, one.time.0);
                let cursor = through.cursor(one.decree, index);
                let operation = hex::encode(&one.operation);
                write!(
                    out,
                    r#"{{"client":"{client}","cursor":"{cursor}","decree":{decree},"index":{index},"operation":"{operation}","time_ns":{time}}}"#
                )?;
            }
        }
        writeln!(out)
    }
}

/// The fields have the names and the order of those in the gateway's streams.
pub fn write_record(through: &Client, one: &Entry<'_>, out: &mut Vec<u8>) -> io::Result<()> {
    let (decree, index, client, time) = (one.decree.0, one.index, one.client, one.time.0);
    let cursor = through.cursor(one.decree, index);
    write!(
        out,
        r#"{{"cursor":"{cursor}","decree":{decree},"index":{index},"client":"{client}","time_ns":{time}"#
    )?;
    if let Some(offset) = one.offset {
        write!(out, r#","offset":"{offset}""#)?;
    }
    let has = one.attributes;
    write_attribute_fields(has.key, has.headers(), has.is_null, out);
    let value = BASE64_STANDARD.encode(one.operation);
    writeln!(out, r#","operation_base64":"{value}"}}"#)
}
