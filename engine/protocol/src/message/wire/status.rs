//! `Status`, and flags in one byte.

use super::tags::STATUS;
use crate::message::reader::Reader;
use crate::message::{Status, WireError};
use crate::types::{Decree, Regency, Timestamp};

const PLAN_HELD: u8 = 1;
const ABSTAINING: u8 = 2;
const RESTARTED: u8 = 4;
const JOURNAL_STUCK: u8 = 8;
const DIVERGED: u8 = 16;
const WENT_BACK: u8 = 32;

pub(super) fn write(status: &Status, out: &mut Vec<u8>) {
    out.push(STATUS);
    out.extend_from_slice(&status.regency.0.to_le_bytes());
    let flags = [
        (status.plan_held, PLAN_HELD),
        (status.abstaining, ABSTAINING),
        (status.restarted, RESTARTED),
        (status.journal_stuck, JOURNAL_STUCK),
        (status.diverged, DIVERGED),
        (status.went_back, WENT_BACK),
    ];
    out.push(set_flags(&flags));
    out.extend_from_slice(&status.voted.0.to_le_bytes());
    out.extend_from_slice(&status.low.0.to_le_bytes());
    out.extend_from_slice(&status.learned.0.to_le_bytes());
    out.extend_from_slice(&status.changes.to_le_bytes());
    for time in [status.time, status.clock, status.wake] {
        out.extend_from_slice(&time.0.to_le_bytes());
    }
}

/// The sum of those flags that are set.
pub(super) fn set_flags(flags: &[(bool, u8)]) -> u8 {
    let set = flags.iter().filter(|(set, _)| *set);
    set.fold(0, |sum, (_, flag)| sum | flag)
}

/// Reads flags up to the `last` one.
pub(super) fn read_flags(
    reader: &mut Reader<'_>,
    last: u8,
    what: &'static str,
) -> Result<u8, WireError> {
    let found = reader.u8(what)?;
    if found >= last << 1 {
        let what = "set of flags";
        return Err(WireError::Case { what, found });
    }
    Ok(found)
}

pub(super) fn read(reader: &mut Reader<'_>) -> Result<Status, WireError> {
    let regency = Regency(reader.u64("Status")?);
    let flags = read_flags(reader, WENT_BACK, "Status")?;
    Ok(Status {
        regency,
        plan_held: flags & PLAN_HELD != 0,
        abstaining: flags & ABSTAINING != 0,
        restarted: flags & RESTARTED != 0,
        journal_stuck: flags & JOURNAL_STUCK != 0,
        diverged: flags & DIVERGED != 0,
        went_back: flags & WENT_BACK != 0,
        voted: Decree(reader.u64("Status")?),
        low: Decree(reader.u64("Status")?),
        learned: Decree(reader.u64("Status")?),
        changes: reader.u64("Status")?,
        time: Timestamp(reader.u64("Status")?),
        clock: Timestamp(reader.u64("Status")?),
        wake: Timestamp(reader.u64("Status")?),
    })
}
