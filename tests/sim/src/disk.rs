//! A virtual disk. Records become durable in order, some time after they were written.

use std::collections::VecDeque;

use twostep_engine::message::record::Record;
use twostep_engine::types::{RecordSeq, Time};

use crate::random::Random;

/// What a crash leaves of the records on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFate {
    /// All records, synced or not: the process died, but not the machine.
    Kept,
    /// The synced records: the power failed.
    TailLost,
    /// The synced records and some of the others: the power failed during a write.
    Torn,
    AllLost,
    /// Some of the synced records: syncs did nothing, and the power failed. No correct disk does
    /// that.
    SyncedLost,
}

/// The duration of syncs. Nanoseconds; drawn evenly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncProfile {
    pub delay_min_ns: u64,
    pub delay_max_ns: u64,
    /// Of 1000 syncs this many take twenty times `delay_max_ns`.
    pub hang_per_mille: u64,
}

impl SyncProfile {
    /// Everything is durable at once.
    pub const INSTANT: SyncProfile = SyncProfile {
        delay_min_ns: 0,
        delay_max_ns: 0,
        hang_per_mille: 0,
    };
}

/// The disk of one node. Each run of the node numbers its records from 1.
#[derive(Debug)]
pub struct Disk {
    profile: SyncProfile,
    random: Random,
    pub records: Vec<Record>,
    /// How many of the records are from earlier runs.
    earlier: usize,
    /// The last record of each group that is not durable yet, and when it will be. Both ascend.
    syncing: VecDeque<(RecordSeq, Time)>,
    /// Whether new records become durable only after [`Disk::release`].
    pub stuck: bool,
    written: RecordSeq,
    durable: RecordSeq,
}

impl Disk {
    pub fn new(profile: SyncProfile, random: Random) -> Disk {
        Disk {
            profile,
            random,
            records: Vec::new(),
            earlier: 0,
            syncing: VecDeque::new(),
            stuck: false,
            written: RecordSeq(0),
            durable: RecordSeq(0),
        }
    }

    /// The node begins another journal.
    pub fn begin_anew(&mut self) {
        self.records.clear();
        self.syncing.clear();
        (self.earlier, self.stuck) = (0, false);
        (self.written, self.durable) = (RecordSeq(0), RecordSeq(0));
    }

    /// Writes the records up to `seq` as one group. Returns when they become durable, unless the
    /// disk is stuck.
    pub fn write(&mut self, now: Time, seq: RecordSeq, group: Vec<Record>) -> Option<Time> {
        assert!(
            seq > self.written && seq.0 - self.written.0 == group.len() as u64,
            "record {} comes after record {}",
            seq.0,
            self.written.0
        );
        self.records.extend(group);
        let profile = self.profile;
        let mut delay = self
            .random
            .between(profile.delay_min_ns, profile.delay_max_ns);
        if self.random.chance(profile.hang_per_mille) {
            delay = profile.delay_max_ns * 20;
        }
        let earliest = self.syncing.back().map_or(now, |(_, at)| *at);
        let at = earliest.max(Time(now.0 + delay));
        self.written = seq;
        if self.stuck {
            return None;
        }
        self.syncing.push_back((seq, at));
        Some(at)
    }

    /// Syncs what was written while the disk was stuck. Returns the last record.
    pub fn release(&mut self, now: Time) -> RecordSeq {
        self.stuck = false;
        self.syncing.push_back((self.written, self.settled_at(now)));
        self.written
    }

    /// No further sync hangs. One that hangs already takes its time.
    pub fn heal(&mut self) {
        self.profile.hang_per_mille = 0;
    }

    /// When all records are durable; `now` if they are.
    pub fn settled_at(&self, now: Time) -> Time {
        self.syncing.back().map_or(now, |(_, at)| now.max(*at))
    }

    /// The highest record that is durable at `now`.
    pub fn durable(&mut self, now: Time) -> RecordSeq {
        while let Some((seq, _)) = self.syncing.pop_front_if(|(_, at)| *at <= now) {
            self.durable = seq;
        }
        self.durable
    }

