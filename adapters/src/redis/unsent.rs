//! The replies that a client has not read yet.

use std::collections::VecDeque;

/// The first piece grows up to this length, so that few replies take little memory.
const GROWTH_BYTES_MAX: usize = 64 << 10;
/// The capacity of further pieces, unless a reply is longer.
const PIECE_BYTES: usize = 256 << 10;

/// In pieces, because one buffer that doubles leaves its old copies in the allocator.
#[derive(Default)]
pub struct Unsent {
    pieces: VecDeque<Vec<u8>>,
}

impl Unsent {
    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    pub fn len(&self) -> usize {
        self.pieces.iter().map(Vec::len).sum()
    }

    pub fn capacity(&self) -> usize {
        self.pieces.iter().map(Vec::capacity).sum()
    }

    /// Lets `write` append one reply of about this many bytes.
    pub fn push(&mut self, bytes: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let takes = |piece: &Vec<u8>| piece.len() + bytes <= piece.capacity().max(GROWTH_BYTES_MAX);
        match self.pieces.back_mut() {
            Some(last) if takes(last) => write(last),
            Some(_) => write(
                self.pieces
                    .push_back_mut(Vec::with_capacity(bytes.max(PIECE_BYTES))),
            ),
            None => write(self.pieces.push_back_mut(Vec::new())),
        }
    }

    /// Offers the bytes to `write`, which says how many it took, until it leaves some or fails.
    pub fn drain<E>(&mut self, mut write: impl FnMut(&[u8]) -> Result<usize, E>) -> Result<(), E> {
        while let Some(first) = self.pieces.front_mut() {
            let count = write(first)?;
            if count < first.len() {
                first.drain(..count);
                return Ok(());
            }
            self.pieces.pop_front();
        }
        *self = Unsent::default();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_leave_in_their_order_however_few_a_socket_takes() {
        let (mut unsent, mut queued, mut sent) = (Unsent::default(), Vec::new(), Vec::new());
        for round in 0..200 {
            if round < 40 {
                let reply = vec![round; 60_001];
                unsent.push(reply.len(), |out| out.extend_from_slice(&reply));
                queued.extend_from_slice(&reply);
            }
            let blocks = round % 7 == 0;
            let _ = unsent.drain(|bytes| {
                if blocks {
                    return Err(());
                }
                let count = bytes.len().min(25_000);
                sent.extend_from_slice(&bytes[..count]);
                Ok(count)
            });
            assert_eq!(unsent.len(), queued.len() - sent.len());
            assert!(
                unsent
                    .pieces
                    .iter()
                    .all(|one| one.capacity() <= PIECE_BYTES)
            );
        }
        assert!(sent == queued);
        assert_eq!((unsent.is_empty(), unsent.pieces.capacity()), (true, 0));
    }
}
