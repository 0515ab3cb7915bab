//! One damaged byte that no parity repairs is detected, or cut off where nothing durable stood. It
//! is never applied.

use std::sync::Arc;
use std::time::Duration;

use twostep_engine::disk::folder::Folder;
use twostep_engine::disk::memory::MemoryFolder;
use twostep_engine::journal::appender::Appender;
use twostep_engine::journal::format::{ENTRY_HEADER_BYTES, write_entry};
use twostep_engine::journal::segment::file_name;
use twostep_engine::journal::{Journal, JournalError};
use twostep_engine::types::Decree;

use crate::journal::samples::{
    BEGINNINGS, SEGMENT_BYTES, create, end, files, open, read, records, remove_parity, shape, store,
};
use crate::work::with_cpu_time;

/// A journal that was closed properly, in one segment, and where its entries end.
fn closed(begin: fn(&Arc<MemoryFolder>) -> Appender) -> (Arc<MemoryFolder>, usize) {
    let folder = MemoryFolder::new();
    let mut appender = begin(&folder);
    for group in records().chunks(3) {
        store(&mut appender, group);
    }
    appender.mark();
    appender.commit().unwrap();
    let end = end(&appender);
    folder.damage("segment-0000000001", |bytes| remove_parity(bytes, end));
    (folder, end)
}

#[test]
#[ignore = "slow"]
fn every_damaged_byte_of_a_closed_journal_is_detected() {
    let all = records();
    for (folder, end) in BEGINNINGS.map(closed) {
        assert_eq!(read(&folder.copy()).unwrap(), all);
        // The mark may be lost: it repeats what other entries say.
        let mark = end - ENTRY_HEADER_BYTES;
        for at in 0..end {
            let harm = [0x01, 0x80, 0xff][at % 3];
            let damaged = folder.copy();
            damaged.damage("segment-0000000001", |bytes| bytes[at] ^= harm);
            match read(&damaged) {
                Err(JournalError::Damaged { offset, .. }) => {
                    assert!(offset <= at as u64, "byte {at}: found at {offset}");
                }
                Ok(found) if at >= mark => {
                    assert_eq!(found, all, "byte {at}: all but the mark is there");
                }
                other => panic!("byte {at}, harm {harm:#x}: {other:?}"),
            }
        }
    }
}

#[test]
fn damage_behind_the_end_does_no_harm() {
    for (folder, end) in BEGINNINGS.map(closed) {
        for at in (end..usize::try_from(SEGMENT_BYTES).unwrap()).step_by(397) {
            let damaged = folder.copy();
            damaged.damage("segment-0000000001", |bytes| bytes[at] ^= 0x55);
            let journal = open(&damaged).unwrap().expect("there is a journal");
            assert_eq!(journal.cut(), None, "byte {at}");
            assert_eq!(read(&damaged).unwrap(), records());
        }
    }
}

/// Clients choose most bytes of old segments.
#[test]
fn headers_in_old_payloads_do_not_slow_the_scan() {
    let folder = MemoryFolder::new();
    let mut shape = shape();
    shape.first_segment_bytes = 8 << 20;
    let journal = Journal::create(files(&folder), shape, true).unwrap();
    let end = end(&journal.into_appender().0);
    let mut fake = Vec::new();
    write_entry(&mut fake, (7, end), (1, 2, 1), |_| {});
    // Each says that it is followed by four megabytes.
    fake[16..20].copy_from_slice(&(4_u32 << 20).to_le_bytes());
    folder.damage("segment-0000000001", |bytes| {
        let places = bytes[end..].chunks_exact_mut(fake.len());
        places.for_each(|place| place.copy_from_slice(&fake));
    });
    let (found, took) = with_cpu_time(|| read(&folder));
    assert_eq!(found.unwrap(), []);
    assert!(took < Duration::from_secs(5), "{took:?}");
}

#[test]
fn an_earlier_segment_may_not_be_damaged_even_without_a_mark() {
    let folder = MemoryFolder::new();
    let mut appender = create(&folder);
    let all = records();
    store(&mut appender, &all);
    let first_end = end(&appender);
    folder.damage("segment-0000000001", |bytes| {
        remove_parity(bytes, first_end);
    });
    let next = appender.make_next().unwrap();
    appender.begin_segment(next);
    store(&mut appender, &all[..2]);
    let expected: Vec<_> = all.iter().chain(&all[..2]).cloned().collect();
    assert_eq!(read(&folder.copy()).unwrap(), expected);
    for at in (0..first_end).step_by(7) {
        let damaged = folder.copy();
        damaged.damage("segment-0000000001", |bytes| bytes[at] ^= 0x20);
        let found = read(&damaged);
        let detected = matches!(found, Err(JournalError::Damaged { .. }));
        assert!(detected, "byte {at}: {found:?}");
    }
}

/// A journal of three segments, and one that was created ahead.
fn three_segments() -> Arc<MemoryFolder> {
    let folder = MemoryFolder::new();
    let mut appender = create(&folder);
    let all = records();
    store(&mut appender, &all);
    for _ in 0..2 {
        let next = appender.make_next().unwrap();
        appender.begin_segment(next);
        store(&mut appender, &all[..2]);
    }
    drop(appender.make_next().unwrap());
    read(&folder.copy()).expect("it is sound");
    folder
}

