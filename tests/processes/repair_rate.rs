//! `cluster set repair_rate`.

use std::fs;

use crate::clients::administer;
use crate::lasting::{figure, wait_copies};
use crate::order_consumers::SMALL;
use crate::order_http::{append, gateway};
use crate::support::Testnet;

#[test]
fn admins_bound_a_repair_and_free_it_without_a_restart() {
    let mut testnet = Testnet::running(4, &format!("--order {SMALL} --admins 2 --admins-needed 2"));
    let (_, port) = gateway(&mut testnet);
    (0..100).for_each(|key| drop(append(port, &key.to_string(), &vec![7; 200_000])));
    let file = testnet.dir.path().join("change");
    let set = |testnet: &Testnet, rate: &str| {
        let file = file.display();
        administer(testnet, 0, &format!("set repair_rate={rate} --out {file}")).ok();
        administer(testnet, 0, &format!("submit {file}")).refused("1 of 2 signatures");
        administer(testnet, 1, &format!("sign {file}")).ok();
        administer(testnet, 1, &format!("submit {file}")).ok();
    };
    administer(&testnet, 0, "set repair_rate=1kB").refused("the lowest rate");
    set(&testnet, "100kB/s");
    let shown = administer(&testnet, 0, "show --json").json();
    assert_eq!(shown["repair_rate"], 100_000);
    // The journal keeps what follows the second newest snapshot, and a start would save that again.
    for _ in 0..2 {
        administer(&testnet, 0, "snapshot").ok();
    }
    testnet.wait_equal(3);
    testnet.kill(3);
    fs::remove_dir_all(testnet.node(3).join("order")).unwrap();
    testnet.start(3, "");
    // At this rate, it needs 200 s.
    testnet.wait_until(3, "foresees a slow repair", |status| {
        figure(status, "repair_seconds") > Some(100)
    });
    testnet.wait_shown("", |shown| {
        shown.stdout.contains("The repair ends in about")
    });
    set(&testnet, "none");
    wait_copies(&testnet, 3, 4);
}
