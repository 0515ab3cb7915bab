//! Restores from the survivors of a disaster, and from damaged backups.

use std::fs;
use std::path::Path;

use crate::advice::copy_folder;
use crate::lasting::{files, flip};
use crate::members::change;
use crate::order::SMALL;
use crate::producer_command::{RESUME, append, assert_fails, numbers, order};
use crate::support::{Ended, Testnet, base_port, eventually, run, twostep};

const ORDERING: &str = "--state-machine null --order-bytes 0";

fn within(cluster: &Testnet, arguments: &str) -> Ended {
    let mut command = twostep(arguments);
    command.current_dir(cluster.dir.path());
    run(command)
}

/// Kills all nodes, and backs up the survivors as `saved-K`.
pub fn survive(cluster: &mut Testnet, nodes: usize, survivors: [usize; 2]) {
    (0..nodes).for_each(|node| cluster.kill(node));
    for node in survivors {
        let command = format!("backup saved-{node} --dir node-{node}");
        let made = within(cluster, &command);
        if !made.status.success() {
            made.refused("this node has no state");
            within(cluster, &format!("{command} --without-snapshot")).ok();
        }
    }
}

/// The new cluster, which runs, and what the command has said.
fn restore(old: &Testnet, arguments: &str) -> (Testnet, String) {
    let mut new = Testnet::open(tempfile::tempdir().unwrap(), 4);
    let (dir, port) = (new.dir.path().display(), base_port(4));
    let command = format!("restore {arguments} --dir {dir} --base-port {port} --t0-ms 200");
    let said = within(old, &command).ok().stderr.clone();
    new.restart(0..4);
    (new, said)
}

fn join(client: &Path, new: &Testnet) -> Ended {
    within(
        new,
        &format!("join {} --cluster client-0/cluster.toml", client.display()),
    )
}

#[test]
fn a_producer_continues_after_a_salvage_and_clients_keep_their_rights() {
    let mut old = Testnet::running(4, &format!("--window 16 --checkpoint-every 8 {ORDERING}"));
    let (producer, reader) = (old.client(0), old.dir.path().join("reader"));
    append(&producer, RESUME, numbers(0..3)).ok();
    change(&old, "set window=32");
    let keys = within(&old, "keygen reader --cluster client-0/cluster.toml").stdout;
    change(&old, &format!("clients add {keys} --read-only"));
    append(&producer, RESUME, numbers(0..6)).ok();
    survive(&mut old, 4, [1, 3]);
    let (mut new, said) = restore(&old, "saved-1 saved-3");
    assert!(said.contains("each acknowledged operation"), "{said}");
    assert_eq!(order(&new), numbers(0..6));
    assert_fails(
        &append(&new.client(0), RESUME, numbers(0..9)),
        65,
        "leave --resume out",
    );
    join(&old.node(1), &new).refused("belongs to a cluster already");
    join(&reader, &new).ok();
    append(&reader, RESUME, numbers(0..9)).refused("read-only");
    join(&producer, &new).ok();
    (0..4).for_each(|node| new.kill(node));
    new.restart(0..4);
    append(&producer, RESUME, numbers(0..9)).ok();
    append(&new.client(0), "--producer p", numbers(9..10)).ok();
    assert_eq!(order(&new), numbers(0..10));
}

#[test]
fn votes_count_from_two_survivors_also_if_one_is_not_a_learner() {
    let mut old = Testnet::running(4, "--learners 3");
    // Without node 2, each decision needs the vote of node 3, which learns nothing.
    old.kill(2);
    old.answer("incr n");
    assert_eq!(old.answer("incr n"), "2\n");
    old.kill(3);
    survive(&mut old, 2, [2, 3]);
    let alone = within(&old, "restore saved-3 saved-3 --trust-votes --dir alone");
    assert!(alone.ok().stderr.contains("have those of 1"), "{alone:?}");
    within(&old, "restore saved-3 --dir never").refused("no certified snapshot");
    within(&old, "restore saved-2 saved-3 --choose 1=2 --dir never").refused("needs no choice");
    let (mut new, said) = restore(&old, "saved-2 saved-3 --new-order --state disk");
    assert!(said.contains("Votes have settled"), "{said}");
    assert_eq!(new.answer("incr n"), "3\n");

    // This cluster has no snapshot either, so its backups include the one with which it began.
    survive(&mut new, 4, [0, 1]);
    let foreign = format!(
        "restore saved-0 {}/saved-2 --dir never",
        old.dir.path().display()
    );
    within(&new, &foreign).refused("another cluster");
    let (newest, _) = restore(&new, "saved-0 saved-1 --state disk");
    assert_eq!(newest.answer("incr n"), "4\n");
    join(&old.client(0), &newest).refused("was not restored from");
}

