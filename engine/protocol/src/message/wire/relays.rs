//! Messages between proposers about clients' retries (protocol.md section 4).

use super::tags::{ASK_RELAY, RELAY};
use crate::message::reader::Reader;
use crate::message::{Message, WireError};
use crate::types::{ClientId, Digest};

pub(super) fn write(tag: u8, client: ClientId, bundle: Digest, out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(&client.0);
    out.extend_from_slice(&bundle.0);
}

pub(super) fn read(tag: u8, reader: &mut Reader<'_>) -> Result<Message<'static>, WireError> {
    Ok(match tag {
        RELAY => Message::Relay {
            client: reader.client("Relay")?,
            bundle: reader.digest("Relay")?,
        },
        ASK_RELAY => Message::AskRelay {
            client: reader.client("AskRelay")?,
            bundle: reader.digest("AskRelay")?,
        },
        tag => return Err(WireError::Tag(tag)),
    })
}
