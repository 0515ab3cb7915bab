//! One real learner in simulated time. Its host and the other learners are played.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use twostep_net::pool::Body;

use crate::configuration::{Admission, Configuration};
use crate::machine::{
    Effects, Event, Input, Machine, Question, Record, Refusal, Replies, SnapshotOutcome,
    SnapshotTask, To,
};
use crate::message::batch::{Batch, Request};
use crate::message::{Message, Snapshot, SnapshotCertificate, SnapshotSignature, Status, Values};
use crate::protocol::Replica;
use crate::protocol::peers::Peers;
use crate::protocol::testing::{batch, bundle, client, identity, request, setup, six};
use crate::protocol::vote::Vote;
use crate::snapshot::{CHUNK_BYTES_MAX, Certification};
use crate::types::{Decree, Digest, NodeId, Party, RecordSeq, Regency, Time};

pub const MS: Duration = Duration::from_millis(1);
/// No run lasts longer.
pub const NEVER: Duration = Duration::from_secs(120);
const ME: u8 = 3;
/// Its answer to a pull is the second one, which decides.
const LIAR: NodeId = NodeId(1);

static PADDING: [u8; 1 << 17] = [0; 1 << 17];

/// How the liar sends true bodies and chunks.
#[derive(Clone, Copy, Debug)]
pub enum Lie {
    /// Each one this much later.
    Delays(Duration),
    /// With this pause between them.
    Drips(Duration),
    /// Like `Delays`, but only each hundredth.
    Stumbles(Duration),
}

#[derive(Clone, Copy, Debug)]
pub struct Setting {
    pub one_way: Duration,
    /// Of the learner's link. Bytes per second.
    pub rate: u64,
    pub loss_per_cent: u64,
    pub body_bytes: usize,
    pub lie: Option<Lie>,
}

#[allow(clippy::large_enum_variant, reason = "most events are inputs")]
enum Due {
    Input(Input<'static>),
    Values(NodeId, Decree, u64),
    Executed(Decree),
    /// A message of this length reaches the learner's link.
    Link(usize, Box<Due>),
    /// The others tell what they have learned.
    Statuses,
    /// The leader proposes what is new, and the other acceptors vote for it.
    Proposals(Decree),
}

pub struct Scene {
    replica: Replica,
    pub world: Surroundings,
}

pub struct Surroundings {
    setting: Setting,
    configuration: Arc<Configuration>,
    batch: Batch,
    now: Time,
    due: BTreeMap<(Time, u64), Due>,
    events: u64,
    random: u64,
    /// The limits of each server are those of a real node.
    limits: Peers,
    link_free_at: Time,
    liar_free_at: Time,
    lies: u64,
    /// What the others had learned at some time, and how many decrees follow in each second.
    order: (Decree, Time, u64),
    /// The snapshot of the correct learners, and that of the liar.
    snapshots: Option<[SnapshotCertificate; 2]>,
    receives: Option<SnapshotCertificate>,
    has_manifest: bool,
    chunks: usize,
    pub last_chunk_bytes: usize,
    pub executed: Decree,
    pub is_installed: bool,
    pub received_bytes: usize,
    /// How many values the learner has asked for, from all sources together.
    pub pulled_values: u64,
    /// The highest decree whose body the learner has asked for.
    pub fetched_up_to: Decree,
    is_live: bool,
    pub proposes_wrong_bodies: bool,
    pub leader_ignores_pings: bool,
    pub leader_sends_no_status: bool,
    /// Whether the node crashes that is asked for the first chunk.
    pub first_source_crashes: bool,
    crashed: Option<NodeId>,
}

impl Scene {
    /// The learner has measured its round trips. Its log holds no body, and it has no journal to read.
    pub fn new(setting: Setting) -> Scene {
        Scene::of(six(Admission::Signed), setting)
    }