/// Two runs from the same directories leave what a lying leader would: two values in one regency.
#[test]
fn the_operator_chooses_where_votes_cannot_settle_a_decree() {
    let mut old = Testnet::new(6, "");
    let unused = tempfile::tempdir().unwrap();
    let unused = |node: usize| unused.path().join(node.to_string());
    (0..6).for_each(|node| copy_folder(&old.node(node), &unused(node)));
    for (learner, acceptor, value) in [(0, 4, "tea"), (1, 5, "coffee")] {
        old.restart(0..6);
        // Each decision needs all other votes then.
        old.kill(3);
        old.answer(&format!("put drink {value}"));
        (4..6).for_each(|node| old.kill(node));
        survive(&mut old, 3, [learner, acceptor]);
        for node in 0..6 {
            fs::remove_dir_all(old.node(node)).unwrap();
            copy_folder(&unused(node), &old.node(node));
        }
    }
    within(&old, "restore saved-4 saved-5 --choose 1=0 --dir never")
        .refused("cannot settle decree 1");
    let mut arguments = "saved-4 saved-5".to_owned();
    for decree in 1.. {
        let tried = within(&old, &format!("restore {arguments} --dir tried"));
        if tried.status.success() {
            break;
        }
        let choice = format!(" --choose {decree}=5");
        tried.refused(&choice);
        arguments += &choice;
    }
    let (new, said) = restore(&old, &arguments);
    assert!(said.contains("may have decided otherwise"), "{said}");
    assert_eq!(new.answer("get drink"), "coffee\n");
    let (cut, _) = restore(&old, "saved-4 saved-5 --choose 1=4 --choose 2=none");
    assert_eq!(order(&cut), "");
}

#[test]
fn a_check_misses_no_file_and_a_partial_restore_names_its_losses() {
    let mut old = Testnet::running(4, &format!("{SMALL} {ORDERING}"));
    append(&old.client(0), RESUME, numbers(0..3)).ok();
    let decree = within(&old, "cluster snapshot --cluster admin-0").stdout;
    within(
        &old,
        &format!("backup early --dir node-0 --decree {decree}"),
    )
    .ok();
    append(&old.client(0), RESUME, numbers(0..6)).ok();
    survive(&mut old, 4, [0, 1]);
    let saved = old.dir.path().join("saved-0");
    let all = ["", "order", "snapshots"].map(|name| saved.join(name).read_dir().unwrap());
    let all = Vec::from_iter(all.into_iter().flatten().map(|it| it.unwrap().path()));
    for file in all.iter().filter(|it| it.is_file()) {
        let (bytes, name) = (
            fs::read(file).unwrap(),
            file.file_name().unwrap().to_str().unwrap(),
        );
        fs::remove_file(file).unwrap();
        within(&old, "backup saved-0").refused(name);
        fs::write(file, [&bytes[..], b"\n"].concat()).unwrap();
        within(&old, "backup saved-0").refused(name);
        fs::write(file, bytes).unwrap();
    }
    within(&old, "backup saved-0").ok();

    let bodies = files(&saved.join("order"), ".bodies").remove(0);
    flip(&bodies, 1000);
    within(&old, "restore saved-0 --dir never").refused("--partial");
    let partial = within(&old, "restore saved-0 --partial --dir partial");
    assert!(
        partial.ok().stderr.contains("THE ORDER LACKS DECREES"),
        "{partial:?}"
    );
    within(&old, "backup partial/node-0/backup").refused("the order lacks decrees");

    // Each backup has what the other lacks.
    fs::remove_dir_all(old.dir.path().join("saved-1/snapshots")).ok();
    let (new, said) = restore(&old, "saved-0 saved-1 --partial");
    assert!(!said.contains("LACKS"), "{said}");
    assert_eq!(order(&new), numbers(0..6));
}

#[test]
fn the_backup_of_a_node_that_lagged_beyond_the_retention_makes_no_gap() {
    let mut old = Testnet::running(4, "--order");
    append(&old.client(0), "", numbers(0..3)).ok();
    let decree = within(&old, "cluster snapshot --cluster admin-0").stdout;
    within(
        &old,
        &format!("backup early --dir node-0 --decree {decree}"),
    )
    .ok();
    let large = "x".repeat(200_000) + "\n";
    for _ in 0..12 {
        append(&old.client(0), "", &large).ok();
    }
    change(&old, "set retention=1MiB");
    let mut tries = 0;
    let late = eventually("the order begins later", || {
        tries += 1;
        let decree = within(&old, "cluster snapshot --cluster admin-0").stdout;
        let made = within(
            &old,
            &format!("backup late-{tries} --dir node-1 --decree {decree}"),
        );
        (!made.ok().stderr.contains("order from decree 1 ")).then(|| format!("late-{tries}"))
    });
    (0..4).for_each(|node| old.kill(node));
    let (new, said) = restore(&old, &format!("early {late}"));
    assert!(!said.contains("LACKS"), "{said}");
    assert!(order(&new).ends_with(&large));
}

