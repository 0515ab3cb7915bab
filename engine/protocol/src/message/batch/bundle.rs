//! Requests in bundles: one bundle for all requests that a client connection sent together.

use std::ops::Range;

use twostep_crypto::{Context, Scope, Signable, Signature};
use twostep_net::pool::Body;

use super::key_mark::{self, MARK_BYTES};
use super::malformed::{Malformed, Reader};
use super::requests::{FIRST, Request, RequestKind, RequestReader};
use crate::configuration::Limits;
use crate::types::{ClientId, Digest, SessionId, Timestamp};

/// The length of one tag of an authenticator.
pub const TAG_BYTES: usize = 16;

/// The most Opens of one bundle. Each makes every learner keep a session.
pub const OPENS_MAX: usize = 64;

pub(super) const BUNDLE_HEADER: usize = 4 + 1 + 2;
pub(super) const TIME_BYTES: usize = 8;
pub(super) const BODY_HEADER: usize = TIME_BYTES + 4;

/// The proof that a client made a bundle (protocol.md section 5.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authenticator<'a> {
    /// Mode `crash`: links authenticate clients.
    None,
    /// One tag of the bundle's digest for each acceptor and proposer, ascending by node id.
    Mac(&'a [u8]),
    /// An Ed25519 signature of the bundle's digest.
    Signature(Signature),
    /// The same with the client's [public identity](twostep_crypto::PublicIdentity). Mode `lean`:
    /// nodes that do not list the client can check it, too. Clients that the nodes trust add tags,
    /// which cost less to check.
    Identified {
        identity: &'a [u8; 64],
        signature: Signature,
        /// As in [`Authenticator::Mac`], or empty.
        tags: &'a [u8],
    },
}

impl Authenticator<'_> {
    /// The tag for the node at `place` among the acceptors and proposers.
    pub fn tag(&self, place: usize) -> Option<[u8; TAG_BYTES]> {
        match self {
            Authenticator::Mac(tags) | Authenticator::Identified { tags, .. } => {
                tags.as_chunks().0.get(place).copied()
            }
            Authenticator::None | Authenticator::Signature(_) => None,
        }
    }
}

/// What a client signs: the digest of its bundle.
pub struct BundleClaim(pub Digest);

impl Signable for BundleClaim {
    const CONTEXT: Context = Context::Request;
    fn write_signable(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0.0);
    }
}

#[derive(Clone, Copy, Debug)]
pub struct BundleView<'a> {
    /// The client that the bundle names. The authenticator proves it.
    pub client: ClientId,
    pub authenticator: Authenticator<'a>,
    /// The number of requests, at least 1.
    pub count: usize,
    least_time: Option<Timestamp>,
    content: &'a [u8],
    requests: &'a [u8],
    encoded: &'a [u8],
}

impl<'a> BundleView<'a> {
    /// The digest that the authenticator proves, and that the value covers.
    pub fn digest(&self, scope: &Scope) -> Digest {
        scope.digest(Context::Bundle, self.content)
    }

    /// The members of a named append have no session on the wire. Here they have the session and
    /// seq of their head, as the members of other batches do.
    pub fn requests(&self) -> impl Iterator<Item = Request<'a>> + use<'a> {
        let mut head = None;
        self.marked_requests().map(move |(request, _)| match head {
            Some((session, seq))
                if request.kind == RequestKind::Operation
                    && (request.session == SessionId::NONE
                        || (request.session, request.seq) == (session, seq)) =>
            {
                Request {
                    session,
                    seq,
                    ..request
                }
            }
            _ => {
                head =
                    (request.kind == RequestKind::Admin).then_some((request.session, request.seq));
                request
            }
        })
    }

