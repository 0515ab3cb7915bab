//! A new node listens at its address while it waits, so that members can try to reach it. It shows
//! one public page, and takes no link.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use twostep_crypto::{Identity, PublicIdentity};
use twostep_net::{
    Directory, DriverChoice, LinkDown, LinkId, Net, NetError, Reactor, RemoteEnd, Service, WakeUp,
};

use crate::client::host::{LoopTuning, reactor_config};
use crate::discovery::reachability::{NEWCOMER_PAGE, NewcomerPage};
use crate::node::observe::public_pages::PublicPages;
use crate::node::setup::cluster::ClusterFile;
use crate::types::Party;

/// Dropping it frees the addresses.
pub(crate) struct NewcomerPort {
    pub addresses: Vec<SocketAddr>,
    keys: PublicIdentity,
    shared: Shared,
    waker: WakeUp,
    thread: Option<JoinHandle<()>>,
}

#[derive(Clone, Default)]
struct Shared {
    pages: Arc<PublicPages>,
    stopping: Arc<AtomicBool>,
}

impl NewcomerPort {
    pub fn open(
        addresses: Vec<SocketAddr>,
        cluster: &ClusterFile,
        identity: &Arc<Identity>,
    ) -> Result<NewcomerPort, NetError> {
        let tuning = LoopTuning {
            carrier: cluster.carrier,
            // It closes its sockets at once, and the node needs the address next.
            driver: DriverChoice::Mio,
            ..LoopTuning::default()
        };
        let config = reactor_config(&cluster.configuration, tuning);
        let (scope, identity) = (cluster.configuration.shared_scope(), Arc::clone(identity));
        let (keys, shared) = (identity.public(), Shared::default());
        shared.show(keys, None);
        let (mut service, (report, listens)) = (shared.clone(), mpsc::channel());
        let wanted = addresses.clone();
        let listen = move |mut reactor: Reactor| {
            for address in wanted {
                reactor.listen(address)?;
            }
            Ok(reactor)
        };
        let serve = move || {
            let me = Party::Client(keys.client_id());
            let opened = Reactor::new(config, scope, identity, me, service.clone());
            match opened.and_then(listen) {
                Ok(mut reactor) => {
                    drop(report.send(Ok(reactor.waker())));
                    if let Err(error) = reactor.run(&mut service) {
                        tracing::warn!("no member can reach this node: {error}");
                    }
                }
                Err(error) => drop(report.send(Err(error))),
            }
        };
        let thread = thread::Builder::new().name("newcomer".to_owned());
        let thread = thread.spawn(serve).map_err(NetError::Driver)?;
        Ok(NewcomerPort {
            waker: listens.recv().expect("the thread reports once")?,
            thread: Some(thread),
            addresses,
            keys,
            shared,
        })
    }

    /// Says why the node is not ready. Members pass it on to admins.
    pub fn show(&self, obstacle: Option<String>) {
        self.shared.show(self.keys, obstacle);
    }
}

impl Drop for NewcomerPort {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Release);
        self.waker.wake();
        // If the thread panicked, it has reported that.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

impl Shared {
    fn show(&self, keys: PublicIdentity, obstacle: Option<String>) {
        let page = serde_json::to_vec(&NewcomerPage { keys, obstacle });
        self.pages
            .set(NEWCOMER_PAGE, page.expect("a page has a form in JSON"));
    }
}

impl Directory for Shared {
    fn public(&self, _: Party) -> Option<PublicIdentity> {
        None
    }

    fn page(&self, number: u32) -> Option<Arc<[u8]>> {
        self.pages.get(number)
    }
}

impl Service for Shared {
    fn message(&mut self, _: &mut Net, _: LinkId, _: Party, _: &[u8]) {}

    fn link_up(&mut self, _: &mut Net, _: LinkId, _: Party) {}

    fn link_down(&mut self, _: &mut Net, _: LinkId, _: RemoteEnd, _: &LinkDown) {}

    fn turn(&mut self, _: &mut Net, _: Instant) {}

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }
}
