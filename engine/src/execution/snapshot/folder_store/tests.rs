//! Tests of snapshots in files, and helpers for the tests of hosts.

use twostep_crypto::Signature;

use super::*;
use crate::configuration::testing::cluster;
use crate::configuration::{Admission, Configuration, Limits};
use crate::disk::memory::MemoryFolder;
use crate::execution::executor::Executor;
use crate::execution::snapshot::certificate_file::certified;
use crate::execution::snapshot::{Image, SnapshotManager, SnapshotManagerOutcome, chunk_bytes};
use crate::machine::{SnapshotOutcome, SnapshotTask};
use crate::message::batch::Batch;
use crate::message::{Snapshot, SnapshotCertificate, SnapshotSignature};
use crate::quorum::FaultModel;
use crate::store::key_value::tests::run;
use crate::store::key_value::{KeyValue, Operation};
use crate::types::{Digest, NodeId};

const CHUNK: usize = 8;

fn store(folder: &Arc<MemoryFolder>) -> FolderStore {
    FolderStore::new(Arc::clone(folder) as Arc<dyn Folder>, CHUNK)
}

fn put(store: &mut FolderStore, decree: u64, pieces: &[(u32, &[u8])]) {
    for (place, bytes) in pieces {
        let piece = Body::from_vec(bytes.to_vec());
        store
            .put(Decree(decree), *place, piece)
            .expect("a folder in memory");
    }
}

#[test]
fn sealed_and_incomplete_snapshots_are_found_after_a_restart() {
    let folder = MemoryFolder::new();
    let mut first = store(&folder);
    let pieces: [(u32, &[u8]); 3] = [(2, b"tail"), (1, b"12345678"), (0, b"manifest")];
    put(&mut first, 16, &pieces);
    first.seal(Decree(16), b"sixteen").expect("sealed");
    first.begin(Decree(32), b"thirty-two").expect("begun");
    put(&mut first, 32, &[(0, b"m"), (2, b"abcdefgh")]);
    put(&mut first, 24, &[(1, b"nobody")]);

    let mut second = store(&folder);
    let stored = second.stored().into_iter();
    let stored: Vec<(u64, Vec<u8>, bool)> = stored
        .map(|stored| (stored.decree.0, stored.certificate, stored.sealed))
        .collect();
    let (sixteen, more) = (b"sixteen".to_vec(), b"thirty-two".to_vec());
    assert_eq!(stored, [(16, sixteen, true), (32, more, false)]);
    assert_eq!(&*second.get(Decree(16), 0).expect("kept"), b"manifest");
    assert_eq!(&*second.get(Decree(16), 2).expect("kept"), b"tail");
    assert_eq!(&*second.get(Decree(32), 2).expect("kept"), b"abcdefgh");
    assert_eq!(&*second.get(Decree(32), 1).expect("a hole"), &[0; CHUNK]);
    assert!(second.get(Decree(24), 1).is_err(), "it has no certificate");
    let mut source = second.source(Decree(16)).expect("sealed");
    let (mut chunk, mut read) = (Vec::new(), Vec::new());
    while source.next(&mut chunk).expect("whole") {
        read.push(chunk.clone());
    }
    assert_eq!(read, [b"12345678".to_vec(), b"tail".to_vec()]);
    second.remove(Decree(16));
    assert!(second.source(Decree(16)).is_err());
}

/// Mode `crash`, whose certificates need no keys, with f = 1 and S = 4.
pub(crate) fn configuration() -> Configuration {
    let limits = Limits {
        window: 8,
        checkpoint_every: 4,
        snapshot_every: 4,
        body_bytes_max: 4096,
        request_bytes_max: 512,
        ..Limits::default()
    };
    cluster(FaultModel::Crash, 1, Admission::Link, limits)
}

pub(crate) fn manager(
    folder: &Arc<MemoryFolder>,
    configuration: &Configuration,
) -> SnapshotManager {
    let chunk_bytes = chunk_bytes(configuration.limits());
    let folder = Arc::clone(folder) as Arc<dyn Folder>;
    let store = FolderStore::new(folder, chunk_bytes);
    SnapshotManager::new(configuration, Box::new(store))
}

/// A folder with one certified snapshot of several chunks, and the digest of its state.
pub(crate) fn with_a_snapshot(configuration: &Configuration) -> (Arc<MemoryFolder>, Digest) {
    with_keys(configuration, 200)
}

