//! Records, offsets, compression and marks on the command line.

use std::path::Path;

use serde_json::{Value, json};
use twostep_engine::Record;

use crate::clients::{administer, keygen};
use crate::formats::{restored, unpack};
use crate::members::change;
use crate::order::lines;
use crate::producer_command::{RESUME, append, assert_fails, numbers};
use crate::producer_state::connect;
use crate::proofs::{id, prove};
use crate::recipes::block_on;
use crate::support::{Ended, Testnet, base_port, run, twostep};

const OLD_READERS_STOP: &str = "0.4.0 and earlier will stop with an error";
/// A key and two headers, a null value, and an empty value.
const RECORDS: [&str; 3] = [
    r#"{"key_base64":"Ym9i","record_headers":[{"name":"t","value_base64":"/w=="},{"name":"t","value_base64":null}],"operation_base64":"YQpi"}"#,
    r#"{"key_base64":"","is_null":true,"operation_base64":""}"#,
    r#"{"operation_base64":""}"#,
];

fn within(testnet: &Testnet, arguments: &str) -> Ended {
    let mut command = twostep(arguments);
    command.current_dir(testnet.dir.path());
    command.env("TWOSTEP_CLUSTER", "client-0");
    run(command)
}

fn raw(testnet: &Testnet, flags: &str) -> String {
    testnet.answer(&format!("follow --format raw --until newest {flags}"))
}

fn records(testnet: &Testnet, flags: &str) -> Vec<Value> {
    let command = format!("client follow --format json --until newest {flags}");
    lines(&within(testnet, &command))
}

/// Appends as another program would, with a mark of its own.
fn send_marked(client: &Path, value: &str, mark: &[u8]) {
    let sessions = connect(client);
    block_on(async {
        let producer = sessions.client().producer("p").await.unwrap();
        let sent = producer.send_marked(&Record::new(value), mark).await;
        sent.unwrap().await.unwrap();
    });
}

#[test]
fn follow_gives_a_file_back_from_any_offset() {
    let testnet = Testnet::running(4, "--order --compression");
    let client = testnet.client(0);
    assert_eq!(raw(&testnet, ""), "");
    assert!(records(&testnet, "--from offset:0").is_empty());
    let file = format!("caf\u{e9} \\ \"x\"\t\n{}", numbers(1..3000));
    let placed = append(&client, "--key k --offsets", &file);
    assert!(placed.ok().stdout.ends_with("  0\n"), "{placed:?}");
    let again = append(&client, "--key k --offsets", &file);
    assert!(again.ok().stdout.ends_with("  0  repeat\n"), "{again:?}");
    let named = append(&client, "--producer p --offsets --json", "last\n");
    assert_eq!(named.ok().json()["offset"], "3000");
    assert!(raw(&testnet, "") == file + "last\n");
    assert_eq!(raw(&testnet, "--from offset:2999"), "2999\nlast\n");
    assert_eq!(raw(&testnet, "--from offset:3001"), "");
    assert_eq!(raw(&testnet, "--from newest"), "");
    for (flags, status, words) in [
        ("--from offset:3002", 78, "gets offset 3001"),
        ("--from offset:-1", 2, "offset:42"),
        ("--until oldest", 2, "expected newest"),
        ("--format raw --json", 2, "cannot be used with"),
    ] {
        let ended = testnet.call(&client, &format!("follow {flags}"));
        assert_fails(&ended, status, words);
    }

    within(&testnet, "consumers set db offset:2990").ok();
    let listed = within(&testnet, "consumers --json").ok().json();
    assert_eq!(listed["offset"], "2990");
    assert_eq!(listed["lag_operations"], 11);
    let row = |flags: &str| {
        let table = within(&testnet, &format!("consumers {flags}"));
        let row = table.ok().stdout.lines().last().unwrap();
        Vec::from_iter(row.split_whitespace().map(str::to_owned))
    };
    assert_eq!(row("").len(), 6);
    assert_eq!(row("list --offsets")[2..4], ["2990", "11"]);
    let beyond = within(&testnet, "consumers set db offset:3002");
    assert_fails(&beyond, 65, "beyond the end");
}

