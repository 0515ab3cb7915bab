//! The tests of links, over datagrams.

macro_rules! driver_test {
    ($test:item) => {
        #[test]
        $test
    };
}

#[path = "../links/addresses.rs"]
mod addresses;
#[path = "../links/common.rs"]
mod common;
#[path = "../links/crossing.rs"]
mod crossing;
#[path = "../links/loopback.rs"]
mod loopback;
mod narrow_path;
#[path = "../links/public_pages.rs"]
mod public_pages;
mod retransmission;
mod strangers;
#[path = "../links/test_server.rs"]
mod test_server;

use twostep_net::{Carrier, ReactorConfig, Transport};

fn config() -> ReactorConfig {
    let mut config = ReactorConfig::default();
    let carrier = Carrier {
        transport: Transport::Udp,
        ..Carrier::default()
    };
    carrier.apply(&mut config);
    config
}
