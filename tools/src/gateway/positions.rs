//! The values of `gateway --position-events`.

use clap::ValueEnum;

#[derive(Clone, Copy, ValueEnum)]
pub enum Positions {
    /// Their data is JSON with the cursor
    Json,
    /// Their data is empty, as in release 0.3.0
    Empty,
    /// There are none, as in release 0.2.0. A client that reconnects before its first operation may miss some
    Off,
}
