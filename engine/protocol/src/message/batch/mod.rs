//! What is ordered: requests, in bundles, in batches.
//!
//! ```text
//! body      time u64 | count u32 | bundle …                            the batch of one decree
//! bundle    content_len u32 | kind u8 | auth_len u16 | content | authenticator
//! content   client [16] | date? | count u16 | request …                the bundle's digest covers it
//! date      0 u16 | least time u64                                     from protocol version 2 on
//! ```
//!
//! `requests.rs` has the bytes of a request, and `key_mark.rs` those that name a client's new keys.
//!
//! A *bundle* holds the requests that one client connection sent together, with one digest and one
//! authenticator. It travels unchanged from the client into the body (protocol.md section 1).
//!
//! The *value*, for which acceptors vote, is the digest of the time and the bundle digests in order. It
//! does not cover authenticators, so a signed bundle can replace a tagged one (section 5.1). It does
//! not cover the decree or the regency either, so a later regency can propose the same value.
//!
//! A [`Bundle`] or [`Batch`] is well-formed and within the limits: parsing checks that once.

pub(crate) mod bundle;
mod key_mark;
mod malformed;
pub(crate) mod padding;
mod requests;
pub(crate) mod writer;

use std::borrow::Borrow;
use std::collections::VecDeque;
use std::ops::Range;

use twostep_crypto::{Context, Scope};
use twostep_net::pool::{Body, Pool};

pub use bundle::{
    Authenticator, Bundle, BundleClaim, BundleView, OPENS_MAX, TAG_BYTES, authenticated_content,
};
pub use malformed::Malformed;
pub use requests::{Request, RequestKind};
pub use writer::{BundleWriter, request_bytes};

use crate::configuration::Limits;
use crate::types::{Digest, Timestamp, Value};
use bundle::{BODY_HEADER, BUNDLE_HEADER, TIME_BYTES};
use malformed::Reader;

/// The most bundles that a leader puts into a batch. In mode `lean` acceptors vote for no larger
/// one: each bundle may cost them the check of a signature, and a window of decrees may wait for
/// all of these.
pub const BUNDLES_MAX: usize = 512;

/// The checked body of one decree, and its value. Cheap to clone.
///
/// Equal batches have equal bytes, authenticators included. Agreement is about equal *values*.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    body: Body,
    value: Value,
}

impl Batch {
    /// The bytes of a body besides its bundles.
    pub const HEADER_BYTES: usize = BODY_HEADER;

    /// The batch without requests and without a time.
    pub fn noop(scope: &Scope) -> Batch {
        Batch::noop_at(Timestamp::NONE, scope)
    }

    /// The batch without requests.
    pub fn noop_at(time: Timestamp, scope: &Scope) -> Batch {
        let body = Body::from_vec(header(time, 0).to_vec());
        let value = ValueHasher::new(scope, time).finish();
        Batch { body, value }
    }

