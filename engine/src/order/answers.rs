//! What a learner answers about its decrees: from its memory, or else from what it has saved.

use super::messages::{Answer, Content, DIGEST_BYTES, Question, Topic};
use crate::execution::link::digest_of_note;
use crate::execution::notes::ExecutedDecree;
use crate::execution::recent::SharedDecrees;
use crate::types::ClientId;

/// One answer hashes no more notes than this, unless the first one is longer. Bytes.
pub(super) const NOTE_BYTES_MAX: usize = 1 << 20;

/// Decrees that may have left the memory, and all else that a learner has on disk.
pub trait Saved {
    /// The encoded note, and the length of the body as all learners count it.
    fn note(&mut self, decree: u64) -> Option<(&[u8], usize)>;

    /// Appends the body. Returns false, and appends nothing, if it is damaged or gone.
    fn body(&mut self, decree: u64, out: &mut Vec<u8>) -> bool;

    /// The next decree that it has after this one.
    fn next_after(&self, decree: u64) -> Option<u64>;

    /// Whether it will have this decree, if the learner has executed it: it is being saved or repaired.
    fn expects(&self, decree: u64) -> bool;

    /// The answer about a certificate or a snapshot.
    fn other(&mut self, question: Question) -> Option<Vec<u8>>;
}

pub fn digest_of(note: &[u8]) -> [u8; DIGEST_BYTES] {
    digest_of_note(note)
}

pub fn answer(
    recent: &SharedDecrees,
    saved: &mut impl Saved,
    client: ClientId,
    mut question: Question,
) -> Answer {
    let (executed, oldest, mut is_withheld, compressed) = {
        let recent = recent.lock();
        (
            recent.executed,
            recent.oldest(),
            recent.clients.is_order_withheld(client),
            recent.offsets.compressed.clone(),
        )
    };
    let decree = question.decree;
    if question.is_of_earlier_reader() {
        // A later decree than `executed` could have the first compressed batch.
        let readable_below = if decree < compressed.end {
            compressed.start
        } else {
            executed + 1
        };
        question.count = question.count.min(readable_below.saturating_sub(decree));
        is_withheld |= compressed.contains(&decree);
    }
    let bytes = match question.topic {
        _ if is_withheld => {
            return Answer {
                executed,
                content: Content::Withheld,
            };
        }
        Topic::Digests | Topic::Decrees if decree > executed => Some(Vec::new()),
        Topic::Digests | Topic::Decrees => {
            let found = pieces(recent, saved, question);
            found.or_else(|| saved.expects(decree).then(Vec::new))
        }
        _ => saved.other(question),
    };
    let lacks = || {
        let later = [
            saved.next_after(decree),
            oldest.filter(|oldest| *oldest > decree),
        ];
        Content::Lacks(later.into_iter().flatten().min().unwrap_or(executed + 1))
    };
    let content = bytes.map_or_else(lacks, Content::Bytes);
    Answer { executed, content }
}

/// None if the learner lacks the first decree.
fn pieces(recent: &SharedDecrees, saved: &mut impl Saved, question: Question) -> Option<Vec<u8>> {
    let (mut out, mut hashed) = (Vec::new(), 0);
    let mut skip = usize::try_from(question.offset).ok()?;
    for decree in (question.decree..).take(usize::try_from(question.count).ok()?) {
        let in_memory = recent
            .lock()
            .since(decree)
            .and_then(|mut all| all.next().cloned());
        // A saved note is encoded already. That spares a copy of a long one for each piece.
        let is_saved = skip >= NOTE_BYTES_MAX && saved.note(decree).is_some();
        let encoded = in_memory
            .as_ref()
            .filter(|_| !is_saved)
            .map(|one: &ExecutedDecree| (one.note.to_bytes(), one.note.length));
        let encoded = encoded.as_ref().map(|(note, length)| (&note[..], *length));
        let Some((note, length)) = encoded.or_else(|| saved.note(decree)) else {
            break;
        };
        if question.topic == Topic::Digests {
            out.extend(digest_of(note));
            hashed += note.len();
            if hashed > NOTE_BYTES_MAX {
                break;
            }
            continue;
        }
        let start = out.len();
        if start > 0 && start + note.len() + length > question.bytes_max {
            break;
        }
        // A piece from the middle of a long note needs no body.
        if let Some(rest) = skip.checked_sub(4).and_then(|skip| note.get(skip..))
            && rest.len() >= question.bytes_max
        {
            return Some(rest[..question.bytes_max].to_vec());
        }
        out.extend([0; 4]);
        out.extend_from_slice(note);
        let body_at = out.len();
        match &in_memory {
            Some(one) => out.extend_from_slice(one.batch.body()),
            None if saved.body(decree, &mut out) => {}
            None => {
                out.truncate(start);
                break;
            }
        }
        let body = u32::try_from(out.len() - body_at).ok()?;
        out[start..start + 4].copy_from_slice(&body.to_le_bytes());
        out.drain(..std::mem::take(&mut skip).min(out.len()));
        if out.len() > question.bytes_max {
            out.truncate(if start > 0 { start } else { question.bytes_max });
            break;
        }
    }
    (!out.is_empty()).then_some(out)
}
