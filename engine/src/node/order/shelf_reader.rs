//! Reads the decrees of a shelf, and caches the recently used parts.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::notes_index::NotesIndex;
use super::part::{Part, Place, Stored};
use super::part_writer::PartWriter;
use super::shelf::Shelf;
use crate::disk::aside::is_rot;

/// The bounds of the cache. The most recently used part does not count towards the bytes.
const PARTS_MAX: usize = 4;
const PART_BYTES_MAX: usize = 16 << 20;
/// A certificate is stored in the part of its decree, or in one of the next few parts.
const LATER_PARTS_SEARCHED: usize = 3;
/// Bounds the work for one question.
const SEARCHED_MAX: usize = 64;

pub(super) struct ShelfReader {
    pub shelf: Arc<Shelf>,
    /// The cached parts, least recently used first.
    parts: VecDeque<Part>,
    index: NotesIndex,
    /// The slice that was read last, and the first decree of its part.
    slice: Option<(u64, Part)>,
    generation: u64,
}

impl ShelfReader {
    pub fn new(shelf: Arc<Shelf>) -> ShelfReader {
        ShelfReader {
            shelf,
            parts: VecDeque::new(),
            index: NotesIndex::default(),
            slice: None,
            generation: 0,
        }
    }

    fn forget_outdated(&mut self) {
        let generation = self.shelf.lock().generation();
        if std::mem::replace(&mut self.generation, generation) != generation {
            self.parts.clear();
            self.index.clear();
            self.slice = None;
        }
    }

    /// As much of the part at `first` as this decree needs.
    fn part_with(&mut self, first: u64, decree: u64) -> io::Result<&mut Part> {
        self.forget_outdated();
        self.slice.take_if(|(part, slice)| {
            *part != first || !(slice.first..slice.end()).contains(&decree)
        });
        if self.slice.is_none() && self.parts.iter().all(|part| part.first != first) {
            let slice = self.index.find(first, decree);
            let opened = slice.and_then(|it| Part::open_slice(&self.shelf.folder, it).ok());
            self.slice = opened.map(|slice| (first, slice));
        }
        match self.slice {
            Some((_, ref mut slice)) => Ok(slice),
            None => self.part(first, decree),
        }
    }

    /// The part that begins at `first`. Reads new records if the cached notes end before `needed`.
    fn part(&mut self, first: u64, needed: u64) -> io::Result<&mut Part> {
        let parts = &mut self.parts;
        if parts.back().is_none_or(|part| part.first != first) {
            parts.back_mut().into_iter().for_each(Part::release);
            let known = parts.iter().position(|part| part.first == first);
            let part = match known.and_then(|place| parts.remove(place)) {
                Some(part) => part,
                None => Part::open(&self.shelf.folder, first)?,
            };
            while parts.len() >= PARTS_MAX
                || parts.iter().map(Part::memory).sum::<usize>() > PART_BYTES_MAX
            {
                parts.pop_front().inspect(|part| self.index.add(part));
            }
            parts.push_back(part);
        }
        let part = parts.back_mut().expect("it was just added");
        if part.end() <= needed {
            part.refresh()?;
        }
        Ok(part)
    }

    /// Calls `look` on the part that should hold the decree. On failure, marks the part for the
    /// scrub.
    fn look<'a, T>(
        &'a mut self,
        decree: u64,
        look: impl FnOnce(&'a mut Part) -> io::Result<T>,
    ) -> io::Result<T> {
        let first = self.shelf.lock().part_of(decree);
        let first = first.ok_or(io::ErrorKind::NotFound)?;
        let shelf = Arc::clone(&self.shelf);
        let found = self.part_with(first, decree).and_then(look);
        if found.is_err() {
            shelf.lock().suspect(first);
        }
        found
    }

    pub fn decree(&mut self, decree: u64) -> Option<Stored<'_>> {
        let missing = || io::ErrorKind::NotFound.into();
        self.look(decree, |part| part.decree(decree).ok_or_else(missing))
            .ok()
    }

    /// The decree with its body.
    pub fn whole(&mut self, decree: u64) -> io::Result<(Stored<'_>, &[u8])> {
        self.look(decree, |part| part.whole(decree))
    }

    /// The certificates of these decrees in ascending order, up to about `bytes_max` bytes.
    pub fn certificates(&mut self, decrees: Range<u64>, bytes_max: usize) -> Vec<(u64, Vec<u8>)> {
        let contents = self.shelf.lock();
        let first = contents.parts().range(..=decrees.start).next_back();
        let later = contents
            .parts()
            .range(first.map_or(0, |(first, _)| *first)..);
        let searched: Vec<u64> = later.map(|(first, _)| *first).take(SEARCHED_MAX).collect();
        drop(contents);
        self.forget_outdated();
        let mut found = Vec::<(u64, Vec<u8>)>::new();
        let mut bytes = 0;
        let mut beyond = 0;
        for first in searched {
            beyond += usize::from(first >= decrees.end);
            if beyond > LATER_PARTS_SEARCHED || bytes >= bytes_max {
                break;
            }
            let part = self.part(first, u64::MAX);
            for (decree, certificate) in part.iter().flat_map(|part| part.certificates()) {
                if decree >= decrees.end || bytes >= bytes_max {
                    return found;
                }
                if decree >= found.last().map_or(decrees.start, |(last, _)| last + 1) {
                    bytes += certificate.len();
                    found.push((decree, certificate.to_vec()));
                }
            }
        }
        found
    }

    /// Copies decrees and their certificates from the start of this range into one incoming part of
    /// `to`. Stops when the part is full, or at the first unreadable decree.
    pub fn copy(
        &mut self,
        decrees: Range<u64>,
        to: &Shelf,
        bytes_max: u64,
    ) -> io::Result<PartWriter> {
        let mut copy = PartWriter::incoming(&to.folder, decrees.start)?;
        for decree in decrees {
            match self.whole(decree) {
                Ok(_) if copy.is_full(bytes_max) => break,
                Ok((stored, body)) => copy.add(Stored {
                    body: Place::Here(body),
                    ..stored
                })?,
                Err(error) if is_rot(&error) => break,
                Err(error) => return Err(error),
            }
        }
        if !copy.decrees.is_empty() {
            for (decree, bytes) in self.certificates(copy.decrees.clone(), usize::MAX) {
                copy.add_certificate(decree, &bytes);
            }
        }
        Ok(copy)
    }

    /// Closes the bodies files, so that deleting them frees space.
    pub fn release(&mut self) {
        self.parts.iter_mut().for_each(Part::release);
        self.slice = None;
    }
}
