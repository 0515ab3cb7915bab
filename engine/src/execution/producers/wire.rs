//! The requests about named producers, and their answers.
//!
//! ```text
//! request    TAG | ProducerRequest                   a request of kind `Admin`, in postcard's format
//! append     request | members                       what a client keeps, as in `append_batch.rs`
//! question   MARK | request                          a read without an order
//! ```
//!
//! The position of a variant is its number on the wire.

use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use twostep_protocol::__private::Rule;
use xxhash_rust::xxh3::xxh3_128;

use crate::execution::append_batch::{split_call, write_members};
use crate::execution::records::answer::Flaw;
use crate::message::batch::{Request, RequestKind};
use crate::serialization::prefixed;
use crate::types::{Seq, SessionId};

/// No request of an admin begins with this byte.
const TAG: u8 = b'p';
/// A question that begins with these bytes is not for the state machine.
const MARK: &[u8] = b"\0twostep/producers\0";
const NAME_BYTES_MAX: usize = 128;
/// The most bytes of a head beside its name.
const HEAD_BYTES: usize = 47;

pub fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

/// Identifies one holder of a name. Its text is 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Generation(pub [u8; 16]);

impl Generation {
    pub fn parse(text: &str) -> Option<Generation> {
        hex::FromHex::from_hex(text).ok().map(Generation)
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProducerRequest<'a> {
    Append {
        #[serde(borrow)]
        head: NamedAppend<'a>,
        checksum: [u8; 16],
    },
    /// `seen` is a decree. The request does nothing if the name has changed hands since.
    Open {
        name: &'a str,
        seen: u64,
    },
    Delete {
        name: &'a str,
        seen: u64,
    },
    Show {
        name: &'a str,
    },
    /// Asks for some of the names above this one. The answer is empty only if there are none.
    List {
        after: &'a str,
    },
    /// From protocol version 5 on.
    #[serde(borrow)]
    Join(Join<'a>),
}

/// Asks for the generation of an id, and creates the id if it is absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join<'a> {
    pub name: &'a str,
    pub epoch: u16,
    /// Where an absent id begins.
    pub sequence: u64,
    /// A decree. The request creates no id that was deleted since.
    pub seen: u64,
}

/// Says where in the sequence of a producer some operations belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedAppend<'a> {
    pub name: &'a str,
    pub generation: Generation,
    pub sequence: u64,
    pub form: Form,
}

/// What the sender of an append needs to know later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Form {
    /// One operation, whose answer has the reply of the state machine.
    Single,
    Batch,
    /// A batch of a `Producer`, which has more of them in flight.
    Pipelined,
}

impl Form {
    /// How many receipts the name keeps after such an append.
    pub const fn receipts(self) -> usize {
        match self {
            Form::Single | Form::Batch => 16,
            Form::Pipelined => 64,
        }
    }
}

impl NamedAppend<'_> {
    /// The most bytes of the operations of one append, with 25 for each.
    pub fn bytes_max(name: &str, request_bytes_max: usize) -> usize {
        request_bytes_max.saturating_sub(HEAD_BYTES + name.len())
    }

    /// The call that appends these operations, for [`ClientCore::administer`](crate::client::ClientCore::administer).
    pub fn encode_call(self, operations: &[impl AsRef<[u8]>]) -> Vec<u8> {
        let head = |checksum| {
            ProducerRequest::Append {
                head: self,
                checksum,
            }
            .to_bytes()
        };
        let mut call = head([0; 16]);
        let head_bytes = call.len();
        write_members(operations, &mut call);
        let head = head(xxh3_128(&call[head_bytes..]).to_le_bytes());
        call[..head_bytes].copy_from_slice(&head);
        call
    }

    /// The head and the members of such a call. None for any other call.
    pub fn requests_of<'a>(call: &Request<'a>) -> Option<Vec<Request<'a>>> {
        let mut rest = call.operation;
        let is_append = call.kind == RequestKind::Admin
            && matches!(
                ProducerRequest::take(&mut rest),
                Some(ProducerRequest::Append { .. })
            );
        let mut requests = is_append.then(|| split_call(call, rest))??;
        let members = requests.iter_mut();
        for (member, seq) in members
            .filter(|it| it.kind == RequestKind::Operation)
            .zip(1..)
        {
            member.session = SessionId::NONE;
            member.seq = Seq(seq);
        }
        Some(requests)
    }
}

impl<'a> ProducerRequest<'a> {
    pub fn to_bytes(self) -> Vec<u8> {
        prefixed(&[TAG], &self)
    }

