//! Changes the nodes of a local cluster while it runs, as an operator would: new nodes start in folders of their own, and
//! the command of an admin lets them in.

use std::fs;

use anyhow::{Context, Result, anyhow, bail};
use clap::ValueEnum;
use twostep_bench::__private::{Process, end_all, free_ports, log_to};
use twostep_crypto::PublicIdentity;
use twostep_engine::__private::options_of_node;
use twostep_engine::node::ClientFolder;
use twostep_engine::node::NodeOptions;
use twostep_engine::node::config::{CONFIG_FILE, config_text};
use twostep_engine::node::testnet::{admin_folder, nodes_of};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;

use super::{LocalCluster, PORTS};
use crate::lab::process::{LocalNode, own_command, spawn};

/// How long an admin's command waits for the new nodes.
const TIMEOUT: &str = "30s";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum NodeChange {
    /// Add a node
    Add,
    /// Remove a node. Add one first, because a new cluster has no spare nodes
    Remove,
    /// Replace a node, preferring one that is down
    Replace,
    /// Rotate a node's keys
    Rekey,
    /// Raise f to 2, to tolerate two faulty nodes
    F2,
    /// Switch from mode crash to mode fab, to tolerate Byzantine nodes
    CrashToFab,
}

impl NodeChange {
    /// Its name as a flag.
    pub fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }
}

/// A change that is under way.
pub(super) struct ChangeUnderWay {
    admin: Process,
    newcomers: Vec<(LocalNode, PublicIdentity)>,
    /// The node that ends by itself when the next epoch begins.
    leaves: Option<NodeId>,
}

impl ChangeUnderWay {
    pub fn lets_go(&self, node: NodeId) -> bool {
        self.leaves == Some(node)
    }

    /// The processes that belong to it.
    pub fn into_children(self) -> impl Iterator<Item = Process> {
        let newcomers = self.newcomers.into_iter();
        let newcomers = newcomers.filter_map(|(mut node, _)| node.child.take());
        newcomers.chain([self.admin])
    }
}

impl LocalCluster {
    /// Begins to change the nodes. `node` is the one that is replaced, removed or gets new keys. Call
    /// [`finish_change`](Self::finish_change) until it is done.
    pub fn begin_change(&mut self, change: NodeChange, node: NodeId) -> Result<()> {
        if self.change.is_some() {
            bail!("another membership change is in progress");
        }
        let (now, model, f) = (
            &self.configuration,
            self.configuration.model(),
            self.configuration.f(),
        );
        let more = |model, f| nodes_of(model, f).saturating_sub(now.nodes().len());
        let (new, leaves) = match change {
            NodeChange::Add => (1, None),
            NodeChange::Remove => (0, Some(node)),
            NodeChange::Replace | NodeChange::Rekey => (1, Some(node)),
            NodeChange::F2 => (more(model, f.max(2)), None),
            NodeChange::CrashToFab => (more(FaultModel::Fab, f), None),
        };
        let addresses = if change == NodeChange::Rekey {
            let old = self.node(node)?.address.clone();
            self.stop(&[node]);
            vec![old]
        } else {
            let ports = free_ports(PORTS, new, self.config.carrier.transport)?;
            ports.map(|port| format!("127.0.0.1:{port}")).collect()
        };
        let newcomers = addresses
            .into_iter()
            .map(|address| self.start_newcomer(address));
        let newcomers = newcomers.collect::<Result<Vec<_>>>()?;
        let members = newcomers
            .iter()
            .map(|(process, keys)| format!("{},{keys}", process.address));
        let mut arguments: Vec<String> = match change {
            NodeChange::Add => vec!["add".to_owned()],
            NodeChange::Remove => vec!["remove".to_owned(), node.to_string()],
            NodeChange::Replace => vec!["replace".to_owned(), node.to_string()],
            NodeChange::Rekey => vec!["rekey".to_owned(), node.to_string()],
            NodeChange::F2 => vec!["set".to_owned(), "f=2".to_owned()],
            NodeChange::CrashToFab => vec!["set".to_owned(), "mode=fab".to_owned()],
        };
        match change {
            NodeChange::Rekey => {
                arguments.extend(newcomers.iter().map(|(_, keys)| keys.to_string()));
            }
            NodeChange::F2 | NodeChange::CrashToFab => {
                arguments.extend(members.flat_map(|member| ["--add".to_owned(), member]));
            }
            _ => arguments.extend(members),
        }
        self.change = Some(ChangeUnderWay {
            admin: self.start_admin(&arguments)?,
            newcomers,
            leaves,
        });
        Ok(())
    }

