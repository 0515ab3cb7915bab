//! Full links among many nodes, in virtual time.

use std::time::Duration;

use twostep_sim::scale::Case;

/// Operations of 1 KiB a second, with uplinks of 1 Gbit/s and this delay.
fn throughput(nodes: usize, micros: u64) -> f64 {
    twostep_crypto::remember_signatures();
    let case = Case {
        nodes,
        regions: false,
        gbit: 1,
        shards: true,
    };
    case.measure_at(Duration::from_micros(micros)).throughput
}

/// Whole bodies would carry 7,600.
#[test]
#[ignore = "slow"]
fn shards_engage_on_a_lan() {
    let carried = throughput(16, 250);
    assert!(carried >= 60_000.0, "{carried}");
}

/// Whole bodies would carry 2,300.
#[test]
#[ignore = "slow"]
fn fifty_one_nodes_carry_large_batches_in_shards() {
    let carried = throughput(51, 500);
    assert!(carried >= 40_000.0, "{carried}");
}
