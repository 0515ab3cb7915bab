//! Whether a client made a bundle: the check of its authenticator (protocol.md section 5.1).
//!
//! Each acceptor checks its own tag before it votes, so a leader cannot invent requests. A learner
//! executes what is decided, whatever its own tag says.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use twostep_crypto::{
    Identity, MacKey, PublicIdentity, Scope, Signature, Signed, Tag, VerifyingKey, WeakKey,
    authenticator_key, verify_batch,
};

use crate::clients::{ClientDirectory, ClientEntry};
use crate::configuration::version::Rule;
use crate::configuration::{Admission, Configuration};
use crate::machine::Refusal;
use crate::machine::signature_counts::SignatureCounts;
use crate::message::batch::{
    Authenticator, BUNDLES_MAX, Bundle, BundleClaim, BundleView, Malformed, TAG_BYTES,
};
use crate::quorum::FaultModel;
use crate::types::{ClientId, Digest, NodeId, Party};

/// Verifies the requests of all clients that a node knows. The loops of the node share it.
#[derive(Debug)]
pub struct RequestVerifier {
    scope: Scope,
    admission: Admission,
    /// Mode `lean`: authenticators name the client's keys.
    identified: bool,
    /// Mode `lean`: whether a leader may propose a bundle for its tag alone. With f ≥ 2, a few
    /// bundles with bad signatures could spoil the reports of more than f acceptors, each with too
    /// few holders to vouch for it.
    proposes_tagged: bool,
    /// Mode `crash` with admission by link: acceptors take every client, and learners check the
    /// list. A refusal could stop the order, because the leader's own vote may bind later
    /// regencies.
    believes_leader: bool,
    /// Whether a bundle may name new keys of its client.
    reads_marks: bool,
    me: NodeId,
    identity: Arc<Identity>,
    /// This node's place among the tags. None if it neither accepts nor proposes.
    place: Option<usize>,
    /// The length of a complete set of tags: one for each voting node. Bytes.
    tags_bytes: usize,
    /// Replaced as a whole when an admin changes the list.
    known: RwLock<Arc<KnownClients>>,
    /// How many signatures of bundles it checked, valid or not.
    checked: AtomicU64,
}

/// The clients after one decree, with the keys that this node shares with them.
#[derive(Debug)]
struct KnownClients {
    directory: Arc<ClientDirectory>,
    /// Those that were revoked last, too.
    keys: BTreeMap<ClientId, ClientKeys>,
}

#[derive(Clone, Debug)]
struct ClientKeys {
    mac: Option<MacKey>,
    entry: ClientEntry,
    /// Whether this node has seen a bad signature in the client's name.
    doubted: Arc<AtomicBool>,
}

/// Mode `lean`: when the tag of a trusted client replaces its signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TagsCount {
    Always,
    UnlessDoubted,
    Never,
}

impl RequestVerifier {
    /// Derives the keys that node `me` shares with each of the first clients.
    pub fn new(
        configuration: &Configuration,
        me: NodeId,
        identity: Arc<Identity>,
    ) -> Result<RequestVerifier, WeakKey> {
        let known = KnownClients {
            directory: Arc::clone(configuration.clients()),
            keys: BTreeMap::new(),
        };
        let verifier = RequestVerifier {
            scope: configuration.scope(),
            admission: configuration.admission(),
            identified: configuration.model() == FaultModel::Lean,
            proposes_tagged: configuration.f() == 1,
            believes_leader: configuration.model() == FaultModel::Crash
                && configuration.admission() == Admission::Link
                && Rule::ListedClients.holds_in(configuration.version()),
            reads_marks: Rule::Members.holds_in(configuration.version()),
            place: configuration.voting().iter().position(|node| *node == me),
            tags_bytes: configuration.voting().len() * TAG_BYTES,
            known: RwLock::new(Arc::new(known)),
            checked: AtomicU64::new(0),
            me,
            identity,
        };
        // Only the first list comes from a file that an operator can mend.
        let is_first = configuration.epoch().0 == 0;
        let keys = verified(configuration.clients())
            .map(|entry| Ok((entry.public.client_id(), verifier.derive(*entry, is_first)?)));
        let keys = keys.filter(|keys| keys.is_ok() || is_first);
        let keys = keys.collect::<Result<_, WeakKey>>()?;
        verifier.replace(Arc::clone(configuration.clients()), keys);
        Ok(verifier)
    }

