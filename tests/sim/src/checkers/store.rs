//! Judges the calls of [`crate::workload::store`]. A `model` executes the order, and each reply
//! must be the model's.
//!
//! | call | its reply is that of the model |
//! |---|---|
//! | ordered | at its place in the order |
//! | a stale read | after some decree from the newest that its session had seen, up to the one that it names |
//! | a fresh read | the same, from the newest decree that any client had seen |

mod model;

use std::collections::BTreeMap;

use twostep_engine::client::call_history::{Call, End};
use twostep_engine::store::key_value::lease::LeaseReply;
use twostep_engine::store::key_value::{KeyValueReply, transaction};
use twostep_engine::types::{ClientId, Decree, Seq, SessionId};

use self::model::Model;
use super::{Finding, Property, found};
use crate::reached::Reached;
use crate::workload::store::StoreCall;

/// What one decree executed.
#[derive(Debug, Default)]
pub struct ExecutedDecree {
    /// The agreed time. Nanoseconds.
    pub time: u64,
    pub requests: Vec<ExecutedRequest>,
}

#[derive(Debug)]
pub struct ExecutedRequest {
    pub client: ClientId,
    pub name: (SessionId, Seq),
    pub is_question: bool,
    /// The last part has the whole operation, and other parts have none.
    pub operation: Vec<u8>,
}

/// A read that nobody ordered, and the states that may have answered it.
struct Read<'a> {
    call: &'a Call,
    decrees: (Decree, Decree),
    reply: String,
}

/// `log` begins with decree 1, `meanings` explains the bytes of `calls`, and `others` are the calls on counters.
pub fn judge(
    log: &[ExecutedDecree],
    meanings: &BTreeMap<&[u8], &StoreCall>,
    calls: &[&Call],
    others: &[&Call],
) -> Result<Reached, Finding> {
    let mut model = Model::default();
    let mut replies = BTreeMap::new();
    let mut reads = reads(calls, others);
    for (decree, executed) in (1..).map(Decree).zip(log) {
        model.begin(executed.time);
        for request in &executed.requests {
            let reply = if let Some(call) = meanings.get(&request.operation[..]) {
                model.execute(request.client, call)
            } else {
                if !request.is_question {
                    model.execute_other(&request.operation);
                }
                String::new()
            };
            replies.insert(request.name, (decree, reply));
        }
        reads.retain(|read| {
            let question = meanings[&read.call.operation[..]];
            !(read.decrees.0..=read.decrees.1).contains(&decree)
                || model.execute(ClientId([0; 16]), question) != read.reply
        });
    }
    for call in calls {
        let (name, meaning) = ((call.session, call.seq), meanings.get(&call.operation[..]));
        let expected = replies.get(&name);
        let is_right = match &call.end {
            End::Committed { decree, reply } => expected.is_some_and(|(at, expected)| {
                at == decree && reply.as_ref().is_none_or(|reply| words(reply) == *expected)
            }),
            End::Rejected(_) => expected.is_none(),
            // A busy call leaves its number to the next one, so `crate::judge` checks it.
            End::Busy | End::Unknown | End::Read { .. } => true,
        };
        if !is_right {
            let got = match &call.end {
                End::Committed { decree, reply } => {
                    format!("{:?}", (decree, reply.as_deref().map(words)))
                }
                end => format!("{end:?}"),
            };
            let (meaning, expected) = (format!("{meaning:?}"), format!("{expected:?}"));
            let what = format!(
                "number {} of session {}, {meaning:.200}, ended as {got:.200}, but the order gives {expected:.200}",
                name.1, name.0
            );
            return found(Property::Linearizability, what);
        }
    }
    if let Some(Read {
        call,
        decrees,
        reply,
    }) = reads.first()
    {
        let what = format!(
            "the read {:?} of session {} returned {reply:.200}, which no state after the decrees {} to {} gives",
            meanings[&call.operation[..]],
            call.session,
            decrees.0,
            decrees.1
        );
        return found(Property::Linearizability, what);
    }
    Ok(model.reached)
}

