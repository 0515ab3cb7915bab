//! A power cut in the middle of a write keeps all durable records, and of the others the first few
//! or none.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use proptest::prelude::*;
use twostep_engine::disk::memory::MemoryFolder;
use twostep_engine::journal::appender::Appender;
use twostep_engine::message::record::Record;

use crate::journal::samples::{
    BEGINNINGS, batch, end, open, read, records, remove_parity, store, vote,
};

type Begin = fn(&Arc<MemoryFolder>) -> Appender;

pub const FILE: &str = "segment-0000000001";

pub fn content(folder: &MemoryFolder) -> Vec<u8> {
    let mut content = Vec::new();
    folder.damage(FILE, |bytes| content = bytes.clone());
    content
}

/// A journal with two groups of records.
pub struct TwoGroups {
    pub folder: Arc<MemoryFolder>,
    /// The bytes of its segment before and after the second group.
    pub before: Vec<u8>,
    pub after: Vec<u8>,
    /// Where the second group stands.
    pub second: Range<usize>,
}

impl TwoGroups {
    pub fn new(begin: Begin, first: &[Record], second: &[Record]) -> TwoGroups {
        let folder = MemoryFolder::new();
        let mut appender = begin(&folder);
        store(&mut appender, first);
        let (before, from) = (content(&folder), end(&appender));
        store(&mut appender, second);
        TwoGroups {
            before,
            after: content(&folder),
            second: from..end(&appender),
            folder,
        }
    }
}

/// Reads back what a cut leaves of the second of two groups. `tear` mixes the bytes before and
/// after the write.
fn cut(groups: &TwoGroups, tear: impl Fn(&[u8], &[u8]) -> Vec<u8>) -> Vec<Record> {
    let folder = groups.folder.copy();
    folder.damage(FILE, |bytes| *bytes = tear(&groups.before, &groups.after));
    let found = read(&folder).expect("a torn tail is no damage");
    // The journal goes on behind the cut.
    let (mut appender, _) = open(&folder).unwrap().unwrap().into_appender();
    let more = [vote(9, 11, &batch(9, b"after the cut"))];
    store(&mut appender, &more);
    let expected: Vec<_> = found.iter().chain(&more).cloned().collect();
    assert_eq!(read(&folder).unwrap(), expected);
    found
}

#[test]
#[ignore = "slow"]
fn a_write_that_is_torn_at_any_length_is_cut() {
    let all = records();
    let (first, second) = all.split_at(9);
    for begin in BEGINNINGS {
        let mut kept = BTreeSet::new();
        let groups = TwoGroups::new(begin, first, second);
        for length in groups.second.clone() {
            let found = cut(&groups, |before, after| {
                let mut torn = after[..length].to_vec();
                torn.extend_from_slice(&before[length..]);
                torn
            });
            assert!(found.len() >= first.len(), "what was durable is there");
            assert_eq!(found, all[..found.len()], "and nothing else");
            kept.insert(found.len());
        }
        let some = kept.len() > second.len() / 2;
        assert!(some, "whole entries of it stay: {kept:?}");
    }
}

#[test]
fn records_behind_a_lost_one_do_not_come_back() {
    let all = records();
    for begin in BEGINNINGS {
        let TwoGroups { folder, second, .. } = TwoGroups::new(begin, &all[..2], &all[2..7]);
        // The first record of the second group and its parity are lost, the others were written.
        let place = second.start;
        folder.damage(FILE, |bytes| bytes[place..place + 8].fill(0));
        folder.damage(FILE, |bytes| remove_parity(bytes, second.end));
        let journal = open(&folder).unwrap().unwrap();
        let cut = journal.cut().expect("it is reported");
        assert_eq!(cut.offset, place as u64);
        assert!(cut.bytes > 0 && cut.bytes <= second.len() as u64);
        let (mut appender, _) = journal.into_appender();
        store(&mut appender, &all[2..3]);
        assert_eq!(read(&folder).unwrap(), all[..3], "the others stay lost");
        assert_eq!(open(&folder).unwrap().unwrap().cut(), None, "cut once");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// Disks write sectors in any order, and part of them.
    #[test]
    fn sectors_in_any_order(
        split in 1_usize..13,
        end in 1_usize..14,
        sector in prop::sample::select(vec![8_usize, 64, 512]),
        begin in prop::sample::select(BEGINNINGS.to_vec()),
        written in prop::collection::vec(any::<bool>(), 2048),
    ) {
        let all = records();
        let end = (split + end).min(all.len());
        let groups = TwoGroups::new(begin, &all[..split], &all[split..end]);
        let found = cut(&groups, |before, after| {
            let mut torn = before.to_vec();
            for (place, keep) in (0..after.len()).step_by(sector).zip(written.iter().cycle()) {
                if *keep {
                    let to = (place + sector).min(after.len());
                    torn[place..to].copy_from_slice(&after[place..to]);
                }
            }
            torn
        });
        prop_assert!(found.len() >= split);
        prop_assert_eq!(&found[..], &all[..found.len()]);
    }
}
