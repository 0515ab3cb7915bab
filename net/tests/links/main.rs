//! Tests of links over real sockets on loopback. This crate runs them over mio; each other driver
//! has a crate of its own.

macro_rules! driver_test {
    ($test:item) => {
        #[test]
        $test
    };
}

mod addresses;
mod common;
mod crossing;
mod hostile;
mod lanes;
mod loopback;
mod public_pages;
mod stalls;
mod test_server;

use twostep_net::{DriverChoice, ReactorConfig};

fn config() -> ReactorConfig {
    ReactorConfig {
        driver: DriverChoice::Mio,
        ..ReactorConfig::default()
    }
}
