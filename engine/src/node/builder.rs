//! Builds a node: locks its folder, listens, opens the journal, and connects the parts.

use std::sync::Arc;

use tracing::info;
use twostep_net::{Reactor, Sleeper, Transport, queue};

use super::host::hosted::Hosted;
use super::host::start::{Machines, Start, Surroundings};
use super::lanes::{Loops, single};
use super::lifecycle::durable::StatePlace;
use super::lifecycle::machine_check::ask_cluster;
use super::links::listening::{self, LinkDirectory};
use super::links::node_discovery::{NodeDiscovery, announcement};
use super::observe::control;
use super::setup::folder;
use super::{Node, NodeConfig, NodeError, Stopper};
use crate::execution::executor::Executor;
use crate::execution::kind::MachineKind;
use crate::execution::state_machine::{StateMachine, StateTrouble};
use crate::protocol::Replica;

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

    /// A builder for another attempt. It has no hook.
    #[cfg(feature = "program")]
    pub(crate) fn again(&self) -> NodeBuilder {
        NodeBuilder {
            first_start: self.first_start,
            kind: self.kind,
            ..NodeBuilder::new(self.config.clone())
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
        let mut start = Start::new(self.config, self.kind, ask_cluster)?;
        let (config, options) = (start.config.clone(), start.options.clone());
        let directory = Arc::new(LinkDirectory::new(
            &config.cluster.configuration,
            Arc::clone(&start.setup.verifier),
        ));
        let (mut reactors, listen) = listening::open(&config, &directory, &options, &start.clock)?;
        let sleeper = Sleeper::new(options.idle());
        let waker = match &reactors[..] {
            [reactor] => reactor.waker(),
            _ => sleeper.waker(),
        };
        let (sender, requests) = queue::bounded(control::REQUESTS_MAX, waker.clone());
        start.requests = Some(requests);
        let server = control::Server::start(&config.folder, sender, start.stall.clone())?;
        let stopper = Stopper {
            stopping: Arc::clone(&start.stall.stopping),
            waker: waker.clone(),
        };
        let mut state_machine = make(&start.state_place())?;
        let checked = start.check(&mut *state_machine)?;
        let own = announcement(
            config.node,
            options.advertise.as_ref(),
            state_machine.release(),
        );
        let executor = Executor::new(&config.first_epoch().configuration, state_machine);
        let planned = executor.planned_successor();
        let around = Surroundings {
            waker: waker.clone(),
            listen,
            started: None,
            first_start: self.first_start,
            machines: Machines::Real(self.hook),
        };
        let mut host = start.host(executor, &checked, around)?;
        host.discovery = Some(NodeDiscovery::new(
            &config.clusters,
            host.epochs.since(0),
            (own, checked.profile),
            &config.identity,
            (directory, planned),
            waker,
        ));
        for reactor in &mut reactors {
            reactor.net().use_pool(host.pool.clone());
        }
        let net = reactors[0].net();
        let driver = format!("{} ({})", net.driver_name(), net.driver_why());
        let (identification, replica) = (host.identification.clone(), host.machine.replica());
        identification.log(
            replica.map(Replica::disk_history),
            self.first_start,
            &driver,
            &options,
        );
        info!("the memory budget is {} MiB", config.memory.bytes >> 20);
        let work: Box<dyn FnOnce() -> Result<(), NodeError>> = if options.lanes == 1 {
            Box::new(move || single::run(host, reactors.remove(0)))
        } else {
            let loops = Loops::new(host, reactors.iter().map(Reactor::waker).collect(), sleeper);
            Box::new(move || loops.run(reactors, &options.pin))
        };
        Ok(Node {
            work,
            identification,
            stopper,
            _control: server,
            _lock: lock,
        })
    }
}
