//! The tests of links over `io_uring`. They fail if the system refuses it.

macro_rules! driver_test {
    ($test:item) => {
        #[test]
        #[ignore = "needs io_uring"]
        $test
    };
}

#[path = "../links/addresses.rs"]
mod addresses;
#[path = "../links/common.rs"]
mod common;
#[path = "../links/crossing.rs"]
mod crossing;
#[path = "../links/hostile.rs"]
mod hostile;
#[path = "../links/lanes.rs"]
mod lanes;
#[path = "../links/loopback.rs"]
mod loopback;
#[path = "../links/public_pages.rs"]
mod public_pages;
#[path = "../links/stalls.rs"]
mod stalls;
#[path = "../links/test_server.rs"]
mod test_server;

use twostep_net::{DriverChoice, ReactorConfig, Transport, choice};

fn config() -> ReactorConfig {
    ReactorConfig {
        driver: DriverChoice::Uring,
        ..ReactorConfig::default()
    }
}

/// The only test here that any system passes.
#[test]
fn the_ring_opens_or_is_refused_with_a_reason() {
    let opened = choice::open(DriverChoice::Uring, Transport::Tcp).unwrap();
    let why = opened.why;
    match opened.driver.name() {
        "io_uring" => assert_eq!(why, "asked for"),
        other => {
            assert_eq!(other, "mio");
            assert!(why.contains("is refused: "), "{why}");
        }
    }
}