    /// Takes a newer list of clients. It holds for the next check.
    pub fn update(&self, directory: &Arc<ClientDirectory>) {
        let before = self.known();
        if directory.changes() <= before.directory.changes() {
            return;
        }
        let keys = verified(directory).filter_map(|entry| {
            let client = entry.public.client_id();
            let same = before.keys.get(&client).filter(|keys| keys.entry == *entry);
            // Nobody can share a key with a client whose own key is unusable.
            let keys = same.cloned().or_else(|| self.derive(*entry, false).ok())?;
            Some((client, keys))
        });
        self.replace(Arc::clone(directory), keys.collect());
    }

    fn replace(&self, directory: Arc<ClientDirectory>, keys: BTreeMap<ClientId, ClientKeys>) {
        let known = Arc::new(KnownClients { directory, keys });
        *self.known.write().unwrap_or_else(PoisonError::into_inner) = known;
    }

    fn known(&self) -> Arc<KnownClients> {
        Arc::clone(&self.known.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// A node shares no key with itself, so as its own client it signs. In the first list its keys are a mistake.
    fn derive(&self, entry: ClientEntry, is_first_list: bool) -> Result<ClientKeys, WeakKey> {
        let trusted = self.identified && entry.trusted;
        let tagged = self.place.is_some()
            && (self.admission == Admission::Mac || trusted)
            && (is_first_list || entry.public != self.identity.public());
        let (client, public) = (entry.public.client_id(), &entry.public);
        let mac =
            tagged.then(|| authenticator_key(&self.scope, &self.identity, public, client, self.me));
        let mac = mac.transpose()?;
        Ok(ClientKeys {
            mac,
            entry,
            doubted: Arc::default(),
        })
    }

    pub fn checked(&self) -> SignatureCounts {
        SignatureCounts {
            bundles: self.checked.load(Ordering::Relaxed),
            ..SignatureCounts::default()
        }
    }

    /// The clients, as this node knows them.
    pub fn directory(&self) -> Arc<ClientDirectory> {
        Arc::clone(&self.known().directory)
    }

    /// Whether this node verifies requests of a client: it may send them, or was revoked lately.
    pub fn knows(&self, client: ClientId) -> bool {
        self.known().keys.contains_key(&client)
    }

    /// Refuses a client that may send no more requests.
    pub fn admit(&self, client: ClientId) -> Result<(), Refusal> {
        let listed = self.known().directory.get(client).is_some();
        listed.then_some(()).ok_or(Refusal::UnknownClient)
    }

    /// A bundle of a batch, with the id of the keys that must have made it.
    pub(crate) fn by_keys<'a>(&self, bundle: BundleView<'a>) -> BundleView<'a> {
        if self.reads_marks {
            bundle.by_keys()
        } else {
            bundle
        }
    }

    /// Checks a client's signature of the bundle with this digest.
    pub fn check_signature(
        &self,
        client: ClientId,
        bundle: Digest,
        signature: Signature,
    ) -> Result<(), Refusal> {
        let known = self.known();
        let keys = known.keys.get(&client).ok_or(Refusal::UnknownClient)?;
        self.checked.fetch_add(1, Ordering::Relaxed);
        signed(client, bundle, signature)
            .check(&self.scope, &keys.entry.public.sign)
            .map_err(|_| Refusal::BadSignature)
    }

    /// Checks the authenticator of one bundle.
    pub fn check(&self, bundle: &BundleView<'_>, digest: &Digest) -> Result<(), Refusal> {
        self.check_one(bundle, digest, TagsCount::Always)
    }

    /// The same for a bundle that this node would propose. In mode `lean` it checks the signature
    /// of a trusted client once it has seen a bad one, so the client cannot depose one leader after
    /// the other.
    pub(crate) fn check_submitted(
        &self,
        bundle: &BundleView<'_>,
        digest: &Digest,
    ) -> Result<(), Refusal> {
        self.check_one(bundle, digest, self.submitted_tags())
    }

    fn submitted_tags(&self) -> TagsCount {
        if self.proposes_tagged {
            TagsCount::UnlessDoubted
        } else {
            TagsCount::Never
        }
    }

