//! What `doctor` checks of names: whether a node serves its own one, and where a peer answers.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use twostep_engine::__private::loopback_warning;
use twostep_engine::node::{NodeConfig, control};
use twostep_net::__private::{ADDRESSES_MAX, PageSource, is_local, listen_addresses};
use twostep_net::{Address, Transport, public_pages};

const PATIENCE: Duration = Duration::from_secs(5);
/// A node answers for a page that it lacks, too, and that answer is short. Pages have numbers near
/// both ends of the range.
const NO_PAGE: u32 = 1 << 30;
const OTHERS_PATIENCE_MIN: Duration = Duration::from_millis(500);

/// A warning if others cannot reach the node at its own address.
pub fn own_name(config: &NodeConfig) -> Option<String> {
    let own = &config.cluster.addresses[usize::from(config.node.0)];
    let found = listen_addresses(own).ok()?;
    let loopback = loopback_warning(own, &found).filter(|_| config.options.listen.is_none());
    let Ok((status, _)) = control::health(&config.folder, PATIENCE) else {
        return loopback;
    };
    // A node that runs knows best where it listens, because a flag may have told it.
    let listens_there = found.iter().any(|at| at.to_string() == status.listen);
    loopback.filter(|_| listens_there).or_else(|| {
        let transport = config.cluster.carrier.transport;
        let unserved = found.iter().find(|at| is_unserved(**at, transport))?;
        Some(format!(
            "{own} leads to {unserved} on this machine, but the node does not listen there, so clients that dial it fail. \
             Restart the node without the option `listen` (config.toml, or `node --listen`), or set that to [::]:{}",
            own.port()
        ))
    })
}

/// The addresses of a peer's name at which it answers, at least one. A link may take any of them.
pub fn answering(peer: &Address, transport: Transport) -> io::Result<Vec<SocketAddr>> {
    if let Address::Socket(only) = peer {
        return Ok(vec![*only]);
    }
    let mut source = PageSource::resolve(peer, transport)?;
    let begun = Instant::now();
    source.read(NO_PAGE, &[], PATIENCE)?;
    let patience = OTHERS_PATIENCE_MIN + 2 * begun.elapsed();
    let answers = |at: SocketAddr| {
        let is_first = at == source.address();
        (is_first || public_pages::read(at, transport, NO_PAGE, &[], patience).is_ok())
            .then_some(at)
    };
    Ok(thread::scope(|scope| {
        let all = source.addresses().iter().take(ADDRESSES_MAX);
        let asked = Vec::from_iter(all.map(|at| scope.spawn(|| answers(*at))));
        let answered = asked
            .into_iter()
            .map(|one| one.join().expect("a read does not panic"));
        answered.flatten().collect()
    }))
}

/// No other machine dials a loopback address, and a foreign one may be that of a proxy.
fn is_unserved(at: SocketAddr, transport: Transport) -> bool {
    let read = || public_pages::read(at, transport, NO_PAGE, &[], PATIENCE);
    !at.ip().is_loopback()
        && is_local(at)
        && read().is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}
