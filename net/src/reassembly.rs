//! Reassembly on a stream: fragments arrive in order, so there is one incomplete message at a time.
//! A missing or foreign fragment ends the link. `fragments` does this for datagrams.

use std::ops::Range;

use crate::packet::{Fragment, PacketError};
use crate::pool::{Body, BodyMut, Pool};

/// Joins the fragments of one message at a time, in the buffer that the message keeps.
#[derive(Debug)]
pub(crate) struct Reassembly {
    message_bytes_max: usize,
    /// None between messages.
    buffer: Option<BodyMut>,
    /// The end of the last fragment.
    end: usize,
    /// The current message, or the newest one.
    id: u64,
}

impl Reassembly {
    pub fn new(message_bytes_max: usize) -> Self {
        Self {
            message_bytes_max,
            buffer: None,
            end: 0,
            id: 0,
        }
    }

    /// Adds a fragment. Returns its message if that is complete.
    pub fn add(
        &mut self,
        fragment: &Fragment<'_>,
        pool: &Pool,
    ) -> Result<Option<Body>, PacketError> {
        let place = self.reserve(fragment, fragment.bytes.len(), pool)?;
        self.message_mut()[place].copy_from_slice(fragment.bytes);
        Ok(self.take_complete())
    }

    /// Checks the header of a fragment of `length` bytes. Returns their place in the message, which
    /// the caller must fill.
    pub fn reserve(
        &mut self,
        &Fragment {
            id, offset, total, ..
        }: &Fragment<'_>,
        length: usize,
        pool: &Pool,
    ) -> Result<Range<usize>, PacketError> {
        let refused = PacketError::Fragment(id, offset, total);
        let (place, total) = (offset as usize..offset as usize + length, total as usize);
        let fits = match &self.buffer {
            Some(buffer) => id == self.id && total == buffer.len() && place.start == self.end,
            None => id > self.id && total <= self.message_bytes_max && place.start == 0,
        };
        // Without the second check a sender could send empty fragments for ever.
        if !fits || place.is_empty() || place.end > total {
            return Err(refused);
        }
        self.buffer.get_or_insert_with(|| pool.take(total));
        (self.id, self.end) = (id, place.end);
        Ok(place)
    }

    /// The buffer of the incomplete message.
    pub fn message(&self) -> &[u8] {
        self.buffer.as_deref().unwrap_or_default()
    }

    pub fn message_mut(&mut self) -> &mut [u8] {
        self.buffer.as_deref_mut().unwrap_or_default()
    }

    /// The message, if its last fragment was reserved.
    pub fn take_complete(&mut self) -> Option<Body> {
        let complete = self.buffer.take_if(|buffer| buffer.len() == self.end);
        complete.map(BodyMut::freeze)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fragments_must_continue_their_message_within_the_limit() {
        let part = |id, offset, total, bytes| Fragment {
            id,
            offset,
            total,
            bytes,
        };
        let refused = |earlier: &[Fragment<'_>], last: Fragment<'_>| {
            let (mut reassembly, pool) = (Reassembly::new(100), Pool::new(0));
            for fragment in earlier {
                reassembly.add(fragment, &pool).unwrap();
            }
            reassembly.add(&last, &pool).unwrap_err();
        };
        refused(&[], part(1, 0, 101, b"too long"));
        refused(&[], part(1, 0, 0, b""));
        refused(&[], part(1, 1, 10, b"not the start"));
        refused(&[], part(0, 0, 10, b"ids begin at 1"));
        refused(&[], part(1, 0, 10, b""));
        refused(&[], part(1, 0, 3, b"more than total"));
        refused(&[part(1, 0, 10, b"abc")], part(2, 3, 10, b"other id"));
        refused(&[part(1, 0, 10, b"abc")], part(1, 4, 10, b"gap"));
        refused(&[part(1, 0, 10, b"abc")], part(1, 3, 11, b"total"));
    }
}
