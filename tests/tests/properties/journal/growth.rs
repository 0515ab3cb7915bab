//! Many segments: what they repeat, what may be removed, and how small they stay.

use twostep_engine::disk::folder::Folder;
use twostep_engine::disk::memory::MemoryFolder;
use twostep_engine::journal::segment::file_name;
use twostep_engine::journal::{Journal, JournalError};
use twostep_engine::message::record::Record;
use twostep_engine::types::Decree;

use crate::journal::samples::{
    batch, certificate, create, files, open, read, reading, records, shape, store, vote,
};

/// Votes and learned values of many decrees, with a low that follows.
fn long(decrees: u64) -> Vec<Record> {
    let mut all = records();
    for decree in 13..13 + decrees {
        let batch = batch(decree, &[7; 400]);
        all.push(vote(6, decree, &batch));
        if decree % 4 == 0 {
            all.push(Record::Low(certificate(decree - 4)));
        }
        all.push(Record::Learned {
            decree: Decree(decree),
            batch,
        });
    }
    all
}

fn segments(folder: &MemoryFolder) -> Vec<String> {
    folder.list().unwrap()
}

#[test]
fn many_segments_read_back_in_order_and_each_body_is_written_once() {
    let folder = MemoryFolder::new();
    let all = long(200);
    let mut appender = create(&folder);
    store(&mut appender, &all);
    assert!(segments(&folder).len() > 3, "{:?}", segments(&folder));
    assert_eq!(read(&folder).unwrap(), all);
    let mut bodies = 0;
    for kept in appender.kept() {
        folder.damage(&file_name(kept.number), |content| {
            bodies += content[..kept.end]
                .windows(404)
                .filter(|bytes| bytes[..4] == 400_u32.to_le_bytes() && bytes[4..] == [7; 400])
                .count();
        });
    }
    assert_eq!(bodies, 200, "one per decree, though two records hold it");
}

#[test]
fn segments_below_what_was_pruned_can_be_removed_whole() {
    let folder = MemoryFolder::new();
    let all = long(200);
    let mut appender = create(&folder);
    store(&mut appender, &all);
    let before = segments(&folder).len();
    assert!(!appender.prune(Decree(12)), "the first segment holds more");
    assert!(appender.prune(Decree(150)));
    appender.commit().unwrap();
    let retired = appender.retire();
    assert_eq!(retired[0].number, 1);
    for old in &retired {
        folder.remove(&file_name(old.number)).unwrap();
    }
    assert!(segments(&folder).len() < before);
    store(&mut appender, &long(4)[records().len()..]);
    let found = read(&folder).unwrap();

    let above = |record: &&Record| matches!(record, Record::Vote { decree, .. } if decree.0 > 150);
    let kept = all.iter().filter(above).all(|vote| found.contains(vote));
    assert!(kept, "votes above the pruned decrees are kept");
    // Where only the newest record of a kind counts, that one is kept.
    let kept = |is: fn(&Record) -> bool| found.iter().rfind(|record| is(record)).cloned();
    let newest = |is: fn(&Record) -> bool| all.iter().rfind(|record| is(record)).cloned();
    let promise = |record: &Record| matches!(record, Record::Promise { .. });
    let shown = |record: &Record| matches!(record, Record::NewRegency(_));
    assert_eq!(kept(promise), newest(promise));
    assert_eq!(kept(shown), newest(shown));
    let is_low = |record: &Record| matches!(record, Record::Low(_));
    assert!(found.iter().any(is_low));
    let journal = open(&folder).unwrap().unwrap();
    assert!(journal.born(), "that is never forgotten");
}

#[test]
fn a_segment_in_the_middle_may_not_be_missing() {
    let folder = MemoryFolder::new();
    store(&mut create(&folder), &long(200));
    folder.remove("segment-0000000002").unwrap();
    let error = read(&folder).expect_err("it is missing");
    assert!(matches!(error, JournalError::Missing { .. }), "{error}");
}

#[test]
fn a_segment_made_ahead_is_taken_over_by_the_next_start() {
    let folder = MemoryFolder::new();
    let mut appender = create(&folder);
    store(&mut appender, &records());
    appender.make_next().unwrap();
    drop(appender);
    let journal = open(&folder).unwrap().unwrap();
    assert_eq!(journal.records(reading()).count(), records().len());
    let (mut appender, spare) = journal.into_appender();
    appender.begin_segment(spare.expect("it was made ahead"));
    store(&mut appender, &records()[..1]);
    assert_eq!(read(&folder).unwrap().len(), records().len() + 1);
}

#[test]
fn a_journal_is_made_once_and_says_whether_the_node_was_born_with_it() {
    let folder = MemoryFolder::new();
    assert!(open(&folder).unwrap().is_none(), "there is none");
    create(&folder);
    let journal = open(&folder).unwrap().unwrap();
    assert!(journal.born() && journal.is_untouched());
    let error = Journal::create(files(&folder), shape(), true).unwrap_err();
    assert!(matches!(error, JournalError::Exists { .. }), "{error}");
    let other = MemoryFolder::new();
    Journal::create(files(&other), shape(), false).unwrap();
    assert!(!open(&other).unwrap().unwrap().born());
}