#[test]
fn keys_headers_and_null_values_come_back_in_streams_and_proofs() {
    let testnet = Testnet::running(4, "--order");
    let client = testnet.client(0);
    let saved = format!("\u{feff}{}\r\n", RECORDS.join("\r\n \r\n"));
    append(&client, "--format json", saved).ok();
    let printed = testnet.answer("follow --format json --until newest");
    append(&client, &format!("{RESUME} --format json"), &printed).ok();
    let followed = records(&testnet, "");
    assert_eq!(followed.len(), 6);
    for (offset, mut line) in followed.into_iter().enumerate() {
        let fields = line.as_object_mut().unwrap();
        assert_eq!(fields.remove("offset").unwrap(), offset.to_string());
        for field in ["cursor", "decree", "index", "client", "time_ns"] {
            fields.remove(field).unwrap();
        }
        assert_eq!(line, RECORDS[offset % 3].parse::<Value>().unwrap());
    }
    let other_key = printed.replace("Ym9i", "ZXZl");
    let resumed = append(&client, &format!("{RESUME} --format json"), other_key);
    assert_fails(&resumed, 65, "differs");
    for bad in ["tea", "{}", r#"{"operation_base64":"!"}"#] {
        let ended = append(&client, "--format json", format!("\n{bad}\n"));
        assert_fails(&ended, 65, "line 2: ");
    }

    prove(&testnet, "--from offset:0 --until newest");
    let check = |flags: &str| {
        let command = format!("check proof --id {} --list {flags}", id(&testnet));
        within(&testnet, &command)
    };
    assert!(!check("").ok().stdout.contains("offset"));
    assert_eq!(lines(&check("--json"))[0].get("key_base64"), None);
    let text = check("--details").stdout;
    let first = r#"offset:0  key "bob"  header "t"="\xff"  header "t"=null  value "a\nb""#;
    assert!(text.contains(first), "{text}");
    let null = &lines(&check("--details --json"))[4];
    assert_eq!(
        [&null["offset"], &null["is_null"]],
        [&json!("4"), &json!(true)]
    );
}

#[test]
fn resume_refuses_any_input_but_the_one_that_its_mark_covers() {
    let testnet = Testnet::running(4, "--order");
    let client = testnet.client(0);
    append(&client, "--producer p", "pay ann 5\npay bob 10").ok();
    let sessions = connect(&client);
    let holder = block_on(sessions.client().producer("p")).unwrap();
    // Later releases must understand the marks that clusters have stored.
    assert_eq!(
        hex::encode(holder.mark().unwrap()),
        "7473000102000000000000008353839fa62fecbfacdd467b798c92e8"
    );
    for other in [
        "pay ann 5\npay bob 10000\npay eve 7\n",
        "pay eve 5\npay bob 10\npay eve 7\n",
        "pay ann 5p\nay bob 10\n",
        "pay ann 5\n",
    ] {
        assert_fails(&append(&client, RESUME, other), 65, "has appended nothing");
    }
    let file = "pay ann 5\npay bob 10\npay eve 7\n";
    assert_eq!(append(&client, RESUME, file).ok().stderr, "");
    let edited = file.replace("ann", "eve");
    assert_fails(&append(&client, RESUME, edited), 65, "up to line 3 differs");
    assert_eq!(raw(&testnet, ""), file);
}

#[test]
fn resume_compares_the_last_operation_unless_a_mark_covers_the_name() {
    let testnet = Testnet::running(4, "--order");
    let client = testnet.client(0);
    let refuses = |input: &str| {
        let ended = append(&client, RESUME, input);
        assert_fails(&ended, 65, "differs from the last operation");
    };
    append(&client, RESUME, "a\n").ok();
    append(&client, "--producer p", "b\n").ok();
    refuses("b\nx\ny\n");
    assert_eq!(append(&client, RESUME, "a\nb\nc\n").ok().stderr, "");
    send_marked(&client, "d", &[4; 28]);
    refuses("a\nb\nc\ndd\ne\n");

    // A line of the greatest length has no room for a mark.
    let sessions = connect(&client);
    let longest = block_on(sessions.client().producer("p")).unwrap();
    let file = format!("a\nb\nc\nd\n{}", "e".repeat(longest.operation_bytes_max()));
    assert_eq!(append(&client, RESUME, &file).ok().stderr, "");
    refuses("a\nb\nc\nd\ne\nf\n");
    assert!(raw(&testnet, "") == file + "\n");

    let (blind, keys) = keygen(&testnet);
    change(&testnet, &format!("clients add {keys} --no-order"));
    send_marked(&blind, "x", b"");
    let resumed = append(&blind, RESUME, "unchecked\ny\n");
    assert!(resumed.ok().stderr.contains("WARNING"), "{resumed:?}");
    assert_fails(&append(&blind, RESUME, "unchecked\nz\n"), 65, "differs");
    assert_eq!(raw(&testnet, "--from offset:5"), "x\ny\n");
}