    /// Checks and hashes a body. `admit` may refuse each bundle: acceptors check authenticators
    /// there.
    pub fn parse<E: From<Malformed>>(
        body: Body,
        scope: &Scope,
        limits: &Limits,
        mut admit: impl FnMut(&BundleView<'_>, &Digest) -> Result<(), E>,
    ) -> Result<Batch, E> {
        Malformed::above("a body", body.len(), limits.body_bytes_max as usize)?;
        let mut reader = Reader::new(&body);
        let time = Timestamp(reader.u64("body")?);
        let count = reader.u32("body")?;
        let mut hasher = ValueHasher::new(scope, time);
        for _ in 0..count {
            let view = BundleView::read(&mut reader, limits)?;
            let digest = view.digest(scope);
            admit(&view, &digest)?;
            hasher.push(&digest);
        }
        reader.end()?;
        let value = hasher.finish();
        Ok(Batch { body, value })
    }

    /// Moves as many bundles from the front of `waiting` into a batch as fit into `bytes_max`, at
    /// least one and at most [`BUNDLES_MAX`]. Panics if `waiting` is empty.
    #[must_use]
    pub fn assemble<B: Borrow<Bundle>>(
        time: Timestamp,
        pool: &Pool,
        scope: &Scope,
        waiting: &mut VecDeque<B>,
        bytes_max: usize,
    ) -> Batch {
        assert!(!waiting.is_empty(), "a batch has at least one bundle");
        let mut len = BODY_HEADER;
        let mut count = 0;
        for bundle in waiting.iter().take(BUNDLES_MAX).map(Borrow::borrow) {
            if count > 0 && len + bundle.len() > bytes_max {
                break;
            }
            len += bundle.len();
            count += 1;
        }
        let mut body = pool.take(len);
        let (head, mut room) = body.split_at_mut(BODY_HEADER);
        let header_count = u32::try_from(count).expect("a small number");
        head.copy_from_slice(&header(time, header_count));
        let mut hasher = ValueHasher::new(scope, time);
        for taken in waiting.drain(..count) {
            let bundle = taken.borrow();
            let (place, rest) = room.split_at_mut(bundle.len());
            place.copy_from_slice(bundle.bytes());
            room = rest;
            hasher.push(&bundle.digest());
        }
        Batch {
            body: body.freeze(),
            value: hasher.finish(),
        }
    }

    pub fn value(&self) -> Value {
        self.value
    }

    pub fn body(&self) -> &Body {
        &self.body
    }

    /// The time that its leader chose (protocol.md section 11).
    pub fn time(&self) -> Timestamp {
        let time = Reader::new(&self.body).u64("body");
        Timestamp(time.expect("the batch was checked"))
    }

    pub fn len(&self) -> u32 {
        let count = Reader::new(&self.body[TIME_BYTES..]).u32("body");
        count.expect("the batch was checked")
    }

    /// The length of all bundles.
    pub fn bundles_len(&self) -> usize {
        self.body.len() - BODY_HEADER
    }

    /// The length of what the value covers, with the headers. All bodies of one value have the same.
    pub fn len_without_authenticators(&self) -> usize {
        let bundles = self
            .bundles()
            .map(|view| BUNDLE_HEADER + view.content().len());
        BODY_HEADER + bundles.sum::<usize>()
    }

    pub fn has_several_requests(&self) -> bool {
        self.len() > 1 || self.bundles().any(|bundle| bundle.count > 1)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Each names its client, and a mark of new keys counts as one of its requests.
    pub fn bundles(&self) -> impl Iterator<Item = BundleView<'_>> {
        let mut reader = Reader::new(&self.body[BODY_HEADER..]);
        (0..self.len()).map(move |_| BundleView::skim(&mut reader).expect("the batch was checked"))
    }
}

fn header(time: Timestamp, count: u32) -> [u8; BODY_HEADER] {
    let mut header = [0; BODY_HEADER];
    header[..TIME_BYTES].copy_from_slice(&time.0.to_le_bytes());
    header[TIME_BYTES..].copy_from_slice(&count.to_le_bytes());
    header
}

/// Computes the value of a batch from its time and the digests of its bundles. All digests have one
/// length, so the hash covers their number, too.
struct ValueHasher(twostep_crypto::Hasher);

impl ValueHasher {
    fn new(scope: &Scope, time: Timestamp) -> ValueHasher {
        let mut hasher = scope.hasher(Context::Value);
        hasher.update(&time.0.to_le_bytes());
        ValueHasher(hasher)
    }

    fn push(&mut self, digest: &Digest) {
        self.0.update(&digest.0);
    }

    fn finish(&self) -> Value {
        Value(self.0.finish())
    }
}

/// Calls `each` with the range of each bundle's content in an encoded body. Ends at the first
/// malformed bundle.
pub fn contents(body: &[u8], mut each: impl FnMut(Range<usize>)) {
    let mut reader = Reader::new(body);
    if reader.bytes(BODY_HEADER, "body").is_err() {
        return;
    }
    loop {
        let start = body.len() - reader.remaining() + BUNDLE_HEADER;
        let Ok(view) = BundleView::skim(&mut reader) else {
            return;
        };
        each(start..start + view.content().len());
    }
}