    /// Appends the bundle without its authenticator. Its digest stays the same.
    pub fn write_bare(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.encoded[..4]);
        out.extend_from_slice(&[0; BUNDLE_HEADER - 4]);
        out.extend_from_slice(self.content);
    }

    /// Each request as it was sent, and whether it is the first operation that its client has sent under its seq.
    pub fn marked_requests(&self) -> impl Iterator<Item = (Request<'a>, bool)> + use<'a> {
        let mut reader = RequestReader::new(self.requests);
        (0..self.count).map_while(move |_| reader.read().ok())
    }

    /// Learners execute its requests at no earlier agreed time (protocol.md section 11).
    pub fn least_time(&self) -> Option<Timestamp> {
        self.least_time
    }

    /// Whether its requests may run in a decree with this agreed time.
    pub fn may_run_at(&self, time: Timestamp) -> bool {
        self.least_time.is_none_or(|least| least <= time)
    }

    pub fn encoded(&self) -> &'a [u8] {
        self.encoded
    }

    pub(super) fn content(&self) -> &'a [u8] {
        self.content
    }

    /// The bundle as nodes see it from protocol version 5 on. With a mark, `client` is the id of the
    /// keys, and the mark is not among the requests.
    #[inline]
    pub(crate) fn by_keys(self) -> BundleView<'a> {
        match key_mark::read(self.requests) {
            Some(keys) if !self.has_lost_mark() && self.count > 1 && keys != self.client => {
                BundleView {
                    client: keys,
                    count: self.count - 1,
                    requests: &self.requests[MARK_BYTES..],
                    ..self
                }
            }
            _ => self,
        }
    }

    fn named_client(&self) -> ClientId {
        ClientId(*self.content.first_chunk().expect("the bundle was checked"))
    }

    /// Whether [`by_keys`](Self::by_keys) has removed a mark.
    #[inline]
    pub(crate) fn has_lost_mark(&self) -> bool {
        self.client != self.named_client()
    }

    /// Decodes one bundle and checks all of it.
    pub(super) fn read(
        reader: &mut Reader<'a>,
        limits: &Limits,
    ) -> Result<BundleView<'a>, Malformed> {
        let view = BundleView::skim(reader)?;
        if view.count == 0 {
            return Err(Malformed::Empty);
        }
        let mut requests = RequestReader::new(view.requests);
        let signed = !matches!(view.authenticator, Authenticator::Mac(_));
        let mut opens = 0;
        for _ in 0..view.count {
            let (request, is_first) = requests.read()?;
            if is_first && view.least_time.is_none() {
                let (what, found) = ("request", FIRST);
                return Err(Malformed::Kind { what, found });
            }
            let (found, limit) = (request.operation.len(), limits.request_bytes_max as usize);
            Malformed::above("an operation", found, limit)?;
            let bare = request.operation.is_empty();
            match request.kind {
                RequestKind::Open if signed && bare && request.session.is_opening() => opens += 1,
                RequestKind::Open => return Err(Malformed::Open),
                RequestKind::Close if !bare => return Err(Malformed::Close),
                RequestKind::Close
                | RequestKind::Operation
                | RequestKind::Admin
                | RequestKind::Query
                | RequestKind::Part => {}
            }
        }
        Malformed::above("the number of Opens in a bundle", opens, OPENS_MAX)?;
        requests.reader.end()?;
        Ok(view)
    }

    /// Decodes one bundle without its requests.
    pub(super) fn skim(reader: &mut Reader<'a>) -> Result<BundleView<'a>, Malformed> {
        let whole = reader.rest();
        let content_len = reader.u32("bundle")? as usize;
        let kind = reader.u8("bundle")?;
        let auth_len = usize::from(reader.u16("bundle")?);
        let content = reader.bytes(content_len, "bundle")?;
        let proof = reader.bytes(auth_len, "authenticator")?;
        let authenticator = match kind {
            0 if proof.is_empty() => Authenticator::None,
            1 if proof.len() % TAG_BYTES == 0 => Authenticator::Mac(proof),
            2 => {
                let signature = proof.try_into();
                let signature = signature.map_err(|_| Malformed::Truncated("signature"))?;
                Authenticator::Signature(Signature(signature))
            }
            3 => {
                let parts = proof.split_first_chunk();
                let parts =
                    parts.and_then(|(identity, rest)| Some((identity, rest.split_first_chunk()?)));
                let (identity, (signature, tags)) =
                    parts.ok_or(Malformed::Truncated("signature"))?;
                if tags.len() % TAG_BYTES != 0 {
                    return Err(Malformed::Trailing(tags.len()));
                }
                Authenticator::Identified {
                    identity,
                    signature: Signature(*signature),
                    tags,
                }
            }
            0 | 1 => return Err(Malformed::Trailing(proof.len())),
            found => {
                let what = "authenticator";
                return Err(Malformed::Kind { what, found });
            }
        };
        let mut header = Reader::new(content);
        let client = ClientId(header.array("bundle")?);
        let (mut count, mut least_time) = (header.u16("bundle")?, None);
        if count == 0 && header.remaining() > 0 {
            least_time = Some(Timestamp(header.u64("bundle")?));
            count = header.u16("bundle")?;
        }
        let encoded = &whole[..whole.len() - reader.remaining()];
        Ok(BundleView {
            client,
            authenticator,
            count: usize::from(count),
            least_time,
            content,
            requests: header.rest(),
            encoded,
        })
    }
}

/// A bundle of a batch as nodes see it from protocol version 5 on: with the id of its keys, and without
/// their mark.
#[inline]
pub fn by_keys(bundle: BundleView<'_>) -> BundleView<'_> {
    bundle.by_keys()
}

/// The client that followers report.
#[inline]
pub fn named_client(bundle: &BundleView<'_>) -> ClientId {
    bundle.named_client()
}

/// A checked bundle that owns its bytes.
#[derive(Clone, Debug)]
pub struct Bundle {
    bytes: Body,
    digest: Digest,
}

impl Bundle {
    /// Checks that `bytes` are exactly one bundle within the limits, and computes its digest.
    pub fn parse(bytes: Body, scope: &Scope, limits: &Limits) -> Result<Bundle, Malformed> {
        let mut reader = Reader::new(&bytes);
        let view = BundleView::read(&mut reader, limits)?;
        reader.end()?;
        let (found, limit) = (bytes.len() + BODY_HEADER, limits.body_bytes_max as usize);
        Malformed::above("a bundle", found, limit)?;
        let digest = view.digest(scope);
        Ok(Bundle { bytes, digest })
    }

    /// The same content with another authenticator.
    pub(super) fn with_bytes(self, bytes: Body) -> Bundle {
        Bundle { bytes, ..self }
    }

    /// If the bundle names new keys of its client, the view has the id of these keys.
    pub fn view(&self) -> BundleView<'_> {
        let view = BundleView::skim(&mut Reader::new(&self.bytes));
        view.expect("the bundle was checked").by_keys()
    }

    pub fn digest(&self) -> Digest {
        self.digest
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }
}

/// The range of the content in an encoded bundle that has tags or is of mode `lean`; none for any
/// other bytes.
pub fn authenticated_content(bundle: &[u8]) -> Option<Range<usize>> {
    let view = BundleView::skim(&mut Reader::new(bundle)).ok()?;
    let is_checked = matches!(
        view.authenticator,
        Authenticator::Mac(_) | Authenticator::Identified { .. }
    );
    is_checked.then_some(BUNDLE_HEADER..BUNDLE_HEADER + view.content.len())
}
