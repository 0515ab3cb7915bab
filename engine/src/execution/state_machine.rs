//! The interface that users implement: a deterministic state machine.
//!
//! Every learner applies the same operations in the same order. So `execute` must depend only on
//! the state, the operation and the [`Context`]: no clock, no randomness, no iteration over a hash
//! map, no I/O whose result differs. A learner whose results differ finds out at the next
//! checkpoint and stops (protocol.md section 5.4).

#![deny(missing_docs)]

use std::any::Any;
use std::io;
use std::sync::Arc;

use thiserror::Error;

use super::responder::Responder;
use crate::configuration::Configuration;
use crate::types::{ClientId, Decree, Digest, Seq, SessionId, Timestamp};

/// A smaller state stays in the CPU caches, so looking ahead gains nothing.
pub(crate) const LOOKS_AHEAD_BYTES: u64 = 256 << 10;

/// What a state machine may know about an operation. Equal at every learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Context {
    /// The decree that ordered the operation.
    pub decree: Decree,
    /// The agreed time of the decree (protocol.md section 11). It is close to the clocks of most
    /// nodes, and rises with every decree unless admins set it back. Use it wherever an operation
    /// depends on the time.
    pub time: Timestamp,
    /// The client that sent the operation. Authenticated.
    pub client: ClientId,
    /// The session of the client.
    pub session: SessionId,
    /// The number of the request in its session. The operations of one batch of appends share it.
    pub seq: Seq,
    /// The longest reply that the client can get. Bytes. A state machine should refuse what it
    /// could store and never return.
    pub reply_bytes_max: usize,
    /// The release of the application that the cluster runs in this decree: 0, until admins raise
    /// it. It is never above [`StateMachine::release`].
    pub release: u32,
}

/// One operation of a decree, for [`StateMachine::execute_decree`].
#[derive(Debug)]
pub struct Invocation<'a> {
    /// Its decree, time and client.
    pub context: Context,
    /// What the client sent.
    pub operation: &'a [u8],
    /// Empty, until the state machine writes the reply.
    pub reply: Vec<u8>,
}

