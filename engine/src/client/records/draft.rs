//! A batch before the client has chosen whether to compress it. Its checksum is the same either way,
//! so a repeat through another process is known as one.

use xxhash_rust::xxh3::xxh3_128;

use super::content::Content;
use crate::execution::append_batch::{BatchHead, write_members};
use crate::execution::append_keys::Key;
use crate::execution::producers::wire::{NamedAppend, ProducerRequest};
use crate::execution::records::PLAIN_RECORDS_MAX;
use crate::execution::records::annex::{Annex, Wishes};
use crate::execution::records::compression::compress;
use crate::execution::records::members::annex_header;

/// A shorter batch saves too few bytes for the time that it would wait.
pub(crate) const COMPRESSED_BYTES_MIN: usize = 1 << 10;
/// What most members take in a bundle beside their operations.
const SENT_MEMBER_BYTES: usize = 5;

/// What a draft begins with.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Head<'a> {
    Batch(Option<Key>),
    /// It stands for a single append, and has the same checksum.
    Single(Option<Key>),
    Named(NamedAppend<'a>),
}

/// What follows the head in a draft.
#[derive(Debug, Default)]
pub(crate) struct Filling {
    pub count: usize,
    pub attribute_bytes: usize,
    pub mark: Vec<u8>,
}

/// A batch that is ready to be compressed.
#[derive(Debug)]
pub struct Draft {
    /// `head | members | attributes`
    bytes: Vec<u8>,
    head_bytes: usize,
    filling: Filling,
    wishes: Wishes,
    is_named: bool,
}

impl Head<'_> {
    fn to_bytes(self, checksum: u128) -> Vec<u8> {
        match self {
            Head::Batch(key) | Head::Single(key) => BatchHead { checksum, key }.to_bytes(),
            Head::Named(head) => {
                let checksum = checksum.to_le_bytes();
                ProducerRequest::Append { head, checksum }.to_bytes()
            }
        }
    }
}

impl Draft {
    pub(crate) fn of(head: Head<'_>, content: &Content<'_>) -> Draft {
        let mut draft = Draft::write(head, Vec::new(), |bytes| {
            write_members(&content.operations, bytes);
            bytes.extend_from_slice(&content.attributes);
            Filling {
                count: content.count(),
                attribute_bytes: content.attributes.len(),
                mark: content.mark.to_vec(),
            }
        });
        draft.wishes.time = content.wants_time;
        draft
    }

    /// Reuses the memory of `bytes`. `fill` adds the members, and then their attributes.
    pub(crate) fn write(
        head: Head<'_>,
        mut bytes: Vec<u8>,
        fill: impl FnOnce(&mut Vec<u8>) -> Filling,
    ) -> Draft {
        head.to_bytes(0)[..].clone_into(&mut bytes);
        let head_bytes = bytes.len();
        let filling = fill(&mut bytes);
        let wants_reply = matches!(head, Head::Single(_));
        let summed = head_bytes + usize::from(wants_reply) * BatchHead::MEMBER_BYTES;
        let checksum = xxh3_128(&bytes[summed..]);
        bytes[..head_bytes].copy_from_slice(&head.to_bytes(checksum));
        Draft {
            bytes,
            head_bytes,
            filling,
            wishes: Wishes {
                reply: wants_reply,
                time: false,
            },
            is_named: matches!(head, Head::Named(_)),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.filling.count
    }

    /// Its call with compression. None unless that saves a sixteenth of the bytes, or is the only form.
    pub fn compressed(&self) -> Option<Vec<u8>> {
        let (head, content) = self.bytes.split_at(self.head_bytes);
        let beginning = Annex::beginning(&self.filling.mark, true, self.wishes);
        let mut call = [head, &annex_header(0), &beginning].concat();
        compress(self.count(), content, &mut call);
        let annex_at = head.len() + BatchHead::MEMBER_BYTES;
        let annex_bytes = call.len() - annex_at;
        call[head.len()..annex_at].copy_from_slice(&annex_header(annex_bytes));
        let plain = content.len() - self.count() * (BatchHead::MEMBER_BYTES - SENT_MEMBER_BYTES);
        let bytes_max = match self.count() > PLAIN_RECORDS_MAX {
            true => content.len(),
            false => plain - plain / 16,
        };
        (BatchHead::MEMBER_BYTES + annex_bytes <= bytes_max).then_some(call)
    }

    /// Its call without compression. With `wants_details`, an append without a name always has an
    /// annex, so the cluster must have protocol version 5.
    pub(crate) fn into_plain(mut self, wants_details: bool) -> Vec<u8> {
        let Filling {
            attribute_bytes,
            mark,
            ..
        } = self.filling;
        if attribute_bytes + mark.len() > 0 || self.wishes.time || wants_details && !self.is_named {
            let beginning = Annex::beginning(&mark, false, self.wishes);
            let header = annex_header(beginning.len() + attribute_bytes);
            let at = self.bytes.len() - attribute_bytes;
            self.bytes.reserve_exact(header.len() + beginning.len());
            self.bytes
                .splice(at..at, header.into_iter().chain(beginning));
        }
        self.bytes
    }

    pub(crate) fn into_buffer(self) -> Vec<u8> {
        self.bytes
    }
}

/// The call of a batch, as a client of protocol version 5 sends it. `name` takes the place of `key`.
pub fn encode_content(
    key: Option<Key>,
    name: Option<NamedAppend<'_>>,
    content: &Content<'_>,
    may_compress: bool,
) -> Vec<u8> {
    let draft = Draft::of(name.map_or(Head::Batch(key), Head::Named), content);
    let compressed = may_compress.then(|| draft.compressed()).flatten();
    compressed.unwrap_or_else(|| draft.into_plain(true))
}