fn with_keys(configuration: &Configuration, keys: u8) -> (Arc<MemoryFolder>, Digest) {
    let folder = MemoryFolder::new();
    let state = add_snapshot(&folder, configuration, (keys, 4));
    (folder, state)
}

fn add_snapshot(
    folder: &Arc<MemoryFolder>,
    configuration: &Configuration,
    (keys, last): (u8, u64),
) -> Digest {
    let mut store = KeyValue::new();
    for key in 0..keys {
        let (key, value) = (&[key], &[key; 100]);
        run(&mut store, &Operation::Put { key, value });
    }
    let mut executor = Executor::new(configuration, store);
    let noop = Batch::noop(&configuration.scope());
    for decree in 1..=last {
        executor.execute(Decree(decree), &noop);
    }
    let mut manager = manager(folder, configuration);
    manager.image(executor.take_image().expect("a multiple of S"));
    while manager.has_work() {
        manager.work();
    }
    let Some(SnapshotManagerOutcome::Report(SnapshotOutcome::Imaged { decree, root })) =
        manager.outcome()
    else {
        panic!("the manager makes an image");
    };
    manager.perform(certify(decree, executor.results(), root));
    executor.state_digest()
}

fn certify(decree: Decree, results: Digest, root: Digest) -> SnapshotTask {
    let snapshot = Snapshot {
        decree,
        chain: Digest([1; 32]),
        results,
        root,
    };
    let voice = |learner| SnapshotSignature {
        learner: NodeId(learner),
        signature: Signature([0; 64]),
    };
    let certificate = SnapshotCertificate {
        snapshot,
        signatures: vec![voice(0), voice(2)],
    };
    SnapshotTask::Certified(Box::new(certificate))
}

/// The image after `last` empty decrees, of a store with one key that has this value.
fn image_of(configuration: &Configuration, value: &[u8], last: u64) -> Image {
    let mut store = KeyValue::new();
    run(&mut store, &Operation::Put { key: b"key", value });
    let mut executor = Executor::new(configuration, store);
    let noop = Batch::noop(&configuration.scope());
    for decree in 1..=last {
        executor.execute(Decree(decree), &noop);
    }
    executor.take_image().expect("a multiple of S")
}

/// Reads all images, and returns their roots.
fn roots(manager: &mut SnapshotManager) -> Vec<Digest> {
    while manager.has_work() {
        manager.work();
    }
    let root = |outcome| match outcome {
        SnapshotManagerOutcome::Report(SnapshotOutcome::Imaged { root, .. }) => Some(root),
        _ => None,
    };
    Vec::from_iter(std::iter::from_fn(|| manager.outcome()).filter_map(root))
}

#[test]
fn an_installation_ends_the_images_of_the_state_that_it_replaces() {
    let configuration = configuration();
    let mut manager = manager(&with_a_snapshot(&configuration).0, &configuration);
    let (certificate, _) = manager.newest().expect("certified");
    manager.image(image_of(&configuration, b"corrupt", 8));
    manager.work();
    manager.image(image_of(&configuration, b"corrupt", 12));
    manager.perform(SnapshotTask::Receive(Box::new(certificate)));
    manager.perform(SnapshotTask::Install { decree: Decree(4) });
    assert_eq!(roots(&mut manager), []);
}

#[test]
fn an_image_of_the_old_state_that_arrives_during_an_installation_gets_no_root() {
    let configuration = configuration();
    let mut manager = manager(&with_a_snapshot(&configuration).0, &configuration);
    let (certificate, _) = manager.newest().expect("certified");
    manager.perform(SnapshotTask::Receive(Box::new(certificate)));
    manager.perform(SnapshotTask::Install { decree: Decree(4) });
    manager.image_after(0, image_of(&configuration, b"corrupt", 8));
    assert_eq!(roots(&mut manager), []);
    manager.image_after(1, image_of(&configuration, b"right", 8));
    assert_eq!(roots(&mut manager).len(), 1);
}

#[test]
fn a_late_image_leaves_the_transfer_of_its_decree_alone() {
    let configuration = configuration();
    let mut source = manager(&with_a_snapshot(&configuration).0, &configuration);
    let (certificate, _) = source.newest().expect("certified");
    let mut diverged = manager(&MemoryFolder::new(), &configuration);
    diverged.perform(SnapshotTask::Receive(Box::new(certificate)));
    diverged.image(image_of(&configuration, b"corrupt", 4));
    assert_eq!(roots(&mut diverged), []);
    diverged.perform(SnapshotTask::Keep {
        from: NodeId(0),
        decree: Decree(4),
        place: 0,
        bytes: Body::from_vec(b"no manifest".to_vec()),
    });
    assert!(matches!(
        diverged.outcome(),
        Some(SnapshotManagerOutcome::Report(SnapshotOutcome::Kept {
            good: false,
            ..
        }))
    ));
}

