//! What becomes of a batch.

use super::failure::Failure;

pub(super) type Outcome = Result<Placed, Failure>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Placed {
    /// That of the first record.
    pub offset: u64,
    pub time_ms: u64,
    pub is_repeat: bool,
}

impl Placed {
    /// An answer that is too long for `reply_bytes_max` lacks the offset, so the outcome must stay unknown.
    pub fn of(offset: Option<u64>, time_ns: Option<u64>, is_repeat: bool) -> Outcome {
        let (offset, time_ns) = offset.zip(time_ns).ok_or_else(Failure::unknown)?;
        Ok(Placed {
            offset,
            time_ms: time_ns / 1_000_000,
            is_repeat,
        })
    }
}
