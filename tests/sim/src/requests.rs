//! The requests of an executed decree, and the labels by which the judge tells operations apart.

use std::collections::BTreeMap;

use twostep_engine::__private::order::BatchHead;
use twostep_engine::__private::producers::ProducerRequest;
use twostep_engine::execution::notes::ExecutedDecree;
use twostep_engine::message::batch::{BundleView, Request, RequestKind};
use twostep_engine::message::part::Append;
use twostep_engine::types::{ClientId, Seq, SessionId};

pub(crate) struct OrderedRequest<'a> {
    pub client: ClientId,
    /// The digested bytes of its bundle.
    pub bundle: &'a [u8],
    pub request: Request<'a>,
    pub index: u32,
    /// The head of the batch that the request belongs to.
    pub head: Option<BatchHead>,
    /// Whether the request is the head or a member of a named append.
    pub is_named: bool,
    /// The operations of a batch count from 1. Other requests have 0.
    pub member: u32,
    /// What a follower gets for the request.
    pub streamed: Option<Vec<u8>>,
    /// Whether it stands for an operation of a compressed batch. Its request then has no bytes.
    pub is_compressed: bool,
    /// The first operation of a batch has the stored length of all its attributes, or of its block.
    pub annex_bytes: usize,
    /// The last operation of a named append has its mark.
    pub mark: &'a [u8],
}

/// An annex that has run, read as `engine/docs/records.md` describes it.
struct Annex<'a> {
    mark: &'a [u8],
    stored: &'a [u8],
    /// The number of operations in its block. 0 if the batch is plain.
    count: u32,
}

/// Simulated clients send the same bytes many times, so a label also names the call. All repeats of
/// a keyed append have the same name.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CallName {
    Numbered(SessionId, Seq),
    /// The checksum is that of a batch, and 0 for a single append.
    Keyed {
        key: [u8; 16],
        checksum: u128,
    },
}

/// Leaves out the marks of new keys and the annexes, and has a request for each operation of a compressed
/// batch that has run. Each request has the client that followers of all releases report.
pub(crate) fn requests_of(decree: &ExecutedDecree) -> Vec<OrderedRequest<'_>> {
    let mut streamed = BTreeMap::new();
    decree.operations(|index, _, operation| drop(streamed.insert(index, operation.to_vec())));
    let mut all: Vec<OrderedRequest<'_>> = Vec::new();
    let mut next_index = 0;
    for bundle in decree.batch.bundles() {
        let first = all.len();
        for request in bundle.requests() {
            let index = next_index;
            next_index += 1;
            if all.len() == first && is_key_mark(&request) {
                continue;
            }
            if all[first..].last().is_some_and(|it| it.has_annex(&request)) {
                if decree.note.skipped.binary_search(&index).is_err() {
                    let annex = Annex::read(request.operation);
                    next_index = next_index.max(index + annex.count);
                    annex.add_to(&mut all, index, &mut streamed);
                }
                continue;
            }
            let before = all[first..].last().filter(|before| {
                (before.head.is_some() || before.is_named)
                    && request.kind == RequestKind::Operation
                    && (before.request.session, before.request.seq)
                        == (request.session, request.seq)
            });
            all.push(OrderedRequest {
                client: bundle.client,
                bundle: digested_bytes(&bundle),
                request,
                index,
                head: before.map_or(BatchHead::of(&request), |before| before.head),
                is_named: before.map_or(is_named_append(&request), |before| before.is_named),
                member: before.map_or(0, |before| before.member + 1),
                streamed: streamed.remove(&index),
                is_compressed: false,
                annex_bytes: 0,
                mark: &[],
            });
        }
    }
    assert!(streamed.is_empty(), "each operation has a request");
    all
}

/// A bundle without its frame and its authenticator.
pub(crate) fn digested_bytes<'a>(bundle: &BundleView<'a>) -> &'a [u8] {
    let (frame, rest) = bundle.encoded().split_at(4 + 1 + 2);
    let len = frame.first_chunk().map(|len| u32::from_le_bytes(*len));
    &rest[..len.expect("the frame begins with it") as usize]
}

