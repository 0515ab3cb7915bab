//! Builds a node: locks its folder, listens, opens the journal, and connects the parts.

use std::sync::Arc;
use std::time::Instant;

use tracing::info;
use twostep_net::pool::Pool;
use twostep_net::{ClockOffset, Reactor, Sleeper, Transport, queue};

use super::host::effects::ClientLinks;
use super::host::epoch_resources::EpochResources;
use super::host::faults::ControlPort;
use super::host::line_limit::LineLimit;
use super::host::links;
use super::host::links::LinkDirectory;
use super::host::node_discovery::{NodeDiscovery, announcement};
use super::host::prober::Prober;
use super::host::replica_host::{Hosted, Identification, ReplicaHost};
use super::host::single_loop::{LocalExecution, SingleLoop};
use super::host::snapshots::Snapshots;
use super::lanes::{Loops, LoopsPlan};
use super::lifecycle::backup::load_first_state;
use super::lifecycle::durable::{self, Durable, StatePlace};
use super::lifecycle::epoch_removal::{EpochRemoval, remove_epochs};
use super::lifecycle::kept_state;
use super::lifecycle::machine_check::{Expected, check_types, extends_store};
use super::observe::control;
use super::observe::stall::Stall;
use super::order::{OrderPort, OrderThreads};
use super::setup::epochs::{Epochs, destroy_old_keys};
use super::setup::folder;
use super::setup::tunables::{Durability, NodeOptions};
use super::{Node, NodeConfig, NodeError, Stopper};
use crate::configuration::{Configuration, READ_LEASE, Tuning};
use crate::encoder::MessageEncoder;
use crate::execution::executor::Executor;
use crate::execution::kind::MachineKind;
use crate::execution::snapshot::{MemoryStore, SnapshotManager};
use crate::execution::state_machine::{StateMachine, StateTrouble};
use crate::journal::Recorder;
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::protocol::{DiskHistory, Replica, Setup};
use crate::types::NodeId;
use crate::wall_clock::WallClock;

/// Makes the state machine of a node.
type MakeState<'a> = dyn FnMut(&StatePlace) -> Result<Box<dyn StateMachine>, StateTrouble> + 'a;

/// Builds a [`Node`].
pub struct NodeBuilder {
    config: NodeConfig,
    first_start: bool,
    /// The kind of the state machine, if it is known before that is made.
    pub(crate) kind: Option<MachineKind>,
    hook: Box<dyn FnOnce(Replica) -> Box<dyn Hosted>>,
}

impl NodeBuilder {
    pub(super) fn new(config: NodeConfig) -> NodeBuilder {
        NodeBuilder {
            config,
            first_start: false,
            kind: None,
            hook: Box::new(|replica| Box::new(replica)),
        }
    }

    /// The configuration with which the node will start.
    pub fn config(&self) -> &NodeConfig {
        &self.config
    }

    /// Gives the node at least this many lanes. With two or more, a slow state machine does not hold the order up.
    /// On UDP a node has one lane, and this changes nothing.
    #[must_use]
    pub fn lanes_min(mut self, lanes: usize) -> NodeBuilder {
        let is_udp = self.config.cluster.carrier.transport == Transport::Udp;
        if self.config.options.lane_count() < lanes && !is_udp {
            self.config.options.lanes = lanes;
        }
        self
    }

    /// Says that this node has never run. Only a node without a journal needs it: without this word
    /// it assumes that it has lost its disk, and only learns.
    #[must_use]
    pub fn first_start(mut self, first_start: bool) -> NodeBuilder {
        self.first_start = first_start;
        self
    }

    /// Wraps the replica, so that a Byzantine strategy can take its place. In later epochs,
    /// [`Hosted::succeed`] does that.
    #[must_use]
    pub fn machine(
        mut self,
        hook: impl FnOnce(Replica) -> Box<dyn Hosted> + 'static,
    ) -> NodeBuilder {
        self.hook = Box::new(hook);
        self
    }

    /// Locks the folder, listens, and serves the control socket. The node takes part once it runs.
    pub fn build(self, state_machine: impl StateMachine + 'static) -> Result<Node, NodeError> {
        self.build_with(|_| Ok(state_machine))
    }

