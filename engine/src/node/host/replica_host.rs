//! The parts of a host, and one step of its machine with all that follows from it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use tracing::{info, warn};
use twostep_crypto::Identity;
use twostep_net::pool::Pool;
use twostep_net::{ClockOffset, WakeUp, queue};

use super::change_log::ChangeLog;
use super::client_pauses::ClientPauses;
use super::effects::{Outbox, Sink};
use super::execution::Execution;
use super::hosted::HostedMachine;
use super::list_watch::ListWatch;
use super::ports::Links;
use super::settled_decree::SettledDecree;
use super::sleep::SleepWatch;
use super::snapshots::Snapshots;
use super::status_collector::StatusCollector;
use crate::disk::faults::DiskFaultHandle;
use crate::machine::{Input, Question};
use crate::message::wire::Bounds;
use crate::node::lifecycle::epoch_removal::EpochRemoval;
use crate::node::links::node_discovery::NodeDiscovery;
use crate::node::observe::control::PendingRequest;
use crate::node::observe::refused_time::RefusedTime;
use crate::node::observe::stages::Stage;
use crate::node::observe::stall::Stall;
use crate::node::order::OrderThreads;
use crate::node::setup::epochs::Epochs;
use crate::node::setup::memory_budget::MemoryBudget;
use crate::node::setup::tunables::{Durability, StateForm};
use crate::node::{ClusterFile, NodeError, NodeOptions, roles_in_words};
use crate::platform;
use crate::protocol::DiskHistory;
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::types::{Digest, Epoch, NodeId, Party, Time, Timestamp};
use crate::wall_clock::WallClock;

/// Which node this is, where it listens, and where its state is.
#[derive(Clone, Debug)]
pub(crate) struct Identification {
    pub node: NodeId,
    pub cluster: ClusterFile,
    pub listen: SocketAddr,
    pub state: StateForm,
}

impl Identification {
    pub fn log(
        &self,
        disk_history: Option<DiskHistory>,
        first_start: bool,
        driver: &str,
        options: &NodeOptions,
    ) {
        let lanes = options.lanes;
        let durability = options.durability;
        let state = options.state;
        let configuration = &self.cluster.configuration;
        let member = configuration.member(self.node);
        info!(
            "node {} ({}) of cluster {}: mode {}, f = {}, listens on {}; driver {driver}; lanes {lanes}; durability {durability}; state {state}",
            self.node,
            roles_in_words(member.map(|member| member.roles).unwrap_or_default()),
            configuration.shared_scope().cluster(),
            configuration.model(),
            configuration.f(),
            self.listen,
        );
        if disk_history == Some(DiskHistory::LostDisk) {
            let hint = match durability {
                Durability::Memory if !first_start => {
                    "; if this node has never run, start it with --first-start"
                }
                _ => "",
            };
            warn!(
                "abstaining: lost disk. The node does not know what it promised, so it only learns, and counts as one of the f faulty nodes{hint}"
            );
        }
    }
}

/// A replica with its state machine, its files and its clocks. When it is dropped, its background
/// work ends in the order of the fields: the keeper of the order needs the last records and notes.
pub struct Host {
    pub(crate) execution: Execution,
    pub(crate) outbox: Outbox,
    pub(super) snapshots: Snapshots,
    pub(super) resources: EpochResources,
    pub(super) _order: OrderThreads,
    pub(crate) identification: Identification,
    pub(crate) epochs: Epochs,
    pub(crate) machine: HostedMachine,
    pub(crate) bounds: Bounds,
    pub(crate) pool: Pool,
    pub(crate) control: ControlPort,
    pub(crate) collector: StatusCollector,
    /// None without sockets.
    pub(crate) discovery: Option<NodeDiscovery>,
    /// When the node started: the zero of the replica's time.
    pub(crate) started: Instant,
    /// When each party last got the births that it missed.
    pub(super) births_sent_at: BTreeMap<Party, Time>,
    /// Whether the node was ready when it last logged its readiness.
    pub(super) logged_ready: Option<bool>,
    pub(super) readiness_check_at: Instant,
    pub(super) settled: SettledDecree,
    pub(super) refused: RefusedTime,
    pub(super) pauses: ClientPauses,
    pub(super) list_watch: ListWatch,
    pub(super) change_log: ChangeLog,
    pub(super) wall_clock: WallClock,
    /// The last [`Input::Wake`].
    pub(super) wake_at: Option<Timestamp>,
    pub(super) sleep: SleepWatch,
    /// None unless the state machine runs in another process.
    pub(super) stall: Option<Stall>,
    /// Set when the node must exit, with the reason.
    pub(super) ended: Option<Result<(), NodeError>>,
}

