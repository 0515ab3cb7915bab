//! Encodes bundles for clients.

use twostep_crypto::{Context, Identity, MacKey, Scope, SigningKey};

use super::bundle::{BUNDLE_HEADER, BundleClaim, OPENS_MAX, TAG_BYTES};
use super::key_mark;
use super::requests::{FIRST, NEXT, NEXT_BYTES_MIN, REQUEST_HEADER, Request, RequestKind};
use crate::quorum::FaultModel;
use crate::types::{ClientId, Digest, Party, SessionId, Timestamp};

/// Encodes bundles, one after the other, in one buffer.
#[derive(Debug)]
pub struct BundleWriter {
    /// The id of the keys.
    client: ClientId,
    /// The client that has these keys. If it has another id, each bundle begins with a mark.
    named: ClientId,
    /// With the mark.
    count: u16,
    /// Where the count stands.
    count_at: usize,
    opens: usize,
    is_dated: bool,
    /// The session and seq that would continue the run at the end.
    next: Option<(SessionId, u64)>,
    bytes: Vec<u8>,
    digest: Digest,
}

impl BundleWriter {
    pub fn new(client: ClientId) -> BundleWriter {
        let mut writer = BundleWriter {
            client,
            named: client,
            count: 0,
            count_at: 0,
            opens: 0,
            is_dated: false,
            next: None,
            bytes: Vec::new(),
            digest: Digest::ZERO,
        };
        writer.clear();
        writer
    }

    pub fn clear(&mut self) {
        self.begin(None);
    }

    /// Begins a new bundle whose requests run at no earlier agreed time. Needs protocol version 2.
    pub fn begin_dated(&mut self, least_time: Timestamp) {
        self.begin(Some(least_time));
    }

    fn begin(&mut self, least_time: Option<Timestamp>) {
        self.count = self.marks();
        self.opens = 0;
        (self.is_dated, self.next) = (least_time.is_some(), None);
        self.bytes.clear();
        self.bytes.resize(BUNDLE_HEADER, 0);
        self.bytes.extend_from_slice(&self.named.0);
        if let Some(least_time) = least_time {
            self.bytes.extend_from_slice(&[0, 0]);
            self.bytes.extend_from_slice(&least_time.0.to_le_bytes());
        }
        self.count_at = self.bytes.len();
        self.bytes.extend_from_slice(&[0, 0]);
        if self.count > 0 {
            key_mark::write(self.client, &mut self.bytes);
        }
    }

    fn marks(&self) -> u16 {
        (self.named != self.client).into()
    }

    pub fn count(&self) -> usize {
        usize::from(self.count)
    }

