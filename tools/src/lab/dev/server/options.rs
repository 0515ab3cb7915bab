//! The options of the server's nodes, from flags and variables. A new directory saves them. In an
//! existing one they override the saved ones until the server stops.

use std::path::Path;

use anyhow::{Result, anyhow};
use twostep_engine::__private::consumers::fit_to_order;
use twostep_engine::__private::options_of_node;
use twostep_engine::node::config::{CONFIG_FILE, Override};
use twostep_engine::node::program::Tunables;
use twostep_engine::node::tunables::Tunable;
use twostep_engine::node::{NodeConfig, NodeOptions};

pub struct Options(Vec<Override>);

impl Options {
    /// Refuses what no node of such a server can have.
    pub fn new(tunables: &Tunables) -> Result<Options> {
        let overrides = tunables.overrides()?;
        let chosen = Vec::from_iter(overrides.iter().map(|one| one.key));
        let mut options = tunables.apply_to_all(NodeOptions::default())?;
        fit_to_order(&mut options, &chosen).map_err(|why| anyhow!(why))?;
        Ok(Options(overrides))
    }

    /// The flags for `testnet`, which lacks those that only a running node takes.
    pub fn flags_to_save(&self) -> impl Iterator<Item = String> {
        let saved = self.last().filter(|one| Tunable::named(one.key).is_some());
        saved.map(|one| flag(one.key, &one.value))
    }

    /// The configuration of a node with these options. None if its files are unusable: the node
    /// reports that when it starts.
    pub fn load(&self, node: &Path) -> Result<Option<NodeConfig>> {
        let load = |overrides| NodeConfig::load(&node.join(CONFIG_FILE), overrides);
        match load(&self.0) {
            Err(wrong) if load(&[]).is_ok() => Err(wrong.into()),
            loaded => Ok(loaded.ok()),
        }
    }

    /// The flags for one node, which has cores and a port of its own.
    pub fn flags_of(&self, node: &NodeConfig) -> Vec<String> {
        let own = options_of_node(&node.options, node.node, node.cluster.carrier.transport);
        let value = |one: &Override| match Tunable::named(one.key) {
            Some(tunable) => (tunable.show)(&own),
            None => one.value.clone(),
        };
        self.last().map(|one| flag(one.key, &value(one))).collect()
    }

    /// A flag overrides a variable, and no command takes a flag twice.
    fn last(&self) -> impl Iterator<Item = &Override> {
        let all = self.0.iter().enumerate();
        all.filter(|(place, one)| self.0[place + 1..].iter().all(|later| later.key != one.key))
            .map(|(_, one)| one)
    }
}

fn flag(key: &str, value: &str) -> String {
    format!("--{}={value}", key.replace('_', "-"))
}
