//! New segments get the files of old ones. A power cut at any step leaves a journal that opens, and
//! old entries never come back.

use std::sync::Arc;
use std::time::{Duration, Instant};

use twostep_engine::disk::faults::{DiskFaultHandle, DiskFaults, FaultyFolder};
use twostep_engine::disk::folder::Folder;
use twostep_engine::journal::{Journal, Recorder};
use twostep_engine::message::record::Record;
use twostep_engine::types::{Decree, RecordSeq};
use twostep_net::WakeUp;

use crate::journal::filmed_folder::FilmedFolder;
use crate::journal::samples::{batch, read, shape, vote};

/// The journal keeps this many decrees.
const KEPT: u64 = 40;
const GROUP: u64 = 10;

/// Stores votes for these decrees in groups, and prunes old ones.
fn run(folder: Arc<dyn Folder>, film: &FilmedFolder, decrees: std::ops::Range<u64>) {
    let journal = match Journal::open(Arc::clone(&folder), shape()).unwrap() {
        Some(journal) => journal,
        None => Journal::create(folder, shape(), true).unwrap(),
    };
    let mut recorder = Recorder::start(journal, WakeUp::new(|| {}), 0).unwrap();
    let mut seq = 0;
    for decree in decrees {
        seq += 1;
        let vote = vote(6, decree, &batch(decree, &[7; 300]));
        recorder.store(RecordSeq(seq), &vote);
        if seq % GROUP > 0 {
            continue;
        }
        recorder.hand_over();
        let begun = Instant::now();
        while recorder.stored() != Some(RecordSeq(seq)) {
            assert!(begun.elapsed() < Duration::from_secs(20));
            std::thread::sleep(Duration::from_micros(100));
        }
        film.know(decree);
        recorder.prune(Decree(decree.saturating_sub(KEPT)));
    }
}

/// The decrees of the votes in a journal.
fn decrees(records: &[Record]) -> Vec<u64> {
    let decrees = records.iter().map(|record| match record {
        Record::Vote { decree, .. } => decree.0,
        other => panic!("{other:?}"),
    });
    decrees.collect()
}

#[test]
fn a_power_cut_at_any_step_leaves_a_journal_that_opens() {
    for lose_unsynced in [false, true] {
        let film = FilmedFolder::default();
        let handle = DiskFaultHandle::new();
        handle.set(DiskFaults {
            lose_unsynced,
            ..DiskFaults::default()
        });
        let folder = FaultyFolder::new(Arc::new(film.clone()), handle);
        run(Arc::<FaultyFolder>::clone(&folder), &film, 1..301);
        let created = film.created();
        // The next process recycles what this one retired.
        run(folder, &film, 301..501);
        assert_eq!(film.created(), created, "no file is new");
        let copies = film.copies();
        let (_, last) = copies.last().unwrap();
        let newest = last.list().unwrap().pop().unwrap();
        assert!(newest > format!("segment-{:010}", 2 * created), "{newest}");

        for (place, (known, copy)) in copies.iter().enumerate().filter(|(_, copy)| copy.0 > 0) {
            let found = read(copy).unwrap_or_else(|error| panic!("copy {place}: {error}"));
            let found = decrees(&found);
            let (first, last) = (found[0], found[found.len() - 1]);
            assert!(first <= known.saturating_sub(KEPT) + 1, "copy {place}");
            assert!(
                (*known..=known + GROUP).contains(&last),
                "copy {place} ends with decree {last}, and {known} was durable"
            );
            assert!(found.into_iter().eq(first..=last), "copy {place}");
        }
    }
}
