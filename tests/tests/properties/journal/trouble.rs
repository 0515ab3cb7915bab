//! A running journal over a disk that is full, hung, slow or failing, and power cuts at any time.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use twostep_engine::disk::faults::{DiskFaultHandle, DiskFaults, FaultyFolder};
use twostep_engine::disk::folder::Folder;
use twostep_engine::disk::memory::MemoryFolder;
use twostep_engine::journal::scan::scan;
use twostep_engine::journal::segment::file_name;
use twostep_engine::journal::writer::QUIET;
use twostep_engine::journal::{HUNG_AFTER, Journal, Recorder};
use twostep_engine::machine::JournalState;
use twostep_engine::message::record::Record;
use twostep_engine::types::{Decree, RecordSeq, Regency};
use twostep_net::WakeUp;

use crate::journal::samples::{batch, read, records, remove_parity, shape, vote};

const PATIENCE: Duration = Duration::from_secs(20);

/// A journal over a faulty disk, and what was stored in it so far.
struct Recording {
    below: Arc<MemoryFolder>,
    handle: DiskFaultHandle,
    recorder: Recorder,
    stored: Vec<Record>,
    durable: RecordSeq,
}

impl Recording {
    fn new(below: Arc<MemoryFolder>, faults: DiskFaults, quota_bytes: u64) -> Recording {
        let handle = DiskFaultHandle::new();
        let folder = FaultyFolder::new(Arc::<MemoryFolder>::clone(&below), handle.clone());
        let journal = match Journal::open(Arc::<FaultyFolder>::clone(&folder), shape()).unwrap() {
            Some(journal) => journal,
            None => Journal::create(folder, shape(), true).unwrap(),
        };
        handle.set(faults);
        Recording {
            below,
            handle,
            recorder: Recorder::start(journal, WakeUp::new(|| {}), quota_bytes).unwrap(),
            stored: Vec::new(),
            durable: RecordSeq(0),
        }
    }

    fn store(&mut self, records: &[Record]) {
        for record in records {
            self.stored.push(record.clone());
            let seq = RecordSeq(self.stored.len() as u64);
            self.recorder.store(seq, record);
        }
        self.recorder.hand_over();
    }

    fn set(&self, fault: impl FnOnce(&mut DiskFaults)) {
        let mut faults = DiskFaults::default();
        fault(&mut faults);
        self.handle.set(faults);
    }

    /// Ends the journal and reads back all that was stored.
    fn holds_everything(self) {
        drop(self.recorder);
        assert_eq!(read(&self.below).unwrap(), self.stored);
    }

