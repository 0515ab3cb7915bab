//! Snapshots in a world: the work of each node's snapshot manager in virtual time, and corrupt
//! states.

use std::sync::Arc;

use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::snapshot::{SnapshotManager, SnapshotManagerOutcome};
use twostep_engine::execution::state_machine::{ChunkSource, Context, StateMachine};
use twostep_engine::machine::{Input, SnapshotOutcome, SnapshotTask};
use twostep_engine::message::{Checkpoint, Ending, SnapshotCertificate};
use twostep_engine::types::{ClientId, Decree, NodeId, Seq, SessionId, Time, Timestamp};

use super::World;
use super::queue::NodeEvent;
use crate::checkers::{Finding, Property, found};
use crate::trace::TraceEvent;
use crate::workload;

impl World<'_> {
    /// If the executor took an image: hands it to the snapshot manager, and compares the
    /// states of all correct learners.
    pub(super) fn take_image(
        &mut self,
        node: NodeId,
        decree: Decree,
        executor: &mut Executor<Box<dyn StateMachine>>,
    ) -> Result<(), Finding> {
        let image = executor.take_image();
        if !self.nodes[node].corrupt && !self.byzantine.contains(node) {
            self.images.executed(node, decree, image.is_some())?;
        }
        let Some(image) = image else {
            return Ok(());
        };
        self.nodes[node].snapshots.image(image);
        if !self.nodes[node].corrupt && !self.byzantine.contains(node) {
            let digest = executor.state_digest();
            if *self.states.entry(decree).or_insert(digest) != digest {
                let what = format!(
                    "n{} has another state at {decree} than an earlier learner",
                    node.0
                );
                return found(Property::Divergence, what);
            }
        }
        self.schedule_snapshot_work(node);
        Ok(())
    }

    pub(super) fn work_on_snapshots(&mut self, node: NodeId) -> Result<(), Finding> {
        let manager = &mut self.nodes[node].snapshots;
        manager.work();
        let more = manager.has_work();
        self.trace.event(TraceEvent::Question, node, b"image");
        self.take_snapshot_outcomes(node)?;
        if more {
            self.schedule_snapshot_work(node);
        }
        Ok(())
    }

    pub(super) fn perform_snapshot_task(
        &mut self,
        node: NodeId,
        task: SnapshotTask,
    ) -> Result<(), Finding> {
        let host = &mut self.nodes[node];
        if let SnapshotTask::Discard { decree } = task {
            host.held_snapshots.retain(|held| *held != decree);
        }
        host.snapshots.perform(task);
        self.take_snapshot_outcomes(node)
    }

    /// Installs a snapshot once the executor has executed its backlog.
    pub(super) fn install(
        &mut self,
        node: NodeId,
        certificate: Box<SnapshotCertificate>,
        mut source: Box<dyn ChunkSource + Send>,
    ) -> Result<(), Finding> {
        if !self.nodes[node].backlog.is_empty() {
            let at = Time(self.now.0 + self.scenario.execution_max_ns + 1);
            self.schedule(node, at, NodeEvent::Install(certificate, source));
            return Ok(());
        }
        let decree = certificate.snapshot.decree;
        self.trace.event(TraceEvent::Question, node, b"install");
        self.trace
            .line(|| format!("n{} installs the snapshot of d{decree}", node.0));
        let mut executor = self.take_executor(node);
        let installed = executor.install(&certificate.snapshot, &mut *source);
        let digest = executor.state_digest();
        let epoch = executor.epoch_decision();
        self.nodes[node].executor = Some(executor);
        self.step_machine(node, Input::Epoch(epoch))?;
        let outcome = if installed.is_err() {
            SnapshotOutcome::NotInstalled { decree }
        } else {
            if !self.byzantine.contains(node) && self.states.get(&decree) != Some(&digest) {
                let what = format!(
                    "n{} installed a state of {decree} that no correct learner had",
                    node.0
                );
                return found(Property::Divergence, what);
            }
            self.nodes[node].corrupt = false;
            self.nodes[node].lacks_state = false;
            self.statements.installed(node, decree);
            self.order.installed(node, decree);
            self.snapshots_installed += 1;
            SnapshotOutcome::Installed(certificate)
        };
        self.step_machine(node, Input::Snapshot(outcome))?;
        self.take_snapshot_outcomes(node)
    }

    /// Changes the state of a node without its knowledge.
    pub(super) fn corrupt(&mut self, node: NodeId) {
        let host = &mut self.nodes[node];
        let Some(executor) = host.executor.as_mut().filter(|_| host.machine.is_some()) else {
            return;
        };
        let context = Context {
            decree: executor.executed(),
            time: Timestamp::NONE,
            client: ClientId([0; 16]),
            session: SessionId::NONE,
            seq: Seq(0),
            reply_bytes_max: usize::MAX,
            release: 0,
        };
        for (counter, _) in self.history.counters() {
            let operation = workload::increment(counter);
            executor
                .machine_mut()
                .execute(&context, &operation, &mut Vec::new());
        }
        (host.corrupt, host.faulty) = (true, true);
        self.corrupted.insert(node);
        self.statements.corrupted(node);
    }

    /// The snapshot manager of a node that restarts. The executor installs the newest snapshot on
    /// disk.
    pub(super) fn restart_snapshots(
        &mut self,
        node: NodeId,
        executor: &mut Executor<Box<dyn StateMachine>>,
    ) -> (SnapshotManager, Option<Checkpoint>) {
        let cluster = Arc::clone(self.cluster_of(node));
        let host = &mut self.nodes[node];
        host.held_snapshots.clear();
        let disk = Box::new(host.snapshot_disk.clone());
        let mut manager = SnapshotManager::new(&cluster, disk);
        let Some((certificate, mut source)) = manager.newest() else {
            return (manager, None);
        };
        let snapshot = certificate.snapshot;
        let installed = executor.install(&snapshot, &mut *source);
        installed.expect("simulated disks do not damage snapshots");
        self.statements.restarted_from(node, snapshot.decree);
        self.order.installed(node, snapshot.decree);
        let base = Checkpoint {
            decree: snapshot.decree,
            chain: snapshot.chain,
            ending: Ending::OPEN,
            results: snapshot.results,
        };
        (manager, Some(base))
    }

    pub(super) fn take_snapshot_outcomes(&mut self, node: NodeId) -> Result<(), Finding> {
        while let Some(outcome) = self.nodes[node].snapshots.outcome() {
            match outcome {
                SnapshotManagerOutcome::Report(outcome) => {
                    self.nodes[node].on_snapshot_outcome(&outcome);
                    self.step_machine(node, Input::Snapshot(outcome))?;
                }
                SnapshotManagerOutcome::Install(certificate, source) => {
                    self.schedule(node, self.now, NodeEvent::Install(certificate, source));
                }
            }
        }
        Ok(())
    }

    fn schedule_snapshot_work(&mut self, node: NodeId) {
        let delay = self
            .snapshot_random
            .below(self.scenario.execution_max_ns + 1);
        self.schedule(node, Time(self.now.0 + delay), NodeEvent::SnapshotWork);
    }
}
