//! An application with several releases, each with its own type of state.
//!
//! A snapshot of release 0 is that of [`Replicated`]. A later one begins with two chunks: [`MARK`] and
//! the number of the release. No snapshot of release 0 looks like that, because only its last chunk is short.

#![deny(missing_docs)]

use std::any::type_name;
use std::io;
use std::mem::replace;

use super::replicated::{Application, Replicated, check_types, encode, parse};
use super::state_machine::{ChunkSource, Context, SnapshotReader, StateMachine, Undo, Unsupported};
use crate::configuration::Configuration;
use crate::types::Digest;

const MARK: &[u8] = b"release";

type State = Box<dyn StateMachine>;
type Migration = Box<dyn Fn(&[u8]) -> State + Send>;
type Decoder = fn(&[u8]) -> Option<State>;
type TypeCheck = fn() -> Result<(), String>;

/// Makes a [`StateMachine`] of an [`Application`] and its later releases. `T` is the newest one.
///
/// It behaves as `Replicated(first)` until admins raise the release of the cluster, so old and new
/// programs work together. Then each replica migrates its state after the same decree.
///
/// Clients of both programs use one cluster. So let each release decode the operations and questions
/// of the one before, and give the same replies: add variants only at the end of an enum.
pub struct Releases<T> {
    state: State,
    /// The release of `state`.
    at: u32,
    /// The release of the cluster. A restored cluster begins with 0, whatever its state is.
    wanted: u32,
    /// For each release: decodes a state, and checks the types.
    types: Vec<(Decoder, TypeCheck)>,
    /// From each release to the next.
    migrations: Vec<Migration>,
    /// The first state after all migrations. None if it cannot be read back.
    newest: Option<T>,
    /// Whether all releases implement [`Undo`].
    can_undo: bool,
    savepoint: Savepoint,
}

enum Savepoint {
    None,
    InState,
    /// A migration has followed it. This state of this release has it.
    Before(State, u32),
}

impl<T: Application + 'static> Releases<T> {
    /// Release 0, with its first state.
    pub fn new(mut first: T) -> Releases<T> {
        Releases {
            newest: parse(&encode(&first)),
            can_undo: first.undo().is_some(),
            state: Box::new(Replicated(first)),
            at: 0,
            wanted: 0,
            types: vec![(decode::<T>, check_types::<T>)],
            migrations: Vec::new(),
            savepoint: Savepoint::None,
        }
    }

    /// Adds the next release. `migrate` must be deterministic, and must not panic. It gets the old state as
    /// a snapshot has it, and runs once for the first state, too.
    #[must_use]
    pub fn then<Next: Application + 'static>(
        mut self,
        migrate: impl Fn(T) -> Next + Send + 'static,
    ) -> Releases<Next> {
        let mut newest = self.newest.map(&migrate);
        self.types.push((decode::<Next>, check_types::<Next>));
        self.migrations.push(Box::new(move |bytes| {
            let Some(old) = parse(bytes) else {
                panic!(
                    "`{}` cannot be read back for its migration",
                    type_name::<T>()
                )
            };
            Box::new(Replicated(migrate(old)))
        }));
        Releases {
            can_undo: self.can_undo && newest.as_mut().is_some_and(|one| one.undo().is_some()),
            newest,
            state: self.state,
            at: self.at,
            wanted: self.wanted,
            types: self.types,
            migrations: self.migrations,
            savepoint: self.savepoint,
        }
    }
}

impl<T> Releases<T> {
    /// Migrates the state to this release, or to the newest one that this program has.
    fn reach(&mut self, release: u32) {
        self.wanted = self.wanted.max(release);
        while self.at < self.wanted
            && let Some(migrate) = self.migrations.get(self.at as usize)
        {
            let (mut image, mut bytes, mut chunk) = (self.state.snapshot(), Vec::new(), Vec::new());
            while image
                .next(&mut chunk)
                .expect("the old state has a snapshot")
            {
                bytes.append(&mut chunk);
            }
            drop(image);
            let old = replace(&mut self.state, migrate(&bytes));
            if matches!(self.savepoint, Savepoint::InState) {
                self.savepoint = Savepoint::Before(old, self.at);
            }
            self.at += 1;
        }
    }
}

fn decode<T: Application + 'static>(bytes: &[u8]) -> Option<State> {
    Some(Box::new(Replicated(parse::<T>(bytes)?)))
}