    /// Runs `cluster set` with a setting that changes no node, and waits for the next epoch.
    pub fn set(&mut self, setting: &str) -> Result<()> {
        self.change = Some(ChangeUnderWay {
            admin: self.start_admin(&["set".to_owned(), setting.to_owned()])?,
            newcomers: Vec::new(),
            leaves: None,
        });
        while !self.finish_change()? {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        Ok(())
    }

    /// Starts a node that is no member yet.
    fn start_newcomer(&mut self, address: String) -> Result<(LocalNode, PublicIdentity)> {
        self.newcomers += 1;
        let folder = self.folder.path().join(format!("new-{}", self.newcomers));
        let known = admin_folder(self.folder.path(), 0).join("cluster.toml");
        let keys = ClientFolder::create(&folder, &known)?.identity.public();
        // Its number is not known yet, so its cores follow those of all earlier nodes.
        let place = nodes_of(self.config.model, self.config.f) + self.newcomers - 1;
        let place = NodeId(u16::try_from(place).unwrap_or(u16::MAX));
        let options = options_of_node(&self.config.options, place, self.config.carrier.transport);
        fs::write(
            folder.join(CONFIG_FILE),
            config_text(
                None,
                &NodeOptions {
                    ops: None,
                    ..options
                },
            ),
        )
        .context("cannot write the file of a new node")?;
        // It gets its number from the cluster.
        let mut process = LocalNode::new(NodeId(u16::MAX), address, folder);
        process.start(false)?;
        Ok((process, keys))
    }

    fn start_admin(&self, arguments: &[String]) -> Result<Process> {
        let (folder, mut command) = (admin_folder(self.folder.path(), 0), own_command()?);
        command.arg("cluster").args(arguments);
        command
            .args(["--yes", "--timeout", TIMEOUT, "--cluster"])
            .arg(&folder);
        // An error shows only the log of this change.
        let _ = fs::remove_file(folder.join("log"));
        log_to(&mut command, &folder.join("log")).context("cannot make the log of an admin")?;
        spawn(&mut command, "the command of an admin")
    }

    /// Whether this node ends with the change that is under way.
    pub fn leaves(&self, node: NodeId) -> bool {
        self.change
            .as_ref()
            .is_some_and(|change| change.lets_go(node))
    }

    /// Whether a change of the nodes is under way.
    pub fn changes(&self) -> bool {
        self.change.is_some()
    }

    /// Returns whether a change has just ended. Then the configuration is the new one.
    pub fn finish_change(&mut self) -> Result<bool> {
        let Some(change) = &mut self.change else {
            return Ok(false);
        };
        let Some(status) = change.admin.ended()? else {
            return Ok(false);
        };
        let change = self.change.take().expect("it is under way");
        let folder = admin_folder(self.folder.path(), 0);
        if !status.success() {
            let log = fs::read_to_string(folder.join("log")).unwrap_or_default();
            end_all(change.into_children(), super::END_WITHIN);
            bail!("the nodes did not change: {}", log.trim_end());
        }
        let present = ClientFolder::load(&folder)?.cluster.configuration;
        let gone: Vec<NodeId> = change.leaves.into_iter().collect();
        self.stop(&gone);
        for node in self.nodes.extract_if(.., |node| gone.contains(&node.id)) {
            self.cpu_gone_s += node.cpu_s();
        }
        for (mut process, keys) in change.newcomers {
            process.id = present
                .find(&keys)
                .ok_or_else(|| anyhow!("a new node is not a member"))?;
            self.nodes.push(process);
        }
        self.nodes.sort_by_key(|node| node.id);
        self.configuration = (*present).clone();
        Ok(true)
    }
}
