//! Time-outs and retransmission, adapted to measured round trips.

pub mod adaptive_delay;
pub mod congestion_window;
pub mod retransmission;
pub mod round_trip;
