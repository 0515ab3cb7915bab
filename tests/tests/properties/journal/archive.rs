//! Learned decrees can be read back while the journal is written, and after a restart, until their
//! segment is removed.

use std::ops::Range;
use std::sync::Arc;

use twostep_engine::disk::folder::Folder;
use twostep_engine::disk::memory::MemoryFolder;
use twostep_engine::journal::Journal;
use twostep_engine::journal::appender::Appender;
use twostep_engine::journal::archive::Archive;
use twostep_engine::journal::segment::{RetiredSegment, file_name, recycle};
use twostep_engine::machine::{ArchiveAnswer, ArchiveTask};
use twostep_engine::message::batch::Batch;
use twostep_engine::message::record::Record;
use twostep_engine::types::{Decree, NodeId, Value};
use twostep_net::pool::Pool;

use crate::journal::samples::{SEGMENT_BYTES, batch, end, files, open, read, shape, store, vote};

const ASKER: NodeId = NodeId(1);

fn new_archive() -> (Arc<MemoryFolder>, Archive, Appender) {
    let folder = MemoryFolder::new();
    let journal = Journal::create(files(&folder), shape(), true).unwrap();
    let archive = journal.archive(Pool::default());
    (folder, archive, journal.into_appender().0)
}

/// Votes for decrees, each learned after the next one's vote, so that most bodies stand in votes.
fn learned(decrees: Range<u64>) -> Vec<(u64, Batch)> {
    let batches = decrees.map(|decree| (decree, batch(decree, &[7; 400])));
    batches.collect()
}

fn records(batches: &[(u64, Batch)]) -> Vec<Record> {
    let each = batches.iter().flat_map(|(decree, batch)| {
        let learned = Record::Learned {
            decree: Decree(*decree),
            batch: batch.clone(),
        };
        // Of some decrees the vote comes late, or never.
        let vote = (decree % 3 > 0).then(|| vote(6, *decree, batch));
        vote.into_iter().chain([learned])
    });
    each.collect()
}

fn values(archive: &mut Archive, first: u64, count: u64) -> Vec<u8> {
    let task = ArchiveTask::Values {
        asker: ASKER,
        first: Decree(first),
        count,
    };
    match archive.answer(task) {
        Some(ArchiveAnswer::Values {
            asker: ASKER,
            first: Decree(told),
            values,
        }) => {
            assert_eq!(told, first);
            values
        }
        None => Vec::new(),
        other => panic!("{other:?}"),
    }
}

fn body(archive: &mut Archive, decree: u64, value: Value) -> Option<Vec<u8>> {
    let task = ArchiveTask::Body {
        asker: ASKER,
        decree: Decree(decree),
        value,
    };
    match archive.answer(task) {
        Some(ArchiveAnswer::Body { body, .. }) => Some(body.to_vec()),
        None => None,
        other => panic!("{other:?}"),
    }
}

fn of(batches: &[(u64, Batch)]) -> Vec<u8> {
    let values = batches.iter().flat_map(|(_, batch)| batch.value().0.0);
    values.collect()
}

fn holds(archive: &mut Archive, batches: &[(u64, Batch)]) {
    for (decree, batch) in batches {
        let found = body(archive, *decree, batch.value());
        assert_eq!(found.as_deref(), Some(&**batch.body()), "decree {decree}");
    }
}