    /// The length of the bundle so far, without its authenticator.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn digest(&self) -> Digest {
        self.digest
    }

    pub fn is_empty(&self) -> bool {
        self.count == self.marks()
    }

    /// Adds a request. Returns false if the bundle is full: 65,535 requests, or [`OPENS_MAX`]
    /// Opens.
    #[must_use]
    pub fn push(&mut self, request: &Request<'_>) -> bool {
        self.push_marked(request, false)
    }

    /// The same. `is_first`: whether the client has sent no other operation under this seq. A dated
    /// bundle holds such operations in runs.
    #[must_use]
    #[inline]
    pub fn push_marked(&mut self, request: &Request<'_>, is_first: bool) -> bool {
        let (Some(count), Ok(len)) = (
            self.count.checked_add(1),
            u32::try_from(request.operation.len()),
        ) else {
            return false;
        };
        let open = request.kind == RequestKind::Open;
        if open && self.opens == OPENS_MAX {
            return false;
        }
        self.opens += usize::from(open);
        self.count = count;
        let Request { session, seq, .. } = *request;
        let is_first = is_first && self.is_dated && request.kind == RequestKind::Operation;
        let next = seq.0.checked_add(1).filter(|_| is_first);
        let expected = std::mem::replace(&mut self.next, next.map(|next| (session, next)));
        if is_first && expected == Some((session, seq.0)) && len as usize >= NEXT_BYTES_MIN {
            self.bytes.push(NEXT);
        } else {
            self.bytes.push(match request.kind {
                RequestKind::Operation if is_first => FIRST,
                RequestKind::Operation => 0,
                RequestKind::Open => 1,
                RequestKind::Close => 2,
                RequestKind::Admin => 3,
                RequestKind::Query => 4,
                RequestKind::Part => 5,
            });
            self.bytes
                .extend_from_slice(&session.decree.0.to_le_bytes());
            self.bytes.extend_from_slice(&session.index.to_le_bytes());
            self.bytes.extend_from_slice(&seq.0.to_le_bytes());
        }
        self.bytes.extend_from_slice(&len.to_le_bytes());
        self.bytes.extend_from_slice(request.operation);
        true
    }

    /// Finishes the bundle with one tag for each acceptor and proposer, in ascending order.
    pub fn finish_mac(&mut self, scope: &Scope, keys: &[MacKey]) -> &[u8] {
        let digest = self.frame(scope, 1, keys.len() * TAG_BYTES);
        for key in keys {
            self.bytes.extend_from_slice(&key.tag(&[&digest.0]).0);
        }
        &self.bytes
    }

    pub fn finish_signed(&mut self, scope: &Scope, key: &SigningKey) -> &[u8] {
        let digest = self.frame(scope, 2, 64);
        let claim = key.sign(scope, Party::Client(self.client), BundleClaim(digest));
        self.bytes.extend_from_slice(&claim.signed().signature.0);
        &self.bytes
    }

    /// Finishes the bundle with the signature that a fault model needs. `keys`: those of the voting
    /// nodes, if they trust this client. Only mode `lean` uses them.
    pub fn finish_signed_in(
        &mut self,
        model: FaultModel,
        scope: &Scope,
        identity: &Identity,
        keys: &[MacKey],
    ) -> &[u8] {
        if model != FaultModel::Lean {
            return self.finish_signed(scope, identity.signing());
        }
        let digest = self.frame(scope, 3, 64 + 64 + keys.len() * TAG_BYTES);
        let me = Party::Client(self.client);
        let claim = identity.signing().sign(scope, me, BundleClaim(digest));
        self.bytes.extend_from_slice(&identity.public().to_bytes());
        self.bytes.extend_from_slice(&claim.signed().signature.0);
        // They cover the signature, so nobody else can spoil it for a node that checks only its tag.
        for key in keys {
            let tag = key.tag(&[&digest.0, &claim.signed().signature.0]);
            self.bytes.extend_from_slice(&tag.0);
        }
        &self.bytes
    }

    /// Finishes the bundle without an authenticator, for mode `crash`.
    pub fn finish_bare(&mut self, scope: &Scope) -> &[u8] {
        self.frame(scope, 0, 0);
        &self.bytes
    }

    fn frame(&mut self, scope: &Scope, kind: u8, auth_len: usize) -> Digest {
        let content_len =
            u32::try_from(self.bytes.len() - BUNDLE_HEADER).expect("a bundle is far below 4 GiB");
        let auth_len = u16::try_from(auth_len).expect("at most NODES_MAX tags");
        self.bytes[..4].copy_from_slice(&content_len.to_le_bytes());
        self.bytes[4] = kind;
        self.bytes[5..7].copy_from_slice(&auth_len.to_le_bytes());
        self.bytes[self.count_at..self.count_at + 2].copy_from_slice(&self.count.to_le_bytes());
        self.digest = scope.digest(Context::Bundle, &self.bytes[BUNDLE_HEADER..]);
        self.digest
    }
}

/// The keys of the writer belong to this client. Clears the bundle.
pub fn name_client(writer: &mut BundleWriter, client: ClientId) {
    writer.named = client;
    writer.clear();
}

/// The most bytes of a request with an operation of `len` bytes.
pub fn request_bytes(len: usize) -> usize {
    REQUEST_HEADER + len
}

/// Takes the finished bundle, and begins the next one in the memory of `spare`.
pub fn swap_buffer(writer: &mut BundleWriter, spare: Vec<u8>) -> Vec<u8> {
    let bundle = std::mem::replace(&mut writer.bytes, spare);
    writer.clear();
    bundle
}
