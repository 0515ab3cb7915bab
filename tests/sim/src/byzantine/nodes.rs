//! The nodes of a world in which some are Byzantine.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use twostep_engine::machine::Machine;
use twostep_engine::protocol::Setup;
use twostep_engine::types::{NodeId, NodeSet};

use super::by_name;
use super::collusion::{Collusion, Lies};
use super::replica::ByzantineReplica;
use crate::factory::{Honest, NodeFactory, replica};
use crate::random::Random;
use crate::reached::Reached;

/// A node and the names of the strategies that it plays, in the order in which they see a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ByzantineNode {
    pub node: NodeId,
    pub strategies: Vec<&'static str>,
}

impl ByzantineNode {
    pub fn new(node: u16, strategies: &[&'static str]) -> ByzantineNode {
        ByzantineNode {
            node: NodeId(node),
            strategies: strategies.to_vec(),
        }
    }
}

/// Makes Byzantine replicas for these nodes, and real ones for all others.
#[derive(Debug)]
pub struct ByzantineNodes {
    nodes: Vec<ByzantineNode>,
    seed: u64,
    collusion: Arc<Mutex<Collusion>>,
}

impl ByzantineNodes {
    /// `seed` determines what the strategies leave to chance.
    pub fn new(nodes: Vec<ByzantineNode>, seed: u64) -> ByzantineNodes {
        let members = nodes.iter().map(|one| one.node).collect();
        ByzantineNodes {
            nodes,
            seed,
            collusion: Arc::new(Mutex::new(Collusion::new(members))),
        }
    }

    fn collusion(&self) -> MutexGuard<'_, Collusion> {
        self.collusion
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// None for a correct node. In later epochs a liar plays the strategies that fit its roles.
    fn liar(&self, setup: &Setup) -> Option<ByzantineReplica> {
        let node = self.nodes.iter().find(|one| one.node == setup.me)?;
        let roles = setup.configuration.member(setup.me)?.roles;
        let first = setup.configuration.origin().is_none();
        let strategies = node.strategies.iter().filter_map(|name| {
            let entry = by_name(name).expect("scenarios name strategies that exist");
            (first || (entry.fits)(&roles)).then(|| (entry.name, (entry.make)()))
        });
        let random = Random::fork(self.seed, &format!("liar {}", setup.me.0));
        let collusion = Arc::clone(&self.collusion);
        Some(ByzantineReplica::new(
            setup.clone(),
            strategies.collect(),
            collusion,
            random,
        ))
    }
}

impl NodeFactory for ByzantineNodes {
    fn machine(&self, setup: Setup) -> Box<dyn Machine> {
        match self.liar(&setup) {
            Some(liar) => Box::new(liar),
            None => Box::new(replica(setup)),
        }
    }

    fn without_state(&self, setup: Setup) -> Box<dyn Machine> {
        match self.liar(&setup) {
            Some(liar) => Box::new(liar.without_state()),
            None => Honest.without_state(setup),
        }
    }

    fn byzantine(&self) -> NodeSet {
        self.collusion().members
    }

    fn arrived(&self, from: NodeId, bytes: &[u8]) {
        self.collusion().arrived(from, bytes);
    }

    fn reached(&self) -> Reached {
        self.collusion().reached.clone()
    }

    fn lies(&self) -> BTreeMap<&'static str, Lies> {
        // A strategy that was played but found no occasion to lie is listed as well.
        let played = self.nodes.iter().flat_map(|one| &one.strategies);
        let mut lies: BTreeMap<_, _> = played.map(|name| (*name, Lies::default())).collect();
        lies.extend(self.collusion().lies.clone());
        lies
    }
}
