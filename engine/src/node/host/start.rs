//! Makes a host from a node's directory: it checks the state machine, restores state and replica,
//! and starts the background work.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use tracing::info;
use twostep_net::pool::Pool;
use twostep_net::{ClockOffset, Transport, WakeUp, queue};

use super::change_log::ChangeLog;
use super::client_pauses::ClientPauses;
use super::control::READINESS_EVERY;
use super::effects::Outbox;
use super::execution::{DedicatedThread, Execution, NodeExecutor};
use super::hosted::{Beginning, Hosted, HostedMachine};
use super::list_watch::ListWatch;
use super::ports::Simulator;
use super::replica_host::{BaseSnapshot, ControlPort, EpochResources, Host, Identification};
use super::sleep::SleepWatch;
use super::snapshots::Snapshots;
use super::status_collector::StatusCollector;
use super::tasks::DigestSource;
use crate::configuration::Configuration;
use crate::discovery::profile::Profile;
use crate::disk::faults::DiskFaultHandle;
use crate::execution::kind::MachineKind;
use crate::execution::snapshot::{MemoryStore, SnapshotManager};
use crate::execution::state_machine::{StateMachine, StateTrouble};
use crate::journal::Recorder;
use crate::message::wire::Bounds;
use crate::node::lifecycle::durable::{self, Durable, Need, StatePlace};
use crate::node::lifecycle::earlier_process;
use crate::node::lifecycle::epoch_removal::{EpochRemoval, remove_epochs};
use crate::node::lifecycle::kept_state;
use crate::node::lifecycle::machine_check::{Expected, check_types, digests_image, extends_store};
use crate::node::lifecycle::replica_setup::{self, Abilities};
use crate::node::lifecycle::restoration::Restoration;
use crate::node::lifecycle::salvage::replay::{adopt_order, has_order_to_adopt, load_first_state};
use crate::node::observe::control::PendingRequest;
use crate::node::observe::refused_time::RefusedTime;
use crate::node::observe::stall::Stall;
use crate::node::observe::timeline::Timeline;
use crate::node::order::{EpochHistory, History, KeptOrder, OrderThreads, spare_for_start};
use crate::node::setup::epochs::{Epochs, destroy_old_keys};
use crate::node::setup::folder;
use crate::node::setup::tunables::{Durability, NodeOptions};
use crate::node::{NodeConfig, NodeError};
use crate::platform;
use crate::protocol::{DiskHistory, Replica, Setup};
use crate::types::{Decree, Digest, NodeId, Regency};
use crate::wall_clock::WallClock;

/// A node that has checked its directory. The caller may now open its ports, and then build the
/// host.
pub struct Start {
    pub(crate) config: NodeConfig,
    /// The options, fitted to the present epoch.
    pub(crate) options: NodeOptions,
    pub(crate) setup: Setup,
    pub(crate) clock: ClockOffset,
    pub(crate) stall: Stall,
    /// The requests from the control socket, if the node has one.
    pub(crate) requests: Option<queue::Receiver<PendingRequest>>,
    expected: Expected,
    disk_faults: Option<DiskFaultHandle>,
}

/// What a loop provides to its host.
pub struct Surroundings<'a> {
    pub waker: WakeUp,
    pub listen: SocketAddr,
    /// The zero of the replica's time. The default is the moment when startup completes.
    pub started: Option<Instant>,
    /// See [`NodeBuilder::first_start`](crate::NodeBuilder::first_start).
    pub first_start: bool,
    pub machines: Machines<'a>,
}

/// Who makes the machine of a host.
pub enum Machines<'a> {
    /// The host creates a replica, and this function wraps it.
    Real(Box<dyn FnOnce(Replica) -> Box<dyn Hosted>>),
    Simulated(&'a mut dyn Simulator),
}

/// A state machine that may serve the node.
pub struct CheckedMachine {
    pub(crate) profile: Profile,
    reads_back: bool,
    digest_source: DigestSource,
}

/// The journal and the snapshots of an epoch on disk, before their threads start.
pub(super) struct DiskStores {
    pub durable: Durable,
    pub manager: SnapshotManager,
    /// Set if the manager has an image of the state with which the epoch began.
    pub base_results: Option<Digest>,
}

