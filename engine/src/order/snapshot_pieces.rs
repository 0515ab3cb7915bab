//! The files of a certified snapshot, as the fetcher gets and checks them.

use std::io;
use std::ops::Range;

use super::fetcher::{Catalog, Fetcher};
use super::links::{Links, PAUSE, Progress, drive};
use super::messages::{Question, Topic};
use crate::types::NodeSet;

/// How often it asks each learner for a piece.
const ROUNDS_MAX: usize = 3;

/// A file that consists of pieces of one length. The last one may be shorter.
pub(crate) struct SnapshotFile<F> {
    pub topic: Topic,
    pub decree: u64,
    pub piece_bytes: usize,
    pub pieces: usize,
    /// Gets the place and the bytes of a piece. None if they are wrong.
    pub check: F,
}

impl<T, F: Fn(usize, &[u8]) -> Option<T>> SnapshotFile<F> {
    /// What `check` makes of the fetcher's next pieces, at least one.
    pub async fn fetch(
        &self,
        fetcher: &mut Fetcher<T>,
        links: &mut impl Links,
        nodes: NodeSet,
    ) -> io::Result<Vec<T>> {
        for _ in 0..ROUNDS_MAX {
            let pieces = fetcher.fetch(links, nodes, self).await;
            if !pieces.is_empty() {
                return Ok(pieces);
            }
            fetcher.go_to(fetcher.next());
            let until = links.now() + PAUSE * 4;
            drive(links, |links| match links.now() < until {
                true => Progress::Wait(until),
                false => Progress::Done(()),
            })
            .await;
        }
        let what = format!("no learner sends the snapshot after decree {}", self.decree);
        Err(io::Error::new(io::ErrorKind::Interrupted, what))
    }
}

impl<T, F: Fn(usize, &[u8]) -> Option<T>> Catalog for SnapshotFile<F> {
    type Item = T;

    fn end(&self) -> u64 {
        self.pieces as u64
    }

    fn known_bytes(&self, _: u64) -> usize {
        self.piece_bytes
    }

    fn question(&self, places: Range<u64>, offset: usize, bytes_max: usize) -> Question {
        let [start, end] = [places.start, places.end].map(|place| place * self.piece_bytes as u64);
        let offset = start + offset as u64;
        Question {
            offset,
            bytes_max: bytes_max.min(usize::try_from(end - offset).unwrap_or(bytes_max)),
            ..Question::about(self.topic, self.decree)
        }
    }

    fn length(&self, _: u64, _: &[u8]) -> usize {
        self.piece_bytes
    }

    fn check(&self, place: u64, bytes: &[u8]) -> Option<T> {
        (self.check)(usize::try_from(place).ok()?, bytes)
    }
}