    /// Whether a leader checks the signature of this bundle, even if its tag is right.
    pub(crate) fn needs_signature(&self, bundle: &BundleView<'_>) -> bool {
        match bundle.authenticator {
            Authenticator::Identified { tags, .. } => tags.is_empty() || !self.proposes_tagged,
            Authenticator::Signature(_) => self.admission != Admission::Link,
            _ => false,
        }
    }

    /// The results of [`check_submitted`](Self::check_submitted) for each bundle. It checks their
    /// signatures together.
    pub(crate) fn check_each_submitted(&self, bundles: &[Bundle]) -> Vec<Result<(), Refusal>> {
        let mut batch = BatchVerifier {
            tags: self.submitted_tags(),
            ..self.batch()
        };
        // The place of the bundle of each signature.
        let (mut results, mut places) = (Vec::with_capacity(bundles.len()), Vec::new());
        for (place, bundle) in bundles.iter().enumerate() {
            results.push(batch.check_next(&bundle.view(), &bundle.digest()));
            places.resize(batch.signed.len(), place);
        }
        batch.each_bad_signature(|bad| results[places[bad]] = Err(Refusal::Unauthentic));
        results
    }

    /// The same with a result that all nodes share: in mode `lean` only the signature counts.
    pub(crate) fn check_for_all(
        &self,
        bundle: &BundleView<'_>,
        digest: &Digest,
    ) -> Result<(), Refusal> {
        self.check_one(bundle, digest, TagsCount::Never)
    }

    fn check_one(
        &self,
        bundle: &BundleView<'_>,
        digest: &Digest,
        tags: TagsCount,
    ) -> Result<(), Refusal> {
        let mut batch = BatchVerifier {
            tags,
            ..self.batch()
        };
        batch.check(bundle, digest);
        batch.finish()
    }

    /// Begins to check the bundles of one batch.
    pub fn batch(&self) -> BatchVerifier<'_> {
        self.verifies(true)
    }

    /// Mode `lean`: the same for a batch that may be decided. This node need not list its clients:
    /// it may learn of them only after it has voted. Learners open no session for a client that a
    /// liar made up.
    pub fn bound_batch(&self) -> BatchVerifier<'_> {
        self.verifies(false)
    }

    fn verifies(&self, listed: bool) -> BatchVerifier<'_> {
        BatchVerifier {
            verifier: self,
            known: self.known(),
            listed,
            tags: TagsCount::Always,
            bundles: 0,
            result: Ok(()),
            signed: Vec::new(),
            trusted: Vec::new(),
        }
    }
}

/// Checks the bundles of one batch: tags one by one, signatures together at the end.
pub struct BatchVerifier<'a> {
    verifier: &'a RequestVerifier,
    known: Arc<KnownClients>,
    /// Whether all clients must be in the list.
    listed: bool,
    tags: TagsCount,
    bundles: usize,
    result: Result<(), Refusal>,
    signed: Vec<(Signed<BundleClaim>, VerifyingKey)>,
    /// The places of trusted clients in `signed`, each with its [`ClientKeys::doubted`].
    trusted: Vec<(usize, Arc<AtomicBool>)>,
}

