//! A chunk: everything that one turn of a lane received, as one item of the queue to the order
//! loop.
//!
//! Handing a chunk over costs an atomic or two and perhaps a wake-up, so the messages in it share
//! that cost. The order loop gives chunks back empty, with their memory.

use std::vec::Drain;

use twostep_net::__private::LinkOrigin;
use twostep_net::LinkId;

use crate::node::links::report::LinksReport;
use crate::protocol::client_auth::prechecked::Prechecked;
use crate::types::Party;

/// A lane hands a chunk of this size over before its turn ends, so that the order loop works while
/// the lane reads.
const FULL_BYTES: usize = 128 << 10;
const FULL_PRECHECKED: usize = 32;
/// The memory that an empty chunk keeps.
const KEPT_BYTES: usize = 1 << 20;
const KEPT_ARRIVALS: usize = 1 << 14;

/// What a lane has received, in the order of arrival.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    arrivals: Vec<Arrival>,
    bytes: Vec<u8>,
    prechecked: Vec<Prechecked>,
    reports: Vec<(u64, LinksReport)>,
}

#[derive(Debug)]
enum Arrival {
    Bytes {
        link: LinkId,
        from: Party,
        len: usize,
    },
    Prechecked,
    Up {
        link: LinkId,
        party: Party,
        origin: Option<Box<LinkOrigin>>,
    },
    Down {
        link: LinkId,
        party: Party,
    },
    Report,
    Entered,
}

#[derive(Debug)]
pub(super) enum Item<'a> {
    /// A message as it came.
    Bytes {
        link: LinkId,
        from: Party,
        bytes: &'a [u8],
    },
    /// A message that the lane has checked.
    Prechecked(Prechecked),
    /// A link of the lane is up. Links to nodes have an origin.
    Up {
        link: LinkId,
        party: Party,
        origin: Option<LinkOrigin>,
    },
    /// A link of the lane is down.
    Down { link: LinkId, party: Party },
    /// The report of the lane for this round.
    Report(u64, Box<LinksReport>),
    /// The lane has entered the next epoch.
    Entered,
}

impl Chunk {
    pub fn is_empty(&self) -> bool {
        self.arrivals.is_empty()
    }

    /// Whether it is worth handing over within a turn.
    pub fn is_full(&self) -> bool {
        self.bytes.len() >= FULL_BYTES || self.prechecked.len() >= FULL_PRECHECKED
    }

    pub fn push_bytes(&mut self, link: LinkId, from: Party, bytes: &[u8]) {
        let len = bytes.len();
        self.arrivals.push(Arrival::Bytes { link, from, len });
        self.bytes.extend_from_slice(bytes);
    }

    pub fn push_prechecked(&mut self, message: Prechecked) {
        self.arrivals.push(Arrival::Prechecked);
        self.prechecked.push(message);
    }

    pub fn prechecked(&mut self) -> &mut [Prechecked] {
        &mut self.prechecked
    }

    pub fn push_up(&mut self, link: LinkId, party: Party, origin: Option<LinkOrigin>) {
        let origin = origin.map(Box::new);
        self.arrivals.push(Arrival::Up {
            link,
            party,
            origin,
        });
    }

    pub fn push_down(&mut self, link: LinkId, party: Party) {
        self.arrivals.push(Arrival::Down { link, party });
    }

    pub fn push_report(&mut self, round: u64, report: LinksReport) {
        self.arrivals.push(Arrival::Report);
        self.reports.push((round, report));
    }

    pub fn push_entered(&mut self) {
        self.arrivals.push(Arrival::Entered);
    }

    /// Takes everything out, in order.
    pub fn drain(&mut self) -> Items<'_> {
        Items {
            arrivals: self.arrivals.drain(..),
            bytes: &self.bytes,
            prechecked: self.prechecked.drain(..),
            reports: self.reports.drain(..),
        }
    }

    /// Empties the chunk and keeps its memory up to a bound.
    pub fn clear(&mut self) {
        self.arrivals.clear();
        self.arrivals.shrink_to(KEPT_ARRIVALS);
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES);
        self.prechecked.clear();
        self.reports.clear();
    }
}

pub(super) struct Items<'a> {
    arrivals: Drain<'a, Arrival>,
    bytes: &'a [u8],
    prechecked: Drain<'a, Prechecked>,
    reports: Drain<'a, (u64, LinksReport)>,
}

impl<'a> Iterator for Items<'a> {
    type Item = Item<'a>;

    fn next(&mut self) -> Option<Item<'a>> {
        Some(match self.arrivals.next()? {
            Arrival::Bytes { link, from, len } => {
                let (bytes, rest) = self.bytes.split_at(len);
                self.bytes = rest;
                Item::Bytes { link, from, bytes }
            }
            Arrival::Prechecked => Item::Prechecked(
                self.prechecked
                    .next()
                    .expect("one was pushed with its arrival"),
            ),
            Arrival::Up {
                link,
                party,
                origin,
            } => Item::Up {
                link,
                party,
                origin: origin.map(|origin| *origin),
            },
            Arrival::Down { link, party } => Item::Down { link, party },
            Arrival::Entered => Item::Entered,
            Arrival::Report => {
                let report = self.reports.next();
                let (round, report) = report.expect("one was pushed with its arrival");
                Item::Report(round, Box::new(report))
            }
        })
    }
}