/// A replicated state machine.
///
/// One thread calls all methods, and executes each operation exactly once per state.
pub trait StateMachine: Send {
    /// Applies `operation` and writes the reply to `reply`, an empty buffer that is reused. The
    /// client gets no reply above `reply_bytes_max`, only the news that its operation was executed.
    ///
    /// Answer a malformed operation with a reply that says so. It is ordered and cannot be refused
    /// any more, and a panic stops every learner at the same operation, at each start.
    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>);

    /// Executes all new operations of a decree, at least one. The host calls it in place of
    /// [`execute`](StateMachine::execute) if the state machine [is external](StateMachine::is_external).
    /// It may return a digest of the new state: learners compare that together with their replies.
    fn execute_decree(&mut self, invocations: &mut [Invocation<'_>]) -> Option<Digest> {
        for one in invocations {
            self.execute(&one.context, one.operation, &mut one.reply);
        }
        None
    }

    /// Executes an operation that a cluster of format 2 ordered, before the first decree of the cluster
    /// that `twostep migrate` made of it. It must have the effect that it had there.
    #[doc(hidden)]
    fn execute_migrated(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        self.execute(context, operation, reply);
    }

    /// Hands over the buffer of an operation that came in parts, before that is executed. A state
    /// machine may keep it in place of a copy, because all other operations wait while it copies.
    fn lend(&mut self, _operation: &Arc<Vec<u8>>) {}

    /// Whether the state is in another process. Such a state machine gets whole decrees. It gets no
    /// ordered questions, because its state may be ahead when a restarted node repeats them. It must
    /// not offer [`undo`](StateMachine::undo). The answer is the same at all learners, for ever.
    fn is_external(&self) -> bool {
        false
    }

    /// The newest release of the application that this code has. Raise it when an operation gets
    /// another effect or reply, and keep the old behaviour while [`Context::release`] is lower. Then
    /// old and new programs agree during an upgrade. A node stops before an epoch of a newer release.
    fn release(&self) -> u32 {
        0
    }

    /// The following decrees have this protocol version. The host says so before the first decree, and
    /// when an epoch begins. The state machines of this project keep their old rules for old versions.
    /// Applications use [`Context::release`] for that.
    fn enter_version(&mut self, _version: u32) {}

    /// The following decrees belong to this epoch.
    #[doc(hidden)]
    fn enter_epoch(&mut self, _configuration: &Configuration) {}

    /// Whether its learners order operations themselves. They are clients then, from protocol version 3 on.
    #[doc(hidden)]
    fn makes_blocks(&self) -> bool {
        false
    }

    /// Whether it executes only what its learners order. The answer is equal at all learners.
    #[doc(hidden)]
    fn takes_only_blocks(&self) -> bool {
        false
    }

    /// What followers get in place of some invocations of the last `execute_decree`: nothing, or other
    /// bytes. Each is named by its place. The list is equal at all learners.
    #[doc(hidden)]
    fn take_substitutes(&mut self) -> Vec<(usize, Option<Vec<u8>>)> {
        Vec::new()
    }

    /// What answers direct questions, if anything does. The host asks once.
    #[doc(hidden)]
    fn responder(&mut self) -> Option<Arc<dyn Responder>> {
        None
    }

    /// A decree begins, at this agreed time. Its operations follow, if it has any. Do what is due, but
    /// only a bounded amount: all learners wait for it. This must not panic.
    fn begin(&mut self, _time: Timestamp) {}

    /// The agreed time at which this state machine wants a decree even if no client sends anything,
    /// because something is due then. The host asks after each decree.
    fn wake_at(&self) -> Option<Timestamp> {
        None
    }

    /// Answers a question about the state, and changes nothing. Clients read in this way without
    /// an order ([`Client::read`](crate::client::Client::read)). `reply` is as in
    /// [`execute`](StateMachine::execute). By default there are no answers, and clients must call
    /// operations to read. A panic costs only the answer.
    fn query(&self, _question: &[u8], _reply: &mut Vec<u8>) -> Result<(), Unsupported> {
        Err(Unsupported)
    }

    /// Answers a question that nobody ordered, as of this agreed time. It is not before the time of the
    /// newest decree. Implement it if things run out, and [`begin`](StateMachine::begin) may leave some
    /// of them for later. By default [`query`](StateMachine::query) answers.
    fn query_at(
        &self,
        _time: Timestamp,
        question: &[u8],
        reply: &mut Vec<u8>,
    ) -> Result<(), Unsupported> {
        self.query(question, reply)
    }

    /// A digest of the whole state, equal at replicas with equal states. It may be slow.
    fn digest(&self) -> Digest;

    /// An image of the current state. The host reads it in chunks while execution goes on. Equal
    /// states must give equal chunks at every replica.
    fn snapshot(&self) -> Box<dyn SnapshotReader>;

    /// About how long a [`snapshot`](StateMachine::snapshot) would be. Bytes. Learners then make no
    /// more snapshots than their journals pay for. It must be cheap, and equal for equal states at
    /// every replica. The default, 0, delays no snapshot.
    fn snapshot_bytes(&self) -> u64 {
        0
    }

    /// These operations may come next. A large state may load their data into the processor's caches,
    /// for all of them at once. It must change nothing, and must not panic.
    #[doc(hidden)]
    fn look_ahead(&self, _operations: &[&[u8]]) {}

    /// Appends the keys that have changed since the last call, as the store of this crate encodes them. False
    /// if anything may have changed. Clients that wait for keys are woken by this.
    #[doc(hidden)]
    fn take_changed_keys(&mut self, _keys: &mut Vec<u8>) -> bool {
        false
    }

    /// How the state stays on disk across restarts, if it does.
    #[doc(hidden)]
    fn keeper(&mut self) -> Option<&mut dyn Keeper> {
        None
    }

    /// The node holds a certified snapshot of this decree, so no restart repeats the decrees up to it. An
    /// [external](StateMachine::is_external) state machine may drop what it kept to repeat them. Learners
    /// get this call at different times, so it must not change the digest, or the result of any operation.
    fn forget_before(&mut self, _decree: Decree) {}

    /// Replaces the state by that of a snapshot.
    ///
    /// # Errors
    /// If a chunk cannot be read, or the chunks are not a state. Leave the state as it was then. The
    /// host keeps the snapshot, and executes nothing on the state that is left.
    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()>;

    /// Why the state machine cannot continue, for instance because its disk failed. This is final.
    /// The host discards all results since it last got `None`, and the node stops. Its next start
    /// rebuilds the state.
    fn trouble(&self) -> Option<StateTrouble> {
        None
    }

    /// How to undo operations. `None`, the default, says that this is not supported. A node executes
    /// tentatively only if it is. The answer stays the same while the node runs.
    fn undo(&mut self) -> Option<&mut dyn Undo> {
        None
    }
}

