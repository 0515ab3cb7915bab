//! How the nodes of a world start and end. A start reads the node's folder, as a real one does.

use std::path::Path;
use std::time::Duration;

use twostep_engine::__private::Holdings;
use twostep_engine::__private::host::{
    self, Beginning, Machines, NodeExecutor, Restoration, Start, Surroundings,
};
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::null::Null;
use twostep_engine::machine::{Machine, Record};
use twostep_engine::message::Birth;
use twostep_engine::message::batch::Batch;
use twostep_engine::node::tunables::{Durability, StateForm};
use twostep_engine::node::{NodeConfig, NodeError, NodeOptions};
use twostep_engine::protocol::{DiskHistory, RestoreError, Setup};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, Digest, NodeId, NodeSet, Party, Time};

use super::World;
use super::archive::WithoutArchive;
use super::external::Application;
use super::node::Node;
use super::operator::draw_options;
use super::queue::ScheduledEvent;
use super::watching::Watcher;
use crate::checkers::{Finding, Property, found};
use crate::computer::{Computer, LOOP, instant};
use crate::disk::DiskFate;
use crate::factory::Restart;
use crate::file_system::SimFileSystem;
use crate::random::Random;
use crate::topology::node_identity;
use crate::trace::TraceEvent;

/// The folder of each node on its own disk.
pub(super) const FOLDER: &str = "/node";
/// A machine that dies in a turn of a task does so within this many calls of its disk.
const LAST_CALLS_MAX: u64 = 6;
/// A short day fills several such segments of the journal.
const DAY_SEGMENT_BYTES: u64 = 4 << 20;