    pub fn of(configuration: Configuration, setting: Setting) -> Scene {
        let configuration = Arc::new(configuration);
        let mut setup = setup(&configuration, ME);
        setup.tuning.log_bytes_max = 1;
        let request = Request {
            operation: &PADDING[..setting.body_bytes],
            ..request(1)
        };
        let (scope, client) = (configuration.scope(), client());
        let bundle = bundle(&scope, client.public().client_id(), [request], |writer| {
            writer.finish_signed(&scope, client.signing());
        });
        let world = Surroundings {
            setting,
            batch: batch(&scope, &[bundle]),
            limits: Peers::new(&configuration, setup.me, setup.tuning.t0),
            configuration,
            now: Time(1),
            due: BTreeMap::from([((Time(1), 0), Due::Statuses)]),
            events: 0,
            random: 1,
            link_free_at: Time(0),
            liar_free_at: Time(0),
            lies: 0,
            order: (Decree::NONE, Time(0), 0),
            snapshots: None,
            receives: None,
            has_manifest: false,
            chunks: 0,
            last_chunk_bytes: CHUNK_BYTES_MAX,
            executed: Decree::NONE,
            is_installed: false,
            received_bytes: 0,
            pulled_values: 0,
            fetched_up_to: Decree::NONE,
            is_live: false,
            proposes_wrong_bodies: false,
            leader_ignores_pings: false,
            leader_sends_no_status: false,
            first_source_crashes: false,
            crashed: None,
        };
        let replica = Replica::new(setup).unwrap();
        let mut scene = Scene { replica, world };
        scene.run(|world| world.now > Time(0) + 2000 * MS);
        scene
    }

    /// The others have learned up to `decree`, and go on at this rate.
    pub fn order(&mut self, decree: u64, per_second: u64) {
        self.world.order = (Decree(decree), self.world.now, per_second);
    }

    /// From now on, the learner gets proposals and votes. Only the proposals wait on its link.
    pub fn propose_to_learner(&mut self) {
        let world = &mut self.world;
        world.is_live = true;
        world.schedule(world.now, Due::Proposals(world.newest()));
    }

    /// The learner loses its state. `decrees`: of the snapshots of the correct learners and of the liar.
    pub fn lose_state(&mut self, decrees: [u64; 2], chunks: usize) {
        let world = &mut self.world;
        world.snapshots = Some(decrees.map(|decree| world.certificate(Decree(decree))));
        (world.chunks, world.executed) = (chunks, Decree::NONE);
        self.replica.protocols.ordering.execution.diverged = Some(Decree(1));
        world.offer(LIAR);
    }

    /// Returns how long it took, or [`NEVER`].
    pub fn run(&mut self, is_done: impl Fn(&Surroundings) -> bool) -> Duration {
        let began = self.world.now;
        while !is_done(&self.world) && self.world.now.since(began) < NEVER {
            let now = self.world.now;
            while let Some(due) = self
                .world
                .due
                .first_entry()
                .filter(|due| due.key().0 <= now)
            {
                let due = due.remove();
                self.handle(due);
            }
            self.replica.step(now, Input::Tick, &mut self.world);
            let next = self.world.due.keys().next().unwrap().0;
            let deadline = self.replica.deadline().unwrap();
            let transfer = &self.replica.protocols.transfer;
            let own = transfer.deadline(self.replica.member.t0());
            assert!(own.is_none_or(|at| at > now), "it never rests");
            if is_done(&self.world) {
                break;
            }
            // One turn of the loop takes this long.
            self.world.now = next.min(deadline).max(now + MS / 4);
        }
        self.world.now.since(began).min(NEVER)
    }

