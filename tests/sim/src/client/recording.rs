//! Records the calls of a simulated client for [`crate::judge`]. It reads the results of the client's
//! core as docs/answers.md does.

use twostep_engine::__private::order::{BatchHead, encode_call};
use twostep_engine::__private::records::{
    Content, Details, Flaw, encode_content, encode_single, requests_of,
};
use twostep_engine::Record;
use twostep_engine::client::call_history::End;
use twostep_engine::message::batch::{Request, RequestKind};
use twostep_engine::message::part::{Append, AppendFate};
use twostep_engine::types::Time;

use super::record_user::{Encoding, attributes_of, on_flaw};
use super::{Call, SimClient};
use crate::judge::{self, Answer, Moment, Offset, Receipt, Scope};
use crate::requests::{CallName, client_name};

type Key = [u8; 16];

/// What a call is meant to add to the order.
#[derive(Clone, Debug)]
pub(super) enum Intent {
    /// The call is a question, or a part before the last one.
    Nothing,
    Operation(Vec<u8>),
    Append(Appended, Encoding),
}

#[derive(Clone, Debug)]
pub(super) enum Appended {
    One {
        key: Option<Key>,
        operation: Vec<u8>,
    },
    Batch {
        key: Option<Key>,
        records: Vec<Record>,
    },
}

impl Appended {
    pub fn key(&self) -> Option<Key> {
        let (Appended::One { key, .. } | Appended::Batch { key, .. }) = self;
        *key
    }

    /// A single append is never compressed or spoiled.
    pub fn to_bytes(&self, encoding: Encoding) -> Vec<u8> {
        let key = self.key();
        match (self, encoding) {
            (Appended::One { operation, .. }, Encoding::Bare) => {
                Append { key, operation }.to_bytes()
            }
            (Appended::One { operation, .. }, _) => encode_single(Append { key, operation }),
            (Appended::Batch { records, .. }, Encoding::Bare) => {
                encode_call(key, &Vec::from_iter(records.iter().map(Record::operation)))
            }
            (Appended::Batch { records, .. }, Encoding::Spoiled(defect)) => {
                defect.encode(None, records)
            }
            (Appended::Batch { records, .. }, _) => {
                let may_compress = encoding == Encoding::Compressed;
                encode_content(key, None, &Content::of_records(records), may_compress)
            }
        }
    }

    fn labels(&self, call: &Call) -> Vec<Vec<u8>> {
        let whole = Request {
            kind: RequestKind::Part,
            session: call.session,
            seq: call.seq,
            operation: &call.operation,
        };
        let head = requests_of(&whole).map_or(whole, |all| all[0]);
        let name = CallName::of(&head, BatchHead::of(&head));
        match self {
            Appended::One { operation, .. } => vec![name.label(0, operation)],
            Appended::Batch { records, .. } => {
                let members = (1..).zip(records);
                members
                    .map(|(member, one)| name.label(member, one.operation()))
                    .collect()
            }
        }
    }
}

impl Intent {
    fn is_spoiled(&self) -> bool {
        matches!(self, Intent::Append(_, Encoding::Spoiled(_)))
    }

    /// Whether learners may commit the call with a refusal.
    fn may_have_flaw(&self) -> bool {
        matches!(self, Intent::Append(Appended::Batch { .. }, encoding) if *encoding != Encoding::Bare)
    }
}

impl SimClient {
    /// The calls of all its processes that may add to the order, including the open ones.
    pub(crate) fn recorded_calls(&self) -> impl Iterator<Item = &judge::Call> {
        self.recorded.values()
    }

    pub(super) fn record_begin(&mut self, token: u64, call: &Call) {
        let Call { session, seq, .. } = *call;
        let (key, operations) = match &call.intent {
            Intent::Nothing => return,
            Intent::Operation(bytes) => {
                (None, vec![CallName::Numbered(session, seq).label(0, bytes)])
            }
            Intent::Append(append, _) => (append.key(), append.labels(call)),
        };
        let mut recorded = judge::Call {
            name: format!("number {seq} of session {session} of c{}", self.place),
            client: client_name(self.id()),
            key: key.map(|key| u128::from_le_bytes(key).to_string().into_bytes()),
            operations,
            began: Moment(call.called.0),
            ..judge::Call::default()
        };
        if let Intent::Append(Appended::Batch { records, .. }, _) = &call.intent {
            recorded.attributes = records.iter().map(attributes_of).collect();
        }
        if call.intent.is_spoiled() {
            recorded.answer = Answer::Never(Scope::Request);
        }
        self.recorded.insert(token, recorded);
    }

    pub(super) fn record_end(&mut self, token: u64, call: &Call, end: &End, now: Time) {
        let Some(recorded) = self.recorded.get_mut(&token) else {
            return;
        };
        recorded.ended = Some(Moment(now.0));
        let (decree, reply) = match end {
            End::Committed { decree, reply } => (decree.0, reply.as_deref()),
            End::Rejected(_) | End::Busy => {
                recorded.answer = Answer::Never(Scope::Request);
                return;
            }
            End::Unknown | End::Read { .. } => return,
        };
        let reply = reply.filter(|_| matches!(call.intent, Intent::Append(..)));
        if let Some(flaw) = reply.and_then(Flaw::in_answer) {
            recorded.answer = Answer::Never(Scope::Request);
            return on_flaw(flaw, call.intent.is_spoiled(), &mut self.reached);
        }
        let (decree, index, offset) = match reply.and_then(Details::parse_answer) {
            Some(_) if call.intent.is_spoiled() => {
                panic!("{} is malformed, and has run", recorded.name)
            }
            Some((reply, _)) if reply.fate == AppendFate::KeyReused => {
                recorded.answer = Answer::KeyTaken;
                return;
            }
            Some((reply, details)) => {
                let asks = !matches!(call.intent, Intent::Append(_, Encoding::Bare));
                assert_eq!(details.is_some(), asks, "only an annex asks for details");
                let offset = self.store.records.on_details(details);
                if matches!(offset, Offset::At(_)) {
                    self.reached.note(match reply.fate {
                        AppendFate::Repeated => "offset of a repeat",
                        _ => "offset in an answer",
                    });
                }
                (reply.decree.0, Some(reply.index), offset)
            }
            // The reply is gone, and only it could tell of a taken key or a refusal.
            None if recorded.key.is_some() || call.intent.may_have_flaw() => return,
            None => (decree, None, Offset::Untold),
        };
        let count = recorded.operations.len();
        recorded.answer = Answer::Appended;
        recorded.receipts.push(Receipt {
            decree,
            index,
            count,
            offset,
        });
    }
}
