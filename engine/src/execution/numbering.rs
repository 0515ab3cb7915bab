//! Gives the requests of an executed decree their indexes. A compressed batch that was appended takes
//! one index for each of its operations, and any other request takes one.

use super::records::annex::Annex;
use crate::message::batch::Request;
use crate::types::{Seq, SessionId};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Numbering<'a> {
    /// As in the decree's note.
    skipped: &'a [u32],
    index: u32,
    /// The present call, and the index of its first request.
    call: (SessionId, Seq),
    head: u32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Numbered<'a> {
    pub index: u32,
    /// The index of the first request of its call.
    pub head: u32,
    /// Only if the learners have executed it as one.
    pub annex: Option<Annex<'a>>,
}

impl<'a> Numbering<'a> {
    pub fn new(skipped: &'a [u32]) -> Numbering<'a> {
        Numbering {
            skipped,
            index: 0,
            call: (SessionId::NONE, Seq(0)),
            head: 0,
        }
    }

    /// A call ends with its bundle.
    pub fn begin_bundle(&mut self) {
        self.call = (SessionId::NONE, Seq(0));
    }

    /// Takes back the further indexes of the last request.
    pub fn count_as_one(&mut self, last: Numbered<'_>) {
        self.index = last.index + 1;
    }

    /// Learners of all versions skip a request that repeats a seq, unless they take it as an annex. So
    /// a reader needs to know no version and no setting.
    #[inline]
    pub fn number<'b>(&mut self, request: &Request<'b>) -> Numbered<'b> {
        let index = self.index;
        let is_annex = Annex::is_meant_by(request, self.call)
            && request.session != SessionId::NONE
            && self.skipped.binary_search(&index).is_err();
        let annex = is_annex.then(|| Annex::parse(request.operation)).flatten();
        let name = (request.session, request.seq);
        if request.session != SessionId::NONE && name != self.call {
            (self.call, self.head) = (name, index);
        }
        let compressed = annex.and_then(|annex| annex.compressed);
        self.index = index.saturating_add(compressed.map_or(1, |it| it.count));
        Numbered {
            index,
            head: self.head,
            annex,
        }
    }
}