#[test]
fn organisations_form_a_cluster_from_two_survivors_with_their_options() {
    let mut old = Testnet::running(4, ORDERING);
    append(&old.client(0), RESUME, numbers(0..3)).ok();
    survive(&mut old, 4, [2, 3]);
    let mut new = Testnet::open(tempfile::tempdir().unwrap(), 4);
    let keys = |arguments: &str| {
        within(&new, &format!("keygen {arguments}"))
            .ok()
            .stdout
            .clone()
    };
    let (from, port) = (old.dir.path().display(), base_port(4));
    let members = [0, 1, 2, 3].map(|node| {
        format!(
            "--member org{node}=127.0.0.1:{},{}",
            port + node,
            keys(&format!("node-{node} --node"))
        )
    });
    let (members, admin) = (members.join(" "), keys("admin-0 --admin"));
    within(
        &new,
        &format!(
            "cluster new {members} --admin {admin} --backup {from}/saved-2 --backup {from}/saved-3"
        ),
    )
    .ok();
    fs::rename(old.client(0), new.client(0)).unwrap();
    within(&new, "join client-0 --cluster cluster.toml").ok();
    for node in 0..4 {
        within(&new, &format!("join node-{node} --cluster cluster.toml")).ok();
        copy_folder(
            &new.dir.path().join("cluster.backup"),
            &new.node(node).join("backup"),
        );
    }
    let record = new.node(0).join("backup/state-machine.toml");
    fs::remove_file(&record).unwrap();
    run(new.node_command(0, "")).refused("copy the backup here again");
    fs::copy(new.node(1).join("backup/state-machine.toml"), record).unwrap();
    new.restart(0..4);
    append(&new.client(0), RESUME, numbers(0..5)).ok();
    assert_eq!(order(&new), numbers(0..5));
    let record = fs::read_to_string(new.node(0).join("state-machine.toml")).unwrap();
    assert!(record.contains("order_bytes = 0"), "{record}");
}

#[test]
fn a_restore_names_the_decrees_that_rest_on_one_backup() {
    let mut old = Testnet::running(4, ORDERING);
    append(&old.client(0), RESUME, numbers(0..3)).ok();
    // The other three nodes may have answered without node 1.
    old.wait_equal(1);
    survive(&mut old, 4, [0, 1]);
    within(&old, "backup saved-2 --dir node-2").ok();
    let alone = within(&old, "restore saved-1 --trust-votes --dir alone");
    let said = &alone.ok().stderr;
    assert!(said.contains("rest on the word of saved-1 alone"), "{said}");
    let (new, said) = restore(&old, "saved-0 saved-1 saved-2");
    assert!(!said.contains("Decrees 1 to"), "{said}");
    assert_eq!(order(&new), numbers(0..3));
}

/// Two runs from the same directories give the false backup a true snapshot, and other decrees after it.
#[test]
fn decrees_after_the_snapshot_of_a_backup_displace_no_certified_ones() {
    let mut old = Testnet::running(4, &format!("{SMALL} {ORDERING}"));
    let back_up = |old: &Testnet, name: &str| {
        let decree = within(old, "cluster snapshot --cluster admin-0").stdout;
        within(
            old,
            &format!("backup {name} --dir node-0 --decree {decree}"),
        )
        .ok();
    };
    append(&old.client(0), "", numbers(0..3)).ok();
    back_up(&old, "false");
    (0..4).for_each(|node| old.kill(node));
    let copies = tempfile::tempdir().unwrap();
    let copy = |node: usize| copies.path().join(node.to_string());
    (0..4).for_each(|node| copy_folder(&old.node(node), &copy(node)));
    for (name, more) in [("fork", 7..10), ("true", 3..6)] {
        old.restart(0..4);
        append(&old.client(0), "", numbers(more)).ok();
        back_up(&old, name);
        for node in 0..4 {
            old.kill(node);
            fs::remove_dir_all(old.node(node)).unwrap();
            copy_folder(&copy(node), &old.node(node));
        }
    }
    let path = |name: &str| old.dir.path().join(name);
    fs::remove_file(path("false/manifest")).unwrap();
    fs::remove_dir_all(path("false/order")).unwrap();
    copy_folder(&path("fork/order"), &path("false/order"));
    let (new, _) = restore(&old, "false true --partial");
    assert_eq!(order(&new), numbers(0..6));
}
