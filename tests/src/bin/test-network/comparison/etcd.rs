//! etcd: its nodes and its client.

use std::mem::take;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use etcd_client::{Client, Txn, TxnOp};
use twostep_tests::test_network::TestNetwork;

use super::load::{Connection, Load, Put};
use super::{create_folders, url, urls, version};
use crate::system::{Measured, Result, System};

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
const INSTALL: &str = "Install a current release, or name the program with --etcd";
/// The default of etcd.
const HEARTBEAT_MIN: Duration = Duration::from_millis(100);
/// What the full queues of two hosts add to a round trip.
const QUEUES: Duration = Duration::from_millis(200);

pub struct Etcd {
    program: PathBuf,
    name: String,
    round_trip: Duration,
    load: Load,
}

impl Etcd {
    pub fn new(program: &Path, round_trip: Duration, load: Load) -> Result<Etcd> {
        Ok(Etcd {
            program: program.to_owned(),
            name: format!("etcd-{}", version(program, INSTALL)?),
            round_trip,
            load,
        })
    }
}

impl System for Etcd {
    fn name(&self) -> &str {
        &self.name
    }

    fn durability(&self) -> &'static str {
        "two of the three nodes have synced it to disk"
    }

    fn create(&self, folder: &Path) -> Result<usize> {
        create_folders(folder)
    }

    fn node(&self, network: &TestNetwork, folder: &Path, node: usize) -> Command {
        let (client, peer) = (url("http", node, CLIENT_PORT), url("http", node, PEER_PORT));
        let peers = urls("http", PEER_PORT);
        let cluster: Vec<String> = (0..)
            .zip(peers)
            .map(|(node, url)| format!("node-{node}={url}"))
            .collect();
        let heartbeat = self.round_trip.max(HEARTBEAT_MIN);
        let election = 10 * (self.round_trip + QUEUES).max(heartbeat);
        let mut command = network.command(node, &self.program);
        command
            .args(["--name", &format!("node-{node}"), "--data-dir"])
            .arg(folder.join(format!("node-{node}/data")))
            .args(["--listen-client-urls", &client])
            .args(["--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer])
            .args(["--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &cluster.join(",")])
            .args(["--heartbeat-interval", &heartbeat.as_millis().to_string()])
            .args(["--election-timeout", &election.as_millis().to_string()]);
        command
    }

    fn load(&self, network: &TestNetwork, _: &Path, host: usize) -> Result<Measured> {
        self.load.run::<Client>(network, host)
    }
}

impl Connection for Client {
    /// The default of `--max-txn-ops`.
    const BATCH_MAX: usize = 128;

    async fn open() -> Result<Client> {
        for url in urls("http", CLIENT_PORT) {
            let mut client = Client::connect([url], None).await?;
            let status = client.status().await?;
            if status.header().map(|header| header.member_id()) == Some(status.leader()) {
                return Ok(client);
            }
        }
        Err("no etcd node leads".into())
    }

    async fn write(&mut self, mut puts: Vec<Put>) -> Result<()> {
        if let [(key, value)] = &mut puts[..] {
            self.put(take(key), take(value), None).await?;
            return Ok(());
        }
        let puts = puts
            .into_iter()
            .map(|(key, value)| TxnOp::put(key, value, None));
        self.txn(Txn::new().and_then(puts.collect::<Vec<_>>()))
            .await?;
        Ok(())
    }
}
