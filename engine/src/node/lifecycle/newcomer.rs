//! A new node that waits for its epoch (protocol.md section 9).
//!
//! ```text
//! keys, cluster file ─► connects as a client, once an admin's change names it ─► listens at its address
//!                    ─► members reach it there, and it reaches the other new nodes ─► inherits the state machine
//!                    ─► says that it is ready
//!                    ─► the epoch ends ─► keeps the births, and begins as a member
//! ```

use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use tracing::{info, warn};
use twostep_net::__private::listen_addresses;
use twostep_net::Address;

use super::inheritance::{Program, inherit};
use super::newcomer_port::NewcomerPort;
use crate::client::{AdminError, Client, Cluster, ConnectError};
use crate::configuration::{Configuration, Outdated, Successor};
use crate::discovery::reachability::Probe;
use crate::discovery::{News, Reachability};
use crate::message::Birth;
use crate::message::admin::{AdminReply, AdminRequest};
use crate::node::links::own_name::warn_of_loopback;
use crate::node::setup::config::{ConfigError, NodeFiles, Override};
use crate::node::setup::epochs::{Epochs, present_keys};
use crate::node::setup::folder;
use crate::node::setup::tunables::{Durability, NodeOptions};
use crate::node::{ClientFolder, NodeError};
use crate::types::NodeId;

/// How long one attempt to connect takes.
const ATTEMPT: Duration = Duration::from_secs(3);
/// After this time the node says again that it is ready: admins may have made another change.
const AGAIN_AFTER: Duration = Duration::from_secs(2);
/// How often the node asks the members whether they have reached it.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// A node that is no member yet.
pub struct Newcomer {
    files: NodeFiles,
    /// Where its options come from.
    source: (PathBuf, Vec<Override>),
    pub(crate) program: Program,
}

impl Newcomer {
    /// Reads a node's file. None if the node is a member already.
    ///
    /// # Errors
    /// Those of [`NodeConfig::load`](crate::node::NodeConfig::load).
    pub fn load(path: &Path, overrides: &[Override]) -> Result<Option<Newcomer>, ConfigError> {
        let files = NodeFiles::load(path, overrides)?;
        let (_, clusters) = Epochs::load(&files.folder, files.cluster.clone())?;
        let present = clusters.last().expect("there is the first epoch");
        let waits = !files.has_number() && present.find_renewed(&files.identity).is_err();
        Ok(waits.then_some(Newcomer {
            files,
            source: (path.to_owned(), overrides.to_vec()),
            program: Program::Unknown,
        }))
    }

    /// The folder of its file.
    pub fn folder(&self) -> &Path {
        &self.files.folder
    }

    /// From its file, the variables and the flags.
    pub fn options(&self) -> &NodeOptions {
        &self.files.options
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
        } = &self.files;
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
    #[expect(clippy::disallowed_methods, reason = "it waits for real sockets")]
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
            let mut port = None;
            loop {
                let again_at = Instant::now() + AGAIN_AFTER;
                let obstacle = self.say_ready(&client, release, &mut port).await.err();
                let obstacle = obstacle.map(|why| why.to_string());
                if let Some(why) = &obstacle {
                    warn!("not ready yet: {why}");
                }
                if let Some(port) = &port {
                    port.show(obstacle);
                }
                tokio::time::sleep_until(again_at.into()).await;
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
        present_keys(now, &self.files.identity).is_some()
    }

