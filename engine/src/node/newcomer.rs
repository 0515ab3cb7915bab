//! A new node that waits for its epoch (protocol.md section 9).
//!
//! ```text
//! keys, cluster file ─► connects as a client, once an admin's change names it ─► finds its address free
//!                    ─► says that it is ready ─► the epoch ends ─► keeps the births, and begins as a member
//! ```

use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tracing::{info, warn};
use twostep_crypto::PublicIdentity;
use twostep_net::{Address, Transport};

use super::config::{ConfigError, NodeFiles, Override};
use super::epochs::{Epochs, present_keys};
use super::tunables::{Durability, NodeOptions};
use super::{ClientFolder, NodeError, folder};
use crate::client::{AdminError, Client, Cluster, ConnectError};
use crate::configuration::{Configuration, Outdated, Successor};
use crate::discovery::News;
use crate::message::Birth;
use crate::message::admin::{AdminReply, AdminRequest};

/// How long one attempt to connect takes.
const ATTEMPT: Duration = Duration::from_secs(3);
/// After this time the node says again that it is ready: admins may have made another change.
const AGAIN_AFTER: Duration = Duration::from_secs(2);

/// A node that is no member yet.
pub struct Newcomer(NodeFiles);

impl Newcomer {
    /// Reads a node's file. None if the node is a member already.
    ///
    /// # Errors
    /// Those of [`NodeConfig::load`](super::NodeConfig::load).
    pub fn load(path: &Path, overrides: &[Override]) -> Result<Option<Newcomer>, ConfigError> {
        let files = NodeFiles::load(path, overrides)?;
        let (_, clusters) = Epochs::load(&files.folder, files.cluster.clone())?;
        let present = clusters.last().expect("there is the first epoch");
        let waits = !files.has_number() && present.find_renewed(&files.identity).is_err();
        Ok(waits.then_some(Newcomer(files)))
    }

    /// The folder of its file.
    pub fn folder(&self) -> &Path {
        &self.0.folder
    }

    /// From its file, the variables and the flags.
    pub fn options(&self) -> &NodeOptions {
        &self.0.options
    }

    /// Waits until an epoch begins with this node as a member. Then the node's file is good for a start.
    /// `release` is [that of its state machine](crate::execution::state_machine::StateMachine::release).
    /// It blocks now and then, so give it a runtime of its own.
    ///
    /// # Errors
    /// If its folder cannot be written.
    pub async fn join(self, release: u32) -> Result<(), NodeError> {
        let NodeFiles {
            folder,
            cluster,
            identity,
            options,
            ..
        } = &self.0;
        let _lock = folder::lock(folder)?;
        let files = ClientFolder::new(folder, cluster.clone(), Arc::clone(identity));
        let mut files = files.map_err(NodeError::Newcomer)?;
        let own = identity.public();
        info!(
            "waiting for an admin to add this node: twostep cluster add ADDRESS,{own} --cluster DIR. \
             If it takes the place of node N: twostep cluster replace N ADDRESS,{own} --cluster DIR"
        );
        let births = self.wait_for_epoch(&files, release).await?;
        let born = folder::never_ran(folder);
        let (last, earlier) = births.split_last().expect("an epoch began");
        files.follow(earlier).map_err(NodeError::Newcomer)?;
        let now = &files.cluster;
        let next = now.succeed(last, Arc::clone(now.configuration.clients()));
        let present = next.map_err(NodeError::Join)?;
        let (node, _) = present.find_renewed(identity)?;
        // An unused journal shows that this node has never run, also if it will keep none.
        let options = NodeOptions {
            durability: Durability::Sync,
            ..options.clone()
        };
        files
            .epochs
            .begin(last.clone(), &present, node, &options, born)?;
        info!(
            "this is node {node} of epoch {}",
            present.configuration.epoch()
        );
        Ok(())
    }

