//! Records the calls of a simulated client for [`crate::judge`]. It reads the results of the client's
//! core as docs/answers.md does.

use twostep_engine::__private::order::{BatchHead, encode_call};
use twostep_engine::client::call_history::End;
use twostep_engine::message::batch::{Request, RequestKind};
use twostep_engine::message::part::{Append, AppendFate, AppendReply};
use twostep_engine::types::Time;

use super::{Call, SimClient};
use crate::judge::{self, Answer, Moment, Receipt, Scope};
use crate::requests::{CallName, client_name};

type Key = [u8; 16];

/// What a call is meant to add to the order.
#[derive(Clone, Debug)]
pub(super) enum Intent {
    /// The call is a question, or a part before the last one.
    Nothing,
    Operation(Vec<u8>),
    Append(Appended),
}

#[derive(Clone, Debug)]
pub(super) enum Appended {
    One {
        key: Option<Key>,
        operation: Vec<u8>,
    },
    Batch {
        key: Option<Key>,
        operations: Vec<Vec<u8>>,
    },
}

impl Appended {
    pub fn key(&self) -> Option<Key> {
        let (Appended::One { key, .. } | Appended::Batch { key, .. }) = self;
        *key
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let key = self.key();
        match self {
            Appended::One { operation, .. } => Append { key, operation }.to_bytes(),
            Appended::Batch { operations, .. } => encode_call(key, operations),
        }
    }

    fn labels(&self, call: &Call) -> Vec<Vec<u8>> {
        let request = |operation| Request {
            kind: RequestKind::Part,
            session: call.session,
            seq: call.seq,
            operation,
        };
        match self {
            Appended::One { operation, .. } => {
                vec![CallName::of(&request(&call.operation), None).label(0, operation)]
            }
            Appended::Batch { operations, .. } => {
                let members = operations
                    .iter()
                    .map(|one| BatchHead::MEMBER_BYTES + one.len());
                let head =
                    request(&call.operation[..call.operation.len() - members.sum::<usize>()]);
                let name = CallName::of(&head, BatchHead::of(&head));
                let members = (1..).zip(operations);
                members
                    .map(|(member, one)| name.label(member, one))
                    .collect()
            }
        }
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
            Intent::Append(append) => (append.key(), append.labels(call)),
        };
        let recorded = judge::Call {
            name: format!("number {seq} of session {session} of c{}", self.place),
            client: client_name(self.id()),
            key: key.map(|key| u128::from_le_bytes(key).to_string().into_bytes()),
            operations,
            began: Moment(call.called.0),
            ..judge::Call::default()
        };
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
        let reply = reply.filter(|_| matches!(call.intent, Intent::Append(_)));
        let (decree, index) = match reply.and_then(AppendReply::parse) {
            Some(reply) if reply.fate == AppendFate::KeyReused => {
                recorded.answer = Answer::KeyTaken;
                return;
            }
            Some(reply) => (reply.decree.0, Some(reply.index)),
            // The reply is gone, and only it could tell whether the key was taken.
            None if recorded.key.is_some() => return,
            None => (decree, None),
        };
        let count = recorded.operations.len();
        recorded.answer = Answer::Appended;
        recorded.receipts.push(Receipt {
            decree,
            index,
            count,
        });
    }
}