/// What a running node needs to begin another epoch.
pub(super) struct EpochResources {
    pub identity: Arc<Identity>,
    pub identity_path: Option<PathBuf>,
    /// The verifier has the newest list of clients, even if the node executes nothing.
    pub verifier: Arc<RequestVerifier>,
    /// The options as the operator set them. Each epoch fits them to its limits.
    pub options: NodeOptions,
    pub memory: MemoryBudget,
    pub waker: WakeUp,
    /// The history of the disk, as found at startup.
    pub disk_history: DiskHistory,
    /// Whether the state machine can execute decrees before they are decided.
    pub can_undo: bool,
    /// The newest release that the state machine has.
    pub release: u32,
    /// The previous epoch's snapshot thread. Keeping it here lets it exit by itself, so the loop
    /// need not wait while it frees an image.
    pub old_snapshots: Option<Snapshots>,
    pub removal: EpochRemoval,
    /// Whether the node has obtained a certified snapshot since the last removal, or needs none in
    /// this epoch.
    pub may_remove_epochs: bool,
    pub base_snapshot: Option<BaseSnapshot>,
}

/// A snapshot at the epoch's base while the node holds no certified one.
pub(super) struct BaseSnapshot {
    pub results: Digest,
    pub retry_at: Option<Time>,
}

impl BaseSnapshot {
    /// The image of a state with these results is taken.
    pub fn new(results: Digest) -> BaseSnapshot {
        let retry_at = None;
        BaseSnapshot { results, retry_at }
    }
}

/// What the control socket can reach in the loop that runs the replica.
pub(crate) struct ControlPort {
    pub requests: Option<queue::Receiver<PendingRequest>>,
    pub stopping: Arc<AtomicBool>,
    pub disk_faults: Option<DiskFaultHandle>,
    pub clock: ClockOffset,
}

impl Drop for Host {
    fn drop(&mut self) {
        // The execution thread is joined next, and may be waiting for another process. So stop that
        // wait, even after a panic.
        self.control.stopping.store(true, Ordering::Release);
    }
}

impl Host {
    pub fn epoch(&self) -> Epoch {
        self.identification.cluster.configuration.epoch()
    }

    pub fn time(&self, now: Instant) -> Time {
        Time(0) + now.saturating_duration_since(self.started)
    }

    /// Hands one input to the machine and carries out everything that follows from it.
    #[inline(always)]
    pub fn step(&mut self, links: &mut impl Links, now: Time, input: Input<'_>) {
        let outbox = &mut self.outbox;
        Sink { now, links, outbox }.feed(self.machine.get(), input);
        self.settle(links, now);
    }

    /// Carries out what a step left to the host, and feeds the outcomes back until nothing is left.
    pub(super) fn settle(&mut self, links: &mut impl Links, now: Time) {
        let machine = self.machine.get();
        let outbox = &mut self.outbox;
        let sink = &mut Sink { now, links, outbox };
        loop {
            if let Some(seq) = sink.outbox.stored.take() {
                sink.feed(machine, Input::Stored(seq));
            } else if let Some((decree, batch)) = sink.outbox.delivered.pop_front() {
                if let Some(stall) = &self.stall {
                    stall.read_skips(decree, &batch, &self.identification.cluster.configuration);
                }
                let Some(state) = self.execution.in_place() else {
                    self.execution.execute_later(decree, batch);
                    continue;
                };
                let begun = platform::now();
                // A failed state machine reports nothing: the node exits after this turn.
                let Ok(executed) = state.executor.try_execute(decree, &batch) else {
                    continue;
                };
                let done = platform::now();
                executed.feed(decree, |input| sink.feed(machine, input));
                sink.outbox.stages.record(Stage::Execute, done - begun);
                sink.outbox
                    .stages
                    .record(Stage::Reply, platform::since(done));
                state.hand_over_image();
                if let Some(simulator) = sink.links.simulator() {
                    simulator.on_state(&mut state.executor);
                }
            } else if let Some(question) = sink.outbox.questions.pop_front() {
                match question {
                    Question::Succeed(ended) => sink.outbox.ended = Some(ended),
                    Question::Snapshot(task) => self.snapshots.perform(task),
                    Question::Archive(task) => self.snapshots.read_archive(task),
                    question => {
                        let Some(state) = self.execution.in_place() else {
                            self.execution.answer_later(question);
                            continue;
                        };
                        if let Some(answer) = state.executor.answer(&question) {
                            sink.feed(machine, answer);
                        }
                    }
                }
            } else {
                return;
            }
        }
    }

    /// Why the state machine waits for another process, if it does.
    pub(super) fn stall_reason(&self) -> Option<String> {
        self.stall.as_ref()?.reason()
    }
}
