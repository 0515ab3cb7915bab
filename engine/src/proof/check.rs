//! Checks a proof.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use twostep_crypto::ClusterId;
use twostep_net::pool::Body;
use twostep_protocol::certificates::prove_birth;
use xxhash_rust::xxh3::xxh3_64;

use super::frames::{
    BEGIN, BIRTH, BODY, CERTIFICATE, CLUSTER, COMPRESSED_BODY, MAGIC, NOTE, SUMMARY, VALUE,
    read_frame,
};
use super::marks::Marks;
use super::proven::{Proven, ProvenRequest};
use super::refuted::Refuted;
use crate::configuration::{Configuration, PROTOCOL_VERSION};
use crate::discovery::pages::decode_birth;
use crate::disk::newer;
use crate::message::batch::{Authenticator, Batch, BundleView, Malformed};
use crate::node::ClusterFile;
use crate::node::setup::epochs::is_newer_birth;
use crate::node::setup::format::is_newer;
use crate::order::{epoch_of, read_certificate};
use crate::protocol::ordering::learner::chain;
use crate::quorum::FaultModel;
use crate::types::{Decree, Digest, Value};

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
            BODY | COMPRESSED_BODY if follows => {
                parse(bytes, epoch).map(|batch| (batch.value(), Some(batch)))
            }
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
            proven.add(decree, epoch.version(), (batch, note), &mut each)?;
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

#[cfg(test)]
mod tests;