    fn handle(&mut self, due: Due) {
        let (world, replica) = (&mut self.world, &mut self.replica);
        let now = world.now;
        match due {
            Due::Input(input) => replica.step(now, input, world),
            Due::Values(node, first, count) => {
                let bytes: Vec<u8> = (0..count).flat_map(|_| world.batch.value().0.0).collect();
                let values = Values::new(&bytes).unwrap();
                replica.step(now, from(node, Message::Pulled { first, values }), world);
            }
            Due::Executed(decree) => {
                let mut replies = Replies::default();
                replies.seal(&world.configuration.scope());
                world.executed = decree;
                let input = Input::Executed {
                    decree,
                    replies: &replies,
                    results: Digest::ZERO,
                    imaged: false,
                };
                replica.step(now, input, world);
            }
            Due::Link(bytes, due) => {
                let takes = Duration::from_nanos(bytes as u64 * 1_000_000_000 / world.setting.rate);
                world.link_free_at = world.link_free_at.max(now) + takes;
                world.received_bytes += bytes;
                world.schedule(world.link_free_at, *due);
            }
            Due::Proposals(proposed) => world.propose_above(proposed),
            Due::Statuses => {
                let status = Status {
                    learned: world.newest(),
                    ..Status::default()
                };
                for node in (world.leader_sends_no_status.into()..3).map(NodeId) {
                    let due = Due::Input(from(node, Message::Status(status)));
                    world.schedule(now + world.setting.one_way, due);
                }
                world.schedule(now + 50 * MS, Due::Statuses);
            }
        }
    }
}

impl Surroundings {
    pub fn newest(&self) -> Decree {
        let (decree, at, per_second) = self.order;
        decree.plus((self.now.0 - at.0) * per_second / 1_000_000_000)
    }

    fn propose_above(&mut self, proposed: Decree) {
        let (newest, arrival) = (self.newest(), self.now + self.setting.one_way);
        for decree in (proposed.0 + 1..=newest.0).map(Decree) {
            let vote = Vote::new(Regency(0), decree, self.batch.value());
            let body = match self.proposes_wrong_bodies {
                true => Batch::noop(&self.configuration.scope()).body().clone(),
                false => self.batch.body().clone(),
            };
            let bytes = body.len();
            let proposal = Message::Propose {
                regency: vote.regency,
                decree,
                value: vote.value,
                seal: None,
                body,
            };
            let due = Box::new(Due::Input(from(NodeId(0), proposal)));
            self.schedule(arrival, Due::Link(bytes, due));
            for node in [0, 1, 2, 4, 5].map(NodeId) {
                self.schedule(arrival + MS, Due::Input(from(node, vote.message())));
            }
        }
        self.schedule(self.now + MS, Due::Proposals(newest));
    }

    fn certificate(&self, decree: Decree) -> SnapshotCertificate {
        let snapshot = Snapshot {
            decree,
            chain: Digest([1; 32]),
            results: Digest([2; 32]),
            root: Digest([3; 32]),
        };
        let certification = Certification::new(&self.configuration);
        let sign =
            |node: u8| certification.sign(snapshot, NodeId(node.into()), identity(node).signing());
        let signatures = [1, 2]
            .map(|node| SnapshotSignature::of(&sign(node)))
            .to_vec();
        SnapshotCertificate {
            snapshot,
            signatures,
        }
    }

    fn snapshot_of(&self, node: NodeId) -> &SnapshotCertificate {
        &self.snapshots.as_ref().unwrap()[usize::from(node == LIAR)]
    }

    fn schedule(&mut self, at: Time, due: Due) {
        self.events += 1;
        self.due.insert((at, self.events), due);
    }

    fn answer(&mut self, at: Time, bytes: usize, due: Due) {
        self.random = self.random * 48_271 % 0x7fff_ffff;
        if self.random % 100 >= self.setting.loss_per_cent {
            self.schedule(
                at + self.setting.one_way * 2,
                Due::Link(bytes, Box::new(due)),
            );
        }
    }

    fn offer(&mut self, node: NodeId) {
        let offer = Message::SnapshotCertificate(self.snapshot_of(node).clone());
        self.answer(self.now, 0, Due::Input(from(node, offer)));
    }

    fn serve(&mut self, node: NodeId, bytes: usize, message: Message<'static>) {
        self.lies += u64::from(node == LIAR);
        let at = match self.setting.lie.filter(|_| node == LIAR) {
            Some(Lie::Delays(delay)) => self.now + delay,
            Some(Lie::Stumbles(delay)) if self.lies.is_multiple_of(100) => self.now + delay,
            Some(Lie::Drips(pause)) => {
                self.liar_free_at = self.liar_free_at.max(self.now) + pause;
                self.liar_free_at
            }
            Some(Lie::Stumbles(_)) | None => self.now,
        };
        self.answer(at, bytes, Due::Input(from(node, message)));
    }