/// A state machine that can return to an earlier state. The host sets one savepoint at a time, and
/// executes only operations until it rolls back or releases it.
pub trait Undo {
    /// Marks the present state.
    fn savepoint(&mut self);

    /// Returns to the marked state, and forgets the mark.
    fn roll_back(&mut self);

    /// Forgets the mark, and keeps the present state.
    fn release(&mut self);
}

/// A state machine that keeps its state on disk, together with a note of its host.
#[doc(hidden)]
pub trait Keeper {
    /// Makes the present state durable with `note`, soon.
    fn keep(&mut self, note: Box<dyn SnapshotReader>);

    /// Whether the host should keep the state at a later decree.
    fn is_busy(&mut self) -> bool;

    /// The note of the state with which this state machine was opened. None if it began empty.
    fn note(&self) -> Option<Box<dyn ChunkSource>>;

    /// Empties the state.
    fn clear(&mut self);
}

impl StateMachine for Box<dyn StateMachine> {
    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        (**self).execute(context, operation, reply);
    }
    fn execute_decree(&mut self, invocations: &mut [Invocation<'_>]) -> Option<Digest> {
        (**self).execute_decree(invocations)
    }
    fn execute_migrated(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        (**self).execute_migrated(context, operation, reply);
    }
    fn lend(&mut self, operation: &Arc<Vec<u8>>) {
        (**self).lend(operation);
    }
    fn is_external(&self) -> bool {
        (**self).is_external()
    }
    fn release(&self) -> u32 {
        (**self).release()
    }
    fn enter_version(&mut self, version: u32) {
        (**self).enter_version(version);
    }
    fn enter_epoch(&mut self, configuration: &Configuration) {
        (**self).enter_epoch(configuration);
    }
    fn makes_blocks(&self) -> bool {
        (**self).makes_blocks()
    }
    fn takes_only_blocks(&self) -> bool {
        (**self).takes_only_blocks()
    }
    fn take_substitutes(&mut self) -> Vec<(usize, Option<Vec<u8>>)> {
        (**self).take_substitutes()
    }
    fn responder(&mut self) -> Option<Arc<dyn Responder>> {
        (**self).responder()
    }
    fn begin(&mut self, time: Timestamp) {
        (**self).begin(time);
    }
    fn wake_at(&self) -> Option<Timestamp> {
        (**self).wake_at()
    }
    fn query(&self, question: &[u8], reply: &mut Vec<u8>) -> Result<(), Unsupported> {
        (**self).query(question, reply)
    }
    fn query_at(
        &self,
        time: Timestamp,
        question: &[u8],
        reply: &mut Vec<u8>,
    ) -> Result<(), Unsupported> {
        (**self).query_at(time, question, reply)
    }
    fn digest(&self) -> Digest {
        (**self).digest()
    }
    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        (**self).snapshot()
    }
    fn snapshot_bytes(&self) -> u64 {
        (**self).snapshot_bytes()
    }
    fn look_ahead(&self, operations: &[&[u8]]) {
        (**self).look_ahead(operations);
    }
    fn take_changed_keys(&mut self, keys: &mut Vec<u8>) -> bool {
        (**self).take_changed_keys(keys)
    }
    fn keeper(&mut self) -> Option<&mut dyn Keeper> {
        (**self).keeper()
    }
    fn forget_before(&mut self, decree: Decree) {
        (**self).forget_before(decree);
    }
    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        (**self).restore(chunks)
    }
    fn trouble(&self) -> Option<StateTrouble> {
        (**self).trouble()
    }
    fn undo(&mut self) -> Option<&mut dyn Undo> {
        (**self).undo()
    }
}