#[test]
fn producers_are_listed_and_deleted() {
    let testnet = Testnet::running(4, "--order");
    let client = testnet.client(0);
    assert_eq!(within(&testnet, "producers").ok().stdout, "");
    append(&client, RESUME, "a\nb\n").ok();
    let listed = within(&testnet, "producers list --json").ok().json();
    assert_eq!([&listed["name"], &listed["next"]], [&json!("p"), &json!(2)]);
    assert_eq!(listed["cursor"], records(&testnet, "")[1]["cursor"]);
    assert!(within(&testnet, "producers").ok().stdout.ends_with("  p\n"));
    within(&testnet, "producers delete p").ok();
    assert_fails(&within(&testnet, "producers delete p"), 65, "no producer");
    append(&client, RESUME, "c\n").ok();
    assert_eq!(raw(&testnet, ""), "a\nb\nc\n");
}

#[test]
fn admins_set_compression_and_the_limit_of_an_operation() {
    let testnet = Testnet::running(4, "--order --admins 2 --admins-needed 2");
    let client = testnet.client(0);
    let file = testnet.dir.path().join("change");
    let set = |settings: &str| {
        let file = file.display();
        let proposed = administer(&testnet, 0, &format!("set {settings} --out {file}"));
        let signed = administer(&testnet, 1, &format!("sign {file}"));
        administer(&testnet, 1, &format!("submit {file}")).ok();
        [proposed, signed].map(|ended| ended.ok().stderr.contains(OLD_READERS_STOP))
    };
    let shown = || {
        let mut shown = administer(&testnet, 0, "show --json").json();
        json!([
            shown["compression"].take(),
            shown["operation_bytes_max"].take()
        ])
    };
    assert_eq!(shown(), json!([false, null]));
    for (bad, words) in [
        ("compression=lz4", "compression=on"),
        ("operation_bytes_max=0", "allow nothing"),
        (
            "compression=on window=512",
            "compression a command of its own",
        ),
    ] {
        administer(&testnet, 0, &format!("set {bad}")).refused(words);
    }
    assert_eq!(set("compression=on operation_bytes_max=1kB"), [true; 2]);
    assert_eq!(shown(), json!([true, 1000]));
    let text = administer(&testnet, 0, "show").stdout;
    assert!(text.contains("  compression = on\n  operation_bytes_max = 1kB\n"));
    let long = "x".repeat(1001);
    for flags in ["", RESUME] {
        assert_fails(&append(&client, flags, &long), 65, "at most 1000 bytes");
    }
    assert_eq!(set("compression=off operation_bytes_max=none"), [false; 2]);
    assert_eq!(shown(), json!([false, null]));
    append(&client, "", &long).ok();
}

#[test]
fn a_keyed_batch_has_up_to_65536_operations() {
    let testnet = Testnet::running(4, "--order --compression");
    let client = testnet.client(0);
    change(&testnet, "set request_bytes_max=2MB");
    // Some nodes may still serve the old epoch. A fresh read tells the client of the new one.
    assert_eq!(raw(&testnet, ""), "");
    let batch = |count| append(&client, "--key k --json", "x\n".repeat(count));
    assert_fails(&batch(65_537), 65, "line 65537: a batch has at most");
    assert_eq!(batch(65_536).ok().json()["count"], 65_536);
    assert_eq!(raw(&testnet, "--from offset:65535"), "x\n");
}

/// Saves all that the cluster has acknowledged as `saved`. With `--decree`, the command waits for its node.
fn back_up(testnet: &Testnet) {
    let decree = administer(testnet, 0, "snapshot").ok().stdout.clone();
    within(
        testnet,
        &format!("backup saved --dir node-0 --decree {decree}"),
    )
    .ok();
}

