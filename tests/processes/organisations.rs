//! Members form a cluster, rotate keys, join and leave. `docs/security.md` lists what one of them can do alone.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::order_http::{gateway_of, request};
use crate::producer_command::{RESUME, append, numbers};
use crate::support::{Ended, PATIENCE, Testnet, base_port, end_of, run, twostep};

const FOUNDERS: [&str; 4] = ["acme", "bolt", "cora", "dune"];
const REVOKED: &str = "revoked or replaced";

/// Each founder has `node-K`, `admin-K` and `client-K`. Three admins must sign.
struct Consortium {
    net: Testnet,
    port: u16,
    /// What `join` has told the last admin.
    joined: String,
}

impl Consortium {
    fn form() -> Consortium {
        let (net, port) = (Testnet::open(TempDir::new().unwrap(), 4), base_port(5));
        let mut all = Consortium {
            net,
            port,
            joined: String::new(),
        };
        let mut words = "cluster new --order".to_owned();
        for (place, name) in (0..).zip(FOUNDERS) {
            let [node, admin, client] = [("node", "--node"), ("admin", "--admin"), ("client", "")]
                .map(|(kind, flag)| all.line(&format!("keygen {kind}-{place} {flag}")));
            let address = format!("127.0.0.1:{}", port + place);
            words += &format!(
                " --member {name}={address},{node} --admin {name}={admin} --client {name}/gateway={client}"
            );
        }
        all.run(&words).ok();
        for place in 0..4 {
            for kind in ["node", "client", "admin"] {
                let joined = all.run(&format!("join {kind}-{place} --cluster cluster.toml"));
                all.joined.clone_from(&joined.ok().stderr);
            }
            all.net.start(place, "");
        }
        all.net.wait_ready();
        all.sign_and_submit("members.toml", 0);
        all
    }

    fn command(&self, words: &str) -> Command {
        let mut command = twostep(words);
        command.current_dir(self.net.dir.path());
        command
    }

    fn run(&self, words: &str) -> Ended {
        run(self.command(words))
    }

    fn line(&self, words: &str) -> String {
        self.run(words).ok().stdout.trim().to_owned()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.net.dir.path().join(name)
    }

    /// The admins from `first` to 2 sign. Returns what the last one has read.
    fn sign_and_submit(&self, file: &str, first: usize) -> String {
        let sign = |admin| self.run(&format!("cluster sign {file} --cluster admin-{admin}"));
        let mut read = Vec::from_iter((first..3).map(|admin| sign(admin).ok().stderr.clone()));
        for _repeat in 0..2 {
            self.run(&format!("cluster submit {file} --cluster admin-0"))
                .ok();
        }
        read.pop().unwrap()
    }

    fn change(&self, words: &str) -> String {
        self.run(&format!(
            "cluster {words} --yes --out change.toml --cluster admin-0"
        ))
        .ok();
        self.sign_and_submit("change.toml", 1)
    }

    fn lines(&self, words: &str) -> Vec<Value> {
        let listed = self.line(&format!("{words} --json --cluster admin-0"));
        listed.lines().map(|line| line.parse().unwrap()).collect()
    }

    fn gateway(&self, member: &str) -> String {
        self.only_client(|it| it["member"] == member && it["label"] == "gateway")
    }

    fn admin(&self, member: &str) -> String {
        self.only_client(|it| it["member"] == member && it["admin"] == true)
    }

    /// The list is sorted by random ids, so the first of several matches would differ between runs.
    fn only_client(&self, matches: impl Fn(&Value) -> bool) -> String {
        let mut found = self.lines("cluster clients list");
        found.retain(matches);
        assert_eq!(found.len(), 1, "{found:?}");
        found[0]["client"].as_str().unwrap().to_owned()
    }

    fn assert_powerless(&self, folder: &str) {
        for words in [
            "client follow --from oldest",
            "consumers delete billing",
            "cluster show",
        ] {
            self.run(&format!("{words} --timeout 2s --cluster {folder}"))
                .refused(REVOKED);
        }
        append(&self.path(folder), "--timeout 2s", "stolen\n").refused(REVOKED);
    }
}

fn has_all(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "expected {part:?} in:\n{text}");
    }
}