    pub fn parse(mut bytes: &'a [u8]) -> Option<ProducerRequest<'a>> {
        ProducerRequest::take(&mut bytes).filter(|_| bytes.is_empty())
    }

    /// Learners treat other requests as programs do that cannot parse them.
    pub fn is_known_in(self, version: u32) -> bool {
        match self {
            ProducerRequest::Join(_) => Rule::ExpiringIds.holds_in(version),
            _ => Rule::NamedProducers.holds_in(version),
        }
    }

    /// Removes a request from the front of a call.
    pub fn take(bytes: &mut &'a [u8]) -> Option<ProducerRequest<'a>> {
        let (request, rest) = postcard::take_from_bytes(bytes.strip_prefix(&[TAG])?).ok()?;
        *bytes = rest;
        Some(request)
    }

    pub fn to_question(self) -> Vec<u8> {
        [MARK, &self.to_bytes()].concat()
    }

    pub fn parse_question(question: &'a [u8]) -> Option<ProducerRequest<'a>> {
        ProducerRequest::parse(question.strip_prefix(MARK)?)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    pub decree: u64,
    pub index: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerState {
    pub name: String,
    pub generation: Generation,
    pub next: u64,
    /// The place of its newest operation.
    pub last: Option<Place>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProducerAnswer<'a> {
    Appended {
        first: Place,
        next: u64,
        is_repeat: bool,
        #[serde(borrow)]
        reply: Option<&'a [u8]>,
    },
    Opened {
        generation: Generation,
        next: u64,
    },
    Deleted {
        existed: bool,
    },
    /// The name may have changed hands after the decree that the request has seen.
    Outdated,
    Names(Vec<ProducerState>),
    Refused(Refusal),
}

/// Why a request has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    Fenced,
    Gap {
        next: u64,
    },
    Taken {
        next: u64,
    },
    Reused {
        next: u64,
    },
    TooManyNames,
    Forbidden,
    Malformed,
    /// The client's quota is full. Releases before 0.5.0 do not know this refusal, so it travels as
    /// a detail after `Forbidden`, which they ignore.
    Quota,
    /// It travels in the same way.
    Flawed(Flaw),
}

impl<'a> ProducerAnswer<'a> {
    /// Replaces the content of `out`. Leaves out a reply of the state machine, or the last names of
    /// a list, if they do not fit into `bytes_max`.
    pub fn write(mut self, bytes_max: usize, out: &mut Vec<u8>) {
        loop {
            out.clear();
            match self {
                ProducerAnswer::Refused(detail @ (Refusal::Quota | Refusal::Flawed(_))) => {
                    let known = ProducerAnswer::Refused(Refusal::Forbidden);
                    postcard::to_extend(&(known, detail), out)
                }
                _ => postcard::to_extend(&self, out),
            }
            .expect("memory takes any answer");
            match &mut self {
                _ if out.len() <= bytes_max => return,
                ProducerAnswer::Appended {
                    reply: reply @ Some(_),
                    ..
                } => *reply = None,
                ProducerAnswer::Names(names) if names.len() > 1 => names.truncate(names.len() / 2),
                _ => return,
            }
        }
    }

    /// The same, followed by what only clients of protocol version 5 read, if that fits. A refusal has
    /// nothing more.
    pub fn write_with(self, more: Option<impl Serialize>, bytes_max: usize, out: &mut Vec<u8>) {
        let more = more.filter(|_| !matches!(self, ProducerAnswer::Refused(_)));
        let more = more.map_or_else(Vec::new, |more| prefixed(&[], &more));
        self.write(bytes_max.saturating_sub(more.len()), out);
        if out.len() + more.len() <= bytes_max {
            out.extend(more);
        }
    }

    /// The details behind `Appended`, or the opening behind `Opened`. None before protocol version 5.
    pub fn more_in<T: DeserializeOwned>(answer: &[u8]) -> Option<T> {
        let (_, more) = postcard::take_from_bytes::<ProducerAnswer<'_>>(answer).ok()?;
        postcard::from_bytes(more).ok()
    }

    pub fn parse(bytes: &'a [u8]) -> Option<ProducerAnswer<'a>> {
        Some(match postcard::take_from_bytes(bytes).ok()? {
            (ProducerAnswer::Refused(known), detail) => {
                ProducerAnswer::Refused(postcard::from_bytes(detail).unwrap_or(known))
            }
            (answer, _) => answer,
        })
    }
}
