//! A follower reads one piece at a time, and holds nothing between its reads.

use twostep_engine::Follower;

pub(super) fn set_window(_: &mut Follower<'_>, _: usize) {}

pub(super) fn held_bytes(_: &Follower<'_>) -> usize {
    0
}
