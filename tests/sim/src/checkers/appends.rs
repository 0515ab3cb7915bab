//! What the reply to an append says beside its place: whether it is a repeat, and the answer of the
//! state machine. Places and keys are matters of [`crate::judge`].

use std::collections::BTreeMap;

use twostep_engine::__private::records::Details;
use twostep_engine::message::part::{AppendFate, AppendReply};

use super::history::{HistoryChecker, Name};
use super::{Finding, Property, found};
use crate::reached::Reached;

pub(crate) fn judge<'a>(
    history: &HistoryChecker,
    replies: impl Iterator<Item = &'a (Name, Vec<u8>)>,
) -> Result<Reached, Finding> {
    let (mut reached, mut answers) = (Reached::default(), BTreeMap::new());
    for (name, reply) in replies {
        let reply = Details::parse_answer(reply).map(|(reply, _)| reply);
        let had_effect = history.had_effect(*name);
        let is_right = |reply: &AppendReply<'a>| {
            let place = (reply.decree, reply.index);
            let is_first_answer = |answer| *answers.entry(place).or_insert(answer) == answer;
            had_effect == (reply.fate == AppendFate::Appended)
                && reply.reply.is_none_or(is_first_answer)
        };
        reached.note(match reply.filter(is_right).map(|reply| reply.fate) {
            Some(AppendFate::Appended) => "append",
            Some(AppendFate::Repeated) => "append repeated under its key",
            Some(AppendFate::KeyReused) => "key of an append reused",
            None => {
                let what =
                    format!("the append {name:?} ended as {reply:?}; executed: {had_effect}");
                return found(Property::ExactlyOnce, what);
            }
        });
    }
    Ok(reached)
}