impl Start {
    /// Checks the node's directory, whose lock the caller must hold. `kind` is the kind of the
    /// state machine, if known before it is created. `ask_cluster` returns the kind that f+1
    /// learners run.
    pub fn new(
        config: NodeConfig,
        kind: Option<MachineKind>,
        ask_cluster: impl FnOnce(&NodeConfig) -> Option<MachineKind>,
    ) -> Result<Start, NodeError> {
        config.epochs.check_newest()?;
        spare_for_start(&config.folder);
        // The node serves these births, and its scrub restores their files from them.
        config.epochs.verify(&config.clusters)?;
        let expected = Expected::asking(&config, ask_cluster)?;
        kind.map_or(Ok(()), |kind| expected.check(kind))?;
        earlier_process::await_writes(&config.epochs.newest());
        earlier_process::sync_names(&config.folder, &config.epochs.newest());
        if !config.epochs.is_first() {
            folder::unmark_never_ran(&config.folder)?;
            destroy_old_keys(config.identity_path.as_deref(), &config.identity);
        }
        let cluster = &config.cluster;
        config
            .options
            .log_unfit(&cluster.configuration, config.memory);
        let mut options = config
            .options
            .in_epoch(&cluster.configuration, config.memory);
        options.lanes = match (options.lanes, cluster.carrier.transport) {
            // Loops cannot share a UDP port.
            (NodeOptions::LANES_AUTO, Transport::Udp) => 1,
            _ => options.lane_count(),
        };
        let clock = ClockOffset::default();
        clock.set_ms(options.clock_offset_ms);
        let me = (config.node, &config.identity);
        let pool = config.memory.pool(&options, cluster.configuration.limits());
        Ok(Start {
            setup: replica_setup::of(cluster, me, &options, &pool)?,
            disk_faults: durable::disk_faults(&options),
            stall: Stall::default(),
            requests: None,
            config,
            options,
            clock,
            expected,
        })
    }

    pub fn state_place(&self) -> StatePlace {
        StatePlace::new(&self.config, self.disk_faults.as_ref(), self.stall.clone())
    }

    /// Refuses a state machine that does not fit the directory or the cluster.
    pub fn check(&self, machine: &mut dyn StateMachine) -> Result<CheckedMachine, NodeError> {
        let kind = MachineKind::of(machine);
        self.expected.check(kind)?;
        let is_embedded = kind == MachineKind::Embedded;
        let is_typed = is_embedded && check_types(machine, self.config.first_epoch())?;
        let reads_back = is_embedded && !is_typed || extends_store(machine, kind);
        self.setup.configuration.check_spoken(machine.release())?;
        machine.trouble().map_or(Ok(()), Err::<(), StateTrouble>)?;
        Ok(CheckedMachine {
            profile: self.options.profile(kind),
            reads_back: reads_back && self.options.durability == Durability::Sync,
            digest_source: if kind == MachineKind::KeyValue && digests_image(machine) {
                DigestSource::Image
            } else {
                DigestSource::Machine
            },
        })
    }

