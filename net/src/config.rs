//! The configuration of a loop: driver, transport, limits.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::packet::{DATAGRAM_BYTES, DATAGRAM_BYTES_MAX, PACKET_BYTES_MIN, PacketLimits};

/// What the loop does when it has no work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Idle {
    /// How long to poll after the last event before the loop blocks. Microseconds; zero blocks at
    /// once.
    pub spin_us: u32,
    /// Never block. Use it on dedicated cores.
    pub busy_poll: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ReactorConfig {
    pub limits: Limits,
    pub driver: DriverChoice,
    pub transport: Transport,
    /// Whether links are encrypted. They are always authenticated.
    pub encryption: bool,
    pub idle: Idle,
    pub pin_core: Option<usize>,
    /// Seed of injected faults. Without rules in [`Net::faults`](crate::Net::faults) there are
    /// none.
    pub fault_seed: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DriverChoice {
    /// `io_uring` where the system allows it, otherwise mio.
    #[default]
    Auto,
    Mio,
    /// `io_uring`, or mio if the system refuses it.
    Uring,
}

impl FromStr for DriverChoice {
    type Err = UnknownDriver;

    fn from_str(name: &str) -> Result<Self, UnknownDriver> {
        match name {
            "auto" => Ok(Self::Auto),
            "mio" => Ok(Self::Mio),
            "uring" => Ok(Self::Uring),
            _ => Err(UnknownDriver(name.to_owned())),
        }
    }
}

impl fmt::Display for DriverChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Auto => "auto",
            Self::Mio => "mio",
            Self::Uring => "uring",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a driver: choose auto, mio or uring")]
pub struct UnknownDriver(String);

/// All nodes and clients of a cluster use the same transport.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    #[default]
    Tcp,
    /// Datagrams: a lost packet does not delay the packets after it. Linux only.
    Udp,
}

/// The transport and its settings, which both sides of a link must share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Carrier {
    pub transport: Transport,
    /// Maximum datagram size without the headers of UDP and IP: [`PACKET_BYTES_MIN`] to
    /// [`DATAGRAM_BYTES_MAX`]. Streams ignore it.
    pub mtu: usize,
    /// Whether links are encrypted.
    pub encryption: bool,
}

impl Default for Carrier {
    fn default() -> Self {
        Self {
            transport: Transport::Tcp,
            mtu: DATAGRAM_BYTES,
            encryption: false,
        }
    }
}

impl Carrier {
    /// Copies the settings into `config`. Call [`check`](Self::check) first: a loop panics on a bad
    /// mtu.
    pub fn apply(self, config: &mut ReactorConfig) {
        config.transport = self.transport;
        config.encryption = self.encryption;
        if self.transport == Transport::Udp {
            config.limits.packet.packet_bytes_max = self.mtu;
        }
    }

    /// Checks the mtu. The error names the valid range and the usual choices.
    pub fn check(self) -> Result<(), String> {
        if (PACKET_BYTES_MIN..=DATAGRAM_BYTES_MAX).contains(&self.mtu) {
            return Ok(());
        }
        Err(format!(
            "mtu = {}: expected {PACKET_BYTES_MIN} to {DATAGRAM_BYTES_MAX} bytes; choose {DATAGRAM_BYTES} on Ethernet, {PACKET_BYTES_MIN} across the Internet, {DATAGRAM_BYTES_MAX} for nodes on one machine",
            self.mtu
        ))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Both sides of a link must use the same sizes.
    pub packet: PacketLimits,
    /// Most bytes that wait to be sent on one link. Further messages are dropped. The second link of
    /// a client gets a half, the third a third, and so on, so that a client that does not read costs
    /// little more on many links than on one.
    pub send_bytes_max: usize,
    /// The largest message to a client. Each of its links has room for one.
    pub client_message_bytes_max: usize,
    /// Most bytes read from one link per turn, so that one peer cannot starve the others.
    pub read_bytes_per_turn: usize,
    /// Most links of all clients together. Members need no such limit: each has one link.
    pub client_links_max: usize,
    pub links_per_client_max: usize,
    /// Most connections in their handshake. A further one replaces the oldest. As many refused ones
    /// may stay open for a moment, to read the reason.
    pub half_open_max: usize,
    /// Most time from the dial or the accept until the link is up.
    pub handshake_max: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            packet: PacketLimits::default(),
            send_bytes_max: 16 * 1024 * 1024,
            client_message_bytes_max: 1024 * 1024,
            read_bytes_per_turn: 256 * 1024,
            client_links_max: 4096,
            links_per_client_max: 512,
            half_open_max: 256,
            handshake_max: Duration::from_secs(5),
        }
    }
}

impl Limits {
    /// Panics on limits that contradict each other: they are our own configuration.
    pub(crate) fn check(&self) {
        self.packet.check();
        let message = self.packet.wire_bytes_max(self.packet.message_bytes_max);
        assert!(
            self.send_bytes_max >= message,
            "send_bytes_max of {} bytes must hold the largest message, {message} bytes on the wire",
            self.send_bytes_max
        );
        assert!(
            self.read_bytes_per_turn > 0
                && self.client_links_max > 0
                && self.links_per_client_max > 0
                && self.half_open_max > 0,
            "limits are above zero"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn driver_names_parse_as_they_are_displayed() {
        for choice in [DriverChoice::Auto, DriverChoice::Mio, DriverChoice::Uring] {
            assert_eq!(choice.to_string().parse(), Ok(choice));
        }
        let error = "epoll".parse::<DriverChoice>().unwrap_err();
        let words = "\"epoll\" is not a driver: choose auto, mio or uring";
        assert_eq!(error.to_string(), words);
    }
}
