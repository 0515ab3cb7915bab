//! How much room a journal needs. The limits of a cluster count decrees, a disk has bytes.
//!
//! ```text
//!  last but one snapshot ──── B + K·M ──── newest one ──── B + K·M ──── next one ── W·M ── certified
//!  └─ the journal keeps everything from here on
//! ```
//!
//! Snapshots are due at the first multiple of K after B bytes (`snapshot_every_bytes`), and M is the
//! largest body. While the next snapshot is hashed and certified, the order may go on by a window W.
//! If the state spaces the snapshots, B is the larger of 512 MiB and the state. This file counts with
//! 512 MiB, and a cluster that is made for a quota gets a fixed B.

use crate::configuration::Limits;
use crate::journal::segment::SEGMENT_BYTES_MIN;
use crate::journal::writer::RESERVED_SEGMENTS;

/// The segments that hold few needed bytes: the oldest one and the newest one.
const PARTLY_USED: u64 = 2;
/// A quota never makes W smaller than this, which leaves room for the decrees in flight.
const WINDOW_MIN: u64 = 16;

/// How long the segments of a journal may be, so that a small quota has room for several.
pub(crate) fn segment_bytes(wanted: u64, quota_bytes: u64) -> u64 {
    match quota_bytes {
        0 => wanted,
        quota => wanted.min(quota / 16).max(SEGMENT_BYTES_MIN),
    }
}

/// The most bytes that a journal needs, in segments of this size.
pub(crate) fn bytes_max(limits: &Limits, segment_bytes: u64) -> u64 {
    bodies_max(limits).saturating_add(segments(limits, segment_bytes))
}

fn bodies_max(limits: &Limits) -> u64 {
    let body = u64::from(limits.body_bytes_max);
    let by_bytes = limits
        .snapshot_bytes_usual()
        .saturating_add(limits.checkpoint_every.saturating_mul(body));
    let apart = by_bytes.min(limits.snapshot_every.saturating_mul(body));
    apart
        .saturating_mul(2)
        .saturating_add(limits.window.saturating_mul(body))
}

/// The limits of a new cluster whose journals have a quota: smaller windows and more frequent
/// snapshots, if the quota needs them.
pub(crate) fn fit(mut limits: Limits, quota_bytes: u64, segment_bytes: u64) -> Limits {
    let bodies = quota_bytes.saturating_sub(segments(&limits, segment_bytes));
    let with = |limits: &Limits, snapshot_every_bytes| Limits {
        snapshot_every_bytes,
        ..*limits
    };
    // Half of the room is for what piles up before a snapshot is due.
    while bodies_max(&with(&limits, 0)) > bodies / 2
        && limits.window >= 2 * WINDOW_MIN
        && limits.checkpoint_every.is_multiple_of(2)
    {
        limits.window /= 2;
        limits.checkpoint_every /= 2;
    }
    let rest = bodies.saturating_sub(bodies_max(&with(&limits, 0)));
    let body = u64::from(limits.body_bytes_max);
    with(
        &limits,
        limits.snapshot_bytes_usual().min((rest / 2).max(body)),
    )
}

fn segments(limits: &Limits, segment_bytes: u64) -> u64 {
    // Each segment has room for the largest records, whatever its length should be.
    let least = 4 * u64::from(limits.body_bytes_max);
    (PARTLY_USED + RESERVED_SEGMENTS).saturating_mul(segment_bytes.max(least))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_a_journal_needs_two_gibibytes_at_most() {
        let needed = bytes_max(&Limits::default(), 64 << 20);
        assert!(needed <= 2 << 30, "{needed}");
        assert_eq!(fit(Limits::default(), needed, 64 << 20), Limits::default());
    }

    #[test]
    fn a_cluster_for_a_small_quota_makes_snapshots_in_time() {
        for quota in [64_000_000, 100_000_000, 1 << 30] {
            let segment = segment_bytes(64 << 20, quota);
            let limits = fit(Limits::default(), quota, segment);
            assert!(bytes_max(&limits, segment) <= quota, "{limits:?}");
            assert!(limits.snapshot_every_bytes >= quota / 50, "{limits:?}");
            assert!(limits.window >= 2 * limits.checkpoint_every);
        }
    }
}