    /// The node stops. Returns the last record of this run that is left.
    pub fn crash(&mut self, now: Time, fate: DiskFate) -> RecordSeq {
        self.durable(now);
        self.syncing.clear();
        self.stuck = false;
        let left = match fate {
            DiskFate::Kept => self.written,
            DiskFate::TailLost => self.durable,
            DiskFate::Torn => RecordSeq(self.random.between(self.durable.0, self.written.0)),
            DiskFate::SyncedLost => RecordSeq(self.random.between(0, self.durable.0)),
            DiskFate::AllLost => {
                self.records.clear();
                self.earlier = 0;
                RecordSeq(0)
            }
        };
        let left_of_run = usize::try_from(left.0).expect("a run has few records");
        self.records.truncate(self.earlier + left_of_run);
        self.earlier = self.records.len();
        (self.written, self.durable) = (RecordSeq(0), RecordSeq(0));
        left
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use twostep_engine::types::Regency;

    use super::*;

    const SLOW: SyncProfile = SyncProfile {
        delay_min_ns: 10,
        delay_max_ns: 50,
        hang_per_mille: 0,
    };

    /// A group of one record, which contains its number.
    fn one(number: u64) -> Vec<Record> {
        vec![Record::Lead(Regency(number))]
    }

    #[test]
    fn records_become_durable_in_their_order() {
        let mut disk = Disk::new(SLOW, Random::new(3));
        let times: Vec<Time> = (1..=100)
            .filter_map(|seq| disk.write(Time(seq), RecordSeq(seq), one(seq)))
            .collect();
        assert!(
            times.is_sorted(),
            "a later record is never durable before an earlier one"
        );
        assert_eq!(disk.durable(Time(0)), RecordSeq(0));
        for (seq, at) in (1..=100).zip(&times) {
            assert!(disk.durable(*at) >= RecordSeq(seq));
        }
    }

    #[test]
    fn a_healed_disk_does_not_hang() {
        let hanging = SyncProfile {
            hang_per_mille: 1000,
            ..SLOW
        };
        let mut disk = Disk::new(hanging, Random::new(3));
        let at = disk.write(Time(0), RecordSeq(1), one(1));
        assert_eq!(at, Some(Time(50 * 20)));
        assert_eq!(disk.settled_at(Time(0)), Time(50 * 20));
        disk.heal();
        let at = disk.write(Time(1), RecordSeq(2), one(2));
        let expected = Some(Time(50 * 20));
        assert_eq!(at, expected, "it waits only for the sync that hangs");
    }

    #[test]
    fn a_crash_leaves_the_records_of_its_fate() {
        let left = |fate, random| {
            let mut disk = Disk::new(SLOW, Random::new(random));
            let at = disk.write(Time(0), RecordSeq(1), one(1)).unwrap();
            let later = Time(at.0 + 1);
            disk.write(later, RecordSeq(3), [one(2), one(3)].concat());
            let left = disk.crash(later, fate).0;
            assert_eq!(disk.records.len() as u64, left, "{fate:?}");
            left
        };
        for (fate, expected) in [
            (DiskFate::Kept, 3),
            (DiskFate::TailLost, 1),
            (DiskFate::AllLost, 0),
        ] {
            assert_eq!(left(fate, 3), expected, "{fate:?}");
        }
        let torn: BTreeSet<u64> = (0..50).map(|random| left(DiskFate::Torn, random)).collect();
        assert!(torn.into_iter().eq([1, 2, 3]), "the durable record is left");
    }

    #[test]
    fn a_power_failure_loses_what_a_stuck_disk_holds_unless_it_was_released() {
        for (released, left) in [(false, 1), (true, 2)] {
            let mut disk = Disk::new(SyncProfile::INSTANT, Random::new(3));
            disk.write(Time(1), RecordSeq(1), one(1));
            disk.stuck = true;
            assert_eq!(disk.write(Time(2), RecordSeq(2), one(2)), None);
            assert_eq!(disk.durable(Time(9)), RecordSeq(1));
            if released {
                assert_eq!(disk.release(Time(9)), RecordSeq(2));
            }
            assert_eq!(disk.crash(Time(9), DiskFate::TailLost), RecordSeq(left));
        }
    }

    #[test]
    fn records_of_earlier_runs_stay() {
        let mut disk = Disk::new(SyncProfile::INSTANT, Random::new(3));
        for run in 1..=3 {
            disk.write(Time(run), RecordSeq(1), one(run));
            assert_eq!(disk.crash(Time(run), DiskFate::TailLost), RecordSeq(1));
        }
        assert_eq!(disk.records, [one(1), one(2), one(3)].concat());
    }
}
