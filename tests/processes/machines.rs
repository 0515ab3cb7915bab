//! A cluster knows what it runs: new nodes, restored clusters and mirrors inherit it, and what does not
//! fit does nothing.

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use twostep_engine::execution::null::Null;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::{Client, ClientFolder, Node, NodeConfig, StateMachine};

use crate::clients::administer;
use crate::members::change;
use crate::order::{Running, SMALL};
use crate::support::{PATIENCE, Testnet, base_port, end_of, eventually, run, twostep};

const ORDERING: &str = "--state-machine null --order-bytes 0 --order-age-s 86400";

fn in_folder(testnet: &Testnet, arguments: &str) -> Command {
    let mut command = twostep(arguments);
    command.current_dir(testnet.dir.path());
    command
}

fn order_something(testnet: &Testnet, count: usize) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let options = ClientFolder::load(&testnet.client(0)).unwrap().options();
    runtime.unwrap().block_on(async {
        let client = Client::connect(options.unwrap()).await.unwrap();
        let session = client.session().await.unwrap();
        for _ in 0..count {
            session.call(b"entry".to_vec()).await.unwrap();
        }
    });
}

fn assert_only_orders(testnet: &Testnet, node: usize) {
    let config = NodeConfig::load(&testnet.node(node).join("config.toml"), &[]).unwrap();
    let options = config.options;
    let found = (
        format!("{:?}", options.state_machine),
        options.order_bytes,
        options.order_age_s,
    );
    assert_eq!(found, ("Null".to_owned(), 0, 86_400));
}

#[test]
fn a_new_node_inherits_the_state_machine_and_the_retention_unless_it_is_told_otherwise() {
    let mut testnet = Testnet::running(4, &format!("{SMALL} {ORDERING}"));
    order_something(&testnet, 1);
    testnet.kill(3);
    let (new, member) = testnet.newcomer();
    testnet.kill(new);
    testnet.start(new, "--state-machine key-value");
    administer(
        &testnet,
        0,
        &format!("replace 3 {member} --yes --timeout 2s"),
    )
    .refused("the change waits");
    eventually("admins see why", || {
        let shown = administer(&testnet, 0, "show").ok().stdout.clone();
        shown
            .contains("with `state_machine = \"null\"`")
            .then_some(())
    });
    testnet.kill(new);
    testnet.start(new, "");
    testnet.wait_equal(new);
    assert_only_orders(&testnet, new);
}

#[test]
fn a_restored_cluster_and_a_mirror_inherit_and_commands_of_the_store_order_nothing() {
    let testnet = Testnet::running(4, &format!("{SMALL} {ORDERING}"));
    let redis = format!("gateway --redis 127.0.0.1:{}", base_port(1));
    for command in [
        "client put a 1",
        "client get a --stale",
        "elect job --show",
        &redis,
    ] {
        let command = in_folder(&testnet, &format!("{command} --cluster client-0"));
        run(command).refused(
            "this needs the key-value store, but the cluster runs the state machine `null`",
        );
    }
    // Before any client has worked: nobody waits for the decree that closes a session.
    assert_eq!(testnet.wait_equal(1)["executed"], 0);
    order_something(&testnet, 20);
    for _ in ["from the cluster", "from its folder"] {
        let mut mirror = Running::start(&testnet);
        mirror.wait_equal(&testnet, 1);
        mirror.end(Signal::TERM).ok();
    }

    run(in_folder(&testnet, "backup saved --dir node-1 --decree 16")).ok();
    let mut new = Testnet::open(tempfile::tempdir().unwrap(), 4);
    let (dir, port) = (new.dir.path().display(), base_port(4));
    run(in_folder(
        &testnet,
        &format!("restore saved --dir {dir} --base-port {port}"),
    ))
    .ok();
    assert_only_orders(&new, 0);
    run(new.node_command(0, "--state-machine key-value"))
        .refused("the cluster runs the state machine `null`");
    new.restart(0..4);
    order_something(&new, 1);
}

