//! Makes the batches of a hostile client. None of them may append anything.

use twostep_engine::__private::producers::NamedAppend;
use twostep_engine::__private::records::{self, Content, encode_content};
use twostep_engine::Record;
use twostep_engine::message::batch::{Request, RequestKind};
use twostep_engine::types::{Seq, SessionId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    UnknownFlag,
    /// The attributes belong to a record that the batch does not have.
    StrayAttributes,
    HigherCount,
    LowerCount,
    HigherLength,
    LowerLength,
    CutBlock,
    /// The block claims 4 GiB.
    Bomb,
}

impl Defect {
    pub const ALL: [Defect; 8] = [
        Defect::UnknownFlag,
        Defect::StrayAttributes,
        Defect::HigherCount,
        Defect::LowerCount,
        Defect::HigherLength,
        Defect::LowerLength,
        Defect::CutBlock,
        Defect::Bomb,
    ];

    /// The call of these records with this defect. It has no idempotency key and no mark.
    pub fn encode(self, name: Option<NamedAppend<'_>>, records: &[Record]) -> Vec<u8> {
        let mut records = records.to_vec();
        let filler = ("filler".to_owned(), Some(vec![0; 300]));
        records[0].headers.push(filler);
        let is_compressed = !matches!(self, Defect::UnknownFlag | Defect::StrayAttributes);
        let mut call = encode_content(None, name, &Content::of_records(&records), is_compressed);
        let annex_at = call.len() - annex_bytes(&call, name.is_some());
        let [_, flags, _, stored @ ..] = &mut call[annex_at..] else {
            unreachable!("an annex has three bytes");
        };
        assert_eq!(*flags, u8::from(is_compressed), "the filler shrinks");
        let (field, change): (usize, fn(u32) -> u32) = match self {
            Defect::UnknownFlag => {
                *flags = 0x80;
                return call;
            }
            Defect::StrayAttributes => {
                stored[0] = 0x7f;
                return call;
            }
            Defect::HigherCount => (0, |it| it + 1),
            Defect::LowerCount => (0, |it| it - 1),
            Defect::HigherLength => (1, |it| it + 1),
            Defect::LowerLength => (1, |it| it - 1),
            Defect::Bomb => (1, |_| u32::MAX),
            Defect::CutBlock => (2, |it| it - 1),
        };
        let number = &mut stored.as_chunks_mut().0[field];
        *number = change(u32::from_le_bytes(*number)).to_le_bytes();
        call
    }
}

fn annex_bytes(operation: &[u8], is_named: bool) -> usize {
    let call = |kind| Request {
        kind,
        session: SessionId::NONE,
        seq: Seq(0),
        operation,
    };
    let requests = if is_named {
        NamedAppend::requests_of(&call(RequestKind::Admin))
    } else {
        records::requests_of(&call(RequestKind::Part))
    };
    let annex = requests.and_then(|mut all| all.pop());
    annex.expect("it is a batch").operation.len()
}
