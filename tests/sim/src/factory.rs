//! How a world makes its nodes: by default correct replicas.

use std::collections::BTreeMap;

use twostep_engine::configuration::Configuration;
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::machine::Machine;
use twostep_engine::message::Checkpoint;
use twostep_engine::message::record::Record;
use twostep_engine::protocol::ordering::rules::{Rules, Standard};
use twostep_engine::protocol::{Execute, Replica, RestoreError, Setup};
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::{NodeId, NodeSet};

use crate::lies::Lies;
use crate::reached::Reached;

pub trait NodeFactory {
    fn machine(&self, setup: Setup) -> Box<dyn Machine> {
        with_rules(setup, Standard)
    }

    /// A learner that enters its epoch without the state.
    fn without_state(&self, setup: Setup) -> Box<dyn Machine> {
        let mut replica = replica(setup);
        replica.begin_without_state();
        Box::new(replica)
    }

    fn restored(&self, restart: Restart<'_>) -> Result<Box<dyn Machine>, RestoreError> {
        restart.with_rules(Standard)
    }

    fn executor(&self, configuration: &Configuration) -> Executor<Box<dyn StateMachine>> {
        Executor::new(configuration, Box::new(KeyValue::default()))
    }

    /// The nodes that the checkers allow to send anything.
    fn byzantine(&self) -> NodeSet {
        NodeSet::EMPTY
    }

    /// A correct party receives a message of a Byzantine node.
    fn arrived(&self, _from: NodeId, _bytes: &[u8]) {}

    /// The situations that the nodes have noted.
    fn reached(&self) -> Reached {
        Reached::default()
    }

    /// How often each strategy lied.
    fn lies(&self) -> BTreeMap<&'static str, Lies> {
        BTreeMap::new()
    }
}

/// Makes correct nodes only.
#[derive(Clone, Copy, Debug, Default)]
pub struct Honest;

impl NodeFactory for Honest {}

pub fn replica(setup: Setup) -> Replica {
    Replica::new(setup).expect("the simulator's keys are sound")
}

/// The same with other rules.
pub fn with_rules(setup: Setup, rules: impl Rules + Send + 'static) -> Box<dyn Machine> {
    Box::new(Replica::with_rules(setup, rules).expect("the simulator's keys are sound"))
}

/// A node that restarts with what is on its disk.
pub struct Restart<'a> {
    pub setup: Setup,
    /// The checkpoint of the snapshot that the executor installed.
    pub base: Option<Checkpoint>,
    pub records: Vec<Record>,
    /// Executes again what the node had learned.
    pub execute: Execute<'a>,
    /// Whether the node entered its epoch without a state, and has installed none since.
    pub lacks_state: bool,
}

impl Restart<'_> {
    pub fn with_rules(
        self,
        rules: impl Rules + Send + 'static,
    ) -> Result<Box<dyn Machine>, RestoreError> {
        let mut replica = self.unwitnessed(rules)?;
        replica.ask_witnesses();
        Ok(Box::new(replica))
    }

    /// A node that trusts its disk: it does not ask the others whether they saw later votes of it.
    pub fn unwitnessed(self, rules: impl Rules + Send + 'static) -> Result<Replica, RestoreError> {
        let (base, records) = (self.base.as_ref(), self.records);
        let setup = self.setup;
        let mut replica = Replica::restore_with_rules(setup, rules, base, records, self.execute)?;
        if self.lacks_state {
            replica.begin_without_state();
        }
        Ok(replica)
    }
}
