//! The load generator and the baseline, against nodes in this process.

mod baseline;
#[path = "../../../engine/tests/cluster/mod.rs"]
#[expect(dead_code, reason = "a load needs less of a cluster than tests do")]
mod cluster;
mod load;
mod mixed_load;