impl BatchVerifier<'_> {
    pub fn check(&mut self, bundle: &BundleView<'_>, digest: &Digest) {
        self.bundles += 1;
        if self.verifier.identified && self.bundles > BUNDLES_MAX {
            let (what, found, limit) = ("the bundles of a batch", self.bundles, BUNDLES_MAX);
            self.result = Err(Malformed::Limit { what, found, limit }.into());
        }
        if self.result.is_ok() {
            self.result = self.check_next(bundle, digest);
        }
    }

    /// Returns the result for all bundles: the refusal of the first bad one.
    pub fn finish(self) -> Result<(), Refusal> {
        self.result?;
        let mut result = Ok(());
        self.each_bad_signature(|_| result = Err(Refusal::Unauthentic));
        result
    }

    /// Checks the signatures, and calls `on_bad` with the place of each bad one among them.
    fn each_bad_signature(self, mut on_bad: impl FnMut(usize)) {
        if self.signed.is_empty() {
            return;
        }
        let verifier = self.verifier;
        verifier
            .checked
            .fetch_add(self.signed.len() as u64, Ordering::Relaxed);
        let results = verify_batch(&verifier.scope, self.signed);
        for (place, _) in results.iter().enumerate().filter(|(_, one)| one.is_err()) {
            on_bad(place);
            let mut trusted = self.trusted.iter();
            if let Some((_, doubted)) = trusted.find(|(at, _)| *at == place) {
                doubted.store(true, Ordering::Relaxed);
            }
        }
    }

    fn check_next(&mut self, bundle: &BundleView<'_>, digest: &Digest) -> Result<(), Refusal> {
        let verifier = self.verifier;
        let bundle = &verifier.by_keys(*bundle);
        // Before version 5 this is a submission that nodes of earlier releases would read otherwise.
        if bundle.has_lost_mark() && !verifier.reads_marks {
            return Err(Refusal::Unauthentic);
        }
        let keys = self.known.keys.get(&bundle.client);
        if let Authenticator::Identified {
            identity,
            signature,
            tags,
        } = bundle.authenticator
        {
            if !verifier.identified {
                return Err(Refusal::Unauthentic);
            }
            let known = keys.filter(|keys| keys.entry.public.to_bytes() == *identity);
            // The client is trusted. If a tag is bad all the same, its signature decides.
            let tag = || {
                let key = known?.mac.as_ref()?;
                let tag = bundle.authenticator.tag(verifier.place?)?;
                key.verify(&[&digest.0, &signature.0], &Tag(tag)).ok()
            };
            let counts = match self.tags {
                TagsCount::Always => true,
                TagsCount::UnlessDoubted => {
                    known.is_some_and(|keys| !keys.doubted.load(Ordering::Relaxed))
                }
                TagsCount::Never => false,
            };
            if counts && tags.len() == verifier.tags_bytes && tag().is_some() {
                return Ok(());
            }
            if let Some(keys) = known.filter(|keys| keys.entry.trusted && verifier.proposes_tagged)
            {
                self.trusted
                    .push((self.signed.len(), Arc::clone(&keys.doubted)));
            }
            let key = match known {
                Some(keys) => keys.entry.public.sign,
                None if self.listed => return Err(Refusal::UnknownClient),
                None => {
                    let public = PublicIdentity::from_bytes(identity);
                    let public = public.map_err(|_| Refusal::Unauthentic)?;
                    if public.client_id() != bundle.client {
                        return Err(Refusal::Unauthentic);
                    }
                    public.sign
                }
            };
            self.signed
                .push((signed(bundle.client, *digest, signature), key));
            return Ok(());
        }
        if verifier.identified {
            return Err(Refusal::Unauthentic);
        }
        if verifier.believes_leader {
            return Ok(());
        }
        let keys = keys.ok_or(Refusal::UnknownClient)?;
        match (verifier.admission, bundle.authenticator) {
            (Admission::Link, _) => Ok(()),
            (Admission::Mac | Admission::Signed, Authenticator::Signature(signature)) => {
                let signed = signed(bundle.client, *digest, signature);
                self.signed.push((signed, keys.entry.public.sign));
                Ok(())
            }
            // Every node checks the length, so no bundle carries tags for nobody.
            (Admission::Mac, Authenticator::Mac(tags)) if tags.len() == verifier.tags_bytes => {
                let place = verifier.place.ok_or(Refusal::Unauthentic)?;
                let tag = bundle.authenticator.tag(place);
                let tag = tag.ok_or(Refusal::Unauthentic)?;
                let key = keys.mac.as_ref().ok_or(Refusal::Unauthentic)?;
                key.verify(&[&digest.0], &Tag(tag))
                    .map_err(|_| Refusal::Unauthentic)
            }
            (Admission::Mac | Admission::Signed, _) => Err(Refusal::Unauthentic),
        }
    }
}

/// The clients whose requests a node verifies: those that were revoked last, too.
fn verified(directory: &ClientDirectory) -> impl Iterator<Item = &ClientEntry> {
    let listed = directory.iter().map(|(_, entry)| entry);
    directory.revoked().chain(listed)
}

fn signed(client: ClientId, bundle: Digest, signature: Signature) -> Signed<BundleClaim> {
    Signed {
        signer: Party::Client(client),
        content: BundleClaim(bundle),
        signature,
    }
}

#[cfg(test)]
#[path = "verifier_tests.rs"]
mod tests;
