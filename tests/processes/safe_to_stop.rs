//! The command and the route that say whether the cluster can do without a node.

use std::fs;

use crate::lasting::with_one_copy;
use crate::order_http::request;
use crate::support::{Ended, Testnet, base_port, eventually, run, twostep};

fn ask(testnet: &Testnet, node: usize, flags: &str) -> Ended {
    run(twostep(&format!(
        "safe-to-stop --dir {} {flags}",
        testnet.node(node).display()
    )))
}

fn wait_refusal(testnet: &Testnet, node: usize, reason: &str) {
    eventually(reason, || {
        let answer = ask(testnet, node, "");
        (answer.status.code() == Some(1) && answer.stderr.contains(reason)).then_some(())
    });
}

#[test]
fn a_ready_node_is_needed_while_two_peers_lack_their_link_or_one_is_down() {
    let port = base_port(4);
    let mut testnet = Testnet::running(4, &format!("--faults true --ops 127.0.0.1:{port}"));
    let wait_route = |path: &str, status| {
        eventually(path, || {
            request(port, &format!("GET {path}"), "", b"").filter(|it| it.0 == status)
        })
        .1
    };
    assert_eq!(ask(&testnet, 0, "--wait 20s").ok().stdout, "safe to stop\n");
    wait_route("/safe-to-stop", 200);

    testnet.control(
        [1],
        r#"{"request":"fault","peer":3,"direction":"in","cut":true}"#,
    );
    wait_refusal(&testnet, 0, "node 3: its link to node 1 is missing");
    assert!(wait_route("/safe-to-stop", 503).contains("would be left"));
    wait_route("/readyz", 200);
    for dir in [testnet.node(0), testnet.dir.path().to_owned()] {
        eventually("status names the link", || {
            let shown = run(twostep(&format!("status --dir {}", dir.display())));
            shown
                .stdout
                .contains("Node 3 runs, but node 1")
                .then_some(())
        });
    }
    ask(&testnet, 3, "--wait 20s").ok();

    testnet.kill(3);
    wait_refusal(&testnet, 0, "node 3: not connected");
    wait_refusal(&testnet, 3, "no node runs from this directory");
    ask(&testnet, 4, "--wait 1h").refused("expected the directory of one node");
    testnet.wait_shown("--quorum", |shown| shown.status.success());
}

#[test]
#[ignore = "slow"]
fn each_kind_of_cluster_serves_throughout_a_rolling_restart() {
    for (count, flags) in [
        (6, "--lanes 2"),
        (3, "--mode crash"),
        (4, "--durability memory"),
    ] {
        let mut testnet = Testnet::running(count, flags);
        for node in 0..usize::from(count) {
            ask(&testnet, node, "--wait 25s").ok();
            testnet.kill(node);
            assert_eq!(testnet.answer("incr n"), format!("{}\n", node + 1));
            testnet.start(node, "");
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_last_copy_is_needed_until_the_repair_has_ended() {
    let (mut testnet, ..) = with_one_copy();
    // A repair cannot write a part while a folder has the name of its file.
    let obstacles = [0, 1, 2].map(|node| {
        testnet
            .node(node)
            .join(format!("order/{:020}.notes.new", 1))
    });
    for obstacle in &obstacles {
        fs::create_dir(obstacle).unwrap();
    }
    testnet.start(3, "");
    wait_refusal(&testnet, 3, "0 of 2 needed copies");
    for obstacle in &obstacles {
        fs::remove_dir(obstacle).unwrap();
    }
    ask(&testnet, 3, "--wait 25s").ok();
}
