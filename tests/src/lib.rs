//! The tests of twostep that need a whole cluster, and two programs that measure.
//!
//! It exports the simulator `twostep-sim`. The feature `network` adds `test_network`: links with
//! delays and rates for real processes.

#[cfg(all(target_os = "linux", feature = "network"))]
pub mod test_network;

pub use twostep_sim::*;
