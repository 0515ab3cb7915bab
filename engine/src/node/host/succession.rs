//! How a running node goes from one epoch to the next (protocol.md section 9).
//!
//! The loops, the links and the state machine stay. The node creates a new replica, journal and
//! snapshot store at the last decree of the old epoch. So clients see a pause of only a few message
//! delays.

use std::sync::Arc;

use tracing::{info, warn};
use twostep_crypto::Identity;
use twostep_protocol::__private::{holds_snapshot, leaves_late_learner};

use super::hosted::{Beginning, HostedMachine};
use super::ports::{Links, NextEpoch};
use super::replica_host::{BaseSnapshot, Host};
use super::start::{DiskStores, open_stores};
use crate::journal::Recorder;
use crate::machine::{EpochEnd, Input, To};
use crate::message::wire::Bounds;
use crate::message::{Birth, Message};
use crate::node::lifecycle::durable::{Durable, Need};
use crate::node::lifecycle::replica_setup::{self, Abilities};
use crate::node::links::link_change::LinkChange;
use crate::node::setup::epochs::destroy_old_keys;
use crate::node::setup::file::FileError;
use crate::node::setup::tunables::Durability;
use crate::node::{ClusterFile, NodeError};
use crate::protocol::{DiskHistory, Replica};
use crate::types::{NodeId, NodeSet, Party, Time};

impl Host {
    /// Applies the addresses and births that discovery has learned from nodes without a link.
    pub(super) fn discover(&mut self, links: &mut impl Links, now: Time) {
        let holds = self.machine.replica().is_some_and(holds_snapshot);
        if let Some(discovery) = self.discovery.as_mut().filter(|_| holds) {
            discovery.show_snapshot();
        }
        let misses = |replica: &Replica| !replica.readiness(now).missing.is_empty();
        let is_missing = || self.machine.replica().is_some_and(misses);
        let Some(found) = self
            .discovery
            .as_mut()
            .and_then(|it| it.poll(now, is_missing))
        else {
            return;
        };
        if let Some(addresses) = found.addresses {
            links.redial(&addresses);
            for (node, address) in addresses {
                let known = &mut self.identification.cluster.addresses[usize::from(node.0)];
                if std::mem::replace(known, address) != *known {
                    info!("node {node} is at {known} now");
                }
            }
        }
        if found.is_state_safe {
            self.on_state_safe(links, now);
        }
        for (node, birth) in found.ahead {
            // A birth authenticates itself, so this node acts as its sender. The real sender may
            // have no id in this epoch.
            let from = Party::Node(self.identification.node);
            let message = Message::Birth(Box::new(birth));
            self.step(links, now, Input::Ahead(node));
            self.step(links, now, Input::Message { from, message });
            self.tick(links, now);
        }
    }

    /// A correct learner of a later epoch holds a certified state. So the replica waits for no node of this epoch.
    pub fn on_state_safe(&mut self, links: &mut impl Links, now: Time) {
        for node in self.identification.cluster.configuration.nodes().iter() {
            self.step(links, now, Input::Ahead(node));
        }
    }

    /// Makes the next turn begin the epoch after this birth, without a state.
    pub fn follow(&mut self, birth: Birth) {
        let has_state = false;
        self.outbox.ended = Some(Box::new(EpochEnd { birth, has_state }));
    }

    /// Begins the next epoch. Returns whether this node is a member of it.
    pub(super) fn succeed(
        &mut self,
        links: &mut impl Links,
        ended: EpochEnd,
        now: Time,
    ) -> Result<bool, NodeError> {
        let EpochEnd { birth, has_state } = ended;
        let before = self.identification.cluster.clone();
        let me = self.identification.node;
        let cluster = before.succeed(&birth, self.resources.verifier.directory());
        let cluster = cluster.map_err(|why| FileError::whole(&before.path, why))?;
        self.send_birth(links, &birth);
        let configuration = Arc::clone(&cluster.configuration);
        let epoch = configuration.epoch();
        let Ok((node, identity)) = cluster.find_renewed(&self.resources.identity) else {
            // Destroy the keys first: once the birth is on disk, the node never starts again.
            destroy_old_keys(
                self.resources.identity_path.as_deref(),
                &Identity::generate()?,
            );
            self.epochs.add(birth)?;
            info!("epoch {epoch} begins without node {me}: it is no longer a member, and exits");
            return Ok(false);
        };
        // On failure the directory stays in the old epoch, because only a binary that supports the
        // new epoch may write its files.
        configuration.check_spoken(self.resources.release)?;
        let images_base = has_state && self.machine.replica().is_some_and(leaves_late_learner);
        let beginning = self.next_beginning(&cluster, node, &identity, has_state)?;
        let setup = beginning.setup.clone();
        let machine = match (links.simulator(), self.machine.real()) {
            (Some(simulator), _) => HostedMachine::Simulated(simulator.begin(beginning)),
            (None, real) => {
                let replica = beginning.replica().map_err(replica_setup::weak(&cluster))?;
                let real = real.expect("only a simulator makes other machines");
                HostedMachine::Real(real.succeed(replica, &setup))
            }
        };
        self.outbox
            .recorder
            .iter_mut()
            .for_each(Recorder::abandon_spare);
        self.close_journal(links);
        self.renew_disk(node, &cluster, birth, setup.disk_history)?;
        self.outbox.order.track_births(&self.epochs);
        // The birth is durable now. Until here, a restart would have needed the old keys.
        destroy_old_keys(self.resources.identity_path.as_deref(), &identity);
        if let Some(discovery) = &mut self.discovery {
            let births = self.epochs.since(before.configuration.epoch().0);
            discovery.enter(&cluster, births, &identity);
            discovery
                .directory
                .enter(&configuration, Arc::clone(&setup.verifier));
        }
        self.execution.enter(
            &configuration,
            Arc::clone(&setup.verifier),
            self.snapshots.images(),
        );
        let results = self.outbox.order.results().filter(|_| images_base);
        self.resources.base_snapshot = results.map(BaseSnapshot::new);
        if images_base {
            self.execution.image_base();
        }
        self.outbox.begin_epoch(configuration.epoch());
        self.outbox.timeline.on_epoch(&configuration, now);
        // The new machine knows nothing of the wall clock and the state machine yet.
        self.machine = machine;
        self.wake_at = None;
        self.bounds = Bounds::of(&configuration);
        self.wall_clock.begin();
        links.enter(NextEpoch {
            epoch,
            change: LinkChange::new(node, &identity, &before, &cluster),
            bounds: self.bounds,
            pool: &self.pool,
            replica: self.machine.replica(),
        });
        self.resources.identity = identity;
        self.resources.verifier = setup.verifier;
        self.identification.cluster = cluster;
        self.identification.node = node;
        info!(
            "epoch {epoch} begins after decree {}: mode {}, f = {}, {} nodes; this is node {node}",
            configuration.base(),
            configuration.model(),
            configuration.f(),
            configuration.members().len()
        );
        Ok(true)
    }

