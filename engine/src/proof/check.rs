//! Checks a proof.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use thiserror::Error;
use twostep_crypto::ClusterId;
use twostep_net::pool::Body;
use twostep_protocol::certificates::prove_birth;
use xxhash_rust::xxh3::xxh3_64;

use super::frames::{BEGIN, BIRTH, BODY, CERTIFICATE, CLUSTER, MAGIC, VALUE, read_frame};
use crate::configuration::Configuration;
use crate::discovery::pages::decode_birth;
use crate::message::batch::{Authenticator, Batch, BundleView, Malformed, RequestKind};
use crate::message::part::Append;
use crate::node::ClusterFile;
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
}

/// An operation in a proof, or a part of a large one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub struct ProvenRequest<'a> {
    pub decree: Decree,
    pub index: u32,
    pub client: ClientId,
    /// Copies of one request have the same session and seq.
    pub session: SessionId,
    pub seq: Seq,
    /// Whether it is a part: `is_last u8 | offset u32 | bytes`.
    pub is_part: bool,
    pub operation: &'a [u8],
}

/// Why a file proves nothing.
#[derive(Debug, Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum Refuted {
    #[error("this file is no proof")]
    NoProof,
    #[error("the proof is cut short")]
    Cut,
    #[error("the proof is of the cluster {0}, not of the one with the given id")]
    OtherCluster(ClusterId),
    #[error("the proof was altered: {0}")]
    Altered(&'static str),
    #[error("cannot read the proof: {0}")]
    Io(io::Error),
}

impl From<io::Error> for Refuted {
    fn from(error: io::Error) -> Refuted {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Refuted::Cut,
            _ => Refuted::Io(error),
        }
    }
}

/// Whether a file with these first bytes is meant as a proof.
pub fn is_proof(beginning: &[u8]) -> bool {
    beginning.starts_with(MAGIC)
}

/// Checks a proof of the cluster with this id. `each` gets the operations as they are read: believe
/// none of them before this has returned `Ok`.
///
/// # Errors
/// [`Refuted`].
pub fn check(
    mut input: impl Read,
    cluster: ClusterId,
    mut each: impl FnMut(ProvenRequest<'_>),
) -> Result<Proven, Refuted> {
    let (epochs, begin) = read_epochs(&mut input, cluster)?;
    let begin = begin
        .split_first_chunk()
        .and_then(|(decree, chain)| Some((*decree, chain.try_into().ok()?)));
    let (decree, digest) = begin.ok_or(Refuted::Altered("it has no beginning"))?;
    let (mut decree, mut digest) = (Decree(u64::from_le_bytes(decree)), Digest(digest));
    let mut proven = Proven::default();
    let certificate = loop {
        let (kind, bytes) = read_frame(&mut input)?;
        if kind == CERTIFICATE {
            break bytes;
        }
        decree = Decree(decree.0.saturating_add(1));
        let epoch = epoch_of(&epochs, decree).unwrap_or(&epochs[0]);
        let follows = proven.last == Decree::NONE || proven.last.0 == decree.0 - 1;
        let value = match kind {
            VALUE => bytes.try_into().ok().map(|value| Value(Digest(value))),
            BODY if follows => parse(bytes, epoch).map(|batch| {
                proven.add(decree, &batch, &mut each);
                batch.value()
            }),
            _ => None,
        };
        let value = value.ok_or(Refuted::Altered("a decree is malformed or out of place"))?;
        digest = chain(&epoch.scope(), digest, decree, value);
    };
    let last = &epochs[epochs.len() - 1];
    let certificate = read_certificate(&epochs, &certificate).filter(|one| {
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
    if input.read(&mut [0])? > 0 {
        return Err(Refuted::Altered("bytes follow its end"));
    }
    let number = |decree| epoch_of(&epochs, decree).map_or(0, |epoch| epoch.epoch().0);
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
    if !is_proof(&magic) {
        return Err(Refuted::NoProof);
    }
    let (kind, bytes) = read_frame(input)?;
    let text = bytes
        .split_first_chunk()
        .filter(|(check, text)| kind == CLUSTER && xxh3_64(text).to_le_bytes() == **check);
    let file = text.and_then(|(_, text)| {
        ClusterFile::parse(Path::new("proof"), str::from_utf8(text).ok()?).ok()
    });
    let first = file
        .ok_or(Refuted::Altered("its cluster file is damaged"))?
        .configuration;
    if first.cluster() != cluster {
        return Err(Refuted::OtherCluster(first.cluster()));
    }
    let mut epochs = vec![first];
    loop {
        let (present, (kind, bytes)) = (&epochs[epochs.len() - 1], read_frame(input)?);
        if kind == BEGIN {
            return Ok((epochs, bytes));
        }
        let birth = decode_birth(&bytes, present).filter(|_| kind == BIRTH);
        let next = birth.and_then(|birth| prove_birth(present, &birth));
        epochs.push(Arc::new(next.ok_or(Refuted::Altered(
            "the learners have not signed the end of an epoch",
        ))?));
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
    fn add(&mut self, decree: Decree, batch: &Batch, each: &mut impl FnMut(ProvenRequest<'_>)) {
        if self.last == Decree::NONE {
            self.first = decree;
        }
        self.last = decree;
        let requests = batch
            .bundles()
            .flat_map(|bundle| bundle.requests().map(move |one| (bundle.client, one)));
        for ((client, request), index) in requests.zip(0..) {
            let (is_part, operation) = match (request.kind, Append::parse(request.operation)) {
                (RequestKind::Operation, _) => (false, request.operation),
                (RequestKind::Part, Some(append)) => (false, append.operation),
                (RequestKind::Part, None) => (true, request.operation),
                _ => continue,
            };
            let (session, seq) = (request.session, request.seq);
            self.operations += 1;
            each(ProvenRequest {
                decree,
                index,
                client,
                session,
                seq,
                is_part,
                operation,
            });
        }
    }
}
