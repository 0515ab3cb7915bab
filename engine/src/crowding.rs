//! What a leader tells its clients while processors limit the cluster.
//!
//! ```text
//! notice  TAG | 0 u64 | 0 u64 | 6 | the gap in µs u32     a leader sends it unasked; release 0.4.0 ignores it
//! ```

use std::time::Duration;

use crate::order::messages::TAG;

const HEAD: [u8; 18] = {
    let mut head = [0; 18];
    head[0] = TAG;
    head[17] = 6;
    head
};

/// Asks a client to leave this gap behind a bundle that has no answer yet, unless the next one is large.
pub(crate) fn notice_of(gap: Duration) -> Vec<u8> {
    let micros = u32::try_from(gap.as_micros()).unwrap_or(u32::MAX);
    [&HEAD[..], &micros.to_le_bytes()].concat()
}

pub(crate) fn gap_in(message: &[u8]) -> Option<Duration> {
    let micros = u32::from_le_bytes(message.strip_prefix(&HEAD)?.try_into().ok()?);
    Some(Duration::from_micros(micros.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hindrance::Hindrance;
    use crate::order::messages::Answer;

    #[test]
    fn a_notice_keeps_its_bytes_and_is_nothing_else() {
        let gap = Duration::from_micros(0x0102);
        let notice = notice_of(gap);
        assert_eq!(
            hex::encode(&notice),
            format!("7e{}0602010000", "00".repeat(16))
        );
        assert_eq!(gap_in(&notice), Some(gap));
        assert_eq!(gap_in(&Hindrance::NoSpace.to_notice()), None);
        assert_eq!(
            (Answer::parse(&notice), Hindrance::of_notice(&notice)),
            (None, None)
        );
    }
}
