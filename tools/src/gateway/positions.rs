//! The values of `gateway --position-events`.

use clap::ValueEnum;

#[derive(Clone, Copy, ValueEnum)]
pub enum Positions {
    /// Send the cursor as JSON in each event
    Json,
    /// Send events with empty data, as release 0.3.0 did
    Empty,
    /// Send no such events, as in release 0.2.0. A client that reconnects before receiving its
    /// first operation may miss operations
    Off,
}