#[test]
fn the_oldest_and_the_newest_segment_may_not_be_missing() {
    let folder = three_segments();
    for gone in [&[1][..], &[1, 2], &[3], &[3, 4], &[2, 3, 4]] {
        let damaged = folder.copy();
        for number in gone {
            damaged.remove(&format!("segment-{number:010}")).unwrap();
        }
        let error = read(&damaged).expect_err("segments are missing");
        let missing = matches!(error, JournalError::Missing { .. });
        assert!(missing, "without {gone:?}: {error}");
    }
    folder.remove("segment-0000000004").unwrap();
    read(&folder).expect("it was never used");
}

#[test]
fn a_damaged_manifest_is_named_if_its_other_entry_needs_a_pruned_segment() {
    let folder = three_segments();
    let mut appender = open(&folder).unwrap().unwrap().into_appender().0;
    let mut before = Vec::new();
    folder.damage("manifest", |bytes| before.clone_from(bytes));
    assert!(appender.prune(Decree(u64::from(u32::MAX))));
    appender.commit().unwrap();
    for old in appender.retire() {
        folder.remove(&file_name(old.number)).unwrap();
    }
    read(&folder.copy()).expect("it is sound");
    folder.damage("manifest", |bytes| {
        let newer = (0..bytes.len()).rfind(|at| bytes[*at] != before[*at]);
        bytes[newer.expect("the manifest names the prune")] ^= 0x10;
    });
    let error = read(&folder).expect_err("votes may be lost").to_string();
    assert!(error.starts_with("memory/manifest: damaged"), "{error}");
    assert!(error.contains("names segment-0000000001"), "{error}");
}

#[test]
fn the_newest_segment_may_not_be_emptied() {
    let folder = three_segments();
    let keeps = [0, 4096];
    for (kept, spare) in keeps
        .into_iter()
        .flat_map(|kept| [(kept, true), (kept, false)])
    {
        let damaged = folder.copy();
        damaged.damage("segment-0000000003", |bytes| bytes[kept..].fill(0));
        if !spare {
            damaged.remove("segment-0000000004").unwrap();
        }
        let error = read(&damaged).expect_err("it had entries");
        let detected = matches!(error, JournalError::Damaged { .. });
        assert!(detected, "{kept} bytes kept, spare {spare}: {error}");
    }
}

#[test]
#[ignore = "slow"]
fn a_damaged_manifest_is_refused_or_does_no_harm() {
    let (folder, all) = (three_segments(), read(&three_segments()).unwrap());
    let manifest = "manifest";
    let mut size = 0;
    folder.damage(manifest, |bytes| size = bytes.len());
    for at in (0..4096).step_by(61).chain(4096..size) {
        let damaged = folder.copy();
        damaged.damage(manifest, |bytes| bytes[at] ^= 0x10);
        match read(&damaged) {
            Err(JournalError::Damaged { .. }) if at < 4096 => {}
            Ok(found) if at >= 4096 => assert_eq!(found, all, "byte {at}"),
            other => panic!("byte {at}: {other:?}"),
        }
    }
    folder.damage(manifest, |bytes| bytes[4096..].fill(1));
    let error = read(&folder).expect_err("no entry is sound");
    assert!(matches!(error, JournalError::Damaged { .. }), "{error}");
    folder.remove(manifest).unwrap();
    let error = read(&folder).expect_err("it is missing").to_string();
    assert!(error.starts_with("memory/manifest: "), "{error}");
}

#[test]
fn a_segment_that_was_cut_short_is_detected() {
    let (folder, _) = closed(create);
    for length in (0..usize::try_from(SEGMENT_BYTES).unwrap()).step_by(111) {
        let damaged = folder.copy();
        damaged.damage("segment-0000000001", |bytes| bytes.truncate(length));
        let error = read(&damaged).expect_err("it is shorter than it says");
        let detected = matches!(error, JournalError::Damaged { .. });
        assert!(detected, "{length}: {error}");
    }
}

#[test]
fn a_damaged_header_of_an_unused_segment_does_no_harm() {
    let (folder, _) = closed(create);
    let (mut appender, _) = open(&folder).unwrap().unwrap().into_appender();
    drop(appender.make_next().unwrap());
    let next = "segment-0000000002";
    for at in (0..4096).step_by(61) {
        let damaged = folder.copy();
        damaged.damage(next, |bytes| bytes[at] ^= 1);
        assert_eq!(read(&damaged).unwrap(), records(), "byte {at}");
        assert!(!damaged.list().unwrap().contains(&next.to_owned()));
    }
    // Once the segment is used, a damaged header is damage.
    let used = appender.make_next().unwrap();
    appender.begin_segment(used);
    appender.commit().unwrap();
    folder.damage(next, |bytes| bytes[9] ^= 1);
    let error = read(&folder).expect_err("it was used");
    assert!(matches!(error, JournalError::Damaged { offset: 0, .. }));
}
