//! The contract between the protocol and its host: inputs, effects, records, refusals.
//!
//! The protocol computes, and the host does the I/O. The host passes each event to a [`Machine`] as
//! an [`Input`], with the time, and carries out its [`Effects`]. A machine has no socket, clock,
//! thread or randomness, so the simulator runs the same code as a real node.
//!
//! *Store before sending* (protocol.md section 5.5). A machine sends nothing that depends on a
//! record before [`Input::Stored`] covers that record. A host without a disk answers `Stored` at
//! once; each restart then counts as a lost disk.
//!
//! The host passes one [`Input::Tick`] after each batch of inputs, which ends a *turn*, and
//! whenever [`Machine::deadline`] has passed. At the end of a turn, the machine sends one batch of
//! all bundles that arrived, and one cumulative acknowledgement.

mod event;
mod refusal;
mod replies;
pub mod signature_counts;
mod tasks;

pub use event::{Event, Lie, Path, Retransmission};
pub use refusal::Refusal;
pub use replies::Replies;
pub use tasks::{ArchiveAnswer, ArchiveTask, SnapshotOutcome, SnapshotTask};

use crate::configuration::LeaderLimits;
use crate::message::batch::{Batch, Bundle};
pub use crate::message::record::Record;
use crate::message::{Birth, EpochDecision, Message, RequestNames};
use crate::types::{ClientId, Decree, Digest, NodeId, NodeSet, Party, RecordSeq, Time, Timestamp};

#[derive(Debug)]
pub enum Input<'a> {
    /// A message arrived over an authenticated link.
    Message {
        from: Party,
        message: Message<'a>,
    },
    /// There is a new link to this node or client.
    Link(Party),
    /// All records up to this one are durable.
    Stored(RecordSeq),
    /// The host executed a delivered decree. It executes them in order, each once per run. It may also
    /// name the last decree of the epoch before, if it makes a snapshot of that state in this epoch.
    Executed {
        decree: Decree,
        /// The replies to its requests, [sealed](Replies::seal).
        replies: &'a Replies,
        /// The running digest of all results up to this decree.
        results: Digest,
        /// Whether the host makes a snapshot of the state after this decree.
        imaged: bool,
    },
    /// The answer to [`Question::Retried`]: the replies to those requests that were executed.
    Found(&'a Replies),
    /// The answer to [`Question::Settled`].
    Settled {
        asker: NodeId,
        names: RequestNames<'a>,
    },
    /// The answer to [`Question::Tentative`]: the replies to the requests of this decree.
    Tentative {
        decree: Decree,
        replies: &'a Replies,
    },
    /// The answer to [`Question::Query`].
    Answered {
        client: ClientId,
        number: u64,
        /// The newest decree of the state.
        decree: Decree,
        reply: Option<&'a [u8]>,
    },
    /// News of the host's snapshot manager.
    Snapshot(SnapshotOutcome),
    /// The answer to [`Question::Archive`].
    Archive(ArchiveAnswer),
    Journal(JournalState),
    /// The wall clock. From now on it goes on as the time of the steps does, until the host says
    /// otherwise. It may be wrong, and jump.
    Clock(Timestamp),
    /// When the state machine wants a decree, if no client asks for one before.
    Wake(Option<Timestamp>),
    /// The next executed decree decides whether the epoch ends. Or an installed snapshot says so.
    Epoch(EpochDecision),
    /// This node has begun a later epoch.
    Ahead(NodeId),
    /// The machine slept since the last turn. The host's clock may have stood still meanwhile.
    Slept,
    /// The operator wants this proposer to lead. A leader hands over, and others vote against theirs.
    HandOver(NodeId),
    /// The operator has changed these options.
    Limits(LeaderLimits),
    /// The turn ends, or the deadline has passed.
    Tick,
}

/// The state of the journal's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalState {
    Ok,
    Slow,
    Full,
    /// A write or sync failed, or takes too long.
    Failed,
}

/// What a node takes along into the next epoch.
#[derive(Clone, Debug)]
pub struct EpochEnd {
    /// The proof that the epoch is over.
    pub birth: Birth,
    /// Whether this node has executed all decrees, and its journal has them. If not, it must install a snapshot in the
    /// next epoch, although it may execute the last ones before the host reads this.
    pub has_state: bool,
}

/// A question to the host: to its session table, its snapshot manager or its journal.
#[derive(Clone, Debug)]
pub enum Question {
    /// What are the replies to the requests of this retried bundle?
    Retried(Bundle),
    /// Which of these requests can a proposer forget?
    Settled {
        asker: NodeId,
        client: ClientId,
        /// The names. A decree (u64) may follow: then what was executed after it is not settled.
        names: Vec<u8>,
    },
    /// What are the replies to this batch, if it is decided, and so are those that the host has
    /// executed tentatively before it? The host must be able to undo what it executes for this.
    Tentative { decree: Decree, batch: Batch },
    /// The epoch is over: begin the next one, with another machine.
    Succeed(Box<EpochEnd>),
    /// What does the state machine say to a client's question? The host always answers.
    Query {
        client: ClientId,
        /// The machine's own number for it, which [`Input::Answered`] repeats.
        number: u64,
        question: Vec<u8>,
    },
    /// The oldest certified snapshot that the node keeps is now that of this decree. Nothing follows.
    OldestSnapshot(Decree),
    /// A task for the snapshot manager. [`SnapshotOutcome`] may follow.
    Snapshot(SnapshotTask),
    /// A question about learned decrees. [`ArchiveAnswer`] may follow. Without a journal there is
    /// none.
    Archive(ArchiveTask),
}

/// The receivers of a message.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum To {
    /// These nodes, never the sender: a replica passes its own messages to its roles by itself.
    Nodes(NodeSet),
    /// This client, over every link that it has to the node.
    Client(ClientId),
}

/// The link over which a client asked. Several processes may have one identity, and each numbers its
/// own reads. So only this link may get the answer. A host never gives two links the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Asker {
    /// The loop that has the link.
    pub lane: usize,
    pub link: u64,
}

/// What a machine wants its host to do. Nothing fails: the host may drop messages, since machines
/// retransmit them.
pub trait Effects {
    fn send(&mut self, to: To, message: &Message<'_>);
    /// The link of the [`Input::Message`] that the machine handles now.
    fn asker(&self) -> Asker {
        Asker::default()
    }
    /// Send a message to one link of a client, if that is still up. By default all its links get it.
    fn send_to_asker(&mut self, client: ClientId, _asker: Asker, message: &Message<'_>) {
        self.send(To::Client(client), message);
    }
    /// Make a record durable, then pass [`Input::Stored`].
    fn store(&mut self, seq: RecordSeq, record: &Record);
    /// Execute the next decree, then pass [`Input::Executed`].
    fn deliver(&mut self, decree: Decree, batch: &Batch);
    /// Answer a question, if there is an answer (the engine's `Executor::answer`).
    fn ask(&mut self, question: Question);
    fn observe(&mut self, _event: Event) {}
}

/// A state machine with effects: [`crate::protocol::Replica`], or a test strategy that wraps one.
pub trait Machine {
    /// Takes one input. `now` never decreases.
    fn step(&mut self, now: Time, input: Input<'_>, fx: &mut dyn Effects);
    /// The latest time for the next [`Input::Tick`].
    fn deadline(&self) -> Option<Time>;
    /// The replica inside, for the host in the simulator. It is offered to nobody else.
    #[doc(hidden)]
    fn __replica(&self) -> Option<&dyn std::any::Any> {
        None
    }
}
