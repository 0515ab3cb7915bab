//! Takes the effects of a step: it sends messages at once and leaves everything else to the host.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tracing::{debug, error, info, warn};
use twostep_protocol::__private::answered_vote;

use super::client_pauses::{AuthCheck, cost};
use super::crowd_watch::CrowdWatch;
use super::ports::Links;
use crate::journal::Recorder;
use crate::machine::{
    Asker, Effects, EpochEnd, Event, Input, Machine, Path, Question, Record, Refusal,
    Retransmission, To,
};
use crate::message::Message;
use crate::message::batch::Batch;
use crate::node::observe::stages::{Stage, Stages};
use crate::node::observe::timeline::Timeline;
use crate::node::order::KeptOrder;
use crate::protocol::vote::Vote;
use crate::types::{ClientId, Decree, Epoch, Party, RecordSeq, Regency, Time};

/// The effects of a step that the host has to carry out.
pub(crate) struct Outbox {
    epoch: Epoch,
    /// The link on which the current message arrived.
    pub asker: Asker,
    /// Without a journal: the last record, which counts as stored at once.
    pub stored: Option<RecordSeq>,
    /// The journal, if there is one.
    pub recorder: Option<Recorder>,
    /// The newest record.
    pub recorded: RecordSeq,
    pub order: Arc<KeptOrder>,
    /// Batches that wait for execution.
    pub delivered: VecDeque<(Decree, Batch)>,
    /// Questions that wait for their answer.
    pub questions: VecDeque<Question>,
    /// The epoch is over, and the host has to begin the next one.
    pub ended: Option<Box<EpochEnd>>,
    /// Refused messages by reason.
    pub refusals: BTreeMap<&'static str, u64>,
    /// All refused messages.
    pub refused: u64,
    /// Set if the replica has refused the current message of a client.
    pub refused_client: Option<AuthCheck>,
    /// The time that clients have wasted, until the host charges them for it.
    pub wasted: Vec<(ClientId, Duration)>,
    pub counts: EventCounts,
    pub stages: Stages,
    pub(super) crowd: CrowdWatch,
    pub timeline: Timeline,
    /// Whether the clients have yet to learn of a new leader.
    pub leader_changed: bool,
}

impl Outbox {
    pub fn new(epoch: Epoch, window: u64, timeline: Timeline, order: Arc<KeptOrder>) -> Outbox {
        Outbox {
            epoch,
            asker: Asker::default(),
            stored: None,
            recorder: None,
            recorded: RecordSeq(0),
            order,
            delivered: VecDeque::new(),
            questions: VecDeque::new(),
            ended: None,
            refusals: BTreeMap::new(),
            refused: 0,
            refused_client: None,
            wasted: Vec::new(),
            counts: EventCounts::default(),
            stages: Stages::new(window),
            crowd: CrowdWatch::default(),
            timeline,
            leader_changed: false,
        }
    }

    /// Drops the pending effects of the old epoch's machine.
    pub fn begin_epoch(&mut self, epoch: Epoch) {
        self.epoch = epoch;
        self.stored = None;
        self.recorded = RecordSeq(0);
        self.delivered.clear();
        self.questions.clear();
    }

    pub fn refuse(&mut self, name: &'static str) {
        *self.refusals.entry(name).or_default() += 1;
        self.refused += 1;
    }
}

#[derive(Default)]
pub(crate) struct EventCounts {
    decrees_by_votes: u64,
    decrees_by_pull: u64,
    votes: u64,
    proposals: u64,
    bundles_proposed: u64,
    records: u64,
    regencies: u64,
    unverified_proposals: u64,
    snapshots: u64,
    installed: u64,
    archived: u64,
    rejoined: u64,
    went_back: u64,
    retransmitted: [u64; RETRANSMITTED.len()],
    /// The last regency for which this node voted because it suspected the leader.
    suspected: Regency,
}

/// The [`Effects`] of one step.
pub(crate) struct Sink<'a, L> {
    pub now: Time,
    pub links: &'a mut L,
    pub outbox: &'a mut Outbox,
}

