//! What the first bytes of a message tell a host before it decodes the rest: the epoch and the kind.

use super::tags::{
    ASK_PROPOSAL, BIRTH, CERTIFICATE, CHECKPOINT, DENIED, DISPUTE, ENDORSE, ENDORSED, GATHER,
    HAND_OVER, JUDGED_NEW_REGENCY, NEW_REGENCY, PROMISES, PROOF, PROPOSE, REPORT, SEALED_PROPOSE,
    SNAPSHOT, SNAPSHOT_CERTIFICATE, SUBMIT, VERDICT, VOTE,
};
use crate::types::{Decree, Epoch};

/// Messages of later epochs begin with the number of their epoch, in two bytes. The top bit of the first one is set.
pub fn write_epoch(epoch: Epoch, out: &mut Vec<u8>) {
    if epoch > Epoch(0) {
        out.extend_from_slice(&(short(epoch) | EPOCH_MARK).to_be_bytes());
    }
}

/// Splits the number of its epoch from a message, as [`short`] gives it.
pub fn split_epoch(bytes: &[u8]) -> (u16, &[u8]) {
    match bytes {
        [high, low, message @ ..] if high & 0x80 != 0 => {
            (u16::from_be_bytes([*high, *low]) & !EPOCH_MARK, message)
        }
        _ => (0, bytes),
    }
}

const EPOCH_MARK: u16 = 1 << 15;

/// The part of an epoch's number that its messages have.
pub fn short(epoch: Epoch) -> u16 {
    u16::try_from(epoch.0 % u32::from(EPOCH_MARK)).expect("15 bits")
}

/// Whether the number of a message is that of a later epoch than `present`.
pub fn is_newer(epoch: u16, present: Epoch) -> bool {
    let ahead = epoch.wrapping_sub(short(present)) & !EPOCH_MARK;
    (1..EPOCH_MARK / 2).contains(&ahead)
}

/// Whether these bytes show the end of an epoch.
pub fn shows_birth(bytes: &[u8]) -> bool {
    bytes.first() == Some(&BIRTH)
}

/// Whether these bytes carry requests to be ordered, judged by the tag.
pub fn carries_requests(bytes: &[u8]) -> bool {
    matches!(bytes.first(), Some(&SUBMIT | &PROPOSE | &SEALED_PROPOSE))
}

/// The decree, if these bytes begin a proposal with its body.
pub fn proposed_decree(bytes: &[u8]) -> Option<Decree> {
    let (&tag, fields) = bytes.split_first()?;
    let decree = fields.get(size_of::<u64>()..)?.first_chunk()?;
    matches!(tag, PROPOSE | SEALED_PROPOSE).then(|| Decree(u64::from_le_bytes(*decree)))
}

/// Whether these bytes are a client's retry, judged by the first two.
pub fn is_retry(bytes: &[u8]) -> bool {
    matches!(bytes, [SUBMIT, 1, ..])
}

/// Whether these bytes carry signatures of nodes, judged by the tag.
pub fn shows_signatures(bytes: &[u8]) -> bool {
    let signed = [
        CHECKPOINT,
        CERTIFICATE,
        VOTE,
        HAND_OVER,
        PROOF,
        GATHER,
        REPORT,
        NEW_REGENCY,
        DENIED,
        SNAPSHOT,
        SNAPSHOT_CERTIFICATE,
        PROMISES,
        ENDORSE,
        ENDORSED,
        ASK_PROPOSAL,
        DISPUTE,
        VERDICT,
        JUDGED_NEW_REGENCY,
        BIRTH,
    ];
    bytes.first().is_some_and(|tag| signed.contains(tag))
}
