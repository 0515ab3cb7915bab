//! Where a peer is: an address, or a name that is resolved at each dial.
//!
//! A machine can keep its name and get another address, for example in Kubernetes. Asking for a
//! name blocks, so each lookup runs on a thread of its own and wakes the loop at its end. A peer
//! has at most one lookup under way: a name server that does not answer delays this peer alone.

use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::str::FromStr;
use std::sync::mpsc::{Receiver, Sender, channel};

use twostep_crypto::Party;

use crate::queue::WakeUp;

/// The longest host name (RFC 1035), with its last dot. Bytes.
const HOST_BYTES_MAX: usize = 254;

/// The address of a peer in a configuration: "10.0.0.1:27100" or "node-0.example:27100".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    Socket(SocketAddr),
    Name { host: String, port: u16 },
}

impl Address {
    pub fn port(&self) -> u16 {
        match self {
            Address::Socket(addr) => addr.port(),
            Address::Name { port, .. } => *port,
        }
    }

    /// Asks the system for the present addresses, at least one. This can block for many seconds.
    /// The address that the system prefers is the first, and the two families alternate.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let found: Vec<SocketAddr> = match self {
            Address::Socket(addr) => vec![*addr],
            // No name server knows such a name, so none is asked (RFC 6761, section 6.4).
            Address::Name { host, .. } if host.trim_end_matches('.').ends_with(".invalid") => {
                Vec::new()
            }
            Address::Name { host, port } => (host.as_str(), *port).to_socket_addrs()?.collect(),
        };
        if found.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "it has no address"));
        }
        Ok(alternate_families(&found))
    }
}

/// Lists each address once. If one family is dead, the second attempt already uses the other one.
fn alternate_families(found: &[SocketAddr]) -> Vec<SocketAddr> {
    let mut ranked: Vec<(usize, SocketAddr)> = Vec::new();
    for addr in found {
        if ranked.iter().all(|(_, earlier)| earlier != addr) {
            let is_alike = |(_, earlier): &&(_, SocketAddr)| earlier.is_ipv4() == addr.is_ipv4();
            ranked.push((ranked.iter().filter(is_alike).count(), *addr));
        }
    }
    ranked.sort_by_key(|(rank, addr)| (*rank, addr.is_ipv4() != found[0].is_ipv4()));
    ranked.into_iter().map(|(_, addr)| addr).collect()
}

impl From<SocketAddr> for Address {
    fn from(addr: SocketAddr) -> Address {
        Address::Socket(addr)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected an address such as 10.0.0.1:27100, found \"{0}\"")]
pub struct BadAddress(String);

impl FromStr for Address {
    type Err = BadAddress;

    fn from_str(text: &str) -> Result<Address, BadAddress> {
        if let Ok(addr) = text.parse() {
            return Ok(Address::Socket(addr));
        }
        let odd = |c: char| c.is_whitespace() || c.is_control() || ",/:[]".contains(c);
        match text.rsplit_once(':') {
            Some((host, port))
                if (1..=HOST_BYTES_MAX).contains(&host.len()) && !host.contains(odd) =>
            {
                let host = host.to_owned();
                port.parse().ok().map(|port| Address::Name { host, port })
            }
            _ => None,
        }
        .ok_or_else(|| BadAddress(text.to_owned()))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Socket(addr) => addr.fmt(f),
            Address::Name { host, port } => write!(f, "{host}:{port}"),
        }
    }
}

/// The lookups of one loop.
pub(crate) struct Lookups {
    sender: Sender<Found>,
    receiver: Receiver<Found>,
    wake_up: WakeUp,
    started: u64,
    under_way: usize,
}

/// The end of a lookup.
pub(crate) struct Found {
    pub party: Party,
    /// The number that [`Lookups::start`] returned.
    pub lookup: u64,
    pub addresses: io::Result<Vec<SocketAddr>>,
}

impl Lookups {
    pub fn new(wake_up: WakeUp) -> Lookups {
        let (sender, receiver) = channel();
        Lookups {
            sender,
            receiver,
            wake_up,
            started: 0,
            under_way: 0,
        }
    }

    /// Starts to look up the address of a party. Returns the number of this lookup.
    pub fn start(&mut self, party: Party, address: Address) -> io::Result<u64> {
        let (sender, wake_up) = (self.sender.clone(), self.wake_up.clone());
        let lookup = self.started;
        crate::pinning::spawn_thread("name lookup", move || {
            let addresses = address.resolve();
            let found = Found {
                party,
                lookup,
                addresses,
            };
            // The loop may have ended meanwhile.
            let _ = sender.send(found);
            wake_up.wake();
        })?;
        self.started += 1;
        self.under_way += 1;
        Ok(lookup)
    }

    /// The next lookup that has ended. Costs nothing while none is under way.
    pub fn next(&mut self) -> Option<Found> {
        if self.under_way == 0 {
            return None;
        }
        let found = self.receiver.try_recv().ok()?;
        self.under_way -= 1;
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_alternate_and_no_address_repeats() {
        let list = |text: &str| Vec::from_iter(text.split(' ').map(|one| one.parse().unwrap()));
        let found = list("[::1]:1 [::2]:1 [::1]:1 [::3]:1 127.0.0.1:1 127.0.0.2:1");
        let expected = list("[::1]:1 127.0.0.1:1 [::2]:1 127.0.0.2:1 [::3]:1");
        assert_eq!(alternate_families(&found), expected);
    }

    #[test]
    fn names_stay_names_and_other_text_is_refused() {
        let socket = |text: &str| Ok(Address::Socket(text.parse().unwrap()));
        for text in ["127.0.0.1:1", "[::1]:27100"] {
            assert_eq!(text.parse(), socket(text));
        }
        for text in ["n5.test:27105", "localhost:1", "my_host:2"] {
            let address: Address = text.parse().unwrap();
            assert!(matches!(address, Address::Name { .. }), "{text}");
            assert_eq!(address.to_string(), text);
        }
        for text in [
            "localhost",
            ":1",
            "a:b",
            "a:65536",
            "a,b,c:1",
            "::1:27100",
            "a b:1",
        ] {
            let error = text.parse::<Address>().unwrap_err().to_string();
            assert!(error.ends_with(&format!("found \"{text}\"")), "{error}");
        }
    }
}
