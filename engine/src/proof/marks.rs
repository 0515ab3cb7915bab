//! Checks the summaries and notes of a proof, which say what was executed.

use super::refuted::Refuted;
use crate::execution::link::{Link, Summary, digest_of_note};
use crate::execution::notes::Note;
use crate::message::Certificate;
use crate::types::{Decree, Digest, Value};

const UNLINKED: Refuted = Refuted::Altered("its notes are not those that the learners have signed");

#[derive(Default)]
pub(super) struct Marks {
    /// The results of the last decree, once a decree has had a summary.
    results: Option<Digest>,
    /// Of the next decree.
    summary: Option<Summary>,
    note: Option<Note>,
}

impl Marks {
    pub fn on_summary(&mut self, bytes: &[u8]) -> Result<(), Refuted> {
        let follows = |summary: &Summary| {
            let before = summary.link.map(|link| link.before);
            before.is_some() && self.results.is_none_or(|last| Some(last) == before)
        };
        let summary = Summary::parse(bytes).filter(follows).ok_or(UNLINKED)?;
        self.summary
            .replace(summary)
            .map_or(Ok(()), |_| Err(UNLINKED))
    }

    pub fn on_note(&mut self, bytes: &[u8]) -> Result<(), Refuted> {
        let is_named = self
            .summary
            .is_some_and(|it| it.note == digest_of_note(bytes));
        let note = Note::parse(bytes).filter(|_| is_named).ok_or(UNLINKED)?;
        self.note.replace(note).map_or(Ok(()), |_| Err(UNLINKED))
    }

    /// The next decree has this value. Returns its note and its link, if the proof has them.
    pub fn on_decree(
        &mut self,
        decree: Decree,
        value: Value,
    ) -> Result<Option<(Note, Link)>, Refuted> {
        let (summary, note) = (self.summary.take(), self.note.take());
        let fits = |note: &Note| (note.decree, note.value()) == (decree.0, value);
        if summary.is_none() && self.results.is_some() || !note.as_ref().is_none_or(fits) {
            return Err(UNLINKED);
        }
        self.results = summary.and_then(|summary| summary.results());
        Ok(note.zip(summary.and_then(|summary| summary.link)))
    }

    pub fn has_summaries(&self) -> bool {
        self.results.is_some()
    }

    /// `quorum` learners must have signed the results of the last decree.
    pub fn finish(self, certificate: &Certificate, quorum: usize) -> Result<(), Refuted> {
        let is_signed = |results| signed_results(certificate, quorum) == Some(results);
        let is_whole = self.summary.is_none() && self.results.is_none_or(is_signed);
        is_whole.then_some(()).ok_or(UNLINKED)
    }
}

/// The results that `quorum` signatures of a certificate have.
pub(super) fn signed_results(certificate: &Certificate, quorum: usize) -> Option<Digest> {
    let signed = certificate.signatures.iter().map(|one| one.results);
    let is_agreed =
        |results: &Digest| signed.clone().filter(|one| one == results).count() >= quorum;
    // A learner without a state signs zeros.
    signed
        .clone()
        .filter(|one| *one != Digest::ZERO)
        .find(is_agreed)
}
