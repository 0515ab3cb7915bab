//! The address under which clients know a gateway.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use kafka_protocol::messages::BrokerId;
use twostep_engine::__private::groups::ADDRESS_BYTES_MAX;

/// `HOST:PORT`, with an IPv6 address in brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    /// It stays the same across restarts. Java's client names its link to a coordinator by the distance of
    /// this id from 2^31, so the upper half stays free.
    pub(super) fn broker_id(&self) -> BrokerId {
        BrokerId((crc_fast::crc32_iscsi(self.to_string().as_bytes()) >> 2).cast_signed())
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Address {
        Address {
            host: address.ip().to_string(),
            port: address.port(),
        }
    }
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Address, &'static str> {
        const EXPECTED: &str = "expected HOST:PORT, such as gateway-1.example:9092";
        let (host, port) = text.rsplit_once(':').ok_or(EXPECTED)?;
        let port = port.parse().ok().filter(|it| *it > 0).ok_or(EXPECTED)?;
        let is_name = |it: char| it.is_ascii_alphanumeric() || matches!(it, '.' | '-' | '_');
        let host = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            Some(inner) if inner.parse::<Ipv6Addr>().is_ok() => inner,
            None if !host.is_empty() && host.chars().all(is_name) => host,
            // Kubernetes gives a pod's address without brackets.
            None if host.parse::<Ipv6Addr>().is_ok() => host,
            _ => return Err(EXPECTED),
        };
        if host.parse().is_ok_and(|it: IpAddr| it.is_unspecified()) {
            return Err("clients cannot connect to this address; name one that they reach");
        }
        let address = Address {
            host: host.to_owned(),
            port,
        };
        (address.to_string().len() <= ADDRESS_BYTES_MAX)
            .then_some(address)
            .ok_or(EXPECTED)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_keeps_its_text_and_names_a_host_that_clients_can_reach() {
        for text in ["a.example:9092", "10.0.0.1:1", "[::1]:65535"] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
        let bad = [
            "a",
            ":1",
            "a:0",
            "a:65536",
            "::1",
            "[a]:1",
            "0.0.0.0:1",
            "[::]:1",
            "x://a:1",
            "a b:1",
        ];
        for text in bad {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }
}
