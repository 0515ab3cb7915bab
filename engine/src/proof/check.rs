//! Checks a proof.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use twostep_crypto::ClusterId;
use twostep_net::pool::Body;
use twostep_protocol::__private::{Rule, by_keys};
use twostep_protocol::certificates::prove_birth;
use xxhash_rust::xxh3::xxh3_64;

use super::frames::{
    BEGIN, BIRTH, BODY, CERTIFICATE, CLUSTER, MAGIC, NOTE, SUMMARY, VALUE, read_frame,
};
use super::marks::Marks;
use super::refuted::Refuted;
use crate::configuration::{Configuration, PROTOCOL_VERSION};
use crate::discovery::pages::decode_birth;
use crate::disk::newer;
use crate::execution::append_batch::BatchHead;
use crate::execution::notes::Note;
use crate::message::batch::{Authenticator, Batch, BundleView, Malformed, RequestKind};
use crate::message::part::{Append, Part};
use crate::node::ClusterFile;
use crate::node::setup::epochs::is_newer_birth;
use crate::node::setup::format::is_newer;
use crate::order::{epoch_of, read_certificate};
use crate::protocol::ordering::learner::chain;
use crate::quorum::FaultModel;
use crate::types::{ClientId, Decree, Digest, Seq, SessionId, Value};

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
}

/// Whether a file with these first bytes is meant as a proof.
pub fn is_proof(beginning: &[u8]) -> bool {
    beginning.starts_with(MAGIC) || newer::has_newer_magic(beginning, MAGIC)
}

