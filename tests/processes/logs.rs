//! A cluster does not depend on who reads its log, and a command does not panic without a reader.

use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::thread;

use rustix::process::Signal;

use crate::support::{PATIENCE, Testnet, end_of, run, signal, twostep};

/// Starts a cluster whose nodes log into this pipe.
fn logging_into(pipe: &PipeWriter) -> Testnet {
    let mut testnet = Testnet::new(6, "");
    for node in 0..6 {
        testnet.start_with_log(node, pipe.try_clone().unwrap());
    }
    testnet.wait_ready();
    testnet
}

/// Clients come and go, which nodes log. Then a node ends as asked.
fn serves_and_ends(mut testnet: Testnet) {
    for count in 1..=3 {
        assert_eq!(testnet.answer("incr n"), format!("{count}\n"));
    }
    let node = testnet.take(5);
    signal(&node, Signal::TERM);
    let status = end_of(node, PATIENCE).status;
    assert!(status.success(), "{status}");
    assert_eq!(testnet.answer("incr n"), "4\n");
}

#[test]
fn a_cluster_continues_without_the_reader_of_its_log() {
    let (reader, pipe) = io::pipe().unwrap();
    let testnet = logging_into(&pipe);
    drop(reader);
    serves_and_ends(testnet);
}

#[test]
fn a_cluster_does_not_wait_for_the_reader_of_its_log() {
    let (reader, mut pipe) = io::pipe().unwrap();
    let testnet = logging_into(&pipe);
    // Fills the pipe, and ends with the reader.
    let filling = thread::spawn(move || while pipe.write_all(&[b'\n'; 4096]).is_ok() {});
    serves_and_ends(testnet);
    drop(reader);
    filling.join().unwrap();
}

#[test]
fn a_cluster_continues_while_the_disk_of_its_log_is_full() {
    let mut testnet = Testnet::new(6, "");
    for node in 0..6 {
        let full = File::options().write(true).open("/dev/full").unwrap();
        testnet.start_with_log(node, full);
    }
    testnet.wait_ready();
    serves_and_ends(testnet);
}

#[test]
fn a_command_says_that_its_output_is_lost_unless_nobody_reads_it() {
    let mut command = twostep("sim --seeds 0..1");
    command.stdout(File::options().write(true).open("/dev/full").unwrap());
    run(command).refused("cannot write the output: No space left on device");
    let (reader, pipe) = io::pipe().unwrap();
    drop(reader);
    let mut command = twostep("sim --seeds 0..1");
    command.stdout(pipe);
    run(command).ok();
}
