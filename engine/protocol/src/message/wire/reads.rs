//! Reads that are not ordered (protocol.md section 12).

use super::bounds::Bounds;
use super::status::{read_flags, set_flags};
use super::tags::{ANSWER, ASK_FRONTIER, ASK_LEASE, FRONTIER, LEASE, QUERY};
use crate::message::reader::{Reader, length};
use crate::message::{Message, WireError};
use crate::types::{Decree, Regency, Time};

const HAS_REPLY: u8 = 1;
const NEWEST: u8 = 2;

pub(super) fn write(message: &Message<'_>, out: &mut Vec<u8>) {
    match message {
        Message::Query {
            number,
            floor,
            fresh,
            question,
        } => {
            write_number(QUERY, *number, out);
            out.extend_from_slice(&floor.0.to_le_bytes());
            out.push(u8::from(*fresh));
            write_sized(question, out);
        }
        Message::Answer {
            number,
            decree,
            newest,
            reply,
        } => {
            write_number(ANSWER, *number, out);
            out.extend_from_slice(&decree.0.to_le_bytes());
            out.push(set_flags(&[
                (reply.is_some(), HAS_REPLY),
                (*newest, NEWEST),
            ]));
            if let Some(reply) = reply {
                write_sized(reply, out);
            }
        }
        Message::AskFrontier { number } => write_number(ASK_FRONTIER, *number, out),
        Message::Frontier { number, decree } => {
            write_number(FRONTIER, *number, out);
            out.extend_from_slice(&decree.0.to_le_bytes());
        }
        Message::AskLease { regency, at } => {
            write_number(ASK_LEASE, regency.0, out);
            out.extend_from_slice(&at.0.to_le_bytes());
        }
        Message::Lease { regency, at } => {
            write_number(LEASE, regency.0, out);
            out.extend_from_slice(&at.0.to_le_bytes());
        }
        _ => unreachable!("only messages of reads are written here"),
    }
}

pub(super) fn read<'a>(
    tag: u8,
    reader: &mut Reader<'a>,
    bounds: &Bounds,
) -> Result<Message<'a>, WireError> {
    Ok(match tag {
        QUERY => Message::Query {
            number: reader.u64("Query")?,
            floor: Decree(reader.u64("Query")?),
            fresh: reader.flag("Query")?,
            question: reader.sized("a question", bounds.bundle_bytes_max)?,
        },
        ANSWER => {
            let (number, decree) = (reader.u64("Answer")?, reader.u64("Answer")?);
            let flags = read_flags(reader, NEWEST, "Answer")?;
            let mut reply = || reader.sized("a reply", bounds.reply_bytes_max);
            Message::Answer {
                number,
                decree: Decree(decree),
                newest: flags & NEWEST != 0,
                reply: (flags & HAS_REPLY != 0).then(&mut reply).transpose()?,
            }
        }
        ASK_FRONTIER => Message::AskFrontier {
            number: reader.u64("AskFrontier")?,
        },
        FRONTIER => Message::Frontier {
            number: reader.u64("Frontier")?,
            decree: Decree(reader.u64("Frontier")?),
        },
        ASK_LEASE => Message::AskLease {
            regency: Regency(reader.u64("AskLease")?),
            at: Time(reader.u64("AskLease")?),
        },
        LEASE => Message::Lease {
            regency: Regency(reader.u64("Lease")?),
            at: Time(reader.u64("Lease")?),
        },
        tag => return Err(WireError::Tag(tag)),
    })
}

fn write_number(tag: u8, number: u64, out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(&number.to_le_bytes());
}

fn write_sized(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&length(bytes.len()).to_le_bytes());
    out.extend_from_slice(bytes);
}
