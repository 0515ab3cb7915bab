//! `twostep client append --producer`.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::ops::Range;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures_util::future::join_all;
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use serde_json::Value;
use tempfile::NamedTempFile;
use twostep_engine::__private::producers::Names;

use crate::clients::keygen;
use crate::members::change;
use crate::order::{executed, follow, lines};
use crate::recipes::{block_on, connect};
use crate::support::{Ended, PATIENCE, Testnet, end_of, eventually, run, twostep};

const NULL: &str = "--state-machine null";
pub const RESUME: &str = "--producer p --resume";

fn command(client: &Path, flags: &str, input: impl AsRef<[u8]>) -> Command {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input.as_ref()).unwrap();
    file.rewind().unwrap();
    let mut command = twostep(&format!(
        "client append --cluster {} {flags}",
        client.display()
    ));
    command.stdin(file);
    command
}

pub fn append(client: &Path, flags: &str, input: impl AsRef<[u8]>) -> Ended {
    run(command(client, flags, input))
}

pub fn numbers(range: Range<u32>) -> String {
    range.map(|number| format!("{number}\n")).collect()
}

fn followed(testnet: &Testnet) -> Vec<Value> {
    lines(&follow(
        testnet,
        &format!("--from oldest --until {}", executed(testnet, 1)),
    ))
}

fn text_of(operations: &[Value]) -> String {
    let bytes = |one: &Value| hex::decode(one["operation"].as_str().unwrap()).unwrap();
    operations
        .iter()
        .map(|one| String::from_utf8(bytes(one)).unwrap() + "\n")
        .collect()
}

/// All operations, one in each line.
pub fn order(testnet: &Testnet) -> String {
    text_of(&followed(testnet))
}

pub fn assert_fails(ended: &Ended, status: i32, words: &str) {
    assert_eq!(
        ended.refused(words).status.code(),
        Some(status),
        "{ended:?}"
    );
}

/// The command at a pipe that stays open.
struct Holder {
    process: Child,
    output: NamedTempFile,
}

impl Holder {
    fn start(client: &Path, flags: &str) -> Holder {
        let output = NamedTempFile::new().unwrap();
        let mut command = command(client, flags, "");
        command
            .stdin(Stdio::piped())
            .stdout(output.reopen().unwrap());
        Holder {
            process: command.spawn().unwrap(),
            output,
        }
    }

    fn write(&self, text: &str) {
        self.process
            .stdin
            .as_ref()
            .unwrap()
            .write_all(text.as_bytes())
            .unwrap();
    }

    fn append(&self, text: &str) {
        let printed = || self.output.as_file().metadata().unwrap().len();
        let before = printed();
        self.write(text);
        eventually("the line has a place", || {
            (printed() > before).then_some(())
        });
    }

    fn fail_at(self, text: &str) -> Ended {
        self.write(text);
        end_of(self.process, PATIENCE)
    }
}

#[test]
fn a_resumed_file_is_appended_once_at_the_printed_places() {
    let testnet = Testnet::running(4, NULL);
    let client = testnet.client(0);
    let flags = format!("{RESUME} --json");
    let file = numbers(0..12_000);
    let mut printed = lines(&append(&client, &flags, "\u{feff}0\r\n\r\n1"));
    let rest = append(&client, &flags, format!("\n\n{file}"));
    assert_eq!(rest.stderr, "");
    printed.extend(lines(&rest));
    let again = append(&client, &flags, &file);
    assert!(again.ok().stdout.is_empty() && again.stderr.contains("the whole input"));
    assert_fails(
        &append(&client, RESUME, "0\n\n1\n"),
        65,
        "12000 operations, but the input has only 2",
    );
    printed.extend(lines(&append(&client, "--producer p --json", "more\n")));

    let order = followed(&testnet);
    assert!(text_of(&order) == file + "more\n");
    let mut order = order.iter();
    for places in printed {
        let count = places["count"].as_u64().unwrap();
        let run = Vec::from_iter((0..count).map(|_| order.next().unwrap()));
        let (first, last) = (run[0], run[run.len() - 1]);
        assert_eq!(
            [&places["first"], &places["last"]],
            [&first["cursor"], &last["cursor"]]
        );
        assert_eq!(last["decree"], first["decree"]);
        assert_eq!(last["index"], first["index"].as_u64().unwrap() + count - 1);
    }
    assert_eq!(order.next(), None);
}

