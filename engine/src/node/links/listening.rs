//! The links of a node: one event loop for each lane, all listening at the node's addresses.

use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use tracing::info;
use twostep_crypto::PublicIdentity;
use twostep_net::__private::set_boot;
use twostep_net::{ClockOffset, Directory, NetError, Reactor, free_address};

use super::descriptors::{self, LinkPlaces};
use super::own_name::warn_of_loopback;
use crate::client::host::{LoopTuning, reactor_config};
use crate::configuration::Configuration;
use crate::node::observe::public_pages::PublicPages;
use crate::node::{NodeConfig, NodeError, NodeOptions};
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::types::{ClientId, Party};

/// How long a node waits for its address. The kernel frees the sockets of a killed process a moment
/// after the process has ended.
const ADDRESS_FREE_WITHIN: Duration = Duration::from_secs(1);

/// Makes the event loops, listens, and dials all other nodes. Returns the first address in use.
pub(crate) fn open(
    config: &NodeConfig,
    directory: &Arc<LinkDirectory>,
    options: &NodeOptions,
    clock: &ClockOffset,
) -> Result<(Vec<Reactor>, SocketAddr), NodeError> {
    let (node, cluster, identity) = (config.node, &config.cluster, &config.identity);
    let wanted = match options.listen {
        Some(listen) => vec![listen],
        None => {
            let found = cluster.listen_addresses(node)?;
            warn_of_loopback(&cluster.addresses[usize::from(node.0)], &found);
            found
        }
    };
    let members = cluster.configuration.members().len();
    let places = LinkPlaces::new(descriptors::raise_limit(), members, options.lanes);
    let mut reactors: Vec<Reactor> = Vec::new();
    for lane in 0..options.lanes {
        let tuning = LoopTuning {
            idle: options.idle(),
            pin_core: options.pin.of(lane),
            carrier: cluster.carrier,
            driver: options.driver,
        };
        let mut config = reactor_config(&cluster.configuration, tuning);
        places.apply(&mut config.limits);
        let mut reactor = Reactor::new(
            config,
            cluster.configuration.shared_scope(),
            Arc::clone(identity),
            Party::Node(node),
            SharedDirectory(Arc::clone(directory)),
        )?;
        reactor.move_clock(clock.clone());
        if let Some(first) = reactors.first_mut() {
            set_boot(reactor.net(), first.net().boot());
        }
        reactors.push(reactor);
    }
    let address = listen_once_free(&mut reactors, wanted[0])?;
    for further in &wanted[1..] {
        listen_once_free(&mut reactors, *further)?;
        info!("listening at {further}, besides {address}");
    }
    for (peer, address) in cluster.nodes() {
        if peer != node {
            let lane = usize::from(peer.0) % reactors.len();
            reactors[lane].net().dial(Party::Node(peer), address);
        }
    }
    Ok((reactors, address))
}

#[expect(clippy::disallowed_methods, reason = "it waits for a real socket")]
fn listen_once_free(reactors: &mut [Reactor], wanted: SocketAddr) -> Result<SocketAddr, NetError> {
    let until = Instant::now() + ADDRESS_FREE_WITHIN;
    loop {
        match listen(reactors, wanted) {
            Err(NetError::AddressInUse(_)) if Instant::now() < until => {
                thread::sleep(Duration::from_millis(20));
            }
            done => return done,
        }
    }
}

/// Listens at one address with every loop. Several loops share it.
fn listen(reactors: &mut [Reactor], wanted: SocketAddr) -> Result<SocketAddr, NetError> {
    if let [reactor] = reactors {
        return reactor.listen(wanted);
    }
    let address = free_address(wanted)?;
    for reactor in reactors {
        reactor.listen_shared(address)?;
    }
    Ok(address)
}

/// Who may be at the other end of a link: the present members and clients.
#[derive(Debug)]
pub(crate) struct LinkDirectory {
    present: RwLock<(Arc<Configuration>, Arc<RequestVerifier>)>,
    /// What all others may know.
    pub pages: Arc<PublicPages>,
}

impl LinkDirectory {
    pub fn new(
        configuration: &Arc<Configuration>,
        verifier: Arc<RequestVerifier>,
    ) -> LinkDirectory {
        LinkDirectory {
            present: RwLock::new((Arc::clone(configuration), verifier)),
            pages: Arc::default(),
        }
    }

    /// Another epoch has begun.
    pub fn enter(&self, configuration: &Arc<Configuration>, verifier: Arc<RequestVerifier>) {
        let mut present = self.present.write().unwrap_or_else(PoisonError::into_inner);
        *present = (Arc::clone(configuration), verifier);
    }

    fn public(&self, party: Party) -> Option<PublicIdentity> {
        let present = self.present.read().unwrap_or_else(PoisonError::into_inner);
        let (configuration, verifier) = &*present;
        match party {
            Party::Node(node) => Some(configuration.member(node)?.public),
            Party::Client(client) => Some(verifier.directory().get(client)?.public),
        }
    }

    fn has_revoked(&self, client: ClientId) -> bool {
        let present = self.present.read().unwrap_or_else(PoisonError::into_inner);
        let (_, verifier) = &*present;
        // Any stranger can ask this, and a search of the list would hash a thousand keys.
        verifier.knows(client) && verifier.admit(client).is_err()
    }
}

/// The directory of one loop.
struct SharedDirectory(Arc<LinkDirectory>);

impl Directory for SharedDirectory {
    fn public(&self, party: Party) -> Option<PublicIdentity> {
        self.0.public(party)
    }

    fn has_revoked(&self, party: Party) -> bool {
        party
            .client()
            .is_some_and(|client| self.0.has_revoked(client))
    }

    fn page(&self, number: u32) -> Option<Arc<[u8]>> {
        self.0.pages.get(number)
    }

    fn on_note(&self, note: &[u8]) {
        self.0.pages.on_note(note);
    }
}
