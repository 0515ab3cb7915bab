//! How a running node goes from one epoch to the next (protocol.md section 9).
//!
//! The loops, the links and the state machine stay. The replica, its journal and its snapshots
//! begin anew, at the last decree of the old epoch. So clients see a pause of some message delays.
//!
//! The loop that runs the replica does the work. It reaches the links and the state machine through
//! [`EpochLinks`] and [`EpochExecution`], because a node with lanes has them on other threads.

use std::sync::Arc;

use tracing::{info, warn};
use twostep_crypto::{Identity, WeakKey};
use twostep_net::Address;
use twostep_net::pool::Pool;

use super::effects::Links;
use super::epoch_resources::EpochResources;
use super::link_change::LinkChange;
use super::replica_host::{Execution, Identification, ReplicaHost};
use super::snapshots::Snapshots;
use crate::configuration::{Configuration, READ_LEASE, Tuning};
use crate::execution::snapshot::{MemoryStore, SnapshotManager};
use crate::journal::Recorder;
use crate::machine::{EpochEnd, Input, To};
use crate::message::wire::Bounds;
use crate::message::{Birth, Message};
use crate::node::lifecycle::durable::Durable;
use crate::node::setup::epochs::destroy_old_keys;
use crate::node::setup::file::FileError;
use crate::node::setup::tunables::Durability;
use crate::node::{ClusterFile, NodeError};
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::protocol::{DiskHistory, Replica, Setup};
use crate::types::{ClientId, NodeId, NodeSet, Party, Time};

/// Links that go on in the next epoch.
pub(crate) trait EpochLinks: Links {
    /// The clients that have a link.
    fn clients(&self) -> Vec<ClientId>;

    /// Changes the links. All further messages belong to the epoch that `host` has just begun.
    fn enter(&mut self, change: LinkChange, host: &ReplicaHost);

    /// Dials the nodes at these addresses from now on.
    fn redial(&mut self, addresses: &[(NodeId, Address)]);
}

/// A state machine that goes on in the next epoch.
pub(crate) trait EpochExecution: Execution {
    /// All further tasks belong to this epoch. The outcomes of earlier ones are dropped.
    fn enter(
        &mut self,
        configuration: &Arc<Configuration>,
        verifier: Arc<RequestVerifier>,
        snapshots: Snapshots,
    );
}

impl ReplicaHost {
    /// Tells all clients of a new leader. Otherwise they would wait for their time-outs.
    pub fn announce_leader(
        &mut self,
        links: &mut impl EpochLinks,
        execution: &mut impl Execution,
        now: Time,
    ) {
        if std::mem::take(&mut self.outbox.leader_changed) {
            for client in links.clients() {
                self.step(links, execution, now, Input::Link(Party::Client(client)));
            }
        }
    }
}

impl EpochResources {
    /// Begins the next epoch, if the present one is over. Sets `ended` if the node cannot go on.
    pub fn succeed(
        &mut self,
        host: &mut ReplicaHost,
        links: &mut impl EpochLinks,
        execution: &mut impl EpochExecution,
        now: Time,
    ) {
        self.discover(host, links, execution, now);
        let Some(ended) = host.outbox.ended.take() else {
            return;
        };
        if let Err(error) = self.enter(host, links, execution, *ended, now) {
            self.ended = Some(Err(error));
        }
        if self.ended.is_none() {
            host.end_turn(links, execution, now);
            host.flush_journal(links);
        }
    }

    /// Acts on what the nodes without a link say.
    fn discover(
        &mut self,
        host: &mut ReplicaHost,
        links: &mut impl EpochLinks,
        execution: &mut impl Execution,
        now: Time,
    ) {
        let is_missing = || !host.machine.replica().readiness(now).missing.is_empty();
        let Some(found) = self.discovery.poll(now, is_missing) else {
            return;
        };
        if let Some(addresses) = found.addresses {
            links.redial(&addresses);
            for (node, address) in addresses {
                let known = &mut host.identification.cluster.addresses[usize::from(node.0)];
                if std::mem::replace(known, address) != *known {
                    info!("node {node} is at {known} now");
                }
            }
        }
        for (node, birth) in found.ahead {
            // A birth proves itself. The node that showed it may have no number in this epoch.
            let from = Party::Node(host.identification.node);
            let message = Message::Birth(Box::new(birth));
            for input in [
                Input::Ahead(node),
                Input::Message { from, message },
                Input::Tick,
            ] {
                host.step(links, execution, now, input);
            }
            host.flush_journal(links);
        }
    }