impl World<'_> {
    pub(super) fn new_node(&self, id: NodeId, seed: u64) -> Node {
        let (scenario, fork) = (&self.scenario, |what| {
            Random::fork(seed, &format!("{what} {}", id.0))
        });
        let is_scaled = scenario.scale.is_some();
        let mut options = NodeOptions {
            // With several lanes the execution has a thread, and so takes time.
            lanes: if scenario.execution_max_ns > 0 || is_scaled {
                2
            } else {
                1
            },
            // No node restarts there, and large clusters fill the memory.
            durability: if is_scaled {
                Durability::Memory
            } else {
                Durability::Sync
            },
            stream_bytes: self.stream_bytes(),
            ..NodeOptions::default()
        };
        if self.operator.is_some() {
            draw_options(&mut options, seed, &mut fork("options"));
        }
        if self.day.is_some() {
            options.journal_segment_bytes = DAY_SEGMENT_BYTES;
        }
        if self.is_external {
            options.state = StateForm::Memory;
        }
        let computer = Computer::new(SimFileSystem::new(fork("files")), fork("platform"));
        if let Some(bytes) = self.resources.disk_bytes {
            computer.disk.limit(bytes);
        }
        if self.operator.is_some() {
            computer.second.set(self.second());
        }
        Node::new(
            computer,
            options,
            (scenario.syncs, fork("disk")),
            scenario.tuning.t0,
        )
    }

    /// Makes the folder of a member, as it is when its first epoch begins. A lost disk lacks the journal.
    pub(super) fn found(&mut self, node: NodeId, has_journal: bool) {
        let births = self.epochs.births[..self.epochs.first_of(node)].iter();
        let births: Vec<Birth> = births.map(|(birth, _)| birth.clone()).collect();
        let (_entered, options) = (self.enter(node), &self.nodes[node].options);
        let options = Some(options).filter(|it| has_journal && it.durability == Durability::Sync);
        let made = host::found(
            Path::new(FOLDER),
            (&self.epochs.first, &births),
            node,
            options,
        );
        made.expect("the disk of a node that is down works");
    }

    /// Starts a node from its folder.
    pub(super) fn start(&mut self, node: NodeId) -> Result<(), Finding> {
        let is_new = self.nodes[node].is_new;
        self.load(node)?;
        self.begin(node, is_new)
    }

    /// Makes the host of a node, which has not had a step yet.
    pub(super) fn load(&mut self, node: NodeId) -> Result<(), Finding> {
        let mut finding = None;
        let mut started = self.make_host(node, &mut finding);
        let is_rotten = |why: &NodeError| self.has_rotten_database(node, why);
        if finding.is_none() && started.as_ref().is_err_and(is_rotten) {
            // As `twostep node` does.
            started = self.make_host(node, &mut finding);
        }
        if let Some(finding) = finding {
            return Err(finding);
        }
        if let Err(why) = started {
            return found(
                Property::Durability,
                format!("n{} cannot restart: {why}", node.0),
            );
        }
        self.nodes[node].is_new = false;
        Ok(())
    }

    pub(super) fn begin(&mut self, node: NodeId, is_new: bool) -> Result<(), Finding> {
        let now = self.now;
        let clients: Vec<Party> = self
            .client_places
            .keys()
            .copied()
            .map(Party::Client)
            .collect();
        self.call(node, |host, links| {
            host.begin(links, instant(now));
            for client in clients.into_iter().filter(|_| !is_new) {
                host.on_link_up(links, now, client);
            }
        })?;
        self.schedule_tick(node, now);
        Ok(())
    }

    fn make_host(&mut self, node: NodeId, finding: &mut Option<Finding>) -> Result<(), NodeError> {
        let _entered = self.enter(node);
        let own = &mut self.nodes[node];
        own.waker = own.computer.waker(LOOP);
        let (waker, first_start) = (own.waker.clone(), own.is_new);
        let start = Start::new(self.config_of(node)?, None, |_| None)?;
        let first = &self.epochs.clusters[0];
        let mut executor: NodeExecutor = match self.nodes[node].options.state {
            StateForm::Memory => self.new_executor(&self.nodes[node].application),
            StateForm::Disk => {
                let place = start.state_place();
                let store = twostep_engine::__private::open_store(&place)?;
                self.reached.note("start with a database");
                self.with_key_limits(Executor::new(first, Box::new(store)))
            }
        };
        // A liar orders what it likes, so it keeps the real allowances.
        if let Some(allowances) = self.resources.allowances
            && !self.byzantine.contains(node)
        {
            twostep_engine::__private::order::limit_waste(&mut executor, allowances);
        }
        // The start looks at a state machine alone.
        let mut machine = std::mem::replace(executor.machine_mut(), Box::new(Null));
        let checked = start.check(&mut *machine)?;
        *executor.machine_mut() = machine;
        self.nodes[node].stream = Some(executor.stream().clone());
        let mut watcher = Watcher::new(self, node);
        let around = Surroundings {
            waker,
            listen: ([127, 0, 0, 1], 1).into(),
            started: Some(instant(Time(0))),
            first_start,
            machines: Machines::Simulated(&mut watcher),
        };
        let host = start.host(executor, &checked, around);
        *finding = watcher.finding;
        let host = Box::new(host?);
        host.with_executor(|executor| self.note_state(node, executor));
        let own = &mut self.nodes[node];
        own.followers = Some(host.follower_link().into());
        (own.host, own.is_up) = (Some(host), true);
        Ok(())
    }

    pub(super) fn new_executor(&self, application: &Application) -> NodeExecutor {
        let first = &self.epochs.clusters[0];
        if !self.is_external {
            return self.with_key_limits(self.factory.executor(first));
        }
        self.with_key_limits(Executor::new(first, application.connect()))
    }

    /// Reads the folder of a node. Call it on the node's machine.
    pub(super) fn config_of(&self, node: NodeId) -> Result<NodeConfig, NodeError> {
        let (identity, options) = (
            node_identity(usize::from(node.0)),
            &self.nodes[node].options,
        );
        host::config(
            Path::new(FOLDER),
            self.epochs.first.clone(),
            &identity,
            options.clone(),
        )
    }

    /// The scenario has the options of the replicas, in finer units than a node's file.
    fn tuned(&self, mut setup: Setup) -> Setup {
        let (mut tuning, cluster) = (self.scenario.tuning, &setup.configuration);
        if cluster.origin().is_some() {
            tuning.tentative &= cluster.model() != FaultModel::Crash;
            tuning
                .read_lease
                .take_if(|_| cluster.model() != FaultModel::Crash);
        }
        tuning.snapshots_may_differ |= setup.tuning.snapshots_may_differ;
        setup.tuning = tuning;
        if let Some(share) = self.decree_bytes() {
            let window_bytes =
                share * usize::try_from(cluster.limits().window).expect("it is small");
            setup.pool = twostep_net::__private::pool_within(2 * window_bytes, Some(window_bytes));
        }
        setup
    }

    pub(super) fn decree_bytes(&self) -> Option<usize> {
        self.operator.as_ref()?.decree_bytes
    }

    pub(super) fn new_machine(&self, setup: Setup, lacks_state: bool) -> Box<dyn Machine> {
        self.with_archives(if lacks_state {
            self.factory.without_state(self.tuned(setup))
        } else {
            self.factory.machine(self.tuned(setup))
        })
    }

    /// The machine of a node in its next epoch. Only a world with an operator knows that its factory
    /// makes plain replicas of correct nodes.
    pub(super) fn next_machine(&self, beginning: Beginning) -> Box<dyn Machine> {
        let is_plain = self.has_operator() && !self.byzantine.contains(beginning.setup.me);
        if !(is_plain && beginning.asks_witnesses) {
            return self.new_machine(beginning.setup, beginning.lacks_state);
        }
        let setup = self.tuned(beginning.setup);
        let replica = Beginning { setup, ..beginning }.replica();
        self.with_archives(Box::new(replica.expect("the simulator's keys are sound")))
    }

    fn with_archives(&self, machine: Box<dyn Machine>) -> Box<dyn Machine> {
        if self.scenario.archives {
            machine
        } else {
            Box::new(WithoutArchive(machine))
        }
    }

    /// The machine of a node with a journal. It executes again what it had learned.
    pub(super) fn restored_machine(
        &mut self,
        node: NodeId,
        from: Restoration<'_>,
        finding: &mut Option<Finding>,
    ) -> Result<Box<dyn Machine>, RestoreError> {
        let records: Vec<Record> = from.records.collect();
        let (cluster, history) = (&from.setup.configuration, from.setup.disk_history);
        let lacks_state = from.lacks_state.get() && cluster.learners().contains(node);
        let begins_at = from.base.map_or(cluster.base(), |base| base.decree);
        if self.nodes[node].is_new {
            self.nodes[node].lacks_state = lacks_state;
            return Ok(self.new_machine(from.setup, lacks_state));
        }
        self.trace.line(|| {
            format!(
                "n{} restarts after d{begins_at} with {} records, {history:?}",
                node.0,
                records.len()
            )
        });
        if cluster.epoch().0 as usize > self.nodes[node].epoch {
            // It ended after it had stored the birth.
            *finding = self.on_entered(node, history, true).err();
        }
        let has_rot = self.nodes[node].has_rot;
        let kept = self
            .statements
            .restarted(node, (begins_at, has_rot), &records);
        *finding = finding
            .take()
            .or(kept.err().filter(|_| !self.nodes[node].has_old_disk));
        self.order.restarted(node);
        self.order.installed(node, begins_at);
        let has_rejoined = records
            .iter()
            .any(|record| matches!(record, Record::Rejoined { .. }));
        let own = &mut self.nodes[node];
        own.faulty = history == DiskHistory::LostDisk && !has_rejoined || own.corrupt;
        (own.low, own.lacks_state) = (Decree::NONE, lacks_state);
        let (factory, setup) = (self.factory, self.tuned(from.setup));
        let execute = &mut |decree: Decree, batch: &Batch| {
            let (results, imaged) = (from.execute)(decree, batch);
            if finding.is_none() && !lacks_state {
                *finding = self.on_replayed(node, (decree, batch), results).err();
            }
            (results, imaged)
        };
        let machine = factory.restored(Restart {
            setup,
            base: from.base,
            records,
            execute,
            lacks_state,
        })?;
        // A start from a database leaves decrees above the newest snapshot to the journal alone. It makes
        // no regular snapshot again that the database has passed.
        if self.nodes[node].options.state == StateForm::Disk {
            self.unwritten = self.unwritten.max(begins_at);
            return Ok(machine);
        }
        Ok(self.with_archives(machine))
    }

    fn on_replayed(
        &mut self,
        node: NodeId,
        (decree, batch): (Decree, &Batch),
        results: Digest,
    ) -> Result<(), Finding> {
        // This node is the first if all stopped between storing the decree and delivering it.
        if self.order.deliver(node, decree, batch)? {
            self.on_ordered(decree, batch)?;
        }
        // A database that the node has kept may include the decree.
        let own = &self.nodes[node];
        // It also keeps a corrupt state, until the node finds that again.
        if results == Digest::ZERO || own.corrupt && own.options.state == StateForm::Disk {
            return Ok(());
        }
        self.history.executed(node, decree, results)
    }

    /// Ends a node that has left the cluster or cannot continue.
    pub(super) fn end_if_due(&mut self, node: NodeId) -> Result<(), Finding> {
        let _entered = self.enter(node);
        let Some(host) = self.nodes[node].host.take_if(|host| host.is_ending()) else {
            return Ok(());
        };
        match host.finish(&mut Watcher::new(self, node)) {
            Ok(()) => {
                self.trace
                    .line(|| format!("n{} is no member any more", node.0));
                self.nodes[node].computer.kill(());
                // Its last messages are still on their way.
                self.nodes[node].is_up = false;
                self.on_entered(node, DiskHistory::Fresh, true)
            }
            // Its supervisor starts it again.
            Err(why)
                if self.has_failed_disk(node, &why) || self.has_rotten_database(node, &why) =>
            {
                self.trace.line(|| format!("n{} ends: {why}", node.0));
                self.reached.note("node ended for its disk");
                self.crash_and_restart(node, DiskFate::Kept, Some(self.scenario.tuning.t0));
                Ok(())
            }
            Err(why) => found(Property::Conduct, format!("n{} ends: {why}", node.0)),
        }
    }

    fn has_failed_disk(&self, node: NodeId, why: &NodeError) -> bool {
        let own = &self.nodes[node];
        own.has_disk_fault
            || own.failed_at == Some(own.executed) && matches!(why, NodeError::State(_))
    }

    /// Stops a node, unless it is down already.
    pub(super) fn crash_and_restart(
        &mut self,
        node: NodeId,
        fate: DiskFate,
        restart_after: Option<Duration>,
    ) {
        if !self.nodes[node].is_up {
            return;
        }
        self.trace.event(TraceEvent::Fault, node, b"crash");
        self.trace.line(|| format!("n{} stops ({fate:?})", node.0));
        let restart_after = restart_after.map(|after| after.min(self.pause_max(node)));
        self.crash(node, fate);
        if let Some(after) = restart_after {
            self.restarting += 1;
            self.queue
                .push(self.now + after, ScheduledEvent::Restart(node));
        }
    }

    /// With 2f+1 learners, one that misses the end of an epoch counts among the f (epochs.md). The others
    /// wait 16·T0 for it, and a measured T0 may be shorter than the one from which its pause was drawn.
    fn pause_max(&self, node: NodeId) -> Duration {
        let must_return = self.scenario.few_learners
            && self.configuration.learners().contains(node)
            && self.changes()
            && !self.tolerates_one_more(node);
        let (shortest, _) = self.scenario.tuning.t0_bounds();
        if must_return && self.scenario.tuning.measures_t0 {
            shortest * 12
        } else {
            Duration::MAX
        }
    }

    pub(super) fn crash(&mut self, node: NodeId, fate: DiskFate) {
        self.retried.forget(node);
        if matches!(fate, DiskFate::Kept | DiskFate::Torn) {
            self.interrupt_tasks(node);
        }
        let own = &mut self.nodes[node];
        own.kill();
        own.faulty = true;
        own.has_old_disk |= fate == DiskFate::SyncedLost;
        if matches!(fate, DiskFate::AllLost | DiskFate::SyncedLost) {
            own.application = Application::default();
            self.forfeit(self.configuration.learners().minus(NodeSet::one(node)));
        }
        let own = &mut self.nodes[node];
        own.computer.disk.crash(fate);
        own.computer.disk.set_failing(None);
        if fate == DiskFate::AllLost {
            // It finds the cluster file with which it began, and nothing of later epochs.
            let first = self.epochs.first_of(node);
            let cluster = &self.epochs.clusters[first];
            (own.epoch, own.records, own.disk_history) = (first, 0, DiskHistory::LostDisk);
            own.last_holdings = Holdings::default();
            own.lacks_state = cluster.learners().contains(node) && first > 0;
            self.statements.lost_disk(node);
            self.statements.joined(node, first, cluster.base());
            self.found(node, false);
        }
    }

    /// The tasks of a node get as far as their disk lets them, which dies meanwhile.
    fn interrupt_tasks(&mut self, node: NodeId) {
        let _entered = self.enter(node);
        let own = &mut self.nodes[node];
        let calls = own.random.below(LAST_CALLS_MAX + 1);
        own.computer
            .disk
            .fail_after(u32::try_from(calls).expect("few calls"));
        let mut tasks = own.computer.planned();
        let count = tasks.len();
        for task in own.random.draw(&mut tasks, count) {
            own.computer.turn(task);
        }
        self.reached.note_times(
            "crash within a write",
            own.computer.disk.has_failed().into(),
        );
    }

    pub(super) fn rejoin(&mut self, node: NodeId) -> Result<(), Finding> {
        self.restarting -= 1;
        self.trace.event(TraceEvent::Fault, node, b"rejoin");
        self.start(node)
    }
}

