//! The retention table in a snapshot: `FRAME_PREFIX | Content`, in postcard's format. From protocol
//! version 5 on, an `Extension` follows the head. Clients of release 0.4.0 ignore it.

use std::collections::VecDeque;
use std::io;
use std::iter::once;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::consumers::Consumer;
use super::erasure::Erasure;
use super::marks::Mark;
use super::wire::ConsumerId;
use super::{Head, RetentionTable};
use crate::serialization::malformed_frame;

/// Clients of earlier releases skip such a frame, as they skip those of producers.
pub(crate) const FRAME_PREFIX: [u8; 33] = {
    let mut prefix = crate::execution::producers::FRAME_PREFIX;
    prefix[31] = 0xfe;
    prefix
};

#[derive(Debug)]
pub(crate) struct RetentionFrame(Content, Option<Extension>);

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Extension {
    /// Of a retention that has an age, too.
    size: Option<u64>,
    erasure: Erasure,
    /// Of the expired mark, the kept ones, and the newest decree. Empty if none has one.
    operations_ends: Vec<Option<u32>>,
    /// Of the same marks.
    operations: Vec<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Content {
    Head(Box<Head>),
    Consumer(ConsumerId, Arc<Consumer>),
}

impl RetentionFrame {
    pub fn write(&self, frame: &mut Vec<u8>) -> io::Result<()> {
        frame.extend_from_slice(&FRAME_PREFIX);
        postcard::to_extend(&self.0, frame).map_err(io::Error::other)?;
        if let Some(extension) = &self.1 {
            postcard::to_extend(extension, frame).map_err(io::Error::other)?;
        }
        Ok(())
    }
}

impl Head {
    fn all_marks(&mut self) -> impl Iterator<Item = &mut Mark> {
        let marks = &mut self.marks;
        let kept = marks.kept.iter_mut();
        once(&mut marks.expired).chain(kept).chain([&mut marks.now])
    }
}

impl RetentionTable {
    /// Empty before protocol version 4.
    pub fn image(&self) -> VecDeque<RetentionFrame> {
        let head = self.is_in_use().then(|| self.head_frame());
        let consumers = self
            .consumers
            .after(&ConsumerId::default())
            .map(|(id, consumer)| Content::Consumer(id.clone(), Arc::clone(consumer)));
        let consumers = consumers.map(|content| RetentionFrame(content, None));
        head.into_iter().chain(consumers).collect()
    }

    fn head_frame(&self) -> RetentionFrame {
        let mut head = self.head.clone();
        let mut operations_ends = Vec::from_iter(head.all_marks().map(|it| it.operations_end));
        if operations_ends.iter().all(Option::is_none) {
            operations_ends.clear();
        }
        let operations = head.all_marks().map(|it| it.operations);
        let extension = Extension {
            operations: operations.take(operations_ends.len()).collect(),
            size: (head.setting.as_mut()).and_then(|it| it.retention.take_size()),
            erasure: self.erasure,
            operations_ends,
        };
        let extension = Some(extension).filter(|it| *it != Extension::default());
        RetentionFrame(Content::Head(head.into()), extension)
    }

    /// Takes what follows the prefix in a frame.
    pub fn feed(&mut self, frame: &[u8]) -> io::Result<()> {
        let (content, rest) = postcard::take_from_bytes(frame).map_err(malformed_frame)?;
        match content {
            Content::Head(head) => self.head = *head,
            Content::Consumer(id, consumer) => self.consumers.insert(id, consumer),
        }
        if !rest.is_empty() {
            self.extend(postcard::from_bytes(rest).map_err(malformed_frame)?);
        }
        Ok(())
    }

    fn extend(&mut self, extension: Extension) {
        if let Some(setting) = &mut self.head.setting {
            setting.retention.add_size(extension.size);
        }
        self.erasure = extension.erasure;
        let each = (extension.operations_ends.into_iter()).zip(extension.operations);
        for (mark, (end, operations)) in self.head.all_marks().zip(each) {
            (mark.operations_end, mark.operations) = (end, operations);
        }
    }
}