    fn enter(
        &mut self,
        host: &mut ReplicaHost,
        links: &mut impl EpochLinks,
        execution: &mut impl EpochExecution,
        ended: EpochEnd,
        now: Time,
    ) -> Result<(), NodeError> {
        let EpochEnd { birth, has_state } = ended;
        let (before, me) = (
            host.identification.cluster.clone(),
            host.identification.node,
        );
        let cluster = before.succeed(&birth, self.directory.clients());
        let cluster = cluster.map_err(|why| FileError::whole(&before.path, why))?;
        send_birth(links, &host.identification, &birth);
        let configuration = Arc::clone(&cluster.configuration);
        let epoch = configuration.epoch();
        let Ok((node, identity)) = cluster.find_renewed(&self.identity) else {
            // The keys go first: with the birth in its folder, the node never starts again.
            destroy_old_keys(&self.identity_path, &Identity::generate()?);
            host.epochs.add(birth)?;
            info!("epoch {epoch} begins without node {me}: it is no member any more, and ends");
            self.ended = Some(Ok(()));
            return Ok(());
        };
        // The folder stays in the old epoch: only a program that speaks the new one writes its files.
        configuration.check_spoken(self.release)?;
        if configuration.limits() != before.configuration.limits() {
            self.options.log_unfit(&configuration);
            host.pool = Pool::new(self.options.fitted(&configuration).pool_bytes);
        }
        self.identity = identity;
        let weak = |source| NodeError::Client {
            cluster: cluster.path.clone(),
            source,
        };
        let setup = self.next_setup(host, &cluster, node).map_err(weak)?;
        let mut replica = Replica::new(setup.clone()).map_err(weak)?;
        let verifier = Arc::clone(&setup.verifier);
        if !has_state {
            if configuration.learners().contains(node) {
                warn!("this node enters epoch {epoch} without its state, and installs a snapshot");
            }
            replica.begin_without_state();
        }
        if host.machine.replica().awaits_witnesses() {
            // It may have started from an old copy, and have voted in the next epoch before.
            replica.ask_witnesses();
        }
        host.close_journal(links.own_loop());
        let snapshots = self.renew_disk(host, node, &cluster, birth)?;
        // Only now is the birth durable. Before, a restart would need the old keys.
        destroy_old_keys(&self.identity_path, &self.identity);
        let births = host.epochs.since(before.configuration.epoch().0);
        self.discovery.enter(&cluster, births, &self.identity);
        execution.enter(&configuration, Arc::clone(&verifier), snapshots);
        host.outbox.begin_epoch();
        host.outbox.timeline.on_epoch(&configuration, now);
        host.bounds = Bounds::of(&configuration);
        let machine = host.machine.succeed(replica, &setup);
        host.replace_machine(machine);
        self.directory.enter(&configuration, verifier);
        let change = LinkChange::new(node, &self.identity, &before, &cluster);
        (host.identification.cluster, host.identification.node) = (cluster, node);
        links.enter(change, host);
        info!(
            "epoch {epoch} begins after decree {}: mode {}, f = {}, {} nodes; this is node {node}",
            configuration.base(),
            configuration.model(),
            configuration.f(),
            configuration.members().len()
        );
        Ok(())
    }

    fn next_setup(
        &self,
        host: &ReplicaHost,
        cluster: &ClusterFile,
        node: NodeId,
    ) -> Result<Setup, WeakKey> {
        let (configuration, identity) = (&cluster.configuration, &self.identity);
        let verifier = Arc::new(RequestVerifier::new(
            configuration,
            node,
            Arc::clone(identity),
        )?);
        let disk_history = match host.machine.replica().disk_history() {
            DiskHistory::LostDisk => DiskHistory::LostDisk,
            DiskHistory::Fresh | DiskHistory::Rejoined => DiskHistory::Fresh,
        };
        Ok(Setup {
            configuration: Arc::clone(configuration),
            me: node,
            identity: Arc::clone(identity),
            verifier,
            tuning: Tuning {
                tentative: cluster.tentative && self.can_undo,
                snapshots_may_differ: host.stall.is_some(),
                read_lease: cluster.read_lease.then_some(READ_LEASE),
                ..self.options.fitted(configuration).tuning()
            },
            pool: host.pool.clone(),
            disk_history,
        })
    }

    /// Begins another journal and other snapshots.
    fn renew_disk(
        &mut self,
        host: &mut ReplicaHost,
        node: NodeId,
        after: &ClusterFile,
        birth: Birth,
    ) -> Result<Snapshots, NodeError> {
        let (options, waker) = (&self.options.fitted(&after.configuration), &self.waker);
        let (configuration, epochs) = (&after.configuration, &mut host.epochs);
        let (before, old) = (&host.identification.cluster, epochs.newest());
        let born = host.machine.replica().disk_history() != DiskHistory::LostDisk;
        let folder = epochs.begin(birth, after, node, options, born)?;
        let (manager, archive, recorder) = match options.durability {
            Durability::Sync => {
                let older = epochs.folders_before(before.configuration.epoch().0 as usize);
                self.removal
                    .begin(older, old, Arc::clone(&before.configuration));
                let durable = Durable::open(&folder, configuration, node, options)?;
                if let Some(order) = &host.outbox.order {
                    durable.attach(order, configuration);
                }
                let manager = durable.snapshot_manager(configuration)?;
                let archive = durable.journal.archive(host.pool.clone());
                let quota = options.journal_quota_bytes;
                let recorder = Recorder::start(durable.journal, waker.clone(), quota)?;
                let recorder = recorder.with_faults(durable.faults);
                (manager, Some(archive), Some(recorder))
            }
            Durability::Memory => {
                let store = MemoryStore::new(options.snapshot_bytes);
                let manager = SnapshotManager::new(configuration, Box::new(store));
                (manager, None, None)
            }
        };
        let (snapshots, thread) = Snapshots::start(manager, archive, waker.clone())?;
        host.outbox.recorder = recorder;
        self.snapshots = [Some(thread), self.snapshots[0].take()];
        Ok(snapshots)
    }
}

/// Shows the birth to everybody with a link, in the old epoch.
fn send_birth(links: &mut impl EpochLinks, me: &Identification, birth: &Birth) {
    let message = Message::Birth(Box::new(birth.clone()));
    let nodes = me.cluster.configuration.nodes();
    links.send(To::Nodes(nodes.minus(NodeSet::one(me.node))), &message);
    for client in links.clients() {
        links.send(To::Client(client), &message);
    }
}
