//! `--order`, and `cluster set retention`.

use std::fmt::Write;
use std::fs;

use serde_json::Value;

use crate::clients::{administer, keygen};
use crate::order::follow;
use crate::order_consumers::{SMALL, consumers};
use crate::order_http::{append, gateway};
use crate::support::{Testnet, base_port, edit, eventually, run, twostep};

#[test]
fn a_shortening_shows_its_loss_and_needs_consent() {
    let mut testnet = Testnet::running(4, &format!("--order {SMALL}"));
    let (_, port) = gateway(&mut testnet);
    consumers(&testnet, "client-0", "set slow oldest").ok();
    let places = Vec::from_iter((0..6).map(|key| append(port, &key.to_string(), &[7; 10_000])));
    let set = |words: &str| administer(&testnet, 0, &format!("set {words}"));
    for (words, why) in [
        ("retention=0s", "would keep nothing"),
        ("retention=7", "known unit"),
        ("retention=3M", "could mean"),
        ("retention=7d,8d", "one time and one size"),
        ("retention=7d,0B", "would keep nothing"),
        ("consumer_hold=1d", "expected a size"),
        ("retention=1s window=64", "a command of their own"),
        ("retention=forever retention=1s", "only once"),
    ] {
        assert_eq!(
            set(&format!("{words} --yes")).refused(why).status.code(),
            Some(2)
        );
    }
    let by_client = format!(
        "cluster set retention=1s --yes --cluster {}",
        testnet.client(0).display()
    );
    run(twostep(&by_client)).refused("nothing changed");
    let shorter = "retention=15kB consumer_hold=0";
    set(shorter)
        .refused("THIS DELETES")
        .refused("OVERRUNS consumer \"slow\"")
        .refused("--yes");
    assert_eq!(
        administer(&testnet, 0, "show --json").json()["retention"],
        "7d"
    );
    set("retention=30d").ok();

    set(&format!("{shorter} --yes")).ok();
    testnet.wait_until(1, "has two snapshots", |status| {
        status["counters"]["snapshots.certified"].as_u64() >= Some(2)
    });
    assert!(set(shorter).ok().stderr.contains("done already"));
    let from = |place: usize| {
        follow(
            &testnet,
            &format!(
                "--from {} --until {}",
                places[place]["decree"], places[5]["decree"]
            ),
        )
    };
    eventually("the first one is gone", || {
        from(0).stderr.contains("To lose nothing").then_some(())
    });
    assert_eq!(from(4).ok().stdout.lines().count(), 2);
}

#[test]
fn several_admins_sign_a_retention() {
    let testnet = Testnet::running(
        4,
        &format!("{SMALL} --admins 2 --admins-needed 2 --order-bytes 0"),
    );
    let [file, rival] = ["change", "rival"].map(|name| testnet.dir.path().join(name));
    let on_file = |words: &str| administer(&testnet, 1, &format!("{words} {}", file.display()));
    administer(&testnet, 0, "set consumer_hold=1GiB --yes").refused("no agreed retention");
    administer(&testnet, 0, "set retention=2d --yes").refused("2 admins must sign");
    for (path, time) in [(&file, "2d"), (&rival, "1s")] {
        let set = format!("set retention={time} --yes --out {}", path.display());
        assert!(
            administer(&testnet, 0, &set)
                .ok()
                .stderr
                .contains("node 2 may keep more")
        );
    }
    on_file("submit").refused("1 of 2 signatures");
    on_file("sign").ok();
    edit(&file, "\"2d\"", "\"1d\"");
    on_file("submit").refused("exactly this change");
    edit(&file, "\"1d\"", "\"2d\"");
    on_file("submit").ok();
    on_file("submit").ok();
    fs::rename(rival, &file).unwrap();
    on_file("sign").ok();
    on_file("submit").refused("came first");
    let shown = administer(&testnet, 0, "show");
    assert!(
        shown
            .stdout
            .contains("retention = 2d, consumer_hold = 4GiB"),
        "{shown:?}"
    );
}

#[test]
fn the_nodes_of_a_formed_cluster_only_order() {
    let mut testnet = Testnet::open(tempfile::tempdir().unwrap(), 4);
    let dir = testnet.dir.path().to_owned();
    let here = |words: &str| {
        let mut command = twostep(words);
        command.current_dir(&dir);
        run(command)
    };
    here("testnet --dir no --order --state-machine abci").refused("runs no state machine");
    here("testnet --dir no --order --durability memory").refused("on disk");
    let mut new = format!(
        "cluster new --order --admin {}",
        here("keygen admin-0 --admin").stdout
    );
    for node in 0..4 {
        let keys = here(&format!("keygen node-{node} --node")).stdout;
        write!(new, " --member {node}=127.0.0.1:{},{keys}", base_port(1)).unwrap();
    }
    here(&format!("{new} --backup saved")).refused("cannot be used with");
    here(&new).ok();
    here("join admin-0 --cluster cluster.toml").ok();
    for node in 0..4 {
        here(&format!("join node-{node} --cluster cluster.toml")).ok();
    }
    run(testnet.node_command(0, "--durability memory")).refused("on disk");
    testnet.restart(0..4);
    here("client put a 1 --cluster admin-0").refused("needs the key-value store");
    assert!(here("status --dir .").stdout.contains("retention: 7d"));
}

#[test]
fn a_size_for_several_writers_warns_until_their_quotas_fit_it() {
    let testnet = Testnet::running(4, &format!("--order {SMALL} --clients 2"));
    let warns = |words: &str| {
        let told = administer(&testnet, 0, &format!("{words} --yes"));
        told.ok().stderr.contains("can expire the others' data")
    };
    assert!(!warns("set retention=6d"));
    assert!(warns("set retention=6d,1GiB"));
    let dropped = administer(&testnet, 0, "set retention=6d");
    let warning = &dropped.ok().stderr;
    assert!(warning.contains("removes the size of 1GiB"), "{warning}");
    assert!(warns("set retention=6d,1GiB"));
    let listed = administer(&testnet, 0, "clients list --json").stdout;
    let clients = listed.lines().map(|it| it.parse::<Value>().unwrap());
    let keys = Vec::from_iter(
        clients
            .filter(|it| it["admin"] == false)
            .map(|it| it["keys"].clone()),
    );
    let limit = |place: usize, quota| {
        let keys = keys[place].as_str().unwrap();
        warns(&format!("clients add {keys} --quota {quota}"))
    };
    assert!(limit(0, "500MiB") && limit(1, "600MiB") && !limit(1, "500MiB"));
    assert!(warns("set retention=900MiB") && !warns("set retention=1000MiB"));
    assert!(warns(&format!("clients add {}", keygen(&testnet).1)));
}
