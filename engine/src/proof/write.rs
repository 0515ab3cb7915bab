//! Writes a proof from what the learners serve.

use std::io::{self, Write};
use std::sync::Arc;

use thiserror::Error;
use twostep_protocol::__private::Rule;
use xxhash_rust::xxh3::xxh3_64;

use super::frames::{
    BEGIN, BIRTH, BODY, CERTIFICATE, CLUSTER, COMPRESSED_BODY, MAGIC, NOTE, SUMMARY, VALUE,
    bare_body, write_frame,
};
use super::marks::signed_results;
use super::proven::needs_note;
use crate::client::order_links::OrderLinks;
use crate::client::{Client, FollowError, ReadError, StreamStart};
use crate::configuration::Configuration;
use crate::discovery::pages::encode_birth;
use crate::execution::link::Summary;
use crate::message::{Birth, Certificate};
use crate::node::client_folder::ClientFolderError;
use crate::node::{ClientFolder, ClusterFile};
use crate::order::links::Timeout;
use crate::order::messages::DECREES_MAX;
use crate::order::summaries::Summaries;
use crate::order::{Learners, certificate_from, epoch_of, write_certificate};
use crate::quorum::FaultModel;
use crate::types::{Decree, Digest};

/// How often it asks for a certificate that should exist.
const ATTEMPTS_MAX: u64 = 500;
/// The most summaries in memory.
const SUMMARIES_MAX: u64 = 32 * DECREES_MAX;

/// Why there is no proof.
#[derive(Debug, Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names of the fields say it")]
pub enum ProofError {
    #[error(transparent)]
    Follow(#[from] FollowError),
    #[error(transparent)]
    Folder(#[from] ClientFolderError),
    #[error("the range from decree {0} to decree {1} is empty")]
    Empty(Decree, Decree),
    #[error(
        "in mode crash the nodes sign only the end of an epoch, so no proof reaches beyond decree {0}"
    )]
    Unsigned(Decree),
    #[error("the learners keep no checkpoint before decree {0}; begin later, or with `oldest`")]
    NoBeginning(Decree),
    #[error(
        "the learners certify no checkpoint after decree {0}; see `twostep status --dir NODE-DIR`"
    )]
    NoEnd(Decree),
    #[error(
        "too few learners agree on the results of decree {0}; begin after it, or see `twostep \
         status --dir NODE-DIR`"
    )]
    Unlinked(Decree),
    #[error(
        "decree {0} has a compressed batch, which a proof can only show with its marks; write the usual form"
    )]
    Compressed(Decree),
    #[error("cannot write the proof: {0}")]
    Io(#[from] io::Error),
}

/// Whether a proof says which requests were executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProofForm {
    /// It does, from protocol version 3 on.
    Marked,
    /// It does not. Release 0.2.0 verifies only this form.
    Unmarked,
}

struct Prover<'a> {
    client: &'a Client,
    folder: &'a ClientFolder,
    epochs: Vec<Arc<Configuration>>,
    births: Vec<Birth>,
}

/// Writes a proof of the decrees from `start` up to `until`, or up to the newest one. `folder` is that
/// of `client`. If no checkpoint covers the range yet, it lets the cluster order empty requests up to one.
///
/// # Errors
/// [`ProofError`]. What was written so far proves nothing.
///
/// # Cancel safety
/// After a drop, discard what `out` has got. The next call starts over.
pub async fn write(
    (client, folder): (&Client, &ClientFolder),
    start: StreamStart,
    until: Option<Decree>,
    out: &mut impl Write,
) -> Result<(), ProofError> {
    write_proof(client, folder, start, until, ProofForm::Marked, out).await
}