#[cfg(test)]
mod tests {
    use twostep_engine::__private::FileSystem;

    use super::*;
    use crate::factory::Honest;
    use crate::scenario::Scenario;
    use crate::topology::Topology;
    use crate::workload::SHARED_COUNTER;

    /// All nodes stopped after one had stored the decree, and before any had delivered it.
    #[test]
    fn replies_are_judged_by_a_decree_that_a_start_delivers_first() {
        let scenario = Scenario::unit(FaultModel::Crash, 1, Topology::Shared, 1_000_000);
        let mut world = World::new(scenario, 1, &Honest, false);
        let noop = Batch::noop(&world.configuration.scope());
        let replayed = world.on_replayed(NodeId(1), (Decree(1), &noop), Digest::ZERO);
        assert_eq!(replayed, Ok(()));
        let client = world.clients[0].id();
        let judged = world.history.replied(client, Decree(1), SHARED_COUNTER, 1);
        assert!(judged.is_err(), "a NOOP increments nothing");
    }

    #[test]
    fn notes_that_a_start_has_found_outlast_a_power_cut() {
        let scenario = Scenario::unit(FaultModel::Crash, 1, Topology::Shared, 1_000_000);
        let (mut world, node) = (World::new(scenario, 1, &Honest, false), NodeId(1));
        // The node writes notes five times a second, and syncs them once.
        world.run(Duration::from_millis(500), |_| false).unwrap();
        let (disk, folder) = (
            world.nodes[node].computer.disk.clone(),
            Path::new(FOLDER).join("order"),
        );
        let bytes = || {
            let names = disk.open_folder(&folder, false).unwrap().list().unwrap();
            let notes = names.iter().filter(|name| name.ends_with("notes"));
            notes
                .map(|name| disk.metadata(&folder.join(name)).unwrap().bytes)
                .sum::<u64>()
        };
        world.nodes[node].kill();
        disk.crash(DiskFate::Kept);
        world.load(node).unwrap();
        let found = bytes();
        world.crash(node, DiskFate::TailLost);
        assert!(
            found > 0 && bytes() == found,
            "{} of {found} bytes",
            bytes()
        );
    }
}
