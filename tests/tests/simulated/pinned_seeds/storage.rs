//! Seeds that found a fault in stored data, or in its judges.
//!
//! Prefer a directed test, as in `engine/src/node/order/tests/` and
//! `tests/sim/src/world/false_alarms.rs`.

use super::is_clean_and_reaches;

/// Few seeds lose decrees of version 1 that the retention would keep.
#[test]
#[ignore = "in .ci/run"]
fn the_order_of_version_1_need_not_be_on_disk() {
    is_clean_and_reaches(270_120_236, "order of version 1 not kept");
}
