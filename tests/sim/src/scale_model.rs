//! What a simulated cluster takes into account for questions of scale, besides its links: the time
//! of processors, and more clients than it simulates.

use twostep_engine::message::Message;
use twostep_engine::protocol::dispersal::path_bytes;

/// Each node has one core. What it receives and sends waits in one queue for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScaleModel {
    pub costs: CpuCosts,
    /// A simulated client stands for this many real ones, with all their bytes and costs. That keeps
    /// simulations of fast clusters short.
    pub weight: usize,
}

/// What a node's core needs. Nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CpuCosts {
    /// To send or receive a message.
    pub message: u64,
    /// To send or receive 1024 bytes, with copies and hashes.
    pub kib: u64,
    /// To execute a request, and to answer it.
    pub request: u64,
    /// To check a signature.
    pub signature: u64,
}

/// Which part of a message between nodes comes from clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientPart {
    None,
    /// This many bytes.
    Bytes(usize),
    /// It is the bundle of one client.
    All,
}

impl ClientPart {
    pub fn of(message: &Message<'_>) -> ClientPart {
        match message {
            Message::Propose { body, .. } => ClientPart::Bytes(body.len()),
            Message::ProposeShard { shard, .. } | Message::Shard { shard, .. } => {
                ClientPart::Bytes(shard.len())
            }
            _ => ClientPart::None,
        }
    }

    /// The Merkle path of a shard is as long for any number of clients.
    pub(crate) fn without_path(self, message: &Message<'_>, nodes: usize) -> ClientPart {
        match (self, message) {
            (ClientPart::Bytes(bytes), Message::ProposeShard { .. } | Message::Shard { .. }) => {
                ClientPart::Bytes(bytes.saturating_sub(path_bytes(nodes - 1)))
            }
            _ => self,
        }
    }
}

/// The real messages for which a simulated one stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    pub messages: usize,
    pub bytes: usize,
}

impl Volume {
    /// Of a message with `len` bytes, if a client stands for `weight` real ones.
    pub fn new(len: usize, part: ClientPart, weight: usize) -> Volume {
        let (messages, bytes) = match part {
            ClientPart::None => (1, len),
            ClientPart::Bytes(part) => (1, len + part * (weight - 1)),
            ClientPart::All => (weight, len * weight),
        };
        Volume { messages, bytes }
    }
}

impl CpuCosts {
    /// To send or receive this.
    pub fn of(&self, volume: Volume) -> u64 {
        self.message * volume.messages as u64 + self.kib * volume.bytes as u64 / 1024
    }
}