    fn next_beginning(
        &mut self,
        cluster: &ClusterFile,
        node: NodeId,
        identity: &Arc<Identity>,
        has_state: bool,
    ) -> Result<Beginning, NodeError> {
        let configuration = &cluster.configuration;
        let resources = &self.resources;
        let options = resources.options.in_epoch(configuration, resources.memory);
        if configuration.limits() != self.identification.cluster.configuration.limits() {
            resources.options.log_unfit(configuration, resources.memory);
            self.pool = resources.memory.pool(&options, configuration.limits());
        }
        let abilities = Abilities {
            can_undo: resources.can_undo,
            is_external: self.stall.is_some(),
        };
        let mut setup = replica_setup::of(cluster, (node, identity), &options, &self.pool)?;
        abilities.apply(cluster, &mut setup);
        let replica = self.machine.replica();
        if replica.map_or(resources.disk_history, Replica::disk_history) == DiskHistory::LostDisk {
            setup.disk_history = DiskHistory::LostDisk;
        }
        if !has_state && configuration.learners().contains(node) {
            let epoch = configuration.epoch();
            warn!("this node enters epoch {epoch} without its state, and installs a snapshot");
        }
        Ok(Beginning {
            setup,
            lacks_state: !has_state,
            asks_witnesses: replica.is_some_and(Replica::awaits_witnesses),
        })
    }

    /// Creates the journal and the snapshot store of the next epoch.
    fn renew_disk(
        &mut self,
        node: NodeId,
        after: &ClusterFile,
        birth: Birth,
        disk_history: DiskHistory,
    ) -> Result<(), NodeError> {
        let configuration = &after.configuration;
        let resources = &mut self.resources;
        let options = &resources.options.in_epoch(configuration, resources.memory);
        // A fresh node has promised nothing that the new journal lacks.
        let is_fresh = disk_history == DiskHistory::Fresh;
        let folder = self.epochs.begin(birth, after, node, options, is_fresh)?;
        let mut stores = None;
        if options.durability == Durability::Sync {
            let faults = self.control.disk_faults.clone();
            let opened =
                Durable::open_for(&folder, (configuration, node), options, faults, Need::All)?;
            opened.attach(&self.outbox.order, configuration);
            let manager = opened.snapshot_manager(configuration)?;
            stores = Some(DiskStores {
                durable: opened,
                manager,
                base_results: None,
            });
        }
        let (snapshots, recorder) = open_stores(
            stores,
            configuration,
            options,
            &self.outbox.order,
            &self.pool,
            &resources.waker,
        )?;
        resources.may_remove_epochs = !configuration.learners().contains(node);
        self.snapshots.stop();
        resources.old_snapshots = Some(std::mem::replace(&mut self.snapshots, snapshots));
        self.outbox.recorder = recorder;
        Ok(())
    }

    /// Deletes the files of ended epochs, once the present epoch has a snapshot and the keeper no
    /// longer needs them. A node that is not a learner waits only for a checkpoint.
    pub(super) fn remove_ended_epochs(&mut self) {
        if !self.resources.may_remove_epochs {
            return;
        }
        let now = &self.identification.cluster.configuration;
        let is_learner = now.learners().contains(self.identification.node);
        let is_due = match is_learner {
            true => self.outbox.order.saved() >= now.base(),
            false => (self.machine.replica()).is_some_and(|it| it.horizon().low > now.base()),
        };
        self.resources.may_remove_epochs = !is_due;
        if is_due && !self.epochs.is_first() && self.outbox.recorder.is_some() {
            let older = self.epochs.folders_before(now.epoch().0 as usize);
            let present = is_learner.then(|| (self.epochs.newest(), Arc::clone(now)));
            self.resources.removal.begin(older, present);
        }
    }

    /// Sends the birth to all connected nodes and clients, as a message of the old epoch.
    fn send_birth(&self, links: &mut impl Links, birth: &Birth) {
        let message = Message::Birth(Box::new(birth.clone()));
        let nodes = self.identification.cluster.configuration.nodes();
        let me = self.identification.node;
        links.send(To::Nodes(nodes.minus(NodeSet::one(me))), &message);
        for client in links.clients() {
            links.send(To::Client(client), &message);
        }
    }
}