/// The state machine answers no questions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the state machine answers no questions")]
pub struct Unsupported;

/// Why a state machine cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{what}: {why}; {}", .kind.advice())]
pub struct StateTrouble {
    /// What is wrong.
    pub kind: TroubleKind,
    /// What the state machine tried, and with which file.
    pub what: String,
    /// The error of the operating system, or the message of a panic.
    pub why: String,
}

impl StateTrouble {
    /// The state machine panicked at an operation of this client.
    pub(crate) fn panicked(
        decree: Decree,
        client: ClientId,
        panic: &(dyn Any + Send),
    ) -> StateTrouble {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        StateTrouble {
            kind: TroubleKind::Panicked,
            what: format!(
                "the state machine panicked at an operation of client {client} in decree {decree}"
            ),
            why: text.unwrap_or("no message").to_owned(),
        }
    }
}

impl From<StateTrouble> for io::Error {
    fn from(trouble: StateTrouble) -> io::Error {
        io::Error::other(trouble)
    }
}

/// What is wrong with a state machine, or with the disk under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TroubleKind {
    /// The disk is full.
    Full,
    /// The disk returned other bytes than were written.
    Damaged,
    /// Any other error of the disk.
    Failing,
    /// It panicked at an operation.
    Panicked,
    /// The node was told to end while the state machine waited, or its program cannot read a snapshot.
    Interrupted,
}

impl TroubleKind {
    fn advice(self) -> &'static str {
        match self {
            TroubleKind::Full => {
                "make room and start the node again. It rebuilds its state from its snapshots, its journal and its peers"
            }
            TroubleKind::Damaged => {
                "nothing is lost: start the node again, and it rebuilds its state from its snapshots, its journal and its peers. \
                 If this happens again, replace the disk"
            }
            TroubleKind::Failing => {
                "check the disk and start the node again. It rebuilds its state from its snapshots, its journal and its peers"
            }
            TroubleKind::Interrupted => "nothing is lost: the next start continues there",
            TroubleKind::Panicked => {
                "every learner stops there, at each start. Start them all with a program that answers this operation: see \
                 \"An operation that panics\" in docs/state.md"
            }
        }
    }
}

/// A consistent image of a state, read chunk by chunk.
pub trait SnapshotReader: Send {
    /// Writes the next chunk, at most 1 MiB, to `chunk`, which is empty; false at the end.
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool>;

    /// Only the image of an application has an answer: whether its types can be read after they are
    /// written. Such an image reads itself back before it gives its first chunk.
    #[doc(hidden)]
    fn check_types(&self) -> Option<Result<(), String>> {
        None
    }

    /// Whether the state machine never has a state. Others may have an empty one.
    #[doc(hidden)]
    fn is_stateless(&self) -> bool {
        false
    }
}

/// The chunks of a snapshot that is being restored.
pub trait ChunkSource {
    /// Replaces `chunk` by the next chunk; false at the end.
    fn next(&mut self, chunk: &mut Vec<u8>) -> io::Result<bool>;
}