#[test]
fn a_repaired_learner_keeps_a_certificate_that_arrives_before_its_new_image() {
    let configuration = configuration();
    let mut sound = manager(&MemoryFolder::new(), &configuration);
    sound.image(image_of(&configuration, b"right", 8));
    let root = roots(&mut sound)[0];
    let mut repaired = manager(&with_a_snapshot(&configuration).0, &configuration);
    let (certificate, _) = repaired.newest().expect("certified");
    repaired.image(image_of(&configuration, b"corrupt", 8));
    assert_ne!(roots(&mut repaired), [root]);
    repaired.perform(SnapshotTask::Receive(Box::new(certificate)));
    repaired.perform(SnapshotTask::Install { decree: Decree(4) });
    repaired.perform(certify(Decree(8), Digest::ZERO, root));
    repaired.image(image_of(&configuration, b"right", 8));
    assert_eq!(roots(&mut repaired), [root]);
    assert_eq!(repaired.newest_decree(), Some(Decree(8)));
}

/// A learner needs certified snapshots to prune its journal.
#[test]
fn a_learner_that_stays_behind_still_gets_new_snapshots() {
    for (lag, rounds_per_image) in (1..=5).flat_map(|lag| [1, 2, 3].map(|rounds| (lag, rounds))) {
        let newest = newest_of_laggard(lag, 0, rounds_per_image);
        // It waits for its lag twice: from one usable certificate to the next, and until it reaches that.
        let oldest = u64::from(100 - 2 * lag - 4 * rounds_per_image);
        assert!(
            newest >= Some(Decree(4 * oldest)),
            "{lag}, {rounds_per_image}: {newest:?}"
        );
    }
}

#[test]
fn certificates_of_skipped_images_do_not_crowd_out_that_of_the_image_being_read() {
    for (delay, rounds_per_image) in (1..=3).flat_map(|delay| (3..=6).map(move |it| (delay, it))) {
        let newest = newest_of_laggard(0, delay, rounds_per_image);
        let oldest = u64::from(100 - delay - 4 * rounds_per_image);
        assert!(
            newest >= Some(Decree(4 * oldest)),
            "{delay}, {rounds_per_image}: {newest:?}"
        );
    }
}

/// The others make a snapshot in each of 100 rounds, and certify it `delay` rounds later. Returns the newest
/// one that the laggard holds then.
fn newest_of_laggard(lag: u32, delay: u32, rounds_per_image: u32) -> Option<Decree> {
    let configuration = configuration();
    let noop = Batch::noop(&configuration.scope());
    let [mut ahead, mut behind] = [(); 2].map(|()| {
        let executor = Executor::new(&configuration, KeyValue::new());
        (executor, manager(&MemoryFolder::new(), &configuration))
    });
    let next_snapshot = |(executor, manager): &mut (Executor<KeyValue>, SnapshotManager)| {
        for _ in 0..4 {
            executor.execute(executor.executed().next(), &noop);
        }
        manager.image(executor.take_image().expect("a multiple of S"));
    };
    let finish_image = |manager: &mut SnapshotManager| {
        let decree = manager.begin_image();
        while decree.is_some() && manager.begin_image() == decree {
            manager.work();
        }
    };
    let mut certificates = Vec::new();
    for round in 0..100 {
        next_snapshot(&mut ahead);
        finish_image(&mut ahead.1);
        let Some(SnapshotManagerOutcome::Report(SnapshotOutcome::Imaged { decree, root })) =
            ahead.1.outcome()
        else {
            panic!("the manager makes an image");
        };
        certificates.push(certify(decree, ahead.0.results(), root));
        if round >= delay {
            behind.1.perform(certificates.remove(0));
        }
        if round >= lag {
            next_snapshot(&mut behind);
        }
        if round % rounds_per_image == 0 {
            finish_image(&mut behind.1);
        }
        behind.1.begin_image();
    }
    behind.1.newest_decree()
}