    /// Builds the host. `executor` must be new, in the first epoch, and hold the `checked` state
    /// machine.
    pub fn host(
        mut self,
        mut executor: NodeExecutor,
        checked: &CheckedMachine,
        around: Surroundings<'_>,
    ) -> Result<Host, NodeError> {
        let abilities = self.abilities(&mut executor);
        abilities.apply(&self.config.cluster, &mut self.setup);
        executor.keep_stream(self.options.stream_bytes);
        if checked.reads_back {
            executor.read_snapshots_back();
        }
        let responder = executor.machine_mut().responder();
        let folder = &self.config.folder;
        let first = self.config.first_epoch();
        if has_order_to_adopt(folder, first) {
            adopt_order(
                folder,
                first,
                self.begins_with_backup()?.then_some(&mut executor),
            )?;
        }
        let is_state_kept = abilities.is_external || executor.machine_mut().keeper().is_some();
        let order = OrderThreads::start(
            &self.config,
            &self.options,
            executor.stream(),
            responder,
            is_state_kept,
            around.waker.clone(),
        )?;
        let (durable, needless_epochs) = self.open_state(&mut executor, &order.order)?;
        let config = &self.config;
        let options = &self.options;
        let configuration = &self.setup.configuration;
        self.setup.disk_history = match &durable {
            Some(durable) => durable.disk_history,
            // The node records its first start this late because wrong options can no longer fail
            // the start.
            None => disk_history_without_journal(
                &config.epochs,
                configuration,
                config.node,
                options,
                around.first_start,
            )?,
        };
        let (machine, stores) =
            self.restore(durable, &mut executor, &order.order, around.machines)?;
        let report = machine.replica().map(Replica::report);
        let executed = executor.executed();
        let is_learner = configuration.learners().contains(config.node);
        // A node also counts as diverged if it lacks a state, or lacked one at its last checkpoint.
        let diverged = report.as_ref().and_then(|report| report.diverged);
        let had_results = stores
            .as_ref()
            .is_some_and(|it| it.durable.signed_results.get());
        let has_diverged = had_results
            && diverged.is_some_and(|decree| configuration.base() < decree && decree <= executed);
        // Only reading a state of this epoch proves that the state machine is the right one. Two
        // different ones may agree on the first results, and an ended epoch's replica can no longer
        // report a divergence.
        let resumed = executor.stream().lock().resumed;
        let has_read_state = diverged.is_none() && resumed > configuration.base().0;
        self.expected
            .on_restored(checked.profile, executed, (has_read_state, has_diverged))?;
        remove_epochs(needless_epochs);
        if let Some(replica) = machine.replica() {
            // The scrub uses `low` to bound the votes in a corrupt segment, and may run before the
            // first turn.
            order.order.on_low(replica.horizon().low);
        }
        executor.meter_into(Arc::clone(&order.order.space().metered));
        let change_log = ChangeLog::new(executor.stream());
        order.order.on_started();
        self.stall.on_started();
        executor.inform(Arc::clone(&self.setup.verifier));

        let waker = around.waker;
        let pool = self.setup.pool.clone();
        let base_results = stores.as_ref().and_then(|it| it.base_results);
        let (snapshots, recorder) =
            open_stores(stores, configuration, options, &order.order, &pool, &waker)?;
        let timeline = Timeline::new(
            configuration,
            report.map_or(Regency(0), |report| report.regency),
        );
        let mut outbox = Outbox::new(
            configuration.epoch(),
            configuration.limits().window,
            timeline,
            Arc::clone(&order.order),
        );
        outbox.recorder = recorder;
        let release = executor.machine().release();
        let dedicated = match options.lanes {
            // A state machine on disk or in another process may block, so it gets its own thread.
            1 => is_state_kept.then(DedicatedThread::default),
            // The lanes and the order loop take the earlier cores in the list.
            lanes => Some(DedicatedThread {
                idle: options.idle(),
                core: options.pin.of(lanes + 1),
            }),
        };
        let now = platform::now();
        Ok(Host {
            execution: Execution::start(
                executor,
                snapshots.images(),
                dedicated,
                checked.digest_source,
                waker.clone(),
            )?,
            outbox,
            snapshots,
            _order: order,
            machine,
            bounds: Bounds::of(configuration),
            pool,
            collector: StatusCollector::default(),
            discovery: None,
            started: around.started.unwrap_or(now),
            births_sent_at: BTreeMap::new(),
            // Peers need a moment to connect.
            readiness_check_at: now + 4 * READINESS_EVERY,
            logged_ready: None,
            settled: Default::default(),
            refused: RefusedTime::default(),
            pauses: ClientPauses::default(),
            list_watch: ListWatch::default(),
            change_log,
            wall_clock: WallClock::new(self.clock.clone()),
            wake_at: None,
            sleep: SleepWatch::new(config.cluster.read_lease),
            ended: None,
            control: ControlPort {
                requests: self.requests,
                stopping: Arc::clone(&self.stall.stopping),
                disk_faults: self.disk_faults,
                clock: self.clock,
            },
            stall: abilities.is_external.then_some(self.stall),
            identification: Identification {
                node: config.node,
                listen: around.listen,
                state: options.state,
                cluster: self.config.cluster,
            },
            epochs: self.config.epochs,
            resources: EpochResources {
                identity: self.config.identity,
                identity_path: self.config.identity_path,
                verifier: self.setup.verifier,
                options: self.config.options,
                memory: self.config.memory,
                waker,
                disk_history: self.setup.disk_history,
                can_undo: abilities.can_undo,
                release,
                old_snapshots: None,
                removal: EpochRemoval::default(),
                may_remove_epochs: !is_learner,
                base_snapshot: base_results.map(BaseSnapshot::new),
            },
        })
    }

    fn abilities(&self, executor: &mut NodeExecutor) -> Abilities {
        let can_undo = executor.can_undo();
        if self.config.cluster.tentative && !can_undo {
            info!(
                "tentative execution is off at this node: its state machine does not support undo. Clients get its replies \
                 after four message delays"
            );
        }
        Abilities {
            can_undo,
            is_external: executor.machine().is_external(),
        }
    }

    fn begins_with_backup(&self) -> Result<bool, NodeError> {
        let NodeConfig {
            epochs,
            clusters,
            node,
            ..
        } = &self.config;
        Ok(clusters[0].backup.is_some()
            && epochs.executes_from_start(clusters, *node, self.options.durability)?)
    }

