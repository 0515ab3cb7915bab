//! An oracle for appends: of one client's appends with equal keys, only the first is executed. Each
//! reply must name the place of that one.

use std::collections::BTreeMap;

use twostep_engine::message::part::{Append, AppendFate, AppendReply};
use twostep_engine::types::{ClientId, Decree, Seq, SessionId};

use super::{Finding, Property, found};
use crate::reached::Reached;

/// Keys expire a page at a time, a day after the last one of the page. Nanoseconds.
const KEPT_NS: u64 = 86_400_000_000_000;
const PAGE_KEYS: usize = 256;

type Name = (SessionId, Seq);
/// A decree, and the index of a request in it.
type Place = (Decree, u32);

#[derive(Debug, Default)]
pub(crate) struct AppendChecker {
    /// Oldest first.
    keys: BTreeMap<ClientId, Vec<Kept>>,
    expected: BTreeMap<Name, (AppendFate, Place)>,
}

#[derive(Debug)]
struct Kept {
    key: [u8; 16],
    operation: Vec<u8>,
    place: Place,
    time: u64,
}

impl AppendChecker {
    /// Takes a new append from the order. Returns whether the state machine gets its operation.
    pub fn ordered(
        &mut self,
        client: ClientId,
        name: Name,
        append: Append<'_>,
        (place, time): (Place, u64),
    ) -> bool {
        let keys = self.keys.entry(client).or_default();
        if let Some(first) = keys.iter().find(|kept| Some(kept.key) == append.key) {
            let is_same = first.operation == append.operation;
            let fate = if is_same {
                AppendFate::Repeated
            } else {
                AppendFate::KeyReused
            };
            self.expected.insert(name, (fate, first.place));
            return false;
        }
        if let Some(key) = append.key {
            let pages = keys.chunks(PAGE_KEYS);
            let expired =
                pages.take_while(|page| page.iter().all(|kept| kept.time + KEPT_NS < time));
            let expired: usize = expired.map(<[Kept]>::len).sum();
            keys.drain(..expired);
            let operation = append.operation.to_vec();
            keys.push(Kept {
                key,
                operation,
                place,
                time,
            });
        }
        self.expected.insert(name, (AppendFate::Appended, place));
        true
    }

    /// Judges the replies that clients got.
    pub fn judge<'a>(
        &self,
        replies: impl Iterator<Item = &'a (Name, Vec<u8>)>,
    ) -> Result<Reached, Finding> {
        let (mut reached, mut answers) = (Reached::default(), BTreeMap::new());
        for (name, reply) in replies {
            let (reply, expected) = (AppendReply::parse(reply), self.expected.get(name));
            let is_right = |reply: &AppendReply<'a>| {
                let place = (reply.decree, reply.index);
                let is_first_answer = |answer| *answers.entry(place).or_insert(answer) == answer;
                expected == Some(&(reply.fate, place)) && reply.reply.is_none_or(is_first_answer)
            };
            reached.note(match reply.filter(is_right).map(|reply| reply.fate) {
                Some(AppendFate::Appended) => "append",
                Some(AppendFate::Repeated) => "append repeated under its key",
                Some(AppendFate::KeyReused) => "key of an append reused",
                None => {
                    let what = format!(
                        "the append {name:?} ended as {reply:?}, but the order gives {expected:?}"
                    );
                    return found(Property::ExactlyOnce, what);
                }
            });
        }
        Ok(reached)
    }
}