fn is_key_mark(request: &Request<'_>) -> bool {
    (request.kind, request.session, request.seq) == (RequestKind::Admin, SessionId::NONE, Seq(0))
        && matches!(request.operation, [b'k', keys @ ..] if keys.len() == 16)
}

impl<'a> Annex<'a> {
    fn read(bytes: &'a [u8]) -> Annex<'a> {
        let (mark, stored) = bytes[3..].split_at(bytes[2].into());
        let count = stored.first_chunk().filter(|_| bytes[1] & 1 == 1);
        Annex {
            mark,
            stored,
            count: count.map_or(0, |count| u32::from_le_bytes(*count)),
        }
    }

    /// `all` ends with the head and the members of its append.
    fn add_to(
        &self,
        all: &mut Vec<OrderedRequest<'a>>,
        index: u32,
        streamed: &mut BTreeMap<u32, Vec<u8>>,
    ) {
        for (member, index) in (1..=self.count).zip(index..) {
            let before = all.last().expect("an annex follows a head");
            let operation = streamed.remove(&index);
            all.push(OrderedRequest {
                request: Request {
                    kind: RequestKind::Operation,
                    operation: &[],
                    ..before.request
                },
                index,
                member,
                streamed: Some(operation.expect("a block has as many operations as it claims")),
                is_compressed: true,
                ..*before
            });
        }
        let last = all.len() - 1;
        let first = last - all[last].member.saturating_sub(1) as usize;
        all[first].annex_bytes = self.stored.len();
        all[last].mark = self.mark;
    }
}

impl OrderedRequest<'_> {
    /// What the retention counts for it, beside a fixed amount. A compressed batch counts once.
    pub fn stored_bytes(&self) -> Option<usize> {
        if self.is_compressed {
            return (self.member == 1).then_some(self.annex_bytes);
        }
        Some(self.streamed.as_ref()?.len() + self.annex_bytes)
    }

    fn has_annex(&self, next: &Request<'_>) -> bool {
        next.kind == RequestKind::Admin
            && next.operation.first() == Some(&b'x')
            && (next.session, next.seq) == (self.request.session, self.request.seq)
    }

    /// None if a follower gets nothing for the request.
    pub fn label(&self) -> Option<Vec<u8>> {
        // The bytes of a producer name their sequence themselves.
        if self.is_named {
            return self.streamed.clone();
        }
        let name = CallName::of(&self.request, self.head);
        Some(name.label(self.member, self.streamed.as_ref()?))
    }
}

impl CallName {
    pub fn of(request: &Request<'_>, head: Option<BatchHead>) -> CallName {
        let single = Append::parse(request.operation).filter(|_| request.kind == RequestKind::Part);
        let checksum = head.map_or(0, |head| head.checksum);
        match head.map_or(single.and_then(|append| append.key), |head| head.key) {
            Some(key) => CallName::Keyed { key, checksum },
            None => CallName::Numbered(request.session, request.seq),
        }
    }

    pub fn label(self, member: u32, operation: &[u8]) -> Vec<u8> {
        let digest = &blake3::hash(operation).to_hex()[..16];
        let label = match self {
            CallName::Numbered(session, seq) => format!("{session}#{seq}/{member} {digest}"),
            CallName::Keyed { key, checksum } => {
                format!(
                    "key {}/{member} {digest} {checksum:x}",
                    u128::from_le_bytes(key)
                )
            }
        };
        label.into_bytes()
    }
}

pub(crate) fn producer_request<'a>(request: &Request<'a>) -> Option<ProducerRequest<'a>> {
    ProducerRequest::parse(request.operation).filter(|_| request.kind == RequestKind::Admin)
}

pub(crate) fn is_named_append(request: &Request<'_>) -> bool {
    matches!(
        producer_request(request),
        Some(ProducerRequest::Append { .. })
    )
}

pub(crate) fn has_key(request: &Request<'_>) -> bool {
    let append = Append::parse(request.operation).filter(|_| request.kind == RequestKind::Part);
    append.is_some_and(|append| append.key.is_some())
        || BatchHead::of(request).is_some_and(|head| head.key.is_some())
}

/// How the judge names a client.
pub(crate) fn client_name(client: ClientId) -> String {
    format!("{:032x}", u128::from_be_bytes(client.0))
}