#[test]
fn a_transfer_of_an_earlier_run_goes_with_the_next_snapshot() {
    let configuration = configuration();
    let (folder, _) = with_a_snapshot(&configuration);
    let [part, chunks] = [FileKind::Part, FileKind::Chunks].map(|kind| kind.name(Decree(4)));
    folder.rename(&chunks, &part).unwrap();
    add_snapshot(&folder, &configuration, (1, 8));
    let left = store(&folder).stored().into_iter().map(|one| one.decree);
    assert_eq!(Vec::from_iter(left), [Decree(8)]);
}

/// Learners that read at different speeds all end up with the newest image.
#[test]
fn the_newest_image_waits_while_one_is_read() {
    let configuration = configuration();
    let mut executor = Executor::new(&configuration, KeyValue::new());
    let noop = Batch::noop(&configuration.scope());
    let mut manager = manager(&MemoryFolder::new(), &configuration);
    for decree in 1..=16 {
        executor.execute(Decree(decree), &noop);
        if let Some(image) = executor.take_image() {
            manager.image(image);
        }
        if decree == 4 {
            manager.work();
        }
    }
    while manager.has_work() {
        manager.work();
    }
    let (mut imaged, mut failed) = (Vec::new(), Vec::new());
    while let Some(SnapshotManagerOutcome::Report(outcome)) = manager.outcome() {
        match outcome {
            SnapshotOutcome::Imaged { decree, .. } => imaged.push(decree.0),
            SnapshotOutcome::Failed { decree } => failed.push(decree.0),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((imaged, failed), (vec![4, 16], vec![8, 12]));
}

/// The digest of the state that a new snapshot manager restores from the folder, if it can.
fn found(folder: &Arc<MemoryFolder>, configuration: &Configuration) -> Option<Digest> {
    let (_, mut source) = manager(folder, configuration).newest()?;
    let mut executor = Executor::new(configuration, KeyValue::new());
    let snapshot = Snapshot {
        decree: Decree(4),
        chain: Digest::ZERO,
        results: Digest::ZERO,
        root: Digest::ZERO,
    };
    let installed = executor.install(&snapshot, &mut *source);
    installed.expect("a sound snapshot can be installed");
    Some(executor.state_digest())
}

#[test]
fn a_snapshot_with_one_damaged_byte_is_not_used() {
    let configuration = configuration();
    let (folder, state) = with_a_snapshot(&configuration);
    assert_eq!(found(&folder, &configuration), Some(state));
    let names = folder.list().expect("a folder in memory");
    assert_eq!(names.len(), 3, "{names:?}");
    for name in names {
        let size = folder.open(&name).and_then(|file| file.size());
        for at in 0..usize::try_from(size.expect("a file in memory")).expect("small") {
            let copy = folder.copy();
            copy.damage(&name, |bytes| bytes[at] ^= 1);
            // A damaged learner id may be a valid one in mode `crash`. The state must still be the
            // same.
            let found = found(&copy, &configuration);
            assert!(
                found.is_none() || (name.ends_with("certificate") && found == Some(state)),
                "byte {at} of {name}"
            );
        }
    }
}

#[test]
fn a_short_snapshot_with_a_damaged_manifest_is_not_taken_for_a_foreign_one() {
    let configuration = configuration();
    let (folder, _) = with_keys(&configuration, 1);
    let names = folder.list().expect("a folder in memory");
    let name = names.iter().find(|name| name.ends_with("manifest"));
    folder.damage(name.expect("it is sealed"), |bytes| bytes[9] ^= 1);
    let manager = manager(&folder, &configuration).checked();
    assert!(manager.expect("it is damaged").newest().is_none());
}

#[test]
fn the_newest_certified_snapshot_is_only_set_aside_if_its_installation_fails() {
    let configuration = configuration();
    let (folder, _) = with_a_snapshot(&configuration);
    manager(&folder, &configuration).perform(SnapshotTask::Discard { decree: Decree(4) });
    let names = folder.list().expect("a folder in memory");
    let aside = names.iter().filter(|name| name.ends_with(".damaged"));
    assert_eq!(aside.count(), 3, "{names:?}");
}

#[test]
fn a_snapshot_that_is_cut_short_anywhere_is_not_used() {
    let configuration = configuration();
    let (folder, _) = with_a_snapshot(&configuration);
    for name in folder.list().expect("a folder in memory") {
        let size = folder.open(&name).and_then(|file| file.size());
        for len in (0..usize::try_from(size.expect("a file")).expect("small")).step_by(7) {
            let copy = folder.copy();
            copy.damage(&name, |bytes| bytes.truncate(len));
            assert_eq!(found(&copy, &configuration), None, "{name} cut at {len}");
        }
    }
}

/// The chunks that the manager reports to hold of the snapshot that it receives.
fn held(manager: &mut SnapshotManager) -> Option<Vec<bool>> {
    let said = std::iter::from_fn(|| manager.outcome());
    let held = said.filter_map(|outcome| match outcome {
        SnapshotManagerOutcome::Report(SnapshotOutcome::Receiving { held, .. }) => Some(held),
        _ => None,
    });
    held.last().expect("it reports what it holds")
}

#[test]
fn a_transfer_continues_after_a_restart_with_the_intact_chunks_on_the_disk() {
    let configuration = configuration();
    let (folder, state) = with_a_snapshot(&configuration);
    let mut giver = manager(&folder, &configuration);
    let Some(SnapshotManagerOutcome::Report(SnapshotOutcome::Held(certificate))) = giver.outcome()
    else {
        panic!("the snapshot is certified");
    };
    let decree = certificate.snapshot.decree;
    let mut give = |receiver: &mut SnapshotManager, place| {
        let asker = NodeId(1);
        giver.perform(SnapshotTask::Serve {
            asker,
            decree,
            place,
        });
        let Some(SnapshotManagerOutcome::Report(SnapshotOutcome::Chunk { bytes, .. })) =
            giver.outcome()
        else {
            panic!("piece {place} is held");
        };
        receiver.perform(SnapshotTask::Keep {
            from: NodeId(0),
            decree,
            place,
            bytes,
        });
    };
    let receive = || SnapshotTask::Receive(certificate.clone());
    let mine = MemoryFolder::new();
    let mut receiver = manager(&mine, &configuration);
    receiver.perform(receive());
    assert_eq!(held(&mut receiver), None, "not even the manifest");
    for place in [0, 1, 2, 4] {
        give(&mut receiver, place);
    }
    // Other copies of held pieces change nothing.
    for place in [0, 1] {
        receiver.perform(SnapshotTask::Keep {
            from: NodeId(2),
            decree,
            place,
            bytes: Body::from_vec(vec![7; CHUNK]),
        });
    }
    drop(receiver);

    // A power cut: the disk holds half of one chunk.
    let chunk_bytes = chunk_bytes(configuration.limits());
    mine.damage(&FileKind::Part.name(decree), |bytes| {
        bytes[chunk_bytes + chunk_bytes / 2..2 * chunk_bytes].fill(0);
    });
    let mut receiver = manager(&mine, &configuration);
    receiver.perform(receive());
    let found = held(&mut receiver).expect("the manifest");
    assert!(found.len() > 4, "{} chunks", found.len());
    let expected = (0..found.len()).map(|chunk| chunk == 0 || chunk == 3);
    assert_eq!(found, expected.collect::<Vec<bool>>());

    for (chunk, _) in found.iter().enumerate().filter(|(_, held)| !**held) {
        give(&mut receiver, u32::try_from(chunk + 1).expect("a few"));
    }
    receiver.perform(SnapshotTask::Install { decree });
    let mut outcomes = std::iter::from_fn(|| receiver.outcome());
    let install = outcomes.find_map(|outcome| match outcome {
        SnapshotManagerOutcome::Install(certificate, source) => Some((certificate, source)),
        SnapshotManagerOutcome::Report(_) => None,
    });
    let (certificate, mut source) = install.expect("all chunks are held");
    let mut executor = Executor::new(&configuration, KeyValue::new());
    let installed = executor.install(&certificate.snapshot, &mut *source);
    installed.expect("a sound snapshot can be installed");
    assert_eq!(executor.state_digest(), state);
}

#[test]
fn each_bit_of_a_certificate_without_signatures_is_checked() {
    let configuration = configuration();
    let (folder, _) = with_a_snapshot(&configuration);
    let mut bytes = store(&folder).stored().remove(0).certificate;
    let is_valid = |bytes: &[u8]| certified(&configuration, bytes).is_some();
    assert!(is_valid(&bytes));
    for bit in 0..8 * bytes.len() {
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(!is_valid(&bytes), "bit {bit}");
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
}

#[test]
fn a_damaged_snapshot_without_a_certificate_is_not_taken_for_a_foreign_one() {
    let configuration = configuration();
    let (folder, _) = with_keys(&configuration, 1);
    folder
        .remove(&FileKind::Certificate.name(Decree(4)))
        .unwrap();
    folder.damage(&FileKind::Chunks.name(Decree(4)), |bytes| bytes[0] ^= 1);
    assert!(manager(&folder, &configuration).checked().is_ok());
}
