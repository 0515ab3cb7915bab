//! Every start without any one node: clients, `status`, `bench`, and the restart of another node.
//! `.ci/starts 2` does the same without any two nodes of a larger cluster.

use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::Value;

use crate::support::{Testnet, assert_clean, edit, eventually, run, twostep};

impl Testnet {
    fn restart_alone(&mut self, node: usize, arguments: &str) {
        self.kill(node);
        self.start(node, arguments);
        self.wait_until(node, "is ready", |status| status["ready"] == true);
    }

    /// The number of nodes whose status `status` shows.
    fn answering(&self) -> usize {
        let dir = self.dir.path().display();
        let list = run(twostep(&format!("status --json --dir {dir}"))).json();
        let answered = |status: &&Value| status["ready"].is_boolean();
        list.as_array().unwrap().iter().filter(answered).count()
    }
}

/// No client is connected when the node goes, so the first call of a new one has the leader
/// replaced.
#[test]
#[ignore = "slow"]
fn clients_status_and_nodes_start_without_any_one_node() {
    let mut testnet = Testnet::running(6, "");
    let mut count = 0;
    let mut call = |testnet: &Testnet| {
        count += 1;
        assert_eq!(testnet.answer("incr n"), format!("{count}\n"));
    };
    for missing in 0..6 {
        // The system still accepts connections for a frozen process.
        testnet.signal(missing, Signal::STOP);
        call(&testnet);
        testnet.signal(missing, Signal::CONT);
        testnet.wait_ready();
        testnet.kill(missing);
        call(&testnet);
        assert_eq!(testnet.answering(), 5, "without node {missing}");
        testnet.restart_alone((missing + 1) % 6, "");
        call(&testnet);
        testnet.start(missing, "");
        testnet.wait_ready();
    }
    testnet.kill(0);
    assert_clean(&testnet.bench("--for 1s --clients 4 --pipeline 2").json());
}

#[test]
fn clients_and_nodes_start_while_the_name_of_any_one_node_is_unknown() {
    let mut testnet = Testnet::running(6, "");
    for unknown in 0..6 {
        let port = usize::from(testnet.base_port) + unknown;
        let (address, name) = (
            format!("\"127.0.0.1:{port}\""),
            format!("\"gone.invalid:{port}\""),
        );
        // The node with the lower number dials first.
        let starting = usize::from(unknown == 0);
        let files: [PathBuf; 2] =
            [testnet.client(0), testnet.node(starting)].map(|folder| folder.join("cluster.toml"));
        files.iter().for_each(|file| edit(file, &address, &name));
        testnet.restart_alone(starting, "");
        assert_eq!(testnet.answer("incr n"), format!("{}\n", unknown + 1));
        if starting < unknown {
            let words = format!("no link to node {unknown}: cannot resolve gone.invalid:{port}: ");
            eventually("the log names the name", || {
                testnet.log(starting).contains(&words).then_some(())
            });
        }
        files.iter().for_each(|file| edit(file, &name, &address));
    }
}

#[test]
fn a_node_that_cannot_resolve_its_own_name_listens_where_it_is_told_to() {
    let mut testnet = Testnet::running(6, "");
    let port = testnet.base_port + 5;
    testnet.kill(5);
    let (address, name) = (format!("127.0.0.1:{port}"), format!("gone.invalid:{port}"));
    edit(&testnet.node(5).join("cluster.toml"), &address, &name);
    let advised = format!(
        "set the option `listen` (config.toml, or `node --listen`) to an address of this machine, such as 0.0.0.0:{port}"
    );
    run(testnet.node_command(5, "")).refused(&advised);
    testnet.start(5, &format!("--listen 0.0.0.0:{port}"));
    testnet.wait_ready();
}
