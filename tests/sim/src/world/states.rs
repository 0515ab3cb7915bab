//! The states of the learners in a world: they must be equal, unless a fault corrupts one.

use twostep_engine::__private::host::NodeExecutor;
use twostep_engine::execution::state_machine::Context;
use twostep_engine::types::{ClientId, Decree, NodeId, Seq, SessionId, Timestamp};

use super::World;
use super::watching::StateChange;
use crate::checkers::{Finding, Property, found};
use crate::trace::TraceEvent;
use crate::workload;

impl World<'_> {
    /// Whether the state of a node must be right.
    pub(super) fn is_sound(&self, node: NodeId) -> bool {
        !self.nodes[node].corrupt && !self.byzantine.contains(node)
    }

    pub(super) fn note_state(&mut self, node: NodeId, executor: &NodeExecutor) {
        let host = &mut self.nodes[node];
        (host.executed, host.changes) = (executor.executed(), executor.clients().changes());
    }

    pub(super) fn on_installed(&mut self, node: NodeId, decree: Decree) {
        self.trace.event(TraceEvent::Question, node, b"install");
        self.trace
            .line(|| format!("n{} installs the snapshot of d{decree}", node.0));
        (self.nodes[node].corrupt, self.nodes[node].lacks_state) = (false, false);
        self.statements.installed(node, decree);
        self.order.installed(node, decree);
        self.snapshots_installed += 1;
    }

    /// Compares the states of all correct learners at each snapshot.
    pub(super) fn check_state(
        &mut self,
        node: NodeId,
        change: StateChange,
        executor: &mut NodeExecutor,
    ) -> Result<(), Finding> {
        if !self.is_sound(node) {
            return Ok(());
        }
        let (decree, has_image) = match change {
            StateChange::Executed { decree, imaged } => {
                self.images.executed(node, decree, imaged)?;
                (decree, imaged)
            }
            StateChange::Installed(decree) => (decree, true),
        };
        // The execution may have run ahead while another task waited.
        if executor.executed() != decree {
            return Ok(());
        }
        if matches!(change, StateChange::Executed { .. }) {
            self.check_agreed_time(node, decree, executor.time())?;
        }
        let is_new = has_image && self.may_restore() && !self.backed_up.contains_key(&decree);
        let backed_up = is_new.then(|| executor.machine().digest());
        let digest = has_image.then(|| executor.state_digest());
        // These reads may be the first to meet rot in the database. They give no digest, and the node ends.
        if self.nodes[node].has_rot && executor.machine().trouble().is_some() {
            return Ok(());
        }
        self.backed_up
            .extend(backed_up.map(|digest| (decree, digest)));
        // The next epoch begins with the same decree, but with its own nodes as clients.
        let place = (self.nodes[node].epoch, decree);
        if digest.is_some_and(|digest| *self.states.entry(place).or_insert(digest) != digest) {
            let what = format!(
                "n{} has another state at {decree} than an earlier learner",
                node.0
            );
            return found(Property::Divergence, what);
        }
        Ok(())
    }

    /// Changes the state of a node without its knowledge.
    pub(super) fn corrupt(&mut self, node: NodeId) {
        let corrupt = |executor: &mut NodeExecutor| {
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
        };
        if self.with_executor(node, corrupt).is_some() {
            (self.nodes[node].corrupt, self.nodes[node].faulty) = (true, true);
            self.corrupted.insert(node);
            self.statements.corrupted(node);
        }
    }
}
