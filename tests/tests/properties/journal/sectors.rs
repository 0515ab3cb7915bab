//! One destroyed sector never costs a record in silence. Two in the last write can, because a power
//! cut leaves the same bytes (protocol.md section 5.5).

use std::ops::Range;
use std::sync::Arc;

use twostep_engine::disk::memory::MemoryFolder;
use twostep_engine::journal::JournalError;
use twostep_engine::journal::format::ENTRY_HEADER_BYTES;

use crate::journal::samples::{BEGINNINGS, create, end, open, read, records, store};
use crate::journal::torn::{FILE, TwoGroups, content};

const PAGE: usize = 4096;

/// A copy of the folder, whose segment has the bytes of `source` in this range.
fn with(folder: &MemoryFolder, range: Range<usize>, source: &[u8]) -> Arc<MemoryFolder> {
    let copy = folder.copy();
    copy.damage(FILE, |bytes| {
        bytes[range.clone()].copy_from_slice(&source[range]);
    });
    copy
}

fn sectors(length: usize) -> impl Iterator<Item = Range<usize>> {
    let of_size = move |size| (0..length).step_by(size).map(move |at| at..at + size);
    [512, PAGE].into_iter().flat_map(of_size)
}

#[test]
fn a_destroyed_sector_is_repaired_in_the_last_write_and_found_before_it() {
    let all = records();
    let (mut starts, mut forgetful) = (0, 0);
    // The last write has a promise; records of all kinds in two pages; a vote; or a short record.
    for last in [1..2, 1..all.len(), 8..9, all.len() - 1..all.len()] {
        for begin in BEGINNINGS {
            let groups = TwoGroups::new(begin, &all[..last.start], &all[last.clone()]);
            let length = groups.after.len();
            for source in [&vec![0; length], &vec![0xa7; length], &groups.before] {
                for sector in sectors(length) {
                    starts += 1;
                    let is_earlier = sector.start / PAGE < groups.second.start / PAGE;
                    match read(&with(&groups.folder, sector.clone(), source)) {
                        Ok(found) => forgetful += usize::from(found != all[..last.end]),
                        Err(JournalError::Damaged { .. }) if is_earlier => {}
                        Err(error) => panic!("records {last:?}, bytes {sector:?}: {error}"),
                    }
                }
            }
        }
    }
    assert_eq!(forgetful, 0, "of {starts} starts");
}

#[test]
fn each_write_up_to_the_end_of_a_segment_can_be_repaired() {
    let folder = MemoryFolder::new();
    let mut appender = create(&folder);
    let zeros = vec![0; content(&folder).len()];
    let mut stored = Vec::new();
    for record in records().into_iter().cycle() {
        if appender.append(&record).is_err() {
            break;
        }
        stored.push(record);
        // The second write is the mark of an idle journal.
        for _ in 0..2 {
            appender.commit().unwrap();
            let page_end = end(&appender).next_multiple_of(PAGE);
            let damaged = with(&folder, page_end - PAGE..page_end, &zeros);
            assert_eq!(read(&damaged).unwrap(), stored);
            appender.mark();
        }
    }
    assert!(stored.len() > records().len());
}

/// A mark has no number, so the records behind it cannot state that it was durable.
#[test]
fn a_damaged_mark_does_not_cut_off_the_write_behind_it() {
    let (folder, all) = (MemoryFolder::new(), records());
    let mut appender = create(&folder);
    while end(&appender) < 2 * PAGE {
        (appender, _) = open(&folder).unwrap().unwrap().into_appender();
    }
    let mark = end(&appender) - ENTRY_HEADER_BYTES;
    store(&mut appender, &all[..2]);
    folder.damage(FILE, |bytes| bytes[mark] ^= 1);
    let found = read(&folder);
    assert!(
        matches!(found, Err(JournalError::Damaged { .. })),
        "{found:?}"
    );
}

#[test]
fn a_parity_that_is_beyond_repair_still_shows_that_earlier_records_were_durable() {
    let all = records();
    let groups = TwoGroups::new(create, &all[..2], &all[2..]);
    let zeros = vec![0; groups.after.len()];
    let damaged = with(
        &groups.folder,
        groups.second.start - 64..groups.second.end,
        &zeros,
    );
    let found = read(&damaged);
    assert!(
        matches!(found, Err(JournalError::Damaged { .. })),
        "{found:?}"
    );
}

/// Releases before 0.4.0 neither write a parity nor remove one.
#[test]
fn the_parity_of_a_write_that_an_earlier_release_cut_off_replaces_no_record() {
    let (folder, all) = (MemoryFolder::new(), records());
    drop(create(&folder));
    let abandoned = folder.copy();
    for (folder, group) in [(&abandoned, &all[..2]), (&folder, &all[8..9])] {
        store(&mut open(folder).unwrap().unwrap().into_appender().0, group);
    }
    let mixed = with(&folder, 2 * PAGE..3 * PAGE, &content(&abandoned));
    assert_eq!(read(&mixed).unwrap(), all[8..9]);
}

#[test]
fn a_last_write_that_loses_two_pages_equals_one_that_a_power_cut_interrupted() {
    let all = records();
    let groups = TwoGroups::new(create, &all[..2], &all[2..]);
    let length = groups.after.len();
    // The disk has written the first and the last of four pages, and the node has sent nothing.
    let mut torn = with(&groups.folder, 0..length, &groups.before);
    for page in [1, 4] {
        torn = with(&torn, page * PAGE..(page + 1) * PAGE, &groups.after);
    }
    // The sync has returned, the node has sent its votes, and then two pages go back.
    let damaged = with(&groups.folder, 2 * PAGE..4 * PAGE, &groups.before);
    assert_eq!(content(&torn), content(&damaged));
    let found = read(&torn).expect("a power cut must not keep a node from starting");
    assert!(found.len() < all.len() && all.starts_with(&found));
}
