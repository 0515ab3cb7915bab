//! A node listens where its own name leads. Debian and Ubuntu give that name the address 127.0.1.1.

use std::net::SocketAddr;

use tracing::warn;
use twostep_net::Address;

/// The cause and its remedy, if a node listens only on loopback although its `own` address does not say so.
pub fn loopback_warning(own: &Address, listens: &[SocketAddr]) -> Option<String> {
    let Address::Name { host, port } = own else {
        return None;
    };
    let listen = listens.first()?;
    let last_label = host.trim_end_matches('.').rsplit('.').next()?;
    let is_intended = last_label.eq_ignore_ascii_case("localhost");
    let any = if listen.is_ipv4() { "0.0.0.0" } else { "[::]" };
    (listens.iter().all(|one| one.ip().is_loopback()) && !is_intended).then(|| {
        format!(
            "{own} leads to the loopback address {listen} here, so no other machine can connect to this node. \
             Correct /etc/hosts, or set the option `listen` (config.toml, or `node --listen`) to {any}:{port}"
        )
    })
}

pub(crate) fn warn_of_loopback(own: &Address, listens: &[SocketAddr]) {
    if let Some(warning) = loopback_warning(own, listens) {
        warn!("{warning}");
    }
}