    fn on_message(&mut self, node: NodeId, message: &Message<'_>) {
        let (now, body) = (self.now, self.batch.body().clone());
        if let Message::Fetch { decree, .. } = *message {
            self.fetched_up_to = self.fetched_up_to.max(decree);
        }
        if matches!(message, Message::FetchChunk { place: 1, .. }) && self.first_source_crashes {
            self.crashed.get_or_insert(node);
        }
        match *message {
            _ if self.crashed == Some(node) => {}
            Message::Ping { .. } if node == NodeId(0) && self.leader_ignores_pings => {}
            Message::Ping { number } => {
                self.answer(now, 0, Due::Input(from(node, Message::Pong { number })));
            }
            _ if !self.configuration.learners().contains(node) => {}
            Message::Pull { first, count } => {
                self.pulled_values += u64::from(count);
                self.answer(
                    now,
                    count as usize * 32,
                    Due::Values(node, first, count.into()),
                );
            }
            Message::Fetch { decree, value } if self.limits.may_serve(node, body.len(), now) => {
                self.serve(
                    node,
                    body.len(),
                    Message::Fetched {
                        decree,
                        value,
                        body,
                    },
                );
            }
            Message::AskSnapshot { .. } => self.offer(node),
            Message::FetchChunk { decree, place }
                if self.snapshot_of(node).snapshot.decree == decree
                    && self.limits.may_serve_chunk(node, CHUNK_BYTES_MAX, now) =>
            {
                let length = match place as usize {
                    0 => self.chunks * 32,
                    last if last == self.chunks => self.last_chunk_bytes,
                    _ => CHUNK_BYTES_MAX,
                };
                let bytes = Body::from_vec(vec![0]);
                self.serve(
                    node,
                    length,
                    Message::Chunk {
                        decree,
                        place,
                        bytes,
                    },
                );
            }
            _ => {}
        }
    }

    fn report(&mut self, outcome: SnapshotOutcome) {
        self.schedule(self.now, Due::Input(Input::Snapshot(outcome)));
    }
}

impl Effects for Surroundings {
    fn send(&mut self, to: To, message: &Message<'_>) {
        if let To::Nodes(nodes) = to {
            nodes.iter().for_each(|node| self.on_message(node, message));
        }
    }

    fn store(&mut self, seq: RecordSeq, _: &Record) {
        self.schedule(self.now, Due::Input(Input::Stored(seq)));
    }

    fn deliver(&mut self, decree: Decree, _: &Batch) {
        self.schedule(self.now, Due::Executed(decree));
    }

    fn ask(&mut self, question: Question) {
        match question {
            Question::Snapshot(SnapshotTask::Receive(certificate)) => {
                let decree = certificate.snapshot.decree;
                (self.receives, self.has_manifest) = (Some(*certificate), false);
                self.report(SnapshotOutcome::Receiving { decree, held: None });
            }
            Question::Snapshot(SnapshotTask::Keep {
                from,
                decree,
                place,
                ..
            }) => {
                self.report(SnapshotOutcome::Kept {
                    from,
                    decree,
                    place,
                    good: true,
                });
                if !std::mem::replace(&mut self.has_manifest, true) {
                    let held = Some(vec![false; self.chunks]);
                    self.report(SnapshotOutcome::Receiving { decree, held });
                }
            }
            Question::Snapshot(SnapshotTask::Install { .. }) => {
                let certificate = Box::new(self.receives.take().unwrap());
                self.report(SnapshotOutcome::Installed(certificate));
            }
            _ => {}
        }
    }

    fn observe(&mut self, event: Event) {
        if let Event::Refused { why, .. } = event {
            let is_expected = why == Refusal::Unasked
                || why == Refusal::OutsideWindow && self.is_live
                || why == Refusal::WrongBody && self.proposes_wrong_bodies;
            assert!(is_expected, "{why:?}");
        }
        self.is_installed |= matches!(event, Event::Installed { .. });
    }
}

fn from(node: NodeId, message: Message<'_>) -> Input<'_> {
    let from = Party::Node(node);
    Input::Message { from, message }
}
