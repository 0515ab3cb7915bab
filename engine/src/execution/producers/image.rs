//! The producer table in a snapshot: `FRAME_PREFIX | ProducerFrame`, in postcard's format. From protocol
//! version 5 on, a name's mark and the offsets of its receipts follow. Clients of release 0.4.0 ignore them.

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
        postcard::to_extend(self, frame).map_err(io::Error::other)?;
        if let Content::Name(_, producer) = &self.content {
            let offsets = Vec::from_iter(producer.receipts.iter().map(|it| it.offset));
            if !producer.mark.is_empty() || offsets.iter().any(Option::is_some) {
                postcard::to_extend(&(&producer.mark, offsets), frame).map_err(io::Error::other)?;
            }
        }
        Ok(())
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
        let (frame, extension): (ProducerFrame, _) =
            postcard::take_from_bytes(frame).map_err(malformed_frame)?;
        let own = self.clients.entry(ClientId(frame.client)).or_default();
        match frame.content {
            Content::Name(name, mut producer) => {
                if !extension.is_empty() {
                    let (mark, offsets): (_, Vec<_>) =
                        postcard::from_bytes(extension).map_err(malformed_frame)?;
                    let producer = Arc::make_mut(&mut producer);
                    producer.mark = mark;
                    for (receipt, offset) in producer.receipts.iter_mut().zip(offsets) {
                        receipt.offset = offset;
                    }
                }
                self.len += usize::from(own.names.insert(name, producer).is_none());
            }
            Content::Deletions(deleted_in) => own.deleted_in = deleted_in,
        }
        Ok(())
    }
}