/// Writes a proof in this form.
///
/// # Errors
/// [`ProofError`]. What was written so far proves nothing.
pub async fn write_proof(
    client: &Client,
    folder: &ClientFolder,
    start: StreamStart,
    until: Option<Decree>,
    form: ProofForm,
    out: &mut impl Write,
) -> Result<(), ProofError> {
    // A range with a known end needs no quorum. The errors below name `newest` only if it is too low.
    let newest = match (start, until) {
        (StreamStart::Oldest, Some(until)) => client.reached_decree(until).await?,
        (StreamStart::At(first), Some(until)) => client.reached_decree(until.max(first)).await?,
        _ => client.newest_decree().await?,
    };
    let until = until.unwrap_or(newest);
    if !Rule::OrderOnDisk.holds_in(client.view().0.version()) {
        return Err(FollowError::Unsupported.into());
    }
    if until > newest {
        return Err(FollowError::Beyond {
            wanted: until,
            newest,
        }
        .into());
    }
    let first = match start {
        StreamStart::Oldest if newest > Decree::NONE => {
            Decree(client.follow(start).await?.read().await?[0].note.decree)
        }
        StreamStart::At(decree) => decree.max(Decree(1)),
        StreamStart::Oldest | StreamStart::Newest => newest.max(Decree(1)),
    };
    if first > newest.next() {
        return Err(FollowError::Beyond {
            wanted: first,
            newest,
        }
        .into());
    }
    if first > until {
        return Err(ProofError::Empty(first, until));
    }
    let mut prover = Prover {
        client,
        folder,
        epochs: Vec::new(),
        births: Vec::new(),
    };
    let end = prover.end(until).await?;
    let (begin, chain) = prover
        .beginning(first, start == StreamStart::Oldest)
        .await?;
    if begin >= until || begin >= first && start != StreamStart::Oldest {
        return Err(ProofError::NoBeginning(if begin >= until {
            until
        } else {
            first
        }));
    }
    let text = ClusterFile::load(&folder.cluster.path)
        .map_err(ClientFolderError::from)?
        .text();
    out.write_all(MAGIC)?;
    write_frame(
        out,
        CLUSTER,
        &[&xxh3_64(text.as_bytes()).to_le_bytes(), text.as_bytes()].concat(),
    )?;
    for birth in prover
        .births
        .iter()
        .filter(|birth| birth.certificate.decree < end.decree)
    {
        write_frame(out, BIRTH, &encode_birth(birth))?;
    }
    write_frame(out, BEGIN, &[&begin.0.to_le_bytes(), &chain.0[..]].concat())?;
    // The decrees around the range give only their values, so they may have expired.
    let mut follower = client
        .follow_wanting(StreamStart::At(begin.next()), None)
        .await?;
    let (mut summaries, mut results) = (Vec::new(), None);
    loop {
        for one in follower.read().await? {
            let decree = Decree(one.note.decree);
            if form == ProofForm::Marked && decree >= first && prover.is_linked(decree) {
                if summaries.is_empty() {
                    summaries = prover.summaries(decree, end.decree).await?;
                }
                let follows = |it: &Summary| {
                    it.link
                        .is_some_and(|link| results.is_none_or(|last| last == link.before))
                };
                let summary = summaries
                    .pop()
                    .filter(follows)
                    .ok_or(ProofError::Unlinked(decree))?;
                results = summary.results();
                write_frame(out, SUMMARY, &summary.to_bytes())?;
                if decree <= until {
                    write_frame(out, NOTE, &one.note.to_bytes())?;
                }
            }
            if (first..=until).contains(&decree) {
                let epoch = epoch_of(&prover.epochs, decree);
                let has_records = epoch.is_some_and(|it| Rule::Records.holds_in(it.version()));
                if form == ProofForm::Unmarked && has_records && needs_note(&one.batch) {
                    return Err(ProofError::Compressed(decree));
                }
                let kind = match one.compressed_content_bytes() {
                    0 => BODY,
                    _ => COMPRESSED_BODY,
                };
                write_frame(out, kind, &bare_body(&one.batch))?;
            } else {
                write_frame(out, VALUE, &one.note.value)?;
            }
            if decree == end.decree {
                if results.is_some() && results != prover.results_in(&end) {
                    return Err(ProofError::Unlinked(decree));
                }
                return Ok(write_frame(out, CERTIFICATE, &write_certificate(&end))?);
            }
        }
    }
}

