//! A command calls a file of a newer format newer, and never altered or damaged. `wrong_starts/` has
//! the other files of nodes and mirrors.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use crate::formats::unpack;
use crate::lasting::files;
use crate::support::{base_port, run, twostep};

/// The length of the line that begins a proof.
const MAGIC_BYTES: usize = 16;

/// Runs a command while `file` has the bytes that `change` makes of it.
fn assert_newer(
    dir: &TempDir,
    arguments: &str,
    file: impl AsRef<Path>,
    change: impl FnOnce(&[u8]) -> Vec<u8>,
) {
    let file = dir.path().join(file);
    let sound = fs::read(&file).unwrap();
    let newer = change(&sound);
    fs::write(&file, &newer).unwrap();
    let mut command = twostep(arguments);
    command.current_dir(dir.path());
    let ended = run(command);
    ended.refused("a newer release wrote this file");
    for word in ["altered", "damaged", "corrupt", "was changed"] {
        assert!(!ended.stderr.contains(word), "{ended:?}");
    }
    assert!(fs::read(&file).unwrap() == newer, "it has changed the file");
    fs::write(file, sound).unwrap();
}

fn replaced(bytes: &[u8], old: &str, new: &str) -> Vec<u8> {
    let text = str::from_utf8(bytes).unwrap();
    assert!(text.contains(old), "{text}");
    text.replacen(old, new, 1).into()
}

fn with_checksum(bytes: &[u8]) -> Vec<u8> {
    [&xxh3_64(bytes).to_le_bytes(), bytes].concat()
}

/// A frame of the order's files that begins with a format or a kind that no release has.
fn unknown_frame(_: &[u8]) -> Vec<u8> {
    [&1_u32.to_le_bytes()[..], &with_checksum(&[99])].concat()
}

/// What a later release might write into a cluster file.
const CLUSTER_CHANGES: [[&str; 2]; 3] = [
    ["# twostep format 4", "# twostep format 94"],
    ["\nversion = 3", "\nversion = 93"],
    ["\nnonce =", "\ncolour = 1\nnonce ="],
];

#[test]
fn a_proof() {
    let store = unpack("0.3.0", "store");
    let id = fs::read_to_string(store.path().join("id")).unwrap();
    let check = format!("check proof --id {id}");
    let cluster_end = |proof: &[u8]| {
        let length = u32::from_le_bytes(*proof[MAGIC_BYTES + 1..].first_chunk().unwrap());
        MAGIC_BYTES + 5 + length as usize
    };
    assert_newer(&store, &check, "proof", |proof| {
        [b"twostep proof 2\n", &proof[MAGIC_BYTES..]].concat()
    });
    assert_newer(&store, &check, "proof", |proof| {
        let (before, after) = proof.split_at(cluster_end(proof));
        [before, &[99, 0, 0, 0, 0], after].concat()
    });
    for [old, new] in CLUSTER_CHANGES {
        assert_newer(&store, &check, "proof", |proof| {
            let (before, after) = proof.split_at(cluster_end(proof));
            let frame = with_checksum(&replaced(&before[MAGIC_BYTES + 13..], old, new));
            let length = u32::try_from(frame.len()).unwrap().to_le_bytes();
            [&before[..=MAGIC_BYTES], &length, &frame, after].concat()
        });
    }
}

#[test]
fn the_files_of_a_backup() {
    let store = unpack("0.3.0", "store");
    let notes = files(&store.path().join("backup/order"), ".notes").remove(0);
    for command in ["backup backup", "restore backup --dir never"] {
        assert_newer(&store, command, &notes, unknown_frame);
        assert_newer(&store, command, "backup/order/holdings", unknown_frame);
        for [old, new] in CLUSTER_CHANGES {
            assert_newer(&store, command, "backup/cluster.toml", |text| {
                replaced(text, old, new)
            });
        }
    }
}

#[test]
fn the_holdings_of_a_node() {
    let store = unpack("0.3.0", "store");
    let start = format!(
        "node --config node-0/config.toml --listen 127.0.0.1:{}",
        base_port(1)
    );
    assert_newer(&store, &start, "node-0/order/holdings", unknown_frame);
}

#[test]
fn a_change() {
    let store = unpack("0.3.0", "store");
    for [old, new] in [
        ["cluster =", "# twostep format 94\ncluster ="],
        ["add-client", "add-topic"],
        ["trusted =", "topics = 1\ntrusted ="],
    ] {
        let submit = "cluster submit change --cluster admin-0";
        assert_newer(&store, submit, "change", |text| replaced(text, old, new));
    }
}