    /// Returns the births up to an epoch that has this node.
    async fn wait_for_epoch(
        &self,
        files: &ClientFolder,
        release: u32,
    ) -> Result<Vec<Birth>, NodeError> {
        let client = loop {
            let mut options = files.options().map_err(NodeError::Newcomer)?;
            options.connect_timeout = ATTEMPT;
            match Client::connect(options).await {
                Ok(client) => break client,
                Err(ConnectError::Unreachable(_)) => {}
                Err(error) => return Err(NodeError::Join(error.to_string())),
            }
            // No change names it yet, or its epoch began while it was down.
            let (known, transport) = (
                &files.cluster.configuration,
                files.cluster.carrier.transport,
            );
            let nodes = files.cluster.nodes().into_iter();
            let mut news =
                nodes.filter_map(|(_, address)| News::ask(&address, transport, known).ok());
            if let Some(news) = news.find(|news| self.is_member(&news.configuration)) {
                return Ok(news.births);
            }
        };
        let is_member = |cluster: &Cluster| self.is_member(&cluster.configuration);
        let mut joined = pin!(client.wait_for_cluster(is_member));
        let mut ready = pin!(async {
            loop {
                if let Err(why) = self.say_ready(&client, release).await {
                    warn!("not ready yet: {why}");
                }
                tokio::time::sleep(AGAIN_AFTER).await;
            }
        });
        let joined = poll_fn(|context| {
            let _: Poll<()> = ready.as_mut().poll(context);
            joined.as_mut().poll(context)
        });
        let ended = || NodeError::Join("the client's loop has ended".to_owned());
        Ok(joined.await.ok_or_else(ended)?.births)
    }

    fn is_member(&self, now: &Configuration) -> bool {
        present_keys(now, &self.0.identity).is_some()
    }

    /// Tells the cluster that this node is ready, if it is.
    async fn say_ready(
        &self,
        client: &Client,
        release: u32,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let NodeFiles {
            folder,
            cluster,
            identity,
            options,
            ..
        } = &self.0;
        let session = client.session().await?;
        let next = session.administer(&AdminRequest::ShowNext).await?;
        let (now, AdminReply::Next { successor, .. }) = (client.cluster().configuration, next)
        else {
            return Err("the cluster has not said what its next epoch needs".into());
        };
        if self.is_member(&now) {
            return Ok(());
        }
        if successor.is_empty() {
            now.check_spoken(release)?;
        } else {
            let next = Successor::parse(&successor).map_err(|why| {
                format!("cannot read the next epoch: {why}; start this node with a newer program")
            })?;
            let version = next.version.unwrap_or(now.version());
            Outdated::check(version, next.release.unwrap_or(now.release()), release)?;
            can_listen(
                &next,
                &identity.public(),
                options,
                cluster.carrier.transport,
            )?;
        }
        folder::mark_never_ran(folder)?;
        match session.administer(&AdminRequest::Ready).await {
            Ok(_) => info!("ready: waiting for the end of the epoch"),
            // It was ready already, or no change names it yet.
            Err(AdminError::Refused(_)) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

/// Whether this node could listen at the address that the next epoch gives it. Otherwise the epoch would begin without it.
fn can_listen(
    successor: &Successor,
    own: &PublicIdentity,
    options: &NodeOptions,
    transport: Transport,
) -> Result<(), String> {
    let Some(node) = successor.find(own) else {
        return Ok(());
    };
    let address = &successor.addresses[usize::from(node.0)];
    let tried = match options.listen {
        Some(listen) => Ok(listen),
        None => resolve(address),
    };
    let tried = tried.and_then(|listen| match transport {
        Transport::Tcp => TcpListener::bind(listen).map(drop),
        Transport::Udp => UdpSocket::bind(listen).map(drop),
    });
    tried.map_err(|error| {
        format!(
            "cannot listen at {address}: {error}. Stop what uses this address, or pass --listen with another one of this machine"
        )
    })
}

fn resolve(address: &str) -> io::Result<SocketAddr> {
    let address: Result<Address, _> = address.parse();
    let address = address.map_err(|error| io::Error::other(format!("{error}")))?;
    Ok(address.resolve()?[0])
}
