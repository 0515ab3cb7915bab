//! A learner whose state machine keeps what it gets, and a follower of it.

use super::super::quotas::scene::{ADMINS, Learner, WRITER, cluster_of};
use super::super::*;
use crate::client::records::content::Content;
use crate::client::records::draft::encode_content;
use crate::execution::cluster_request::ClusterAnswer;
use crate::execution::edits::Edit;
use crate::execution::entries::Unpacked;
use crate::execution::notes::ExecutedDecree;
use crate::execution::records::answer::{Details, Flaw};
use crate::execution::records::record::Record;

pub const ON: Edit = Edit::SetCompression { is_on: true };

/// Where an append has landed: its index and its offset.
pub type Placed = Result<(u32, Option<u64>), Flaw>;

/// Records that are worth compressing, with each kind of attribute.
pub fn events(count: usize) -> Vec<Record> {
    let event = |number: usize| {
        let plain = Record::new(format!("event {number} ").repeat(20));
        match number % 4 {
            0 => plain,
            1 => plain.with_key(format!("key {number}")),
            2 => Record::null().with_key(""),
            _ => plain.with_header("a", "1").with_header("a", ""),
        }
    };
    (0..count).map(event).collect()
}

pub fn call_of(records: &[Record], key: Option<u8>, may_compress: bool) -> Vec<u8> {
    let key = key.map(|key| [key; 16]);
    encode_content(key, None, &Content::of_records(records), may_compress)
}

pub fn placed(answer: &[u8]) -> Placed {
    Flaw::in_answer(answer).map_or(Ok(()), Err)?;
    let (reply, details) = Details::parse_answer(answer).unwrap();
    Ok((reply.index, details.unwrap().offset))
}

impl Learner {
    /// It keeps its decrees for followers.
    pub fn followed(configuration: Configuration) -> Learner {
        let mut learner = Learner::of(configuration, KeyValue::new());
        learner.executor.keep_stream(64 << 20);
        learner
    }

    pub fn compressing() -> Learner {
        let mut learner = Learner::followed(cluster_of(5));
        learner.set(ON);
        learner
    }

    pub fn set(&mut self, edit: Edit) {
        let request = self.signed(vec![edit], &ADMINS);
        assert_eq!(self.request(ADMINS[0], &request), ClusterAnswer::Done);
    }

    pub fn send(&mut self, call: &[u8]) -> Placed {
        placed(&self.call(WRITER, RequestKind::Part, call).unwrap())
    }

    /// The last decree, and the offset in its link.
    pub fn last_decree(&self) -> (ExecutedDecree, u64) {
        let recent = self.executor.stream().lock();
        let (decree, link) = recent.get(recent.executed).unwrap();
        (decree.clone(), link.unwrap().first_offset())
    }

    /// What a follower gets of the last decree: indexes, offsets and records.
    pub fn followed_records(&self) -> Vec<(u32, u64, Record)> {
        let (decree, offset) = self.last_decree();
        let mut unpacked = Unpacked::whole(decree).unwrap();
        unpacked.first_offset = Some(offset);
        let entries = unpacked.entries();
        let record =
            |one: &crate::execution::entries::Entry<'_>| one.attributes.to_record(one.operation);
        entries
            .map(|one| (one.index, one.offset.unwrap(), record(&one)))
            .collect()
    }
}
