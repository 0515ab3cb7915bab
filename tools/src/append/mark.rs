//! The mark that `client append --producer` stores with each line.
//!
//! ```text
//! TAG | operations so far u64 | digest of them u128
//! ```
//!
//! The digest covers records, not the bytes of the input. So line endings and empty lines may change
//! between two runs. Later releases must compute the same marks, or choose another tag.

use twostep_engine::Record;
use xxhash_rust::xxh3::xxh3_128;

const TAG: &[u8] = b"ts\0\x01";
const DIGEST_AT: usize = TAG.len() + size_of::<u64>();
const MARK_BYTES: usize = DIGEST_AT + size_of::<u128>();

/// Stands for the first records of an input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    pub count: u64,
    digest: u128,
}

impl Mark {
    /// None if another program has written it.
    pub fn parse(bytes: &[u8]) -> Option<Mark> {
        let (count, digest) = bytes.strip_prefix(TAG)?.split_first_chunk()?;
        Some(Mark {
            count: u64::from_le_bytes(*count),
            digest: u128::from_le_bytes(digest.try_into().ok()?),
        })
    }

    pub fn to_bytes(self) -> [u8; MARK_BYTES] {
        let mut bytes = [0; MARK_BYTES];
        bytes[..TAG.len()].copy_from_slice(TAG);
        bytes[TAG.len()..DIGEST_AT].copy_from_slice(&self.count.to_le_bytes());
        bytes[DIGEST_AT..].copy_from_slice(&self.digest.to_le_bytes());
        bytes
    }

    pub fn add(&mut self, record: &Record) {
        self.count += 1;
        if let Some(key) = &record.key {
            self.mix(b'k', key);
        }
        for (name, value) in &record.headers {
            self.mix(b'h', name.as_bytes());
            if let Some(value) = value {
                self.mix(b'=', value);
            }
        }
        match &record.value {
            Some(value) => self.mix(b'v', value),
            None => self.mix(b'n', &[]),
        }
    }

    fn mix(&mut self, kind: u8, field: &[u8]) {
        let mut link = [kind; 33];
        link[..16].copy_from_slice(&self.digest.to_le_bytes());
        link[16..32].copy_from_slice(&xxh3_128(field).to_le_bytes());
        self.digest = xxh3_128(&link);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark_of(records: &[Record]) -> Mark {
        let mut mark = Mark::default();
        for record in records {
            mark.add(record);
        }
        mark
    }

    #[test]
    fn each_field_and_each_boundary_changes_the_mark() {
        let marks = [
            [Record::new("ab"), Record::new("c")],
            [Record::new("a"), Record::new("bc")],
            [Record::new("c"), Record::new("ab")],
            [Record::new("ab"), Record::new("")],
            [Record::new("ab"), Record::null()],
            [Record::new("ab"), Record::null().with_key("c")],
            [Record::new("ab").with_key("c"), Record::null()],
            [Record::new("ab"), Record::null().with_header("c", "")],
            [Record::new("ab"), Record::null().with_header("", "c")],
        ]
        .map(|records| mark_of(&records));
        for (place, mark) in marks.iter().enumerate() {
            assert!(!marks[..place].contains(mark), "{place}");
            assert_eq!(Mark::parse(&mark.to_bytes()), Some(*mark));
        }
        assert_eq!(Mark::parse(&[0; MARK_BYTES]), None);
    }
}
