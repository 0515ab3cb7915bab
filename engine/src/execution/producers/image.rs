//! The producer table in a snapshot: `FRAME_PREFIX | ProducerFrame`, in postcard's format.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{NamedProducer, ProducerTable};
use crate::serialization::malformed_frame;
use crate::types::ClientId;

/// Clients of earlier releases read snapshots, too. They take this for an empty page of keys, of a
/// client that cannot exist, and skip the frame.
pub(crate) const FRAME_PREFIX: [u8; 33] = {
    let mut prefix = [0xff; 33];
    prefix[32] = 0;
    prefix
};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProducerFrame {
    client: [u8; 16],
    content: Content,
}

#[derive(Debug, Serialize, Deserialize)]
enum Content {
    Name(Arc<str>, Arc<NamedProducer>),
    Deletions(BTreeMap<u8, u64>),
}

impl ProducerFrame {
    pub fn write(&self, frame: &mut Vec<u8>) -> io::Result<()> {
        frame.extend_from_slice(&FRAME_PREFIX);
        postcard::to_extend(self, frame).map_err(io::Error::other)
    }
}

impl ProducerTable {
    pub fn image(&self) -> VecDeque<ProducerFrame> {
        let frames = self.clients.iter().flat_map(|(client, own)| {
            let names = own
                .names
                .iter()
                .map(|(name, producer)| Content::Name(Arc::clone(name), Arc::clone(producer)));
            let contents = names.chain([Content::Deletions(own.deleted_in.clone())]);
            contents.map(|content| ProducerFrame {
                client: client.0,
                content,
            })
        });
        frames.collect()
    }

    /// Takes what follows the prefix in a frame.
    pub fn feed(&mut self, frame: &[u8]) -> io::Result<()> {
        let frame: ProducerFrame = postcard::from_bytes(frame).map_err(malformed_frame)?;
        let own = self.clients.entry(ClientId(frame.client)).or_default();
        match frame.content {
            Content::Name(name, producer) => {
                self.len += usize::from(own.names.insert(name, producer).is_none());
            }
            Content::Deletions(deleted_in) => own.deleted_in = deleted_in,
        }
        Ok(())
    }
}
