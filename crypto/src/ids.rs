//! The identifiers that every digest, MAC and signature covers (protocol.md section 3).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::hex_text::hex_newtype;

/// Part of every [`Scope`](crate::Scope), so versions never accept each other's bytes.
pub const WIRE_VERSION: u16 = 3;

/// Derived from the configuration's digest, so nodes with different configurations refuse each
/// other (protocol.md section 1).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub [u8; 32]);

/// The number of a configuration: 0 at first, one more after each reconfiguration.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Epoch(pub u32);

/// The number of a node in the configuration, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u16);

/// The start of the digest of a client's public identity
/// ([`PublicIdentity::client_id`](crate::PublicIdentity::client_id)), so nobody can choose
/// another's id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub [u8; 16]);

/// A node or a client: one end of a link, or a signer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Party {
    Node(NodeId),
    Client(ClientId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadParty {
    #[error("party: expected kind 0 (node) or 1 (client), got {0}")]
    Kind(u8),
    #[error("party: expected zero bytes after the node number")]
    Padding,
}

impl Party {
    /// The same for every party, so that the fields after it in a digest cannot shift.
    pub const ENCODED_BYTES: usize = 17;

    /// The kind (0 node, 1 client), then the client id, or the node number in little endian and
    /// zeroes.
    pub fn encode(&self) -> [u8; Self::ENCODED_BYTES] {
        let mut out = [0; Self::ENCODED_BYTES];
        match self {
            Party::Node(node) => out[1..3].copy_from_slice(&node.0.to_le_bytes()),
            Party::Client(client) => {
                out[0] = 1;
                out[1..].copy_from_slice(&client.0);
            }
        }
        out
    }

    /// Reads the only valid encoding of a party.
    pub fn decode(bytes: &[u8; Self::ENCODED_BYTES]) -> Result<Party, BadParty> {
        let [kind, id @ ..] = bytes;
        match kind {
            0 if id[2..] != [0; 14] => Err(BadParty::Padding),
            0 => Ok(Party::Node(NodeId(u16::from_le_bytes([id[0], id[1]])))),
            1 => Ok(Party::Client(ClientId(*id))),
            &other => Err(BadParty::Kind(other)),
        }
    }

    pub fn node(&self) -> Option<NodeId> {
        match self {
            Party::Node(node) => Some(*node),
            Party::Client(_) => None,
        }
    }

    pub fn client(&self) -> Option<ClientId> {
        match self {
            Party::Node(_) => None,
            Party::Client(client) => Some(*client),
        }
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Party::Node(node) => write!(f, "node {node}"),
            Party::Client(client) => write!(f, "client {client}"),
        }
    }
}

impl From<NodeId> for Party {
    fn from(node: NodeId) -> Party {
        Party::Node(node)
    }
}

impl From<ClientId> for Party {
    fn from(client: ClientId) -> Party {
        Party::Client(client)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for NodeId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<NodeId, Self::Err> {
        text.parse().map(NodeId)
    }
}

hex_newtype!(ClusterId, "cluster id");
hex_newtype!(ClientId, "client id");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_party_has_exactly_one_encoding() {
        let node = Party::Node(NodeId(0x0102));
        let client = Party::Client(ClientId([7; 16]));
        assert_eq!(node.encode()[..4], [0, 2, 1, 0]);
        for party in [node, client] {
            assert_eq!(Party::decode(&party.encode()), Ok(party));
        }
        for place in 3..Party::ENCODED_BYTES {
            let mut bytes = node.encode();
            bytes[place] = 1;
            assert_eq!(Party::decode(&bytes), Err(BadParty::Padding));
        }
        let mut bytes = client.encode();
        bytes[0] = 2;
        assert_eq!(Party::decode(&bytes), Err(BadParty::Kind(2)));
    }

    #[test]
    fn a_node_and_a_client_with_the_same_bytes_differ() {
        let mut id = [0; 16];
        id[0] = 5;
        let (node, client) = (Party::Node(NodeId(5)), Party::Client(ClientId(id)));
        assert_ne!(node.encode(), client.encode());
    }

    #[test]
    fn ids_read_what_they_write() {
        let cluster = ClusterId([0xab; 32]);
        assert_eq!(cluster.to_string().parse(), Ok(cluster));
        assert_eq!(format!("{cluster:?}"), "ClusterId(abababab…)");
        let error = "ab".parse::<ClientId>().unwrap_err();
        let words = "client id: expected 32 hexadecimal characters, got 2";
        assert_eq!(error.to_string(), words);
        assert_eq!(Party::Node(NodeId(3)).to_string(), "node 3");
    }
}