#[test]
fn a_restore_says_where_its_offsets_continue() {
    let old = Testnet::running(4, "--order");
    append(&old.client(0), "", "a\nb\n").ok();
    back_up(&old);
    let mut new = Testnet::open(tempfile::tempdir().unwrap(), 4);
    let (dir, port) = (new.dir.path().display(), base_port(4));
    let command = format!("restore saved --compression --dir {dir} --base-port {port} --t0-ms 200");
    let said = within(&old, &command).ok().stderr.clone();
    assert!(said.contains(OLD_READERS_STOP), "{said}");
    let (_, rest) = said.split_once("continues at offset ").unwrap();
    let (offset, _) = rest.split_once(',').unwrap();
    let command = format!("join client-0 --cluster {dir}/client-0/cluster.toml");
    let joined = within(&old, &command).ok().stderr.clone();
    assert!(joined.contains(OLD_READERS_STOP) && joined.contains(offset));
    drop(old);

    new.restart(0..4);
    assert_eq!(
        administer(&new, 0, "show --json").json()["compression"],
        true
    );
    let placed = append(&new.client(0), "--offsets --json", "c\n");
    assert_eq!(placed.ok().json()["offset"], offset);
    assert_eq!(raw(&new, "--from offset:1"), "b\nc\n");
    let lost = within(&new, "client follow --from offset:3");
    assert_fails(&lost, 78, "lost in a restore");
}

#[test]
fn a_new_order_is_not_mistaken_for_the_last_operation_of_a_name() {
    let old = Testnet::running(4, "--order");
    let client = old.client(0);
    send_marked(&client, "a", b"");
    back_up(&old);
    let mut new = Testnet::open(tempfile::tempdir().unwrap(), 4);
    let (dir, port) = (new.dir.path().display(), base_port(4));
    let command = format!("restore saved --new-order --dir {dir} --base-port {port} --t0-ms 200");
    let made = within(&old, &command);
    assert!(made.ok().stderr.contains("continues at offset"), "{made:?}");
    let command = format!("join client-0 --cluster {dir}/client-0/cluster.toml");
    within(&old, &command).ok();
    new.restart(0..4);
    append(&client, "--producer other", "x\n").ok();
    let resumed = append(&client, RESUME, "a\nb\n");
    assert!(resumed.ok().stderr.contains("does not keep"), "{resumed:?}");
    assert_eq!(raw(&new, ""), "x\nb\n");
}

#[test]
fn an_older_cluster_refuses_records_by_name_and_still_compares_a_resumed_file() {
    let archive = unpack("0.4.0", "store");
    let backup = archive.path().join("backup");
    let testnet = restored(&backup);
    let client = testnet.client(0);
    let command = format!("restore {} --compression --dir other", backup.display());
    assert_fails(&within(&testnet, &command), 2, "--upgrade");
    for (key, value) in [("compression", "on"), ("operation_bytes_max", "1kB")] {
        let ended = administer(&testnet, 0, &format!("set {key}={value}"));
        assert_fails(&ended, 65, &format!("{key} needs protocol version 5"));
    }
    for flags in ["", "--producer q"] {
        let ended = append(&client, &format!("--format json {flags}"), RECORDS[0]);
        assert_fails(&ended, 65, "version=5");
    }
    let from_offset = within(&testnet, "client follow --from offset:0");
    assert_fails(&from_offset, 78, "version=5");
    let placed = append(&client, "--producer p --offsets", "pay bob 10");
    assert!(placed.ok().stdout.ends_with("  -\n"), "{placed:?}");
    assert_fails(&append(&client, RESUME, "pay bob 10000\n"), 65, "differs");

    change(&testnet, "set version=5");
    let resumed = append(
        &client,
        &format!("{RESUME} --offsets --json"),
        "pay bob 10\nb\n",
    );
    let offset = resumed.ok().json()["offset"].take();
    assert!(offset.as_str().unwrap().parse::<u64>().unwrap() > 1 << 50);
    assert_eq!(records(&testnet, "").last().unwrap()["offset"], offset);
}