#[test]
fn bad_input_fences_nobody_but_a_second_run_does() {
    let testnet = Testnet::running(4, NULL);
    let client = testnet.client(0);
    let holder = Holder::start(&client, RESUME);
    holder.append("a\n");
    for (flags, words) in [
        ("--resume", "--producer"),
        ("--resume --key k", "cannot be used with"),
        ("--producer p --key k", "cannot be used with"),
        ("--producer=", "1 to 128 bytes"),
        (&format!("--producer {}", "n".repeat(129)), "1 to 128 bytes"),
    ] {
        assert_fails(&append(&client, flags, "x\n"), 2, words);
    }
    let long = "x".repeat(300_000);
    assert_fails(&append(&client, RESUME, "\r\n"), 2, "no line");
    assert_fails(&append(&client, RESUME, b"\xff\xfea\0\n\0"), 65, "UTF-16");
    assert_fails(&append(&client, RESUME, &long), 65, "line 1 has more than");
    let mut unreadable = command(&client, RESUME, "");
    unreadable.stdin(File::open(&client).unwrap());
    assert_fails(&run(unreadable), 78, "cannot read the standard input");
    let (reader, keys) = keygen(&testnet);
    change(&testnet, &format!("clients add {keys} --read-only"));
    assert_fails(&append(&reader, RESUME, "x\n"), 65, "read-only");
    holder.append("\nb\n");

    let second = append(&client, RESUME, format!("a\nb\nc\n{long}"));
    assert_fails(&second, 74, "up to line 3: line 4 has more than");
    assert_fails(&holder.fail_at("zombie\n"), 74, "up to line 3: fenced");

    let names = connect(&testnet, 0);
    let show = || block_on(Names::of(&names.0).list()).unwrap();
    let (before, idle) = (show(), Holder::start(&client, RESUME));
    idle.write("a\nb\nc\n");
    eventually("it holds the name", || (show() != before).then_some(()));
    append(&client, RESUME, "a\nb\nc\nd\n").ok();
    assert_fails(&idle.fail_at("zombie\n"), 65, "up to line 3: fenced");
    assert_eq!(order(&testnet), "a\nb\nc\nd\n");
}

#[test]
#[ignore = "in .ci/run"]
fn an_outage_ends_the_command_but_a_silent_pipe_does_not() {
    let mut testnet = Testnet::running(4, NULL);
    let client = testnet.client(0);
    append(&client, RESUME, "a\nb\n").ok();
    let holder = Holder::start(&client, "--producer p --timeout 3s");
    holder.append("c\n");
    std::thread::sleep(Duration::from_millis(3200));
    holder.append("d\n");
    (2..4).for_each(|node| testnet.kill(node));
    let ended = holder.fail_at("e\n");
    assert_fails(&ended, 74, "up to line 2: no answer within --timeout");
    ended.refused("--resume with an input that has the name's 2 earlier operations");
    let never = append(&client, "--producer p --timeout 300ms", "never\n");
    assert_eq!(never.status.code(), Some(69), "{never:?}");
    testnet.restart(2..4);
    append(&client, RESUME, "a\nb\nc\nd\ne\nf\n").ok();
    assert_eq!(order(&testnet), "a\nb\nc\nd\ne\nf\n");
}

#[test]
fn a_terminal_shows_the_progress() {
    let testnet = Testnet::running(4, NULL);
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let mut terminal = File::from(openpt(flags).unwrap());
    unlockpt(&terminal).unwrap();
    let mut command = command(&testnet.client(0), RESUME, "tea\n\n\n\n\n");
    command.stderr(ioctl_tiocgptpeer(&terminal, flags).unwrap());
    assert!(run(command).ok().stdout.starts_with("1  "));
    let mut shown = String::new();
    // A terminal without a writer ends with an error.
    terminal.read_to_string(&mut shown).unwrap_err();
    assert_eq!(
        shown,
        "\rappended up to line 1 (50%)\rappended up to line 1 (100%)\r\n"
    );
}

#[test]
#[ignore = "slow"]
fn a_client_with_too_many_names_is_told_to_delete_one() {
    let testnet = Testnet::running(4, NULL);
    let (client, store) = (testnet.client(0), connect(&testnet, 0));
    let names = Names::of(&store.0);
    let open = async |name: u32| names.open(&name.to_string()).await.unwrap();
    block_on(join_all((0..4096).map(open)));
    assert_fails(
        &append(&client, RESUME, "never\n"),
        65,
        "too many producer names",
    );
    block_on(names.delete("0")).unwrap();
    append(&client, RESUME, "tea\n").ok();
    assert_eq!(order(&testnet), "tea\n");
}