    /// Tells the cluster that this node is ready, if it is.
    async fn say_ready(
        &self,
        client: &Client,
        release: u32,
        port: &mut Option<NewcomerPort>,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let own = self.files.identity.public();
        let session = client.session().await?;
        let next = session.administer(&AdminRequest::ShowNext).await?;
        let (now, AdminReply::Next { successor, absent }) = (client.cluster().configuration, next)
        else {
            return Err("the cluster has not said what its next epoch needs".into());
        };
        if self.is_member(&now) {
            return Ok(());
        }
        let inherit = || {
            inherit(
                (&self.source.0, &self.source.1),
                self.program,
                &client.cluster(),
            )
        };
        if successor.is_empty() {
            now.check_spoken(release)?;
            // The change may be too long for a reply. Then only the probes name the address.
            let nodes = client.cluster().nodes;
            let probes = Reachability::ask(&now, &nodes, self.files.cluster.carrier.transport);
            let address = probes.address_of(&own);
            address.map_or(Ok(()), |address| self.listen(address, port))?;
            inherit()?;
            probes.check(&own, address.unwrap_or_default())?;
        } else {
            let next = Successor::parse(&successor).map_err(|why| {
                format!("cannot read the next epoch: {why}; start this node with a newer program")
            })?;
            let Some(node) = next.find(&own) else {
                return Ok(());
            };
            let listens = self.listen(&next.addresses[usize::from(node.0)], port);
            let version = next.version.unwrap_or(now.version());
            Outdated::check(version, next.release.unwrap_or(now.release()), release)?;
            listens?;
            // A node that executes nothing may run any state machine.
            let learns = next.members[usize::from(node.0)].roles.learner;
            inherit().or_else(|why| if learns { Err(why) } else { Ok(()) })?;
            if absent.contains(&own.client_id()) {
                self.wait_for_links(client, &next, node).await?;
                // Admins may have named another address meanwhile.
                let again = session.administer(&AdminRequest::ShowNext).await?;
                if !matches!(again, AdminReply::Next { successor: same, .. } if same == successor) {
                    return Ok(());
                }
            }
        }
        folder::mark_never_ran(&self.files.folder)?;
        match session.administer(&AdminRequest::Ready).await {
            Ok(_) => info!("ready: waiting for the end of the epoch"),
            // It was ready already, or no change names it yet.
            Err(AdminError::Refused(_)) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Listens at the address that the next epoch gives this node.
    fn listen(&self, address: &str, port: &mut Option<NewcomerPort>) -> Result<(), String> {
        let NodeFiles {
            cluster,
            identity,
            options,
            ..
        } = &self.files;
        let cannot = |error: &dyn Error| {
            format!(
                "cannot listen at {address}: {error}. Stop what uses this address, or set the option `listen` (config.toml, or `node --listen`) to another one of this machine"
            )
        };
        let listen = options
            .listen
            .map_or_else(|| resolve(address), |one| Ok(vec![one]));
        let listen = listen.map_err(|error| cannot(&error))?;
        port.take_if(|port| port.addresses != listen);
        if port.is_none() {
            if let (None, Ok(own)) = (options.listen, address.parse()) {
                warn_of_loopback(&own, &listen);
            }
            let opened = NewcomerPort::open(listen, cluster, identity);
            *port = Some(opened.map_err(|error| cannot(&error))?);
        }
        Ok(())
    }

    /// Waits a moment until this node would have its links in the next epoch. The error says which
    /// ones it would lack.
    #[expect(clippy::disallowed_methods, reason = "it waits for real sockets")]
    async fn wait_for_links(
        &self,
        client: &Client,
        next: &Successor,
        node: NodeId,
    ) -> Result<(), String> {
        let until = Instant::now() + AGAIN_AFTER;
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            let is_last = Instant::now() > until;
            let checked = self.check_links(&client.cluster(), next, node);
            if checked.is_ok() || is_last {
                return checked;
            }
        }
    }

    fn check_links(&self, cluster: &Cluster, next: &Successor, node: NodeId) -> Result<(), String> {
        let (now, transport) = (&cluster.configuration, self.files.cluster.carrier.transport);
        let address = &next.addresses[usize::from(node.0)];
        Reachability::ask(now, &cluster.nodes, transport)
            .check(&self.files.identity.public(), address)
            .map_err(|why| format!("the members do not reach this node at {address}: {why}"))?;
        // Of two nodes, the one with the lower number dials in every release.
        let dialled = next.members.iter().zip(&next.addresses);
        for (member, address) in dialled.skip(usize::from(node.0) + 1) {
            if member.is_present() && now.find(&member.public).is_none() {
                let found = Probe::take(member.public, address, transport).found;
                found.map_err(|why| format!("cannot reach the new node at {address}: {why}"))?;
            }
        }
        Ok(())
    }
}

/// Sorted, because a name server may give the same addresses in another order each time.
fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let address: Result<Address, _> = address.parse();
    let address = address.map_err(|error| io::Error::other(format!("{error}")))?;
    let mut found = listen_addresses(&address)?;
    found.sort();
    Ok(found)
}