    /// Like [`build`](Self::build), for a state machine that keeps its state in the node's folder:
    /// `make` runs once the folder is locked.
    pub fn build_with<S: StateMachine + 'static>(
        self,
        make: impl FnOnce(&StatePlace) -> Result<S, StateTrouble>,
    ) -> Result<Node, NodeError> {
        let mut make = Some(make);
        self.build_boxed(&mut |place| {
            let make = make.take().expect("a node has one state machine");
            Ok(Box::new(make(place)?))
        })
    }

    /// One node for all state machines: the compiler builds it once, in this crate, and not again
    /// for each type.
    fn build_boxed(self, make: &mut MakeState<'_>) -> Result<Node, NodeError> {
        let lock = folder::lock(&self.config.folder)?;
        self.config.epochs.check_newest()?;
        let expected = Expected::of(&self.config)?;
        self.kind.map_or(Ok(()), |kind| expected.check(kind))?;
        let NodeConfig {
            folder,
            node,
            cluster,
            identity,
            identity_path,
            options: configured,
            epochs,
            clusters,
        } = self.config;
        durable::await_earlier_writes(&epochs.newest());
        if !epochs.is_first() {
            folder::unmark_never_ran(&folder)?;
            destroy_old_keys(&identity_path, &identity);
        }
        let configuration = Arc::clone(&cluster.configuration);
        configured.log_unfit(&configuration);
        let mut options = configured.fitted(&configuration);
        options.lanes = match (options.lanes, cluster.carrier.transport) {
            // Loops cannot share a port of UDP.
            (NodeOptions::LANES_AUTO, Transport::Udp) => 1,
            _ => options.lane_count(),
        };
        let clock = ClockOffset::default();
        clock.set_ms(options.clock_offset_ms);
        let verifier = RequestVerifier::new(&configuration, node, Arc::clone(&identity));
        let weak = |source| NodeError::Client {
            cluster: cluster.path.clone(),
            source,
        };
        let verifier = Arc::new(verifier.map_err(weak)?);
        let directory = Arc::new(LinkDirectory::new(&configuration, Arc::clone(&verifier)));
        let (mut reactors, listen) =
            links::open(node, &cluster, &identity, &directory, &options, &clock)?;
        let sleeper = Sleeper::new(options.idle());
        let waker = if options.lanes == 1 {
            reactors[0].waker()
        } else {
            sleeper.waker()
        };
        let (sender, requests) = queue::bounded(control::REQUESTS_MAX, waker.clone());
        let stall = Stall::default();
        let server = control::Server::start(&folder, sender, stall.clone())?;
        let disk_faults = durable::disk_faults(&options);
        let place = StatePlace::new(&folder, disk_faults.as_ref(), &options, stall.clone());
        let mut state_machine = make(&place)?;
        let profile = options.profile(MachineKind::of(&mut *state_machine));
        expected.check(profile.state_machine)?;
        let is_embedded = profile.state_machine == MachineKind::Embedded;
        let is_typed = is_embedded && check_types(&*state_machine, &clusters[0])?;
        let extends_store = extends_store(&mut *state_machine, profile.state_machine);
        let release = state_machine.release();
        configuration.check_spoken(release)?;
        let tentative = cluster.tentative && can_undo(&mut *state_machine);
        let responder = state_machine.responder();
        if let Some(trouble) = state_machine.trouble() {
            return Err(trouble.into());
        }
        let mut executor = Executor::new(&clusters[0].configuration, state_machine);
        executor.keep_stream(options.stream_bytes);
        if (is_embedded && !is_typed || extends_store) && options.durability == Durability::Sync {
            executor.read_snapshots_back();
        }
        let order_threads =
            OrderThreads::start((&folder, &clusters), executor.stream(), responder, &options)?;
        let order = Arc::clone(&order_threads.order);
        let (newest, me) = (epochs.newest(), (&*configuration, node));
        let has_journal = options.durability == Durability::Sync;
        let (mut durable, mut needless_epochs) = (None, Vec::new());
        if has_journal {
            durable =
                kept_state::resume(&epochs, me, &options, disk_faults.clone(), &mut executor)?;
        }
        if durable.is_none() {
            if !has_journal {
                executor.discard_kept();
            }
            let open = || Durable::open_for(&newest, me, &options, disk_faults.clone(), None);
            durable = has_journal.then(open).transpose()?;
            if cluster.backup.is_some()
                && epochs.executes_from_start(&clusters, node, options.durability)?
            {
                load_first_state(&folder, &clusters[0], &mut executor)?;
            }
            if has_journal {
                needless_epochs =
                    epochs.replay(&clusters, &identity, &configured, (&mut executor, &order))?;
            } else if !epochs.is_first() {
                executor.enter(&configuration, None);
            }
        }
        if let Some(durable) = &mut durable {
            durable.halted_at = stall.halt();
            durable.attach(&order, &configuration);
            executor.begin_keeping();
        }
        let disk_history = match &durable {
            Some(durable) => durable.disk_history,
            // The node writes its first start down last: nothing after this can fail for its
            // options.
            None => standing_in_memory(&epochs, &configuration, node, &options, self.first_start)?,
        };
        let pool = Pool::new(options.pool_bytes);
        for reactor in &mut reactors {
            reactor.net().use_pool(pool.clone());
        }
        let setup = Setup {
            configuration: Arc::clone(&configuration),
            me: node,
            identity: Arc::clone(&identity),
            verifier: Arc::clone(&verifier),
            tuning: Tuning {
                tentative,
                snapshots_may_differ: executor.machine().is_external(),
                read_lease: cluster.read_lease.then_some(READ_LEASE),
                ..options.tuning()
            },
            pool: pool.clone(),
            disk_history,
        };
        let (mut replica, manager, archive) = match &durable {
            Some(durable) => {
                let mut manager = durable.snapshot_manager(&configuration)?;
                let replica = durable.restore(setup, &mut executor, &mut manager, &cluster.path)?;
                (
                    replica,
                    manager,
                    Some(durable.journal.archive(pool.clone())),
                )
            }
            None => {
                let store = MemoryStore::new(options.snapshot_bytes);
                let manager = SnapshotManager::new(&configuration, Box::new(store));
                let replica = Replica::new(setup).map_err(weak)?;
                (replica, manager, None)
            }
        };
        let executed = executor.executed();
        // A node also counts as diverged if it lacks a state, or lacked one at its last checkpoint.
        let diverged = replica.report().diverged;
        let had_results = durable.as_ref().is_some_and(|it| it.signed_results.get());
        let has_diverged = had_results
            && diverged.is_some_and(|decree| configuration.base() < decree && decree <= executed);
        let is_compared =
            diverged.is_none() && executed.0 >= configuration.limits().checkpoint_every;
        expected.on_restored(profile, executed, (is_compared, has_diverged))?;
        remove_epochs(needless_epochs);
        order.begin_retention();
        executor.inform(verifier);
        if executor.executed() < configuration.base() {
            replica.begin_without_state();
        }
        let (snapshots, snapshots_thread) = Snapshots::start(manager, archive, waker.clone())?;
        let now = Instant::now();
        let identification = Identification {
            node,
            cluster,
            listen,
            state: options.state,
        };
        let net = reactors[0].net();
        let driver = format!("{} ({})", net.driver_name(), net.driver_why());
        identification.log(replica.disk_history(), self.first_start, &driver, &options);
        let stopping = Arc::clone(&stall.stopping);
        let stopper = Stopper {
            stopping: Arc::clone(&stopping),
            waker: waker.clone(),
        };
        let precheck = replica.precheck();
        let mut host = ReplicaHost::new(
            identification.clone(),
            epochs,
            (self.hook)(replica),
            pool,
            now,
        );
        host.stall = executor.machine().is_external().then_some(stall);
        host.outbox.order = Some(Arc::clone(&order));
        host.wall_clock = Some(WallClock::new(clock.clone()));
        if let Some(Durable { journal, .. }) = durable {
            let recorder = Recorder::start(journal, waker.clone(), options.journal_quota_bytes)?;
            host.outbox.recorder = Some(recorder.with_faults(disk_faults.clone()));
        }
        let control = ControlPort {
            requests,
            stopping,
            faults_allowed: options.faults,
            disk_faults,
            clock,
        };
        let own = announcement(
            node,
            options.advertise.as_ref(),
            executor.machine().release(),
        );
        let (births, pages) = (host.epochs.since(0), Arc::clone(&directory.pages));
        let transport = identification.cluster.carrier.transport;
        let prober = Prober::new(executor.planned_successor(), transport, &pages);
        let mut discovery = NodeDiscovery::new(
            &clusters,
            births,
            (own, profile),
            &identity,
            pages,
            waker.clone(),
        );
        discovery.prober = Some(prober);
        let succession = EpochResources {
            discovery,
            identity_path,
            identity,
            options: configured,
            directory,
            waker,
            can_undo: executor.can_undo(),
            release,
            snapshots: [None, None],
            removal: EpochRemoval::default(),
            ended: None,
        };
        let work: Box<dyn FnOnce() -> Result<(), NodeError>> = if options.lanes == 1 {
            let mut reactor = reactors.remove(0);
            let mut encoder = MessageEncoder::default();
            encoder.enter(host.epoch());
            let mut single = SingleLoop {
                host,
                execution: LocalExecution {
                    executor,
                    snapshots: Some(snapshots),
                },
                clients: ClientLinks::default(),
                encoder,
                control,
                refusal_lines: LineLimit::new(now),
                followers: OrderPort::new(&order, reactor.waker()),
                succession,
            };
            Box::new(move || {
                reactor.run(&mut single)?;
                single.host.close_journal(Some(reactor.net()));
                if let Some(ended) = single.succession.ended.take() {
                    return ended;
                }
                let trouble = single.execution.executor.trouble();
                trouble.map_or(Ok(()), |why| Err(why.into()))
            })
        } else {
            let loops = Loops::new(LoopsPlan {
                host,
                executor,
                snapshots: Some(snapshots),
                precheck,
                control,
                succession,
                lanes: reactors.iter().map(Reactor::waker).collect(),
                sleeper,
            });
            Box::new(move || loops.run(reactors, &options.pin))
        };
        Ok(Node {
            work,
            identification,
            stopper,
            _order: order_threads,
            _snapshots: snapshots_thread,
            _control: server,
            _lock: lock,
        })
    }
}

/// Whether a node can execute tentatively. Otherwise it says why it does not.
fn can_undo(state_machine: &mut dyn StateMachine) -> bool {
    let can = state_machine.undo().is_some();
    if !can {
        info!(
            "tentative execution is off at this node: its state machine does not support undo. Clients get its replies \
             after four message delays"
        );
    }
    can
}

/// What a node that keeps nothing on disk knows of its promises.
fn standing_in_memory(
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
