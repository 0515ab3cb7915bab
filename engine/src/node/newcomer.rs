//! A new node that waits for its epoch (protocol.md section 9).
//!
//! ```text
//! keys, cluster file ─► connects as a client, once an admin's change names it ─► finds its address free
//!                    ─► says that it is ready ─► the epoch ends ─► keeps the births, and begins as a member
//! ```

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};
use twostep_crypto::PublicIdentity;
use twostep_net::{Address, Transport};

use super::config::{ConfigError, NodeFiles, Override};
use super::epochs::Epochs;
use super::tunables::{Durability, NodeOptions};
use super::{ClientFolder, NodeError};
use crate::client::{AdminError, Client, Cluster, ConnectError};
use crate::configuration::{Configuration, Outdated, Successor};
use crate::message::admin::{AdminReply, AdminRequest};

/// How long one attempt to connect takes.
const ATTEMPT: Duration = Duration::from_secs(10);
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
        let waits = !files.has_number() && present.find(&files.identity.public()).is_err();
        Ok(waits.then_some(Newcomer(files)))
    }

    /// Which lines the node logs.
    pub fn log_filter(&self) -> &str {
        &self.0.options.log_filter
    }

    /// Waits until an epoch begins with this node as a member. Then the node's file is good for a start.
    /// `release` is [that of its state machine](crate::execution::state_machine::StateMachine::release).
    ///
    /// # Errors
    /// If no change under way names this node, or if its folder cannot be written.
    pub async fn join(self, release: u32) -> Result<(), NodeError> {
        let NodeFiles {
            folder,
            cluster,
            identity,
            options,
            ..
        } = self.0;
        let (own, transport) = (identity.public(), cluster.carrier.transport);
        let files = ClientFolder::new(&folder, cluster, identity);
        let mut files = files.map_err(NodeError::Newcomer)?;
        info!(
            "waiting for an admin to add this node: twostep cluster add ADDRESS,{own} --cluster DIR. \
             If it takes the place of node N: twostep cluster replace N ADDRESS,{own} --cluster DIR"
        );
        let client = loop {
            let mut options = files.options().map_err(NodeError::Newcomer)?;
            options.connect_timeout = ATTEMPT;
            match Client::connect(options).await {
                Ok(client) => break client,
                Err(ConnectError::Unreachable(_)) => {}
                Err(error) => return Err(NodeError::Join(error.to_string())),
            }
        };
        let is_member = |cluster: &Cluster| {
            let mut members = cluster.configuration.members().iter();
            members.any(|member| member.is_present() && member.public == own)
        };
        let failed = |error: &dyn std::fmt::Display| NodeError::Join(error.to_string());
        let cluster = loop {
            let session = client.session().await.map_err(|error| failed(&error))?;
            let next = session.administer(&AdminRequest::ShowNext).await;
            let (now, next) = (client.cluster().configuration, next.ok());
            let speaks = can_speak(&now, next.as_ref(), release);
            match speaks.and_then(|()| can_listen(next.as_ref(), &own, &options, transport)) {
                Err(why) => warn!("not ready yet: {why}"),
                Ok(()) => match session.administer(&AdminRequest::Ready).await {
                    Ok(_) => info!("ready: waiting for the end of the epoch"),
                    // It was ready already, or no change names it yet.
                    Err(AdminError::Refused(_)) => {}
                    Err(error) => info!("not ready yet: {error}"),
                },
            }
            let joined = client.wait_for_cluster(is_member);
            if let Ok(joined) = tokio::time::timeout(AGAIN_AFTER, joined).await {
                break joined.ok_or_else(|| failed(&"the client's loop has ended"))?;
            }
        };
        drop(client);
        let (last, earlier) = cluster.births.split_last().expect("an epoch began");
        files.follow(earlier).map_err(NodeError::Newcomer)?;
        let now = &files.cluster;
        let next = now.succeed(last, Arc::clone(now.configuration.clients()));
        let present = next.map_err(|why| failed(&why))?;
        let node = present.find(&own)?;
        // An unused journal shows that this node has never run, also if it will keep none.
        let options = NodeOptions {
            durability: Durability::Sync,
            ..options
        };
        let epochs = &mut files.epochs;
        epochs.begin(last.clone(), &present, node, &options, true)?;
        info!(
            "this is node {node} of epoch {}",
            present.configuration.epoch()
        );
        Ok(())
    }
}

/// Whether this program speaks the protocol version and the release of the next epoch.
fn can_speak(
    now: &Configuration,
    next: Option<&AdminReply>,
    own_release: u32,
) -> Result<(), String> {
    let Some(AdminReply::Next { successor, .. }) = next else {
        return Err("the cluster has not said what its next epoch needs".to_owned());
    };
    let checked = if successor.is_empty() {
        now.check_spoken(own_release)
    } else {
        let next = Successor::parse(successor).map_err(|why| {
            format!("cannot read the next epoch: {why}; start this node with a newer program")
        })?;
        let version = next.version.unwrap_or(now.version());
        Outdated::check(version, next.release.unwrap_or(now.release()), own_release)
    };
    checked.map_err(|outdated| outdated.to_string())
}

/// Whether this node could listen at the address that the next epoch gives it. Otherwise the epoch would begin without it.
fn can_listen(
    next: Option<&AdminReply>,
    own: &PublicIdentity,
    options: &NodeOptions,
    transport: Transport,
) -> Result<(), String> {
    let Some(AdminReply::Next { successor, .. }) = next else {
        return Ok(());
    };
    let Ok(successor) = Successor::parse(successor) else {
        // Nobody changes the nodes now.
        return Ok(());
    };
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