impl<T: Send> StateMachine for Releases<T> {
    fn release(&self) -> u32 {
        u32::try_from(self.migrations.len()).unwrap_or(u32::MAX)
    }

    fn enter_epoch(&mut self, configuration: &Configuration) {
        self.reach(configuration.release());
    }

    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        // A state machine that wraps this one need not pass the epochs on.
        self.reach(context.release);
        let context = Context {
            release: self.at,
            ..*context
        };
        self.state.execute(&context, operation, reply);
    }

    fn query(&self, question: &[u8], reply: &mut Vec<u8>) -> Result<(), Unsupported> {
        self.state.query(question, reply)
    }

    fn undo(&mut self) -> Option<&mut dyn Undo> {
        self.can_undo.then_some(self)
    }

    fn digest(&self) -> Digest {
        self.state.digest()
    }

    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        let head = [self.at.to_le_bytes().to_vec(), MARK.to_vec()];
        Box::new(ReleaseImage {
            head: head.into_iter().filter(|_| self.at > 0).collect(),
            state: self.state.snapshot(),
            checks: self.types.iter().map(|(_, check)| *check).collect(),
        })
    }

    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        let (mut bytes, mut chunk, mut at) = (Vec::new(), Vec::new(), 0);
        while chunks.next(&mut chunk)? {
            match <[u8; 4]>::try_from(&chunk[..]) {
                Ok(number) if bytes == MARK && at == 0 => {
                    at = u32::from_le_bytes(number);
                    bytes.clear();
                }
                _ => bytes.append(&mut chunk),
            }
        }
        let refuse = |why| io::Error::other(format!("the snapshot is of release {at}, {why}"));
        let known = self.types.get(at as usize);
        let (decode, _) = known.ok_or_else(|| refuse("which this program lacks"))?;
        self.state = decode(&bytes).ok_or_else(|| refuse("but of another type of state"))?;
        self.at = at;
        self.reach(self.wanted);
        Ok(())
    }
}

impl<T> Undo for Releases<T> {
    fn savepoint(&mut self) {
        self.savepoint = Savepoint::InState;
        self.state.undo().into_iter().for_each(Undo::savepoint);
    }

    fn roll_back(&mut self) {
        if let Savepoint::Before(state, at) = replace(&mut self.savepoint, Savepoint::None) {
            (self.state, self.at) = (state, at);
        }
        self.state.undo().into_iter().for_each(Undo::roll_back);
    }

    fn release(&mut self) {
        if let Savepoint::InState = replace(&mut self.savepoint, Savepoint::None) {
            self.state.undo().into_iter().for_each(Undo::release);
        }
    }
}

struct ReleaseImage {
    /// The chunks before the state, the first one last.
    head: Vec<Vec<u8>>,
    state: Box<dyn SnapshotReader>,
    checks: Vec<TypeCheck>,
}

impl SnapshotReader for ReleaseImage {
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool> {
        let Some(head) = self.head.pop() else {
            return self.state.next(chunk);
        };
        *chunk = head;
        Ok(true)
    }

    fn check_types(&self) -> Option<Result<(), String>> {
        Some(self.checks.iter().try_for_each(|check| check()))
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::store::key_value::tests::CONTEXT;

    #[derive(Default, Serialize, Deserialize)]
    struct Counter(u8, #[serde(skip)] u8);

    impl Application for Counter {
        type Operation = ();
        type Question = ();
        type Reply = u8;

        fn execute(&mut self, _: &Context, (): ()) -> u8 {
            self.0 += 1;
            self.0
        }

        fn query(&self, (): ()) -> u8 {
            self.0
        }

        fn undo(&mut self) -> Option<&mut dyn Undo> {
            Some(self)
        }
    }

    impl Undo for Counter {
        fn savepoint(&mut self) {
            self.1 = self.0;
        }

        fn roll_back(&mut self) {
            self.0 = self.1;
        }

        fn release(&mut self) {}
    }

    #[test]
    fn a_migration_after_a_savepoint_is_undone() {
        let mut program = Releases::new(Counter(5, 0)).then(|old| Counter(old.0 * 2, 0));
        let context = Context {
            release: 1,
            ..CONTEXT
        };
        for _ in 0..2 {
            let mut reply = Vec::new();
            program.undo().unwrap().savepoint();
            program.execute(&context, &[], &mut reply);
            assert_eq!(reply, [1, 11], "`Some(11)`");
            program.undo().unwrap().roll_back();
        }
    }
}
