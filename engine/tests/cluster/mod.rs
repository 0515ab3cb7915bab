//! A cluster of real nodes over loopback, each on a thread of this process.

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use twostep_engine::__private::{Heritage, create_at};
use twostep_engine::configuration::{Limits, PROTOCOL_VERSION};
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::node::testnet::{TestnetPlan, admin_folder, client_folder, node_folder};
use twostep_engine::node::tunables::Durability;
use twostep_engine::node::{ClientFolder, Node, NodeConfig, NodeError, NodeOptions, Stopper};
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::NodeId;
use twostep_net::Address;

type Running = (Option<Stopper>, JoinHandle<Result<(), NodeError>>);

/// Ends its nodes and removes its folders when dropped.
pub struct Cluster {
    nodes: Vec<Option<Running>>,
    folder: tempfile::TempDir,
}

impl Cluster {
    /// Starts a cluster for f = 1 with the default admission of its mode and one client, in memory.
    pub fn start(mode: FaultModel) -> Cluster {
        Cluster::start_with(mode, in_memory())
    }

    /// Like `start`, with other options for every node.
    pub fn start_with(mode: FaultModel, options: NodeOptions) -> Cluster {
        Cluster::start_as(mode, options, Limits::default(), KeyValue::new)
    }

    /// Like `start`, with other options, limits and state machine.
    pub fn start_as<S: StateMachine + 'static>(
        mode: FaultModel,
        options: NodeOptions,
        limits: Limits,
        state_machine: fn() -> S,
    ) -> Cluster {
        Cluster::start_at(PROTOCOL_VERSION, mode, options, limits, state_machine)
    }

    /// Like `start_as`, at this protocol version.
    pub fn start_at<S: StateMachine + 'static>(
        version: u32,
        mode: FaultModel,
        options: NodeOptions,
        limits: Limits,
        state_machine: fn() -> S,
    ) -> Cluster {
        let folder = tempfile::tempdir().unwrap();
        let addresses = free_ports(mode.acceptors(1))
            .map(|port| Address::Socket((Ipv4Addr::LOCALHOST, port).into()))
            .collect();
        let plan = TestnetPlan {
            mode,
            f: 1,
            learners: mode.learners(1),
            admission: None,
            addresses,
            clients: 1,
            trusted_clients: 0,
            admins: (1, 1),
            limits,
            options,
            carrier: Default::default(),
            tentative: false,
            misbehaviour: false,
            backup: None,
        };
        let configuration =
            create_at(folder.path(), &plan, &Heritage::at_version(version)).unwrap();
        let nodes = configuration
            .nodes()
            .iter()
            .map(|node| Some(start_node(folder.path(), node, state_machine)))
            .collect();
        Cluster { nodes, folder }
    }

    /// The folder of the client.
    pub fn client(&self) -> ClientFolder {
        ClientFolder::load(&client_folder(self.folder.path(), 0)).unwrap()
    }

    /// The folder of the admin.
    pub fn admin(&self) -> ClientFolder {
        ClientFolder::load(&admin_folder(self.folder.path(), 0)).unwrap()
    }

    /// The folders of the nodes, where their control sockets are.
    pub fn node_folders(&self) -> Vec<PathBuf> {
        (0..self.nodes.len())
            .map(|node| {
                let node = NodeId(u16::try_from(node).unwrap());
                node_folder(self.folder.path(), node)
            })
            .collect()
    }

    /// Starts the nodes again that were stopped.
    pub fn start_stopped(&mut self) {
        for (node, id) in self.nodes.iter_mut().zip(0..) {
            node.get_or_insert_with(|| start_node(self.folder.path(), NodeId(id), KeyValue::new));
        }
    }

    /// Stops one node.
    pub fn stop(&mut self, node: usize) {
        if let Some((stopper, thread)) = self.nodes[node].take() {
            stopper.iter().for_each(Stopper::stop);
            thread.join().unwrap().unwrap();
        }
    }

    /// Waits until f+1 nodes have ended by themselves, then ends the others. Returns why.
    pub fn ended(&mut self) -> Vec<String> {
        let has_ended = |node: &&Option<Running>| node.as_ref().unwrap().1.is_finished();
        while self.nodes.iter().filter(has_ended).count() < 2 {
            std::thread::sleep(Duration::from_millis(10));
        }
        let nodes = self.nodes.iter_mut().filter_map(Option::take);
        let ended = nodes.filter_map(|(stopper, thread)| {
            stopper.iter().for_each(Stopper::stop);
            thread.join().unwrap().err()
        });
        ended.map(|why| why.to_string()).collect()
    }

    /// Starts all nodes again, with this state machine.
    pub fn restart_as<S: StateMachine + 'static>(&mut self, state_machine: fn() -> S) {
        for (node, place) in (0..).map(NodeId).zip(&mut self.nodes) {
            *place = Some(start_node(self.folder.path(), node, state_machine));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.stop(node));
    }
}

/// The options of nodes that write nothing to disk.
pub fn in_memory() -> NodeOptions {
    NodeOptions {
        durability: Durability::Memory,
        ..NodeOptions::default()
    }
}

/// Free ports, each returned once in this process. The system gives higher ports to outgoing
/// connections, so no link takes the port of a node that does not listen yet.
fn free_ports(count: usize) -> impl Iterator<Item = u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    const FIRST: u16 = 12_000;
    const LAST: u16 = 20_000;
    let start = u16::try_from(std::process::id() % 7_919).expect("small");
    let candidates = std::iter::repeat_with(move || {
        FIRST + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % (LAST - FIRST)
    });
    let free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    candidates.filter(free).take(count)
}

fn start_node<S: StateMachine + 'static>(
    folder: &Path,
    node: NodeId,
    state_machine: fn() -> S,
) -> Running {
    let config = NodeConfig::load(&node_folder(folder, node).join("config.toml"), &[]).unwrap();
    let (sender, stopper) = std::sync::mpsc::channel();
    let thread = std::thread::spawn(move || {
        let node = Node::builder(config)
            .first_start(true)
            .build(state_machine())?;
        sender.send(node.stopper()).unwrap();
        node.run()
    });
    (stopper.recv().ok(), thread)
}