#[test]
fn a_cluster_that_is_restored_from_an_old_backup_has_its_version() {
    let backup = crate::formats::unpack("0.1.0-all", "backup");
    let new = tempfile::tempdir().unwrap();
    let (from, dir) = (backup.path().display(), new.path().display());
    run(twostep(&format!("restore {from} --dir {dir} --mode fab"))).ok();
    let file = fs::read_to_string(new.path().join("client-0/cluster.toml")).unwrap();
    // Programs of release 0.1.0 refuse both keys in this mode.
    assert!(
        !file.contains("\nversion") && !file.contains("\ntentative"),
        "{file}"
    );
}

#[test]
fn a_node_without_files_ends_at_a_snapshot_that_its_program_cannot_read() {
    /// It has the snapshots of the store, but cannot read them.
    struct Changed(KeyValue);
    impl StateMachine for Changed {
        fn execute(
            &mut self,
            context: &twostep_engine::Context,
            operation: &[u8],
            reply: &mut Vec<u8>,
        ) {
            self.0.execute(context, operation, reply);
        }
        fn digest(&self) -> twostep_engine::Digest {
            self.0.digest()
        }
        fn snapshot(&self) -> Box<dyn twostep_engine::SnapshotReader> {
            self.0.snapshot()
        }
        fn restore(&mut self, chunks: &mut dyn twostep_engine::ChunkSource) -> std::io::Result<()> {
            Null.restore(chunks)
        }
    }
    let mut testnet = Testnet::new(4, SMALL);
    testnet.restart(0..4);
    testnet.kill(3);
    change(&testnet, "set sessions_per_client_max=100");
    change(&testnet, "set sessions_per_client_max=101");
    (0..40).for_each(|_| drop(testnet.answer("incr n")));
    let config = NodeConfig::load(&testnet.node(3).join("config.toml"), &[]).unwrap();
    let running = std::thread::spawn(|| {
        let ended = Node::builder(config)
            .build(Changed(KeyValue::new()))
            .and_then(Node::run);
        ended.unwrap_err().to_string()
    });
    eventually("the node ends", || running.is_finished().then_some(()));
    let error = running.join().unwrap();
    assert!(
        error.contains("this program cannot read the cluster's snapshot"),
        "{error}"
    );
    testnet.restart(3..4);
    testnet.wait_log(3, "the state begins at the snapshot");
    testnet.wait_equal(3);
}

#[test]
fn a_mirror_without_a_state_answers_no_question() {
    let mut testnet = Testnet::running(4, "");
    testnet.answer("put owner ann");
    (0..4).for_each(|node| testnet.kill(node));
    let mirror = Running::start(&testnet);
    eventually("it listens", || mirror.get("/status"));
    let get = || {
        let get = twostep(&format!("client get owner --mirror 127.0.0.1:{}", mirror.1)).spawn();
        end_of(get.unwrap(), PATIENCE)
    };
    assert_eq!(
        get().refused("the mirror has no state yet").status.code(),
        Some(69)
    );
    testnet.restart(0..4);
    let answer = eventually("it answers", || {
        Some(get()).filter(|it| it.status.code() != Some(69))
    });
    assert_eq!(answer.ok().stdout, "ann\n");
}

#[test]
fn new_keys_and_new_clusters_leave_the_directory_of_a_node_alone() {
    let testnet = Testnet::new(4, "");
    for gone in [testnet.node(0), testnet.client(0)] {
        fs::remove_dir_all(gone).unwrap();
    }
    fs::remove_file(testnet.node(1).join("identity")).unwrap();
    let files = || {
        ["config.toml", "cluster.toml"].map(|name| fs::read(testnet.node(1).join(name)).unwrap())
    };
    let before = files();
    run(in_folder(&testnet, "testnet --dir .")).refused("already holds a cluster");
    run(in_folder(&testnet, "keygen node-1 --node"))
        .refused("a node has already run in this directory");
    assert!(files() == before);
}
