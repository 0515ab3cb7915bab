//! Time-outs and retransmission, adapted to measured round trips.

pub mod adaptive_delay;
pub mod congestion_window;
pub(crate) mod pacer;
pub mod retransmission;
pub mod round_trip;
