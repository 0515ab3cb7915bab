//! Parts for tests that step a machine by themselves. A [`World`](crate::world::World) runs the host of
//! a real node, and uses none of them.

use std::collections::VecDeque;
use std::time::Duration;

use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::snapshot::SnapshotManager;
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::machine::{
    Asker, Effects, Event, JournalState, Machine, Question, Record, SnapshotOutcome, To,
};
use twostep_engine::message::batch::Batch;
use twostep_engine::message::{Message, wire};
use twostep_engine::protocol::DiskHistory;
use twostep_engine::types::{ClientId, Decree, NodeId, RecordSeq, Time};
use twostep_net::pool::{Body, Pool};

use crate::checkers::Finding;
use crate::checkers::statements::StatementChecker;
use crate::describe;
use crate::disk::Disk;
use crate::scale_model::ClientPart;
use crate::snapshot_disk::SnapshotDisk;

pub struct SimNode {
    /// None while the node is down.
    pub machine: Option<Box<dyn Machine>>,
    /// None only during an execution.
    pub executor: Option<Executor<Box<dyn StateMachine>>>,
    pub snapshots: SnapshotManager,
    pub snapshot_disk: SnapshotDisk,
    /// The certified snapshots that the node holds, ascending.
    pub held_snapshots: Vec<Decree>,
    /// Whether its state was corrupted, and it has not installed a snapshot since.
    pub corrupt: bool,
    pub disk: Disk,
    /// Delivered decrees that are not executed yet.
    pub backlog: VecDeque<(Decree, Batch)>,
    pub tick_at: Option<Time>,
    /// When its core has done what waits for it.
    pub busy_until: Time,
    /// How long its core has worked.
    pub worked: Duration,
    /// Counts restarts. Events for an earlier run are void.
    pub run: u32,
    pub epoch: usize,
    /// Whether it entered its epoch without a state, and has installed none since.
    pub lacks_state: bool,
    /// The newest certified checkpoint that the node knows.
    pub low: Decree,
    /// How long the node waits for its leader, if it is a proposer.
    pub timeout: Duration,
    /// What its journal reports.
    pub journal: JournalState,
    /// Whether it ever lost its disk.
    pub disk_history: DiskHistory,
    /// Whether it counts among the f: it is down, corrupt, or lost its disk and has not rejoined.
    pub faulty: bool,
}

impl SimNode {
    /// Events for another run or epoch are void.
    pub fn run(&self) -> (u32, usize) {
        (self.run, self.epoch)
    }

    /// Follows which snapshots the node holds.
    pub fn on_snapshot_outcome(&mut self, outcome: &SnapshotOutcome) {
        match outcome {
            SnapshotOutcome::Held(certificate) => {
                self.held_snapshots.push(certificate.snapshot.decree);
                self.held_snapshots.sort_unstable();
                self.held_snapshots.dedup();
            }
            SnapshotOutcome::Dropped { decree } => {
                self.held_snapshots.retain(|held| held != decree);
            }
            _ => {}
        }
    }

    /// The journal may have pruned the decrees up to this one: the oldest certified snapshot, if
    /// there are several.
    pub fn pruned(&self) -> Decree {
        match self.held_snapshots[..] {
            [oldest, _, ..] => oldest,
            _ => Decree::NONE,
        }
    }
}

/// What a machine asks its node to do, in this order.
#[derive(Debug)]
pub enum Effect {
    /// Send a message, given in wire form.
    Send {
        to: To,
        bytes: Body,
        part: ClientPart,
    },
    /// The same for one link of a client.
    Answer {
        client: ClientId,
        asker: Asker,
        bytes: Body,
    },
    /// Store a group of records. The last one has this number.
    Store(RecordSeq, Vec<Record>),
    Deliver(Decree, Batch),
    Ask(Question),
    Observe(Event),
}

/// Collects the effects of a machine. The checkers see each message and record at once.
pub struct EffectCollector<'a> {
    pub node: NodeId,
    /// The link of the message that the machine handles.
    pub asker: Asker,
    pub effects: &'a mut Vec<Effect>,
    pub statements: &'a mut StatementChecker,
    pub finding: &'a mut Option<Finding>,
    pub pool: &'a Pool,
    /// Reused from message to message.
    pub scratch: &'a mut Vec<u8>,
    /// Descriptions of the effects, if the trace keeps lines.
    pub lines: Option<&'a mut Vec<String>>,
}

impl EffectCollector<'_> {
    fn line(&mut self, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(format!("n{} {}", self.node.0, text()));
        }
    }
}

impl Effects for EffectCollector<'_> {
    fn send(&mut self, to: To, message: &Message<'_>) {
        if self.finding.is_none() {
            *self.finding = self.statements.sent(self.node, message).err();
        }
        self.scratch.clear();
        wire::encode(message, self.scratch);
        let bytes = self.pool.copy(self.scratch);
        let part = ClientPart::of(message).without_path(message, self.statements.nodes());
        self.effects.push(Effect::Send { to, bytes, part });
        self.line(|| {
            let to = match to {
                To::Nodes(nodes) => describe::nodes(nodes),
                To::Client(_) => "its client".to_owned(),
            };
            format!("sends to {to}: {}", describe::message(message))
        });
    }

    fn asker(&self) -> Asker {
        self.asker
    }

    fn send_to_asker(&mut self, client: ClientId, asker: Asker, message: &Message<'_>) {
        self.send(To::Client(client), message);
        if let Some(Effect::Send { bytes, .. }) = self.effects.pop() {
            self.effects.push(Effect::Answer {
                client,
                asker,
                bytes,
            });
        }
    }

    fn store(&mut self, seq: RecordSeq, record: &Record) {
        self.statements.stored(self.node, seq, record);
        match self.effects.last_mut() {
            // Consecutive records are one group, as in a journal with group commit.
            Some(Effect::Store(last, group)) => {
                *last = seq;
                group.push(record.clone());
            }
            _ => self.effects.push(Effect::Store(seq, vec![record.clone()])),
        }
        self.line(|| format!("stores #{}: {}", seq.0, describe::record(record)));
    }

    fn deliver(&mut self, decree: Decree, batch: &Batch) {
        self.effects.push(Effect::Deliver(decree, batch.clone()));
    }

    fn ask(&mut self, question: Question) {
        self.effects.push(Effect::Ask(question));
    }

    fn observe(&mut self, event: Event) {
        self.line(|| describe::event(&event));
        self.effects.push(Effect::Observe(event));
    }
}
