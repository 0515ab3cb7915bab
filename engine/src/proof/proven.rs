//! Lists the operations of a proof's decrees.

use twostep_protocol::__private::{Rule, by_keys};

use super::refuted::Refuted;
use crate::execution::append_batch::BatchHead;
use crate::execution::entries::Unpacked;
use crate::execution::link::Link;
use crate::execution::notes::{ExecutedDecree, Note};
use crate::execution::numbering::Numbering;
use crate::execution::records::attributes::Attributes;
use crate::execution::records::record::Record;
use crate::message::batch::{Batch, BundleView, Request, RequestKind};
use crate::message::part::{Append, Part};
use crate::types::{ClientId, Decree, Seq, SessionId};

/// What a proof shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Proven {
    /// The first decree whose requests it has.
    pub first: Decree,
    /// The last one.
    pub last: Decree,
    /// How many epochs ordered them.
    pub epochs: u32,
    /// How many operations and parts of operations they have.
    pub operations: u64,
    /// How many of these the learners did not execute.
    pub not_executed: u64,
    /// How many decrees do not say what was executed. Those of protocol version 2 cannot, and
    /// release 0.2.0 writes no marks.
    pub unmarked: u64,
}

/// An operation in a proof, or a part of a large one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub struct ProvenRequest<'a> {
    pub decree: Decree,
    pub index: u32,
    /// For a client with new keys, this is the id of these keys unless the proof shows that the learners took the request.
    pub client: ClientId,
    /// Copies of one request have the same session and seq, and so have the operations of one batch.
    pub session: SessionId,
    pub seq: Seq,
    /// Whether it is a part: `is_last u8 | offset u32 | bytes`.
    pub is_part: bool,
    pub operation: &'a [u8],
    /// False for a repeat, and for what the learners refused. None if the proof does not say it, and for
    /// a part that is not the last one.
    pub is_executed: Option<bool>,
    /// Only for an executed operation of protocol version 5.
    pub offset: Option<u64>,
    attributes: Attributes<'a>,
}

impl ProvenRequest<'_> {
    /// The operation with its key and headers. Only an executed operation shows these.
    pub fn record(&self) -> Record {
        self.attributes.to_record(self.operation)
    }
}

impl Proven {
    pub(super) fn add(
        &mut self,
        decree: Decree,
        version: u32,
        (batch, marks): (Batch, Option<(Note, Link)>),
        each: &mut impl FnMut(ProvenRequest<'_>),
    ) -> Result<(), Refuted> {
        if self.last == Decree::NONE {
            self.first = decree;
        }
        self.last = decree;
        self.unmarked += u64::from(marks.is_none());
        let has_records = Rule::Records.holds_in(version);
        let unpacked = marks
            .map(|marks| unpack(&batch, marks, has_records))
            .transpose()?;
        let note = unpacked.as_ref().map(|it| &it.decree.note);
        let mut entries = unpacked.iter().flat_map(Unpacked::entries).peekable();
        let mut numbering = Numbering::new(note.map_or(&[], |note| &note.skipped));
        for bundle in batch.bundles() {
            numbering.begin_bundle();
            for request in bundle.requests() {
                let numbered = numbering.number(&request);
                let compressed = numbered.annex.and_then(|annex| annex.compressed);
                let count = match compressed {
                    Some(it) if note.is_some() => it.count,
                    Some(_) if has_records => return Err(Refuted::Unmarked(decree)),
                    // Before version 5 it is a request like any other.
                    Some(_) => {
                        numbering.count_as_one(numbered);
                        continue;
                    }
                    None => u32::from(is_listed(&request)),
                };
                for index in (numbered.index..).take(count as usize) {
                    let mut one =
                        ProvenRequest::of((decree, index), version, bundle, request, note);
                    while entries.next_if(|it| it.index < index).is_some() {}
                    if let Some(entry) = entries.next_if(|it| it.index == index) {
                        (one.offset, one.attributes) = (entry.offset, entry.attributes);
                        // It may come from a compressed batch, or take the place of an empty
                        // operation in a large ABCI block.
                        if !one.is_part {
                            one.operation = entry.operation;
                        }
                    }
                    self.operations += 1;
                    self.not_executed += u64::from(one.is_executed == Some(false));
                    each(one);
                }
            }
        }
        Ok(())
    }
}

/// Whether a check needs the note of this body, which is of protocol version 5 or later.
pub(super) fn needs_note(batch: &Batch) -> bool {
    let note = Note::default();
    let batch = batch.clone();
    ExecutedDecree { note, batch }.compressed_content_bytes() > 0
}

fn unpack(
    batch: &Batch,
    (note, link): (Note, Link),
    has_offset: bool,
) -> Result<Unpacked, Refuted> {
    let batch = batch.clone();
    let unpacked = Unpacked::whole(ExecutedDecree { note, batch });
    let mut unpacked = unpacked.ok_or(Refuted::Altered("a compressed batch is malformed"))?;
    unpacked.first_offset = has_offset.then(|| link.first_offset());
    Ok(unpacked)
}

/// Whether a request is an operation, or a part of one.
fn is_listed(request: &Request<'_>) -> bool {
    match request.kind {
        RequestKind::Operation => true,
        RequestKind::Part => BatchHead::of(request).is_none(),
        _ => false,
    }
}

impl<'a> ProvenRequest<'a> {
    fn of(
        (decree, index): (Decree, u32),
        version: u32,
        bundle: BundleView<'_>,
        request: Request<'a>,
        note: Option<&Note>,
    ) -> ProvenRequest<'a> {
        let (is_part, operation) = match (request.kind, Append::parse(request.operation)) {
            (RequestKind::Part, Some(append)) => (false, append.operation),
            (kind, _) => (kind == RequestKind::Part, request.operation),
        };
        let is_taken = note.is_some_and(|note| note.skipped.binary_search(&index).is_err());
        // Any keys can name any client. Only the learners say whether these keys were its own.
        let client = match Rule::Members.holds_in(version) && !is_taken {
            true => by_keys(bundle).client,
            false => bundle.client,
        };
        let is_executed = note.and_then(|note| match is_part {
            false => Some(is_taken),
            true if Part::parse(operation).is_some_and(|part| !part.is_last) => None,
            true => Some(note.assembled.iter().any(|(last, _)| *last == index)),
        });
        ProvenRequest {
            decree,
            index,
            client,
            session: request.session,
            seq: request.seq,
            is_part,
            operation,
            is_executed,
            offset: None,
            attributes: Attributes::default(),
        }
    }
}
