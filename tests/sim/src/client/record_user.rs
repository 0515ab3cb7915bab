//! Draws what a client of protocol version 5 adds to its appends: keys, headers, null values, marks
//! and compression. A few of its batches are malformed on purpose.

use twostep_engine::__private::records::{Details, Flaw, MARK_BYTES_MAX};
use twostep_engine::Record;

use super::spoiling::Defect;
use crate::judge::{Attributes, Offset};
use crate::random::Random;
use crate::reached::Reached;
use crate::scenario::resources::RecordsPlan;

/// Each one is waste, so more would make the gate slow the client.
const DEFECTS_MAX: u32 = 4;

#[derive(Debug)]
pub(crate) struct RecordUser {
    random: Random,
    /// None for a client of release 0.4.0.
    plan: Option<RecordsPlan>,
    /// Whether it is of a later release, and knows that the cluster has protocol version 5.
    is_active: bool,
    /// What the last answer has said.
    pub may_compress: bool,
    defects: u32,
}

/// How a client sends an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// As release 0.4.0 does.
    Bare,
    Annexed,
    /// A batch that does not shrink stays plain.
    Compressed,
    Spoiled(Defect),
}

impl RecordUser {
    pub fn of_old_release() -> RecordUser {
        RecordUser::new(None, Random::new(0))
    }

    pub fn new(plan: Option<RecordsPlan>, random: Random) -> RecordUser {
        RecordUser {
            random,
            plan,
            is_active: false,
            may_compress: false,
            defects: 0,
        }
    }

    pub fn on_version_5(&mut self) {
        self.is_active = self.plan.is_some();
    }

    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Sometimes it compresses although the last answer has forbidden that, as after a race.
    pub fn draw_encoding(&mut self) -> Encoding {
        let per_mille = if self.may_compress { 700 } else { 30 };
        if !self.is_active {
            Encoding::Bare
        } else if self.random.chance(per_mille) {
            Encoding::Compressed
        } else {
            Encoding::Annexed
        }
    }

    pub fn draw_defect(&mut self, per_mille: u64) -> Option<Defect> {
        let is_due = self.is_active && self.defects < DEFECTS_MAX && self.random.chance(per_mille);
        self.defects += u32::from(is_due);
        is_due.then(|| *self.random.pick(&Defect::ALL))
    }

    /// The same seed gives an operation the same attributes. None stands for plain operations.
    pub fn draw_seed(&mut self) -> Option<u64> {
        (self.is_active && self.random.chance(850)).then(|| self.random.word())
    }

    pub fn record(&self, seed: Option<u64>, operation: &[u8]) -> Record {
        let mut record = Record::new(operation);
        if let Some((seed, plan)) = seed.zip(self.plan) {
            let part = blake3::hash(operation).to_hex();
            add_attributes(&mut record, plan, &mut Random::fork(seed, &part));
        }
        record
    }

    /// Some batches also get a null value.
    pub fn draw_batch(&mut self, operations: &[Vec<u8>]) -> Vec<Record> {
        let seed = self.draw_seed();
        let mut records = Vec::from_iter(operations.iter().map(|one| self.record(seed, one)));
        if seed.is_some() && self.random.chance(300) {
            let (mut null, at) = (self.record(seed, &[]), self.random.count(0, records.len()));
            null.value = None;
            records.insert(at, null);
        }
        records
    }

    pub fn draw_mark(&mut self) -> Vec<u8> {
        if !self.is_active || self.random.chance(300) {
            return Vec::new();
        }
        let length = *self.random.pick(&[1, 8, 8, 8, MARK_BYTES_MAX]);
        let bytes = self.random.word().to_le_bytes();
        bytes.into_iter().cycle().take(length).collect()
    }

    /// Returns the offset that the answer tells.
    pub fn on_details(&mut self, details: Option<Details>) -> Offset {
        self.may_compress = details.map_or(self.may_compress, |it| it.may_compress);
        details.map_or(Offset::Untold, |it| it.offset.into())
    }
}

/// The world's oracle judges the refusals that depend on a setting.
pub(super) fn on_flaw(flaw: Flaw, is_spoiled: bool, reached: &mut Reached) {
    assert!(
        is_spoiled || flaw != Flaw::Malformed,
        "learners call a sound append malformed"
    );
    reached.note(match flaw {
        Flaw::Malformed => "malformed batch refused",
        Flaw::Compressed => "batch refused as compressed",
        Flaw::TooLarge { .. } => "record refused as too large",
    });
}

pub(crate) fn attributes_of(record: &Record) -> Attributes {
    Attributes {
        key: record.key.clone(),
        headers: record.headers.clone(),
        is_null: record.value.is_none(),
    }
}

fn add_attributes(record: &mut Record, plan: RecordsPlan, random: &mut Random) {
    if random.chance(600) {
        record.key = Some(random.word().to_le_bytes()[..random.count(0, 8)].to_vec());
    }
    for _ in 0..random.below(3) {
        let name = *random.pick(&["trace", "trace", "", "größe"]);
        let value = random.word().to_le_bytes()[..random.count(0, 8)].to_vec();
        let value = random.chance(800).then_some(value);
        record.headers.push((name.to_owned(), value));
    }
    // This header makes a batch worth compressing, or a record too large.
    let length = match random.below(200) {
        0..2 if plan.has_long_records => RecordsPlan::OPERATION_BYTES_MAX,
        0..120 if plan.has_long_records => random.count(100, 700),
        0..120 => 80,
        _ => return,
    };
    let filler = vec![random.word().to_le_bytes()[0]; length];
    record.headers.push(("filler".to_owned(), Some(filler)));
}