impl Prover<'_> {
    fn follow_epochs(&mut self) -> Result<(), ProofError> {
        if self.epochs.len() <= self.client.view().0.epoch().0 as usize {
            let (later, known) = (self.client.cluster().births, self.folder.births());
            self.epochs = self.folder.epochs_with(&later)?;
            let later = later
                .iter()
                .filter(|birth| birth.epoch.0 as usize >= known.len());
            self.births = known.iter().chain(later).cloned().collect();
        }
        Ok(())
    }

    fn is_signed(&self, certificate: &Certificate) -> bool {
        let epoch = epoch_of(&self.epochs, certificate.decree);
        epoch.is_some_and(|epoch| epoch.model() != FaultModel::Crash)
    }

    fn is_linked(&self, decree: Decree) -> bool {
        epoch_of(&self.epochs, decree)
            .is_some_and(|epoch| Rule::LinkedNotes.holds_in(epoch.version()))
    }

    fn results_in(&self, certificate: &Certificate) -> Option<Digest> {
        let epoch = epoch_of(&self.epochs, certificate.decree)?;
        signed_results(certificate, epoch.quorums().reply)
    }

    /// The summaries from `first` on, the newest first. It asks for none beyond `last`.
    async fn summaries(&self, first: Decree, last: Decree) -> Result<Vec<Summary>, ProofError> {
        let mut left = Summaries::new(first.0..last.next().0.min(first.0 + SUMMARIES_MAX), None);
        let (links, timeout) = (&mut OrderLinks::new(self.client), &mut Timeout::default());
        let (mut all, mut attempts) = (Vec::new(), 0);
        while !left.range.is_empty() {
            if attempts == ATTEMPTS_MAX + DECREES_MAX {
                return Err(ProofError::Unlinked(Decree(left.range.end - 1)));
            }
            let row = left
                .next_row(links, self.client.view().0.learners(), timeout)
                .await;
            if row.is_empty() {
                attempts += 1;
                self.client.pause().await;
            }
            all.extend(row.into_iter().map(|(summary, _)| summary));
        }
        Ok(all)
    }

    /// A signed certificate from this decree on.
    async fn end(&mut self, mut until: Decree) -> Result<Certificate, ProofError> {
        for _ in 0..ATTEMPTS_MAX {
            self.follow_epochs()?;
            let present = &self.epochs[self.epochs.len() - 1];
            if until == present.base() && present.model() != FaultModel::Crash {
                // Only a certificate of the present epoch serves its anchor.
                until = until.next();
            }
            let shown = certificate_from(self.client, &self.epochs, until).await;
            let births = self.births.iter().map(|birth| &birth.certificate);
            let all = shown.iter().filter(|one| self.is_signed(one)).chain(births);
            match all
                .filter(|one| one.decree >= until)
                .min_by_key(|one| one.decree)
            {
                // Its signers lacked the state, or lie. A later one has other signatures.
                Some(found) if self.is_linked(found.decree) && self.results_in(found).is_none() => {
                    until = found.decree.next();
                    continue;
                }
                Some(found) => return Ok(found.clone()),
                None => {}
            }
            let present = &self.epochs[self.epochs.len() - 1];
            if present.model() == FaultModel::Crash {
                return Err(ProofError::Unsigned(present.base()));
            }
            self.order_up_to_checkpoint(until, present.limits().checkpoint_every)
                .await?;
            self.client.pause().await;
        }
        Err(ProofError::NoEnd(until))
    }

    async fn order_up_to_checkpoint(&self, until: Decree, every: u64) -> Result<(), FollowError> {
        let mut newest = self.client.newest_decree().await?.0;
        while newest < until.0.next_multiple_of(every) {
            newest = match self.client.order(Vec::new()).await {
                Ok(answer) => answer.decree.0,
                Err(ReadError::NoAnswer) => newest + 1,
                Err(error) => return Err(error.into()),
            };
        }
        Ok(())
    }

    /// A decree before `first` with its chain. If it `may_be_later`, the next one that is known.
    async fn beginning(
        &self,
        first: Decree,
        may_be_later: bool,
    ) -> Result<(Decree, Digest), ProofError> {
        let epoch = epoch_of(&self.epochs, first).unwrap_or(&self.epochs[0]);
        let origin = (
            epoch.base(),
            epoch.origin().map_or(Digest::ZERO, |origin| origin.chain),
        );
        let (every, before) = (epoch.limits().checkpoint_every, first.0 - 1);
        // A learner may have adopted a later certificate in place of one.
        let candidates = [0, every, epoch.limits().window]
            .map(|back| (before / every * every).saturating_sub(back));
        for from in if may_be_later {
            vec![before]
        } else {
            candidates.to_vec()
        } {
            if from <= origin.0.0 {
                return Ok(origin);
            }
            let found = certificate_from(self.client, &self.epochs, Decree(from)).await;
            if let Some(found) = found.filter(|found| may_be_later || found.decree < first) {
                return Ok((found.decree, found.chain));
            }
        }
        Err(ProofError::NoBeginning(first))
    }
}
