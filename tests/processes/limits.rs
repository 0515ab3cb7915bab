//! Admins change the limits of a running cluster.

use twostep_engine::client::Client;
use twostep_engine::node::ClientFolder;
use twostep_engine::store::key_value::Operation;

use crate::clients::administer;
use crate::members::{change, under_load};
use crate::support::{SMALL, Testnet, eventually};

#[test]
#[ignore = "slow"]
fn limits_change_under_load_also_for_a_learner_that_was_away() {
    let mut testnet = Testnet::running(4, SMALL);
    testnet.kill(1);
    testnet.start(1, "--lanes 2");
    testnet.wait_ready();
    under_load(&mut testnet, |testnet| {
        testnet.kill(3);
        // The last decree of an epoch need not be a checkpoint of the next one.
        let shown = change(
            testnet,
            "set window=77 checkpoint_every=37 snapshot_every=74",
        );
        assert!(shown.contains("window = 77"), "{shown}");
        testnet.restart(3..4);
        let lower = "window=14 checkpoint_every=7 snapshot_every=70 reply_bytes_total_max=4000";
        change(testnet, &format!("set {lower}"));
    });
    testnet.wait_learners_equal();
    testnet.wait_log(3, "installed the snapshot");
    testnet.wait_log(0, "log_decrees = 32 does not fit");
}

#[test]
#[ignore = "slow"]
fn larger_values_pass_after_the_change_and_outlast_a_restart() {
    const LARGE: usize = 1_500_000;
    let mut testnet = Testnet::running(4, "--window 32 --checkpoint-every 8");
    let (key, value) = (b"large", vec![b'v'; LARGE]);
    let mut put = Vec::new();
    Operation::Put { key, value: &value }.encode(&mut put);
    let options = ClientFolder::load(&testnet.client(0)).unwrap().options();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().build().unwrap().block_on(async {
        let client = Client::connect(options.unwrap()).await.unwrap();
        let session = client.session().await.unwrap();
        assert!(session.call(put.clone()).await.is_err());
        let larger = "set body_bytes_max=2000000 request_bytes_max=1600000 reply_bytes_max=1600000 \
                      decree_reply_bytes_max=2000000 session_reply_bytes_max=2000000";
        change(&testnet, larger);
        // Any call takes the client into the new epoch.
        session.call("?").await.unwrap();
        session.call(put).await.unwrap();
    });
    testnet.wait_learners_equal();
    (0..4).for_each(|node| testnet.kill(node));
    // Without its snapshots, this node executes the journals of both epochs again.
    std::fs::remove_dir_all(testnet.node(2).join("epoch-1/snapshots")).unwrap();
    testnet.restart(0..4);
    assert_eq!(testnet.answer("get large").len(), LARGE + 1);
    testnet.wait_learners_equal();
    assert!(!testnet.log(2).contains("DIVERGED"));
}

#[test]
#[ignore = "slow"]
fn a_running_node_removes_the_epochs_that_a_snapshot_includes() {
    let mut testnet = Testnet::running(4, "");
    testnet.answer("put kept always");
    change(&testnet, "set window=512");
    let asked = administer(&testnet, 0, "snapshot");
    let decree: u64 = asked.ok().stdout.trim().parse().unwrap();
    testnet.wait_until(1, "has the snapshot", |status| {
        status["snapshot"].as_u64() >= Some(decree)
    });
    let first = testnet.node(1).join("journal");
    eventually("the first journal goes", || (!first.exists()).then_some(()));
    let second = testnet.node(1).join("epoch-1/journal");
    assert!(second.exists());
    change(&testnet, "set window=768");
    eventually("the second one goes", || (!second.exists()).then_some(()));
    (0..4).for_each(|node| testnet.kill(node));
    testnet.restart(0..4);
    assert_eq!(testnet.answer("get kept"), "always\n");
    testnet.wait_learners_equal();
}

#[test]
fn a_setting_that_can_only_grow_stays_if_a_script_asks_for_less() {
    let testnet = Testnet::running(3, "--mode crash");
    let before = administer(&testnet, 0, "show --json").json();
    for name in [
        "request_bytes_max",
        "reply_bytes_max",
        "body_bytes_max",
        "version",
    ] {
        let ended = administer(&testnet, 0, &format!("set {name}=2 --yes"));
        assert!(
            ended.ok().stderr.contains(&format!("{name} stays")),
            "{name}"
        );
    }
    assert_eq!(administer(&testnet, 0, "show --json").json(), before);
    let shown = change(&testnet, "set reply_bytes_max=262144 session_decrees=1024");
    assert!(
        shown.contains("session_decrees = 1024") && !shown.contains("262144"),
        "{shown}"
    );
}

#[test]
fn a_refused_setting_is_explained() {
    let testnet = Testnet::running(3, "--mode crash");
    for (setting, why) in [
        ("windw=512", "did you mean `window`?"),
        ("window=wide", "expected window=NUMBER"),
        ("window=100", "must be at least twice checkpoint_every"),
        ("sessions_max=5000000000", "choose a smaller sessions_max"),
        ("body_bytes_max=9000000", "the links of running nodes"),
        ("session_decrees=1", "the nearest safe value is 1024"),
    ] {
        administer(&testnet, 0, &format!("set {setting} --yes")).refused(why);
    }
    change(&testnet, "set session_decrees=1024");
}