impl<L: Links> Sink<'_, L> {
    /// Every input of a machine passes here.
    #[inline(always)]
    pub fn feed(&mut self, machine: &mut dyn Machine, input: Input<'_>) {
        if let Some(simulator) = self.links.simulator() {
            simulator.on_input(&input);
        }
        let is_tentative = matches!(input, Input::Tentative { .. });
        machine.step(self.now, input, self);
        if is_tentative
            && let Some(vote) = machine
                .__replica()
                .and_then(|it| answered_vote(it.downcast_ref()?))
        {
            self.outbox.order.on_tentative_answer(vote);
        }
    }
}

impl<L: Links> Effects for Sink<'_, L> {
    fn send(&mut self, to: To, message: &Message<'_>) {
        if let (To::Client(client), Message::Found { entries, .. }) = (to, message) {
            let answered = cost(entries.bytes().len(), AuthCheck::Skipped);
            self.outbox.wasted.push((client, answered));
        }
        // Only an acceptor that is no learner answers without replies.
        if let Message::Tentative {
            regency,
            decree,
            value,
            entries,
        } = *message
            && entries.bytes().is_empty()
        {
            let vote = Vote::new(regency, decree, value);
            self.outbox.order.on_bare_vote(self.outbox.epoch.0, vote);
        }
        self.links.send(to, message);
    }

    fn asker(&self) -> Asker {
        self.outbox.asker
    }

    fn send_to_asker(&mut self, client: ClientId, asker: Asker, message: &Message<'_>) {
        self.links.send_to_asker(client, asker, message);
    }

    fn store(&mut self, seq: RecordSeq, record: &Record) {
        self.outbox.counts.records += 1;
        self.outbox.recorded = seq;
        if let Some(simulator) = self.links.simulator() {
            simulator.on_store(seq, record);
        }
        if let Record::Low(certificate) = record {
            self.outbox.order.on_certificate(certificate);
        }
        match &mut self.outbox.recorder {
            Some(recorder) => recorder.store(seq, record),
            None => self.outbox.stored = Some(seq),
        }
    }

    fn deliver(&mut self, decree: Decree, batch: &Batch) {
        if let Some(simulator) = self.links.simulator() {
            simulator.on_deliver(decree, batch);
        }
        self.outbox.delivered.push_back((decree, batch.clone()));
    }

    fn ask(&mut self, question: Question) {
        if let Some(simulator) = self.links.simulator() {
            simulator.on_question(&question);
        }
        self.outbox.counts.archived += u64::from(matches!(question, Question::Archive(_)));
        self.outbox.questions.push_back(question);
    }

    fn observe(&mut self, event: Event) {
        if let Some(simulator) = self.links.simulator() {
            simulator.on_event(event);
        }
        let Outbox {
            counts,
            stages,
            crowd,
            ..
        } = &mut *self.outbox;
        match event {
            Event::Proposed {
                decree,
                bundles,
                waited,
                ..
            } => {
                stages.record(Stage::Batch, waited);
                stages.proposed(decree, self.now);
                crowd.on_proposed(bundles);
                counts.proposals += 1;
                counts.bundles_proposed += u64::from(bundles);
            }
            Event::Voted { decree, .. } => {
                stages.proposed(decree, self.now);
                counts.votes += 1;
            }
            Event::Learned {
                decree,
                path: Path::Votes,
                ..
            } => {
                if let Some(took) = stages.learned(decree, self.now) {
                    crowd.on_decided(took);
                }
                counts.decrees_by_votes += 1;
            }
            Event::Learned {
                path: Path::Pull, ..
            } => counts.decrees_by_pull += 1,
            Event::Low { .. } | Event::Timeout { .. } => {}
            Event::Regency { regency } => {
                counts.regencies += 1;
                self.outbox.leader_changed = true;
                self.outbox.timeline.on_regency(regency, self.now);
                info!("entered regency {regency}");
            }
            Event::WentBack { decree } => {
                counts.went_back += 1;
                warn!(
                    "abstaining: old journal. The journal is an old copy: it has votes up to decree {decree}, and others saw later ones. \
                 This node only learns until it has rejoined, and counts as one of the f faulty nodes"
                );
            }
            Event::Rejoined { regency } => {
                counts.rejoined += 1;
                info!("this node takes part again after a lost disk, from regency {regency} on");
            }
            Event::Suspected { regency } => {
                // Log once per regency, because an isolated node suspects its leader repeatedly.
                if std::mem::replace(&mut counts.suspected, regency) != regency {
                    warn!("this node suspects the leader and votes for regency {regency}");
                }
            }
            Event::Refused { from, why } => {
                debug!("refused a message of {from}: {why}");
                self.outbox.refuse(why.name());
                if let Party::Client(_) = from {
                    // The replica checks the authenticator before it finds the queue full.
                    self.outbox.refused_client = Some(match why {
                        Refusal::Unauthentic | Refusal::BadSignature | Refusal::Full => {
                            AuthCheck::Done
                        }
                        _ => AuthCheck::Skipped,
                    });
                }
            }
            Event::Lied { node, lie } => self.outbox.timeline.on_lie(node, lie),
            Event::Unverified { .. } => counts.unverified_proposals += 1,
            Event::OnSignatures { client, for_good } => warn!(
                "f+1 acceptors cannot verify the tags of client {client}: it must sign {}",
                if for_good {
                    "from now on"
                } else {
                    "until the next regency"
                }
            ),
            Event::Retransmitted(kind) => counts.retransmitted[place(kind)] += 1,
            Event::Diverged { decree } => error!(
                "DIVERGED at decree {decree}: the results differ from those of other learners. This node stops \
                 executing and answering until it has installed a certified snapshot. Its state machine is not \
                 deterministic, or its memory is damaged. Correct the cause, restart the node, and run \
                 `twostep cluster snapshot` as an admin"
            ),
            Event::SnapshotCertified { decree } => {
                counts.snapshots += 1;
                debug!("the snapshot after decree {decree} is certified");
            }
            Event::SnapshotFailed { decree } => warn!(
                "no snapshot after decree {decree}: the previous one is not finished, or there is no room for it. The \
                 journal grows until the next one"
            ),
            Event::TransferBegun { decree } => {
                warn!(
                    "no log has the decrees that this node lacks: receiving the snapshot after decree {decree}"
                );
            }
            Event::Installed { decree } => {
                counts.installed += 1;
                info!(
                    "installed the snapshot after decree {decree}; learning continues from there"
                );
            }
        }
    }
}

