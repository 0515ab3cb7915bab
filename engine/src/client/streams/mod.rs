//! What the streams of a gateway need beside a follower: they must know what they hold in memory.

pub(crate) mod ends;
pub(crate) mod excerpt;
pub(crate) mod start;
pub(crate) mod time_search;