    /// Waits until `count` records are durable.
    fn wait(&mut self, count: usize) {
        let until = Instant::now() + PATIENCE;
        while self.durable.0 < count as u64 {
            assert!(Instant::now() < until, "{} of {count}", self.durable.0);
            self.recorder.hand_over();
            if let Some(seq) = self.recorder.stored() {
                assert!(seq > self.durable, "it only grows");
                self.durable = seq;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    fn wait_for(&mut self, state: JournalState) {
        let until = Instant::now() + PATIENCE;
        while self.recorder.state() != state {
            let found = self.recorder.state();
            assert!(Instant::now() < until, "{found:?}");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// A sound disk for now.
fn recording() -> Recording {
    Recording::new(MemoryFolder::new(), DiskFaults::default(), 0)
}

fn votes(decrees: std::ops::Range<u64>) -> Vec<Record> {
    decrees
        .map(|decree| vote(6, decree, &batch(decree, &[7; 300])))
        .collect()
}

#[test]
fn durable_records_survive_every_power_cut() {
    let lossy = DiskFaults {
        lose_unsynced: true,
        ..DiskFaults::default()
    };
    let mut below = MemoryFolder::new();
    let mut expected = Vec::new();
    for round in 0..20_u64 {
        let mut journal = Recording::new(Arc::clone(&below), lossy, 0);
        journal.store(&votes(round * 100..round * 100 + 30));
        journal.wait(30);
        for decree in 30..60 {
            journal.store(&votes(round * 100 + decree..round * 100 + decree + 1));
        }
        journal.wait(30 + usize::try_from(round).unwrap());
        // A power cut leaves what has reached the folder below by now.
        let told = usize::try_from(journal.durable.0).unwrap();
        let left = journal.below.copy();
        let found = read(&left).unwrap();
        let stored: Vec<_> = expected.iter().chain(&journal.stored).cloned().collect();
        assert!(found.len() >= expected.len() + told, "round {round}");
        assert_eq!(found, stored[..found.len()]);
        expected = found;
        drop(journal);
        below = left;
    }
}

#[test]
fn a_full_disk_is_reported_and_the_journal_continues_once_there_is_room() {
    let mut journal = recording();
    journal.store(&records());
    journal.wait(records().len());
    journal.set(|disk| disk.full = true);
    journal.store(&votes(20..30));
    journal.wait_for(JournalState::Full);
    assert_eq!(journal.recorder.stored(), None, "nothing is durable");
    let error = journal.recorder.stats().error.unwrap();
    assert!(error.contains("cannot write the journal"), "{error}");
    journal.set(|_| {});
    journal.wait(records().len() + 10);
    journal.wait_for(JournalState::Ok);
    journal.holds_everything();
}

#[test]
fn records_of_a_failed_sync_are_written_again() {
    let mut journal = recording();
    journal.set(|disk| disk.failing_syncs = true);
    journal.store(&records());
    journal.wait_for(JournalState::Failed);
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(journal.recorder.stored(), None);
    journal.set(|_| {});
    journal.wait(records().len());
    journal.holds_everything();
}

#[test]
fn a_hung_disk_is_reported_and_the_waiting_records_are_bounded() {
    let mut journal = recording();
    journal.set(|disk| disk.hung = true);
    let begun = Instant::now();
    journal.store(&votes(1..2));
    journal.wait_for(JournalState::Slow);
    journal.wait_for(JournalState::Failed);
    assert!(begun.elapsed() > HUNG_AFTER);
    let lead = Record::Lead(Regency(9));
    while journal.recorder.takes_more() {
        journal.store(&vec![lead.clone(); 500]);
        assert!(journal.stored.len() < 100_000, "the bound is never reached");
    }
    journal.set(|_| {});
    journal.wait(journal.stored.len());
    assert!(journal.recorder.takes_more());
    journal.wait_for(JournalState::Ok);
}

#[test]
fn a_node_ends_although_its_disk_hangs() {
    let mut journal = recording();
    journal.set(|disk| disk.hung = true);
    journal.store(&votes(1..2));
    std::thread::sleep(Duration::from_millis(50));
    let (has_ended, ended) = mpsc::channel();
    std::thread::spawn(move || {
        drop(journal.recorder);
        has_ended.send(()).unwrap();
    });
    ended.recv_timeout(PATIENCE).expect("it waits for no disk");
    journal.handle.set(DiskFaults::default());
}

#[test]
fn groups_are_synced_together_and_a_mark_follows() {
    let mut journal = recording();
    // All records arrive during the first sync.
    journal.set(|disk| disk.hung = true);
    for decree in 0..200 {
        journal.store(&votes(decree..decree + 1));
    }
    journal.set(|disk| disk.slow_ms = 20);
    journal.wait(200);
    let figures = journal.recorder.stats();
    assert_eq!(figures.records, 200);
    let syncs = figures.syncs.len();
    assert!(syncs < 40, "{syncs} syncs for 200 records");
    // After the mark, damage to the last record is damage, although the journal was not closed.
    let until = Instant::now() + PATIENCE;
    while !notices_damage_at_its_end(&journal.below) {
        assert!(Instant::now() < until, "no mark follows");
        std::thread::sleep(QUIET);
    }
}

fn notices_damage_at_its_end(folder: &MemoryFolder) -> bool {
    let left = folder.copy();
    let found = scan(&*left, shape().owner, 16).unwrap().unwrap();
    let active = found.kept.last().expect("a segment with entries");
    left.damage(&file_name(active.number), |bytes| {
        remove_parity(bytes, active.end);
        bytes[active.end - 60] ^= 1;
    });
    read(&left).is_err()
}

#[test]
fn learned_values_wait_for_other_records_but_not_for_ever() {
    let mut journal = recording();
    let learned = Record::Learned {
        decree: Decree(3),
        batch: batch(3, b"learned"),
    };
    let begun = Instant::now();
    journal.store(&[learned]);
    journal.wait(1);
    assert!(begun.elapsed() >= QUIET, "{:?}", begun.elapsed());
}

/// What frees space depends on records that are on their way when the room ends.
#[test]
fn what_was_stored_before_the_quota_becomes_durable() {
    let mut journal = Recording::new(MemoryFolder::new(), DiskFaults::default(), 300_000);
    let mut decree = 20;
    while journal.recorder.state() != JournalState::Full {
        journal.store(&votes(decree..decree + 20));
        decree += 20;
        std::thread::sleep(Duration::from_millis(1));
    }
    journal.store(&votes(decree..decree + 20));
    journal.wait(journal.stored.len());
    journal.wait_for(JournalState::Full);
    journal.recorder.prune(Decree(decree - 100));
    journal.wait_for(JournalState::Ok);
}

#[test]
fn old_segments_go_and_a_quota_holds() {
    // The quota holds twelve tiny segments, and each keeps two pages free for parity.
    let quota_bytes = 300_000 + 12 * 2 * 4096;
    let mut journal = Recording::new(MemoryFolder::new(), DiskFaults::default(), quota_bytes);
    let mut decree = 20;
    let mut most = 0;
    for _ in 0..60 {
        journal.store(&votes(decree..decree + 20));
        decree += 20;
        journal.wait(journal.stored.len());
        most = most.max(journal.recorder.stats().bytes);
        journal.recorder.prune(Decree(decree - 40));
    }
    assert!(most < 150_000, "{most}");
    let files = journal.below.list().unwrap();
    assert_eq!(files[0], "manifest");
    assert!(files[1].as_str() > "segment-0000000005", "{files:?}");
    // Without pruning the quota is reached: the journal is full, until it may prune.
    let before = journal.stored.len();
    for _ in 0..60 {
        journal.store(&votes(decree..decree + 20));
        decree += 20;
    }
    journal.wait_for(JournalState::Full);
    assert!(journal.recorder.low_space(), "low space is reported before");
    assert!(journal.stored.len() > before);
    journal.recorder.prune(Decree(decree - 300));
    journal.wait(journal.stored.len());
    let newest = journal.stored.last().cloned().unwrap();
    drop(journal.recorder);
    assert_eq!(read(&journal.below).unwrap().last(), Some(&newest));
}