/// Checks a proof of the cluster with this id, or with this anchor. `each` gets the operations as they are read: believe
/// none of them before this has returned `Ok`.
///
/// # Errors
/// [`Refuted`].
pub fn check(
    mut input: impl Read,
    cluster: ClusterId,
    each: impl FnMut(ProvenRequest<'_>),
) -> Result<Proven, Refuted> {
    let (epochs, begin) = read_epochs(&mut input, cluster)?;
    let last = &epochs[epochs.len() - 1];
    check_decrees(input, &epochs, &begin, each).map_err(|why| unless_newer(why, last))
}

/// This release cannot tell an alteration from a rule of a protocol version that it does not speak.
fn unless_newer(why: Refuted, epoch: &Configuration) -> Refuted {
    match why {
        Refuted::Altered(_) if epoch.version() > PROTOCOL_VERSION => newer::error().into(),
        why => why,
    }
}

fn check_decrees(
    mut input: impl Read,
    epochs: &[Arc<Configuration>],
    begin: &[u8],
    mut each: impl FnMut(ProvenRequest<'_>),
) -> Result<Proven, Refuted> {
    let begin = begin
        .split_first_chunk()
        .and_then(|(decree, chain)| Some((*decree, chain.try_into().ok()?)));
    let (decree, digest) = begin.ok_or(Refuted::Altered("it has no beginning"))?;
    let (mut decree, mut digest) = (Decree(u64::from_le_bytes(decree)), Digest(digest));
    let (mut proven, mut marks) = (Proven::default(), Marks::default());
    let certificate = loop {
        let (kind, bytes) = read_frame(&mut input)?;
        match kind {
            CERTIFICATE => break bytes,
            SUMMARY => marks.on_summary(&bytes)?,
            NOTE => marks.on_note(&bytes)?,
            _ => {}
        }
        if kind == SUMMARY || kind == NOTE {
            continue;
        }
        decree = Decree(decree.0.saturating_add(1));
        let epoch = epoch_of(epochs, decree).unwrap_or(&epochs[0]);
        let follows = proven.last == Decree::NONE || proven.last.0 == decree.0 - 1;
        let value = match kind {
            VALUE => bytes
                .try_into()
                .ok()
                .map(|value| (Value(Digest(value)), None)),
            BODY if follows => parse(bytes, epoch).map(|batch| (batch.value(), Some(batch))),
            _ => None,
        };
        let (value, batch) =
            value.ok_or(Refuted::Altered("a decree is malformed or out of place"))?;
        let note = marks.on_decree(decree, value)?;
        if let Some(batch) = batch {
            // Release 0.2.0 writes neither summaries nor notes, in any protocol version.
            if note.is_none() && marks.has_summaries() {
                return Err(Refuted::Altered("it does not say what was executed"));
            }
            proven.add(decree, epoch.version(), (&batch, note.as_ref()), &mut each);
        }
        digest = chain(&epoch.scope(), digest, decree, value);
    };
    let last = &epochs[epochs.len() - 1];
    let certificate = read_certificate(epochs, &certificate).filter(|one| {
        one.decree > last.base()
            && (last.model() != FaultModel::Crash || one.ending.is_at(one.decree))
    });
    let certificate = certificate.ok_or(Refuted::Altered(
        "the learners have not signed its certificate",
    ))?;
    if (certificate.decree, certificate.chain) != (decree, digest) || proven.last == Decree::NONE {
        return Err(Refuted::Altered(
            "its decrees are not those that the learners have signed",
        ));
    }
    marks.finish(&certificate, last.quorums().reply)?;
    if input.read(&mut [0])? > 0 {
        return Err(Refuted::Altered("bytes follow its end"));
    }
    let number = |decree| epoch_of(epochs, decree).map_or(0, |epoch| epoch.epoch().0);
    proven.epochs = number(proven.last) - number(proven.first) + 1;
    Ok(proven)
}

/// Returns the bytes of the frame `begin`, too.
fn read_epochs(
    input: &mut impl Read,
    cluster: ClusterId,
) -> Result<(Vec<Arc<Configuration>>, Vec<u8>), Refuted> {
    let mut magic = [0; MAGIC.len()];
    input.read_exact(&mut magic)?;
    if newer::has_newer_magic(&magic, MAGIC) {
        return Err(newer::error().into());
    }
    if !is_proof(&magic) {
        return Err(Refuted::NoProof);
    }
    let (kind, bytes) = read_frame(input)?;
    let text = bytes
        .split_first_chunk()
        .filter(|(check, text)| kind == CLUSTER && xxh3_64(text).to_le_bytes() == **check);
    let text = text.and_then(|(_, text)| str::from_utf8(text).ok());
    let first = match text.map(|text| ClusterFile::parse(Path::new("proof"), text)) {
        Some(Ok(file)) => file.configuration,
        Some(Err(error)) if is_newer(&error) => return Err(newer::error().into()),
        _ => return Err(Refuted::Altered("its cluster file is damaged")),
    };
    let mut epochs = vec![first];
    loop {
        let (present, (kind, bytes)) = (&epochs[epochs.len() - 1], read_frame(input)?);
        if kind == BEGIN {
            // The certificate is of the last epoch, so it is no older than the anchor.
            if !epochs.iter().any(|epoch| epoch.cluster() == cluster) {
                return Err(Refuted::OtherCluster(epochs[0].cluster()));
            }
            return Ok((epochs, bytes));
        }
        let birth = decode_birth(&bytes, present).filter(|_| kind == BIRTH);
        if birth.as_ref().is_some_and(is_newer_birth) {
            return Err(newer::error().into());
        }
        let next = birth.and_then(|birth| prove_birth(present, &birth));
        let unsigned = Refuted::Altered("the learners have not signed the end of an epoch");
        let next = next.ok_or_else(|| unless_newer(unsigned, present))?;
        epochs.push(Arc::new(next));
    }
}

fn parse(body: Vec<u8>, epoch: &Configuration) -> Option<Batch> {
    let is_bare = |bundle: &BundleView<'_>, _: &Digest| match bundle.authenticator {
        Authenticator::None => Ok(()),
        _ => Err(Malformed::Trailing(0)),
    };
    Batch::parse(
        Body::from_vec(body),
        &epoch.scope(),
        epoch.limits(),
        is_bare,
    )
    .ok()
}

impl Proven {
    fn add(
        &mut self,
        decree: Decree,
        version: u32,
        (batch, note): (&Batch, Option<&Note>),
        each: &mut impl FnMut(ProvenRequest<'_>),
    ) {
        if self.last == Decree::NONE {
            self.first = decree;
        }
        self.last = decree;
        self.unmarked += u64::from(note.is_none());
        let requests = batch
            .bundles()
            .flat_map(|bundle| bundle.requests().map(move |one| (bundle, one)));
        for ((bundle, request), index) in requests.zip(0..) {
            let (is_part, operation) = match (request.kind, Append::parse(request.operation)) {
                (RequestKind::Operation, _) => (false, request.operation),
                (RequestKind::Part, Some(append)) => (false, append.operation),
                (RequestKind::Part, None) if BatchHead::of(&request).is_none() => {
                    (true, request.operation)
                }
                _ => continue,
            };
            let (session, seq) = (request.session, request.seq);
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
            // The transactions of a large ABCI block take the places of empty operations.
            let substitute = note.filter(|_| !is_part).and_then(|note| {
                let place = note
                    .assembled
                    .binary_search_by_key(&index, |one| one.0)
                    .ok()?;
                Some(&note.assembled[place].1[..])
            });
            let operation = substitute.unwrap_or(operation);
            self.operations += 1;
            self.not_executed += u64::from(is_executed == Some(false));
            each(ProvenRequest {
                decree,
                index,
                client,
                session,
                seq,
                is_part,
                operation,
                is_executed,
            });
        }
    }
}

#[cfg(test)]
mod tests;