const RETRANSMITTED: [(&str, Retransmission); 10] = [
    ("retransmitted.propose", Retransmission::Propose),
    ("retransmitted.accepted", Retransmission::Accepted),
    ("retransmitted.checkpoint", Retransmission::Checkpoint),
    ("retransmitted.pull", Retransmission::Pull),
    ("retransmitted.fetch", Retransmission::Fetch),
    ("retransmitted.vote", Retransmission::Vote),
    ("retransmitted.gather", Retransmission::Gather),
    ("retransmitted.snapshot", Retransmission::Snapshot),
    ("retransmitted.ask_snapshot", Retransmission::AskSnapshot),
    ("retransmitted.recall", Retransmission::PromiseRecovery),
];

fn place(kind: Retransmission) -> usize {
    RETRANSMITTED
        .iter()
        .position(|(_, one)| *one == kind)
        .expect("the table names every case")
}

impl EventCounts {
    /// The counts by name, for status.
    pub fn named(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let retransmitted = RETRANSMITTED
            .iter()
            .map(|(name, kind)| (*name, self.retransmitted[place(*kind)]));
        [
            ("decrees.by_votes", self.decrees_by_votes),
            ("decrees.by_pull", self.decrees_by_pull),
            ("votes", self.votes),
            ("proposals", self.proposals),
            ("proposals.bundles", self.bundles_proposed),
            ("records", self.records),
            ("regencies", self.regencies),
            ("proposals.doubted", self.unverified_proposals),
            ("snapshots.certified", self.snapshots),
            ("snapshots.installed", self.installed),
            ("archive.questions", self.archived),
            ("disk.rejoined", self.rejoined),
            ("disk.old_journal", self.went_back),
        ]
        .into_iter()
        .chain(retransmitted)
    }
}