#[test]
fn a_member_replaces_leaked_keys_alone_and_the_client_continues() {
    let mut all = Consortium::form();
    let shown = all.run("cluster show --cluster admin-3");
    let shown = shown.ok().stdout.clone() + &shown.stderr;
    let fingerprint = shown
        .lines()
        .find(|line| line.starts_with("fingerprint "))
        .unwrap();
    has_all(
        &all.joined,
        &[
            fingerprint,
            "3 of 4 admins must sign",
            "this directory",
            "NOT encrypted",
        ],
    );
    has_all(
        &shown,
        &[
            "(dune), this directory",
            "member cora has 1 of the nodes",
            "readable: 7 days",
        ],
    );

    let id = all.gateway("acme");
    all.line("consumers set billing oldest --cluster client-0");
    append(&all.path("client-0"), RESUME, numbers(0..10)).ok();
    let keys = all.line(&format!("keygen new --cluster cluster.toml --for {id}"));
    let rekey = |keys: &str, admin| {
        all.run(&format!(
            "cluster clients rekey {id} {keys} --cluster admin-{admin}"
        ))
    };
    rekey(&keys, 1).refused("3 admins must sign");
    rekey(keys.split_once(':').unwrap().0, 0).refused("--for");
    rekey(&keys, 0).ok();
    has_all(&rekey(&keys, 0).ok().stderr, &["done already"]);
    all.assert_powerless("client-0");
    let present = keys.split_once(':').unwrap().0;
    all.change(&format!("clients add {present} --sessions 9"));
    let change = std::fs::read_to_string(all.path("change.toml")).unwrap();
    has_all(&change, &[&format!("client = \"{id}\"")]);
    has_all(
        &all.line("consumers --cluster new"),
        &["MEMBER", "acme/gateway  billing"],
    );

    append(&all.path("new"), RESUME, numbers(0..15)).ok();
    let new = all.path("new");
    let (_, port) = gateway_of(&mut all.net, &new, "");
    let ask = |line: &str, body: &str| request(port, line, "", body.as_bytes()).unwrap();
    let page: Value = ask("GET /order/page?from=oldest&until=newest&details=1", "")
        .1
        .parse()
        .unwrap();
    let operations = page["operations"].as_array().unwrap();
    assert_eq!(operations.len(), 15);
    assert!(
        operations
            .iter()
            .all(|it| it["client"] == id && it["member"] == "acme" && it["label"] == "gateway")
    );

    let commit = |place: usize, more| {
        let body = format!(r#"{{"cursor":{}{more}}}"#, operations[place]["cursor"]);
        ask("PUT /order/consumers/billing", &body).0
    };
    assert_eq!(
        [
            commit(12, ""),
            commit(2, ""),
            commit(2, r#","rewind":true"#)
        ],
        [200, 409, 200]
    );
    has_all(
        &ask("GET /order/consumers", "").1,
        &[&id, r#""member":"acme""#],
    );
    let status = all.line("status --dir node-1");
    has_all(
        &status,
        &[
            "(cora)",
            &format!("billing@{id} (acme/gateway)"),
            &format!("client {id} (acme/gateway)"),
        ],
    );
    let deletions = ["", "?now=1", "?now=1"]
        .map(|it| ask(&format!("DELETE /order/consumers/billing{it}"), "").0);
    assert_eq!(deletions, [200, 200, 404]);

    has_all(
        &all.line("cluster history --cluster client-2"),
        &["made alone by", "(acme/gateway) gets the keys"],
    );
    all.net.wait_log(3, "(acme/gateway) gets the keys");
}

#[test]
fn one_admin_alone_changes_nothing_of_the_others() {
    let all = Consortium::form();
    let (victim, admin) = (all.gateway("acme"), all.admin("acme"));
    all.line("consumers set billing oldest --cluster client-0");
    let keys = all.line("keygen stranger --cluster cluster.toml");
    let before = (
        all.lines("cluster history"),
        all.lines("cluster clients list").len(),
    );
    for words in [
        format!("clients add {keys}"),
        format!("clients revoke {victim}"),
        format!("clients rekey {victim} {keys}"),
        format!("clients release {victim}"),
        format!("members add dune --client {victim}"),
        format!("admins --remove {admin}"),
        format!("rekey 0 {keys}"),
        "set retention=1s".to_owned(),
        "set consumer_hold=0".to_owned(),
        "set repair_rate=100kB".to_owned(),
    ] {
        all.run(&format!("cluster {words} --yes --cluster admin-3"))
            .refused("sign");
    }
    for sender in ["admin-3", "client-3"] {
        for flag in ["", "--now"] {
            let words =
                format!("consumers delete billing --client {victim} {flag} --cluster {sender}");
            let refused = all.run(&words);
            has_all(
                &refused.refused("admin of the consumer's member").stderr,
                &["(acme/gateway)", "cluster clients release"],
            );
        }
    }
    assert_eq!(
        before,
        (
            all.lines("cluster history"),
            all.lines("cluster clients list").len()
        )
    );
    assert_eq!(all.lines("consumers").len(), 1);

    let stale = [
        format!("clients revoke {victim}"),
        "set retention=9d".to_owned(),
    ];
    for (words, file) in stale.iter().zip(["revoke.toml", "retention.toml"]) {
        all.line(&format!(
            "cluster {words} --yes --out {file} --cluster admin-0"
        ));
    }
    all.change("set retention=8d");
    let release = format!("cluster clients release {victim} --yes --out release.toml");
    all.line(&format!("{release} --cluster admin-0"));
    for admin in 1..3 {
        all.line(&format!(
            "cluster sign release.toml --cluster admin-{admin}"
        ));
    }
    let submit = "cluster submit release.toml --cluster admin-0";
    all.line(submit);
    assert!(all.lines("consumers").is_empty());
    all.run(submit).refused("`twostep cluster history` tells");
    for file in ["revoke.toml", "retention.toml"] {
        let read = all.run(&format!("cluster sign {file} --cluster admin-1"));
        has_all(&read.ok().stderr, &["another one has taken its number"]);
    }

    let read = all.change("members add dune --node 2");
    has_all(
        &read,
        &[
            "expires at",
            "no longer to cora",
            "WARNING: dune has 2 nodes",
        ],
    );
    all.run("cluster admins --needed 1 --yes --out one.toml --cluster admin-0")
        .ok();
    let read = all.run("cluster sign one.toml --cluster admin-1");
    has_all(&read.ok().stderr, &["bolt alone can change the cluster"]);

    for (mistake, why) in [
        ("sign one.toml --cluster node-1", "directory of node 1"),
        ("sign change.toml --cluster admin-3", "this change is done"),
        ("members add ACME --cluster admin-0", "differ only in case"),
        ("members add acme --node 77 --cluster admin-0", "no node 77"),
        (
            "withdraw --out admin-0/identity --cluster admin-0",
            "not a signed change",
        ),
    ] {
        all.run(&format!("cluster {mistake}")).refused(why);
    }
}

#[test]
fn a_member_joins_and_another_is_expelled_with_one_change_each() {
    let mut all = Consortium::form();
    let expel = "cluster members expel dune --yes --out early.toml --cluster admin-0";
    all.run(expel).refused("Add a node first");
    let [node, admin, client] = [("node", "--node"), ("admin", "--admin"), ("client", "")]
        .map(|(kind, flag)| all.line(&format!("keygen {kind}-4 {flag} --cluster cluster.toml")));
    let process = all.command("node --config node-4/config.toml").spawn();
    all.net.adopt(process.unwrap());
    let address = format!("127.0.0.1:{}", all.port + 4);
    let read = all.change(&format!(
        "members add eden --node {address},{node} --admin {admin} --client {client}=gateway"
    ));
    has_all(
        &read,
        &[
            "node 4 (eden)",
            "3 of 5 admins",
            "(eden)  joins",
            "belongs to eden/gateway",
        ],
    );
    append(&all.path("client-4"), "", "hello\n").ok();
    append(&all.path("client-3"), "", "farewell\n").ok();

    let read = all.change("members expel dune");
    has_all(
        &read,
        &[
            "node 3 (dune)",
            "(dune) is no longer an admin",
            "(dune/gateway)",
            "stays for 7 days",
        ],
    );
    all.assert_powerless("client-3");
    all.assert_powerless("admin-3");
    let reader = all.path("client-0");
    let (_, port) = gateway_of(&mut all.net, &reader, "");
    let line = "GET /order/page?from=oldest&until=newest&details=1";
    let page: Value = request(port, line, "", b"").unwrap().1.parse().unwrap();
    let authors = [0, 1].map(|place| &page["operations"][place]["member"]);
    assert_eq!(authors, ["eden", "dune"]);
    has_all(&all.run(expel).ok().stderr, &["done already"]);
    all.run(&expel.replace("dune", "dnue"))
        .refused("no member dnue");
    let shown = all.lines("cluster show").remove(0);
    assert_eq!(
        shown["members"],
        serde_json::json!(["acme", "bolt", "cora", "eden"])
    );
    let history = all.line("cluster history --cluster admin-0");
    has_all(&history, &["node 3 (dune) leaves"]);
    for entry in all.lines("cluster history") {
        let signers = entry["signers"].as_array().unwrap().iter();
        let mut members = Vec::from_iter(signers.map(|it| it["member"].as_str().unwrap()));
        members.sort_unstable();
        assert_eq!(members, FOUNDERS[..3], "{entry}");
    }
}

#[test]
fn the_leaked_keys_of_an_admin_and_a_node_can_do_nothing_after_the_runbook() {
    let mut all = Consortium::form();
    let leaked = all.admin("dune");
    let keys = all.line("keygen new --admin --cluster cluster.toml");
    all.change(&format!("admins --add {keys} --remove {leaked}"));
    let own = all.gateway("dune");
    all.run(&format!(
        "cluster clients revoke {own} --yes --cluster admin-3"
    ))
    .refused("is not an admin");
    let stolen = all.line(&format!("keygen stolen --cluster cluster.toml --for {own}"));
    all.run(&format!(
        "cluster clients rekey {own} {stolen} --cluster admin-3"
    ))
    .refused("is not an admin");
    all.line("consumers set billing oldest --cluster client-3");
    all.run(&format!(
        "consumers delete billing --now --client {own} --cluster admin-3"
    ))
    .refused("admin of the consumer's member");
    assert_eq!(all.lines("consumers")[0]["client"], own);
    all.change(&format!("clients revoke {leaked}"));
    all.assert_powerless("admin-3");
    all.change(&format!("members add dune --admin {keys}"));
    assert_ne!(all.admin("dune"), leaked);

    all.net.kill(3);
    let keys = all.line("keygen node-4 --node --cluster cluster.toml");
    let process = all.command("node --config node-4/config.toml").spawn();
    all.net.adopt(process.unwrap());
    all.change(&format!("rekey 3 {keys}"));
    let thief = all.run("node --config node-3/config.toml --listen 127.0.0.1:0");
    has_all(&thief.ok().stderr, &["it is no longer a member"]);
    has_all(
        &all.line("cluster show --cluster admin-0"),
        &["member dune has 1 of the nodes"],
    );
}

#[test]
fn a_node_logs_the_changes_that_it_missed_and_also_without_a_disk() {
    for durability in ["sync", "memory"] {
        let mut net = Testnet::running(4, &format!("--durability {durability}"));
        let admin = net.dir.path().join("admin-0");
        let name = |member| {
            let words = format!("cluster members add {member} --cluster {}", admin.display());
            run(twostep(&words)).ok();
        };
        name("acme");
        net.wait_log(3, "acme is a member");
        if durability == "sync" {
            net.kill(3);
            name("bolt");
            net.restart(3..4);
            net.wait_log(3, "bolt is a member");
        }
    }
}

#[test]
fn an_admission_whose_epoch_is_planned_already_still_names_the_member() {
    let mut net = Testnet::running(4, "");
    let (node, offer) = net.newcomer();
    net.signal(node, Signal::STOP);
    let admin = net.dir.path().join("admin-0");
    let command = |words: &str| twostep(&format!("cluster {words} --cluster {}", admin.display()));
    run(command(&format!("add {offer} --yes --timeout 3s"))).refused("has not begun");

    let words = format!("members add eden --node {offer} --yes --timeout 30s");
    let mut admission = command(&words).spawn().unwrap();
    let mut said = BufReader::new(admission.stderr.take().unwrap()).lines();
    assert!(said.any(|line| line.unwrap().contains("ordered already")));
    net.signal(node, Signal::CONT);
    end_of(admission, PATIENCE).ok();
    has_all(
        &run(command("show")).ok().stdout,
        &["member eden has 1 of the nodes"],
    );
}
