//! A state machine with typed operations, for states that fit into memory. Serde gives it its
//! encoding, its digest and its snapshots. `docs/embedding.md` has a whole program.
//!
//! The bytes are in postcard's format, which has no names: add new variants at the end of an enum,
//! and change the fields of a state only in a new release ([`Releases`](crate::Releases)).

#![deny(missing_docs)]

use std::any::type_name;
use std::io::{self, Cursor, Read};

use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;
use twostep_crypto::{Context as DigestContext, digest_unscoped};

use super::state_machine::{ChunkSource, Context, SnapshotReader, StateMachine, Undo, Unsupported};
use super::type_check;
use crate::types::Digest;

const CHUNK_BYTES: u64 = 1 << 20;

/// A state, and what clients can do with it. Equal states must serialize alike, so use `BTreeMap`,
/// not a hash map. Operations and questions come from clients: their types must not be recursive.
///
/// The encoding has no names. So a new cluster refuses types with Serde's `skip_serializing_if`, `tag`,
/// `untagged` or `flatten`.
pub trait Application: Serialize + DeserializeOwned + Send {
    /// Changes the state.
    type Operation: Serialize + DeserializeOwned;
    /// Reads the state, without an order.
    type Question: Serialize + DeserializeOwned;
    /// The answer to both.
    type Reply: Serialize + DeserializeOwned;

    /// Applies an operation. It must be deterministic, and must not panic.
    fn execute(&mut self, context: &Context, operation: Self::Operation) -> Self::Reply;

    /// Answers a question.
    fn query(&self, question: Self::Question) -> Self::Reply;

    /// Returns `Some(self)` if the application implements [`Undo`]. Calls then take three message
    /// delays in place of four. Keep the savepoint in a field with `#[serde(skip)]`.
    fn undo(&mut self) -> Option<&mut dyn Undo> {
        None
    }
}

/// Makes a [`StateMachine`] of an [`Application`]. Execution waits while a snapshot copies the state.
#[derive(Clone, Debug, Default)]
pub struct Replicated<T>(pub T);

/// The replicas could not read the request, or the client cannot read the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the replicas use other types than this client; build both from the same source")]
pub struct OtherTypes;

/// Encodes an operation or a question.
///
/// # Panics
/// If its `Serialize` fails, or writes a sequence of unknown length.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("the type has a form in postcard")
}

/// Decodes a reply of the application `T`.
///
/// # Errors
/// [`OtherTypes`].
pub fn decode<T: Application>(reply: &[u8]) -> Result<T::Reply, OtherTypes> {
    parse::<Option<T::Reply>>(reply).flatten().ok_or(OtherTypes)
}

pub(super) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(bytes).ok()?;
    rest.is_empty().then_some(value)
}

impl<T: Application> StateMachine for Replicated<T> {
    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        reply.extend(encode(
            &parse(operation).map(|operation| self.0.execute(context, operation)),
        ));
    }

    fn query(&self, question: &[u8], reply: &mut Vec<u8>) -> Result<(), Unsupported> {
        reply.extend(encode(
            &parse(question).map(|question| self.0.query(question)),
        ));
        Ok(())
    }

    fn undo(&mut self) -> Option<&mut dyn Undo> {
        self.0.undo()
    }

    fn digest(&self) -> Digest {
        digest_unscoped(DigestContext::State, &encode(&self.0))
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(StateImage {
            bytes: Cursor::new(encode(&self.0)),
            read_back: Some(read_back::<T>),
            check_types: check_types::<T>,
        })
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        let (mut bytes, mut chunk) = (Vec::new(), Vec::new());
        while chunks.next(&mut chunk)? {
            bytes.append(&mut chunk);
        }
        self.0 = parse(&bytes)
            .ok_or_else(|| io::Error::other("the snapshot holds another type of state"))?;
        Ok(())
    }
}

type ReadBack = fn(&[u8]) -> io::Result<()>;

/// An encoded state. The thread that reads it first proves that it can be decoded.
struct StateImage {
    bytes: Cursor<Vec<u8>>,
    /// None after that proof.
    read_back: Option<ReadBack>,
    check_types: fn() -> Result<(), String>,
}

impl SnapshotReader for StateImage {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        if let Some(read_back) = self.read_back {
            read_back(self.bytes.get_ref())?;
            self.read_back = None;
        }
        SnapshotReader::next(&mut self.bytes, chunk)
    }

    fn check_types(&self) -> Option<Result<(), String>> {
        Some((self.check_types)())
    }
}

fn read_back<T: Application>(bytes: &[u8]) -> io::Result<()> {
    // A type that reads other fields than it wrote gives a state of another length, or none.
    if parse::<T>(bytes).is_some_and(|state| encode(&state).len() == bytes.len()) {
        return Ok(());
    }
    let state = type_name::<T>();
    Err(io::Error::other(format!(
        "`{state}` cannot be read back: its `Deserialize` does not accept what its `Serialize` wrote"
    )))
}

pub(super) fn check_types<T: Application>() -> Result<(), String> {
    type_check::check::<T>()?;
    type_check::check::<T::Operation>()?;
    type_check::check::<T::Question>()?;
    type_check::check::<T::Reply>()
}

impl SnapshotReader for Cursor<Vec<u8>> {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        Ok(self.take(CHUNK_BYTES).read_to_end(chunk)? > 0)
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    struct Counter {
        count: u64,
        #[serde(skip)]
        saved: u64,
    }

    impl Application for Counter {
        type Operation = ();
        type Question = ();
        type Reply = ();

        fn execute(&mut self, _: &Context, (): ()) {}

        fn query(&self, (): ()) {}

        fn undo(&mut self) -> Option<&mut dyn Undo> {
            Some(self)
        }
    }

    impl Undo for Counter {
        fn savepoint(&mut self) {
            self.saved = self.count;
        }

        fn roll_back(&mut self) {
            self.count = self.saved;
        }

        fn release(&mut self) {}
    }

    #[test]
    fn an_application_that_can_undo_returns_to_its_digest() {
        let mut machine = Replicated(Counter { count: 3, saved: 0 });
        let before = machine.digest();
        machine.undo().unwrap().savepoint();
        machine.0.count += 1;
        assert_ne!(machine.digest(), before);
        machine.undo().unwrap().roll_back();
        assert_eq!(machine.digest(), before);
    }
}
