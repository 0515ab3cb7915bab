//! Messages for full links: about shards of bodies ([`crate::protocol::dispersal`]), and about what a
//! client may have in flight.

use super::tags::{GRANT, PROPOSE_SHARD, SEALED_PROPOSE_SHARD, SHARD};
use super::{Bounds, write_vote};
use crate::message::reader::{Reader, count, length};
use crate::message::{Message, WireError};
use crate::types::{Decree, Regency, Value};

/// Appends one of the three messages, without the shard at its end. Panics if it is another one.
pub(super) fn write(message: &Message<'_>, out: &mut Vec<u8>) {
    match message {
        Message::ProposeShard {
            regency,
            decree,
            value,
            seal,
            body_bytes,
            digests,
            shard,
        } => {
            let tag = seal.map_or(PROPOSE_SHARD, |_| SEALED_PROPOSE_SHARD);
            write_vote(tag, *regency, *decree, *value, out);
            out.extend(seal.iter().flat_map(|seal| seal.0));
            out.extend_from_slice(&body_bytes.to_le_bytes());
            out.extend_from_slice(&count(digests.len()).to_le_bytes());
            out.extend(digests.iter().flat_map(|digest| digest.0));
            out.extend_from_slice(&length(shard.len()).to_le_bytes());
        }
        Message::Shard {
            regency,
            decree,
            shard,
        } => {
            out.push(SHARD);
            out.extend_from_slice(&regency.0.to_le_bytes());
            out.extend_from_slice(&decree.0.to_le_bytes());
            out.extend_from_slice(&length(shard.len()).to_le_bytes());
        }
        Message::Grant { regency, bytes } => {
            out.push(GRANT);
            out.extend_from_slice(&regency.0.to_le_bytes());
            out.extend_from_slice(&bytes.to_le_bytes());
        }
        other => unreachable!("written elsewhere: {other:?}"),
    }
}

pub(super) fn read<'a>(
    tag: u8,
    reader: &mut Reader<'a>,
    bounds: &Bounds,
) -> Result<Message<'a>, WireError> {
    Ok(match tag {
        PROPOSE_SHARD | SEALED_PROPOSE_SHARD => Message::ProposeShard {
            regency: Regency(reader.u64("ProposeShard")?),
            decree: Decree(reader.u64("ProposeShard")?),
            value: Value(reader.digest("ProposeShard")?),
            seal: (tag == SEALED_PROPOSE_SHARD)
                .then(|| reader.seal("ProposeShard"))
                .transpose()?,
            body_bytes: reader.u32("ProposeShard")?,
            digests: {
                let count = reader.count_u16("the digests of shards", bounds.acceptors)?;
                let digests = (0..count).map(|_| reader.digest("ProposeShard"));
                digests.collect::<Result<_, _>>()?
            },
            shard: reader.sized("a shard", bounds.body_bytes_max)?,
        },
        SHARD => Message::Shard {
            regency: Regency(reader.u64("Shard")?),
            decree: Decree(reader.u64("Shard")?),
            shard: reader.sized("a shard", bounds.body_bytes_max)?,
        },
        GRANT => Message::Grant {
            regency: Regency(reader.u64("Grant")?),
            bytes: reader.u32("Grant")?,
        },
        tag => return Err(WireError::Tag(tag)),
    })
}
