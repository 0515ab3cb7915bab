//! NATS JetStream: its nodes and its client.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use async_nats::jetstream::Context;
use async_nats::jetstream::context::ContextBuilder;
use async_nats::jetstream::stream::{Config, StorageType};
use twostep_tests::test_network::TestNetwork;

use super::load::{Connection, Load, Put};
use super::{NODES, create_folders, url, urls, version};
use crate::system::{Measured, Result, System};

const CLIENT_PORT: u16 = 4222;
const PEER_PORT: u16 = 6222;
const INSTALL: &str = "Install a current release, or name the program with --nats-server";
const SETTINGS: &str = "nats.conf";
const STREAM: &str = "load";
/// On a full link an acknowledgement takes longer than the 5 s of the library.
const ACKNOWLEDGED_WITHIN: Duration = Duration::from_secs(30);

pub struct Nats {
    program: PathBuf,
    name: String,
    syncs: bool,
    load: Load,
}

impl Nats {
    pub fn new(program: &Path, syncs: bool, load: Load) -> Result<Nats> {
        let kind = if syncs { "-synced" } else { "" };
        Ok(Nats {
            program: program.to_owned(),
            name: format!("nats-{}{kind}", version(program, INSTALL)?),
            syncs,
            load,
        })
    }
}

impl System for Nats {
    fn name(&self) -> &str {
        &self.name
    }

    fn durability(&self) -> &'static str {
        if self.syncs {
            return "two of the three nodes have synced it to disk";
        }
        "two of the three nodes have written it to a file. They sync it within 2 minutes. It survives \
         crashes of processes. It may be lost if two nodes lose power at once, or if one does and then \
         votes with the node that never had it"
    }

    fn create(&self, folder: &Path) -> Result<usize> {
        let nodes = create_folders(folder)?;
        let interval = if self.syncs { "always" } else { "2m" };
        let settings = format!("jetstream {{ sync_interval: \"{interval}\" }}\n");
        std::fs::write(folder.join(SETTINGS), settings)?;
        Ok(nodes)
    }

    fn node(&self, network: &TestNetwork, folder: &Path, node: usize) -> Command {
        let mut command = network.command(node, &self.program);
        command
            .arg("--config")
            .arg(folder.join(SETTINGS))
            .args([
                "--name",
                &format!("node-{node}"),
                "--jetstream",
                "--store_dir",
            ])
            .arg(folder.join(format!("node-{node}/data")))
            .args(["--addr", &TestNetwork::address(node).to_string()])
            .args(["--port", &CLIENT_PORT.to_string()])
            .args(["--cluster_name", "load"])
            .args(["--cluster", &url("nats", node, PEER_PORT)])
            .args(["--routes", &urls("nats", PEER_PORT).join(",")]);
        command
    }

    fn load(&self, network: &TestNetwork, _: &Path, host: usize) -> Result<Measured> {
        self.load.run::<Context>(network, host)
    }
}

impl Connection for Context {
    /// The client publishes asynchronously: it writes all messages that wait at once.
    const BATCH_MAX: usize = 1;

    async fn open() -> Result<Context> {
        let context = connect(0).await?;
        let stream = Config {
            name: STREAM.to_owned(),
            subjects: vec![format!("{STREAM}.*")],
            storage: StorageType::File,
            num_replicas: NODES,
            ..Config::default()
        };
        let stream = context.get_or_create_stream(stream).await?;
        let cluster = stream.cached_info().cluster.as_ref();
        let leader = cluster.and_then(|cluster| cluster.leader.as_ref()?.strip_prefix("node-"));
        connect(leader.ok_or("the stream has no leader")?.parse()?).await
    }

    async fn write(&mut self, puts: Vec<Put>) -> Result<()> {
        for (key, value) in puts {
            let subject = format!("{STREAM}.{}", String::from_utf8(key)?);
            self.publish(subject, value.into()).await?.await?;
        }
        Ok(())
    }
}

async fn connect(node: usize) -> Result<Context> {
    let client = async_nats::connect(url("nats", node, CLIENT_PORT)).await?;
    let builder = ContextBuilder::new().timeout(ACKNOWLEDGED_WITHIN);
    Ok(builder.build(client))
}
