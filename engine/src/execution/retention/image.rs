//! The retention table in a snapshot: `FRAME_PREFIX | RetentionFrame`, in postcard's format.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::consumers::Consumer;
use super::wire::ConsumerId;
use super::{Head, RetentionTable};

/// Clients of earlier releases skip such a frame, as they skip those of producers.
pub(crate) const FRAME_PREFIX: [u8; 33] = {
    let mut prefix = crate::execution::producers::FRAME_PREFIX;
    prefix[31] = 0xfe;
    prefix
};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RetentionFrame(Content);

#[derive(Debug, Serialize, Deserialize)]
enum Content {
    Head(Box<Head>),
    Consumer(ConsumerId, Arc<Consumer>),
}

impl RetentionFrame {
    pub fn write(&self, frame: &mut Vec<u8>) -> io::Result<()> {
        frame.extend_from_slice(&FRAME_PREFIX);
        postcard::to_io(self, frame)
            .map(drop)
            .map_err(io::Error::other)
    }
}

impl RetentionTable {
    /// Empty before protocol version 4.
    pub fn image(&self) -> VecDeque<RetentionFrame> {
        let head = self
            .is_in_use()
            .then(|| Content::Head(self.head.clone().into()));
        let consumers = self
            .consumers
            .after(&ConsumerId::default())
            .map(|(id, consumer)| Content::Consumer(id.clone(), Arc::clone(consumer)));
        head.into_iter()
            .chain(consumers)
            .map(RetentionFrame)
            .collect()
    }

    /// Takes what follows the prefix in a frame.
    pub fn feed(&mut self, frame: &[u8]) -> io::Result<()> {
        match postcard::from_bytes(frame).map_err(io::Error::other)? {
            Content::Head(head) => self.head = *head,
            Content::Consumer(id, consumer) => self.consumers.insert(id, consumer),
        }
        Ok(())
    }
}