fn reads<'a>(calls: &[&'a Call], others: &[&Call]) -> Vec<Read<'a>> {
    let seen = calls
        .iter()
        .chain(others)
        .filter_map(|call| match call.end {
            End::Committed { decree, .. } => Some((call.answered?, call.session, decree)),
            _ => None,
        });
    let seen: Vec<(u64, SessionId, Decree)> = seen.collect();
    let read = |call: &&'a Call| {
        let End::Read {
            fresh,
            decree,
            reply,
        } = &call.end
        else {
            return None;
        };
        let before = seen
            .iter()
            .filter(|(at, session, _)| *at < call.invoked && (*fresh || *session == call.session));
        let least = before.map(|(.., decree)| *decree).max();
        Some(Read {
            call,
            decrees: (least.unwrap_or_default(), *decree),
            reply: words(reply.as_deref().unwrap_or_default()),
        })
    };
    calls.iter().filter_map(read).collect()
}

/// Any reply of the store, as text.
fn words(reply: &[u8]) -> String {
    if let Ok(steps) = transaction::replies(reply) {
        let steps = steps.iter().map(|step| format!("{step:?}"));
        steps.collect::<Vec<_>>().join(" ")
    } else if let Ok(reply) = LeaseReply::decode(reply) {
        format!("{reply:?}")
    } else if let Ok(reply) = KeyValueReply::decode(reply) {
        format!("{reply:?}")
    } else {
        String::from_utf8_lossy(reply).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: [u8; 2] = [0x80, 0];

    /// A key is put for 1 ms in decree 1, which a client sees. Decree 2 is 1 ms later, and increments it.
    fn judged(call: &StoreCall, seq: u64, end: End) -> bool {
        let ordered = [StoreCall::Put(KEY, Some(1)), StoreCall::Increment(KEY)];
        let log = [1, 2].map(|seq: u8| ExecutedDecree {
            time: u64::from(seq) * 1_000_000,
            requests: vec![ExecutedRequest {
                client: ClientId([1; 16]),
                name: (SessionId::NONE, Seq(seq.into())),
                is_question: false,
                operation: ordered[usize::from(seq) - 1].to_bytes(),
            }],
        });
        let known = [&ordered[0], &ordered[1], call].map(|call| (call.to_bytes(), call));
        let meanings = known
            .iter()
            .map(|(bytes, call)| (&bytes[..], *call))
            .collect();
        let call = Call {
            invoked: 5,
            answered: Some(6),
            session: SessionId::NONE,
            seq: Seq(seq),
            operation: call.to_bytes(),
            end,
        };
        judge(&log, &meanings, &[&call], &[]).is_ok()
    }

    fn bytes(reply: KeyValueReply<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        reply.encode(&mut bytes);
        bytes
    }

    #[test]
    fn an_increment_of_a_key_that_ran_out_counts_from_zero() {
        let verdicts = [1, 42].map(|sum| {
            let (decree, reply) = (Decree(2), Some(bytes(KeyValueReply::Number(sum))));
            judged(
                &StoreCall::Increment(KEY),
                2,
                End::Committed { decree, reply },
            )
        });
        assert_eq!(verdicts, [true, false]);
    }

    #[test]
    fn a_read_shows_a_state_up_to_its_decree() {
        let reads: [(u64, &[u8]); 4] = [(1, b"41"), (2, b"1"), (1, b"1"), (2, b"42")];
        let verdicts = reads.map(|(decree, value)| {
            let (decree, reply) = (Decree(decree), Some(bytes(KeyValueReply::Value(value))));
            judged(
                &StoreCall::Get(KEY),
                0,
                End::Read {
                    fresh: true,
                    decree,
                    reply,
                },
            )
        });
        assert_eq!(verdicts, [true, true, false, false]);
    }
}
