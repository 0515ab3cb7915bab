//! What a node holds itself to and knows when it starts again.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use twostep_engine::execution::state_machine::{
    ChunkSource, Context, SnapshotReader, StateMachine,
};
use twostep_engine::machine::{Effects, Input, Machine, Question, To};
use twostep_engine::message::batch::Batch;
use twostep_engine::message::record::Record;
use twostep_engine::message::{Message, Report, SeenVotes};
use twostep_engine::node::config::{CONFIG_FILE, Override};
use twostep_engine::node::{Node, NodeConfig};
use twostep_engine::protocol::Replica;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::{Decree, Digest, NodeId, Party, RecordSeq, Regency, Time, Value};

/// What a node that starts again holds itself to, and what it knows.
#[derive(Debug, Default)]
pub struct Start {
    pub abstains: bool,
    low: Decree,
    regency: Regency,
    votes: BTreeMap<Decree, (Regency, Value)>,
    proposals: BTreeMap<(Regency, Decree), Value>,
    report: Option<Report>,
    regency_vote: Regency,
    stored: Option<RecordSeq>,
    /// The digest of the state after each decree that it executed again.
    pub states: BTreeMap<Decree, Digest>,
}

impl Start {
    /// The first steps of a replica. The other learners tell it what they saw of its votes.
    fn of(replica: &mut Replica, learners: &[NodeId], seen: SeenVotes) -> Start {
        let mut start = Start::default();
        replica.step(Time(1), Input::Tick, &mut start);
        for learner in learners {
            let from = Party::Node(*learner);
            let message = Message::SeenVotes(seen);
            replica.step(Time(2), Input::Message { from, message }, &mut start);
        }
        replica.step(Time(3), Input::Tick, &mut start);
        while let Some(stored) = start.stored.take() {
            replica.step(Time(4), Input::Stored(stored), &mut start);
        }
        let report = replica.report();
        start.abstains = report.abstaining;
        (start.low, start.regency) = (report.low, report.regency);
        start
    }

    /// What the learners saw of its votes, also of those that a checkpoint replaced.
    pub fn seen_votes(&self) -> SeenVotes {
        let last = self.votes.keys().next_back();
        SeenVotes {
            regency: self.regency,
            decree: last.map_or(self.low, |decree| *decree),
        }
    }

    /// What contradicts the start with all files.
    pub fn contradiction(&self, sound: &Start) -> Option<&'static str> {
        let voted = |(decree, vote): (&Decree, &(Regency, Value))| {
            *decree <= self.low || self.votes.get(decree) == Some(vote)
        };
        let proposed = |(place, value): (&(Regency, Decree), &Value)| {
            self.proposals.get(place).is_none_or(|now| now == value)
        };
        let checks = [
            (self.regency >= sound.regency, "a lower regency"),
            (
                self.regency_vote >= sound.regency_vote,
                "an older vote for a regency",
            ),
            (
                self.regency > sound.regency || self.report == sound.report,
                "another report",
            ),
            (sound.votes.iter().all(voted), "a vote is forgotten"),
            (sound.proposals.iter().all(proposed), "another proposal"),
        ];
        let broken = checks.into_iter().find(|(holds, _)| !holds);
        broken.filter(|_| !self.abstains).map(|(_, what)| what)
    }
}

impl Effects for Start {
    fn send(&mut self, _: To, message: &Message<'_>) {
        match message {
            Message::Accepted {
                regency,
                decree,
                value,
            } => {
                self.votes.insert(*decree, (*regency, *value));
            }
            Message::Propose {
                regency,
                decree,
                value,
                ..
            } => {
                self.proposals.insert((*regency, *decree), *value);
            }
            Message::Report(report) => self.report = Some(report.content.clone()),
            Message::RegencyVote(vote) => self.regency_vote = vote.content.regency,
            _ => {}
        }
    }

    fn store(&mut self, seq: RecordSeq, _: &Record) {
        self.stored = Some(seq);
    }

    fn deliver(&mut self, _: Decree, _: &Batch) {}
    fn ask(&mut self, _: Question) {}
}

/// Records the digest of the state after each decree.
#[derive(Default)]
struct Recorded {
    state: KeyValue,
    digests: Arc<Mutex<BTreeMap<Decree, Digest>>>,
}

impl StateMachine for Recorded {
    fn execute(&mut self, context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        self.state.execute(context, operation, reply);
        let digest = self.state.digest();
        self.digests.lock().unwrap().insert(context.decree, digest);
    }
    fn digest(&self) -> Digest {
        self.state.digest()
    }
    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        self.state.snapshot()
    }
    fn restore(&mut self, chunks: &mut dyn ChunkSource) -> io::Result<()> {
        self.state.restore(chunks)
    }
}

/// Starts the node in `folder` up to the first steps of its replica.
pub fn start(folder: &Path, seen: SeenVotes) -> Result<Start, String> {
    let port = Override {
        key: "listen",
        value: "127.0.0.1:0".to_owned(),
        source: "the test".to_owned(),
    };
    let config = NodeConfig::load(&folder.join(CONFIG_FILE), &[port]);
    let config = config.map_err(|error| error.to_string())?;
    let configuration = &config.cluster.configuration;
    let learner = |node: &NodeId| *node != config.node && configuration.learners().contains(*node);
    let learners: Vec<NodeId> = configuration.nodes().iter().filter(learner).collect();
    let (started, state) = (Arc::new(Mutex::new(None)), Recorded::default());
    let (seen_start, digests) = (Arc::clone(&started), Arc::clone(&state.digests));
    let builder = Node::builder(config).machine(move |mut replica| {
        *seen_start.lock().unwrap() = Some(Start::of(&mut replica, &learners, seen));
        Box::new(replica)
    });
    let node = builder.build(state).map_err(|error| error.to_string())?;
    drop(node);
    let started = started.lock().unwrap().take();
    Ok(Start {
        states: std::mem::take(&mut digests.lock().unwrap()),
        ..started.expect("it was built")
    })
}