#[test]
fn learned_decrees_are_read_back_until_they_are_pruned_and_after_a_restart() {
    let (folder, mut archive, mut appender) = new_archive();
    let all = learned(1..200);
    store(&mut appender, &records(&all));
    assert!(folder.list().unwrap().len() > 3);

    holds(&mut archive, &all);
    assert_eq!(values(&mut archive, 1, 5), of(&all[..5]));
    assert_eq!(values(&mut archive, 190, 50), of(&all[189..]), "to the end");
    assert!(values(&mut archive, 200, 5).is_empty(), "not learned yet");
    let another = all[0].1.value();
    assert_eq!(body(&mut archive, 2, another), None, "another value");

    assert!(appender.prune(Decree(150)));
    appender.commit().unwrap();
    for old in appender.retire() {
        folder.remove(&file_name(old.number)).unwrap();
    }
    assert!(values(&mut archive, 150, 5).is_empty(), "pruned");
    assert_eq!(values(&mut archive, 151, 5), of(&all[150..155]));
    holds(&mut archive, &all[150..]);

    drop(appender);
    let journal = open(&folder).unwrap().unwrap();
    let mut archive = journal.archive(Pool::default());
    assert!(values(&mut archive, 150, 5).is_empty(), "pruned");
    assert_eq!(values(&mut archive, 151, 100), of(&all[150..]));
    holds(&mut archive, &all[150..]);
}

#[test]
fn learning_again_from_a_lower_decree_replaces_what_was_learned() {
    let (_, mut archive, mut appender) = new_archive();
    let all = learned(1..20);
    store(&mut appender, &records(&all));
    store(&mut appender, &records(&all[9..12]));
    assert_eq!(values(&mut archive, 1, 50), of(&all[..12]));
    holds(&mut archive, &all[..12]);
    // And above a gap: a snapshot was taken up.
    let above = learned(40..45);
    store(&mut appender, &records(&above));
    assert_eq!(values(&mut archive, 10, 50), of(&all[9..12]));
    assert!(values(&mut archive, 13, 50).is_empty());
    assert_eq!(values(&mut archive, 40, 50), of(&above));
}

#[test]
fn damaged_and_unwritten_bodies_are_not_read_back() {
    let (folder, mut archive, mut appender) = new_archive();
    let all = learned(1..4);
    for record in records(&all) {
        appender.append(&record).unwrap();
    }
    assert_eq!(values(&mut archive, 1, 3), of(&all), "values need no read");
    assert_eq!(body(&mut archive, 1, all[0].1.value()), None, "not written");
    appender.commit().unwrap();
    holds(&mut archive, &all);
    folder.damage("segment-0000000001", |content| {
        let places = 0..end(&appender) - 400;
        let at = places.rev().find(|at| content[*at..at + 400] == [7; 400]);
        content[at.expect("a body") + 200] ^= 1;
    });
    holds(&mut archive, &all[..2]);
    assert_eq!(body(&mut archive, 3, all[2].1.value()), None, "damaged");
}

/// The archive may have looked up a body, and opened its file, before the journal retired it.
#[test]
fn bodies_are_not_read_from_a_recycled_file() {
    let (folder, mut archive, mut appender) = new_archive();
    let all = learned(1..200);
    store(&mut appender, &records(&all[..10]));
    holds(&mut archive, &all[..10]);
    let first = RetiredSegment {
        number: 1,
        length: SEGMENT_BYTES,
    };
    let next = recycle(&*folder, shape().owner, first, appender.next().0).unwrap();
    appender.begin_segment(next);
    holds(&mut archive, &all[..10]);
    store(&mut appender, &records(&all[10..]));
    for (decree, batch) in &all[..10] {
        assert_eq!(body(&mut archive, *decree, batch.value()), None);
    }
    holds(&mut archive, &all[10..]);
}

/// The reader keeps only the newest bodies in memory.
#[test]
fn a_record_finds_its_body_many_bodies_and_a_segment_later() {
    let (folder, _, mut appender) = new_archive();
    let old = batch(1, b"voted for long ago");
    let mut stored = vec![vote(0, 1, &old)];
    stored.extend((1..100).map(|regency| vote(regency, 2, &batch(regency, &[7; 400]))));
    stored.push(Record::Learned {
        decree: Decree(1),
        batch: old,
    });
    store(&mut appender, &stored);
    assert!(appender.kept().count() > 1);
    assert_eq!(read(&folder).unwrap(), stored);
}