    /// Opens the journal of the present epoch. Advances the executor to the start of that journal,
    /// or to its kept state. Also returns the directories of the epochs that were not needed.
    fn open_state(
        &self,
        executor: &mut NodeExecutor,
        order: &Arc<KeptOrder>,
    ) -> Result<(Option<Durable>, Vec<PathBuf>), NodeError> {
        let NodeConfig {
            epochs,
            clusters,
            node,
            ..
        } = &self.config;
        let options = &self.options;
        let me = (&*self.setup.configuration, *node);
        // A start that has adopted the order of a backup has its state already.
        let has_state = executor.executed() > Decree::NONE;
        let begin_with_backup = |executor: &mut NodeExecutor| {
            if !has_state && self.begins_with_backup()? {
                load_first_state(&self.config.folder, &clusters[0], executor)?;
            }
            Ok::<(), NodeError>(())
        };
        if options.durability == Durability::Memory {
            executor.discard_kept();
            begin_with_backup(executor)?;
            if !epochs.is_first() {
                executor.enter(me.0, None);
            }
            return Ok((None, Vec::new()));
        }
        let kept = if has_state {
            None
        } else {
            kept_state::resume(
                (epochs, clusters),
                me,
                options,
                self.disk_faults.clone(),
                (executor, order),
            )?
        };
        let (mut durable, needless) = match kept {
            Some(durable) => (durable, Vec::new()),
            None => {
                let durable = Durable::open_for(
                    &epochs.newest(),
                    me,
                    options,
                    self.disk_faults.clone(),
                    Need::All,
                )?;
                begin_with_backup(executor)?;
                let identity = &self.config.identity;
                let configured = &self.config.options;
                (
                    durable,
                    epochs.replay(
                        clusters,
                        identity,
                        (configured, self.config.memory),
                        (executor, order),
                    )?,
                )
            }
        };
        durable.halted_at = self.stall.halt();
        durable.attach(order, &self.setup.configuration);
        executor.begin_keeping();
        Ok((Some(durable), needless))
    }

    /// Makes the machine, from the journal if there is one.
    fn restore(
        &self,
        durable: Option<Durable>,
        executor: &mut NodeExecutor,
        order: &Arc<KeptOrder>,
        machines: Machines<'_>,
    ) -> Result<(HostedMachine, Option<DiskStores>), NodeError> {
        let setup = self.setup.clone();
        let cluster = &self.config.cluster;
        let Some(durable) = durable else {
            let beginning = Beginning {
                lacks_state: executor.executed() < setup.configuration.base(),
                asks_witnesses: false,
                setup,
            };
            let machine = match machines {
                Machines::Real(wrap) => HostedMachine::Real(wrap(
                    beginning.replica().map_err(replica_setup::weak(cluster))?,
                )),
                Machines::Simulated(simulator) => {
                    HostedMachine::Simulated(simulator.begin(beginning))
                }
            };
            return Ok((machine, None));
        };
        let mut manager = durable.snapshot_manager(&setup.configuration)?;
        // The node does not remember whether it has left a late learner behind.
        let base_results = executor.image_base().then(|| executor.results());
        if let Some(image) = executor.take_image() {
            manager.image(image);
        }
        let make = |from: Restoration<'_>| match machines {
            Machines::Real(wrap) => from.replica().map(wrap).map(HostedMachine::Real),
            Machines::Simulated(simulator) => simulator.restore(from).map(HostedMachine::Simulated),
        };
        let machine = durable.restore(
            setup,
            (executor, &mut manager),
            (&cluster.path, order),
            make,
        )?;
        Ok((
            machine,
            Some(DiskStores {
                durable,
                manager,
                base_results,
            }),
        ))
    }
}

/// Starts the snapshots of an epoch, and its journal if it has one.
pub(super) fn open_stores(
    stores: Option<DiskStores>,
    configuration: &Arc<Configuration>,
    options: &NodeOptions,
    order: &Arc<KeptOrder>,
    pool: &Pool,
    waker: &WakeUp,
) -> Result<(Snapshots, Option<Recorder>), NodeError> {
    let history = EpochHistory {
        history: History::new(order),
        archive: stores
            .as_ref()
            .map(|it| it.durable.journal.archive(pool.clone())),
        epoch: Arc::clone(configuration),
    };
    let Some(DiskStores {
        durable, manager, ..
    }) = stores
    else {
        let store = MemoryStore::new(options.snapshot_bytes);
        let manager = SnapshotManager::new(configuration, Box::new(store));
        return Ok((Snapshots::start(manager, history, waker.clone())?, None));
    };
    let snapshots = Snapshots::start(manager, history, waker.clone())?;
    let recorder = Recorder::start(durable.journal, waker.clone(), options.journal_quota_bytes)?;
    Ok((snapshots, Some(recorder.with_faults(durable.faults))))
}

/// Determines whether a node without a journal may have made promises in an earlier run.
fn disk_history_without_journal(
    epochs: &Epochs,
    configuration: &Configuration,
    node: NodeId,
    options: &NodeOptions,
    first_start: bool,
) -> Result<DiskHistory, NodeError> {
    let folder = &epochs.newest();
    // An unused journal proves that the node has never run.
    let has_run = durable::leave_journal(folder, configuration, node, options)?;
    let first = has_run.map_or(first_start, |has_run| !has_run);
    let words = format!("node {node} of cluster {} has run", configuration.cluster());
    Ok(folder::disk_history(folder, first, &words)?)
}
