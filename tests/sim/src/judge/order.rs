//! Joins all streams into one order, which none of them may contradict.
//!
//! After a restore, each cluster has its own [`Order`]. Up to the backup they are the same, so
//! streams and answers of one cluster count for the other one, too.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use super::{Breach, Call, Entry, Guarantee, History, Moment, Place, Stream};

pub(super) const START: Place = Place {
    decree: 1,
    index: 0,
};

/// What a history shows of the order of one cluster.
pub(super) struct Order<'h> {
    pub history: &'h History,
    pub cluster: usize,
    /// The calls that went to this cluster, or to an earlier one.
    pub calls: Vec<&'h Call>,
    pub operations: BTreeMap<Place, Operation<'h>>,
    /// The places of each content, ascending.
    pub places: BTreeMap<Content<'h>, Vec<Place>>,
    /// All operations in these ranges are known. They ascend, and do not touch each other.
    covered: Vec<RangeInclusive<Place>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Content<'h> {
    pub bytes: &'h [u8],
    pub client: &'h str,
}

pub(super) struct Operation<'h> {
    pub content: Content<'h>,
    pub time_ns: Option<u64>,
    /// The stream or call that named it first.
    pub source: &'h str,
    /// When a user first knew that it is in the order.
    pub known: Moment,
    /// The earliest call that may have appended it. None if its client is not recorded.
    pub origin: Option<Sent<'h>>,
}

/// One operation of a call.
#[derive(Clone, Copy)]
pub(super) struct Sent<'h> {
    pub call: &'h Call,
    pub position: usize,
}

impl<'h> Order<'h> {
    pub fn of_streams(history: &'h History, cluster: usize) -> Result<Order<'h>, Breach> {
        let calls = history.calls.iter().filter(|call| call.cluster <= cluster);
        let mut order = Order {
            history,
            cluster,
            calls: calls.collect(),
            operations: BTreeMap::new(),
            places: BTreeMap::new(),
            covered: Vec::new(),
        };
        let mut spans = Vec::new();
        for stream in &history.streams {
            check_ascent(stream)?;
            let Some(span) = order.span_of(stream) else {
                continue;
            };
            for entry in stream
                .entries
                .iter()
                .filter(|one| span.contains(&one.place))
            {
                order.add_entry(stream, entry)?;
            }
            spans.push((stream, span));
        }
        spans.sort_by_key(|(_, span)| *span.start());
        for (stream, span) in spans {
            order.check_gaps(stream, &span)?;
            match order.covered.last_mut() {
                Some(last) if *span.start() <= last.end().next() => {
                    *last = *last.start()..=*last.end().max(span.end());
                }
                _ => order.covered.push(span),
            }
        }
        Ok(order)
    }

    /// Whether streams show all operations from `first` to `last`.
    pub fn covers(&self, first: Place, last: Place) -> bool {
        let after = self.covered.partition_point(|one| *one.start() <= first);
        let range = self.covered[..after].last();
        range.is_some_and(|range| last <= *range.end())
    }

    /// The last place up to which another cluster has the same order.
    pub fn shared_with(&self, other: usize) -> Place {
        let restores = &self.history.restores[other.min(self.cluster)..other.max(self.cluster)];
        let backups = restores.iter().map(|restore| restore.last_decree);
        Place::end_of(backups.min().unwrap_or(u64::MAX))
    }

    /// The cluster that decided a place.
    pub fn decider(&self, place: Place) -> usize {
        let earlier = (0..self.cluster).find(|earlier| place <= self.shared_with(*earlier));
        earlier.unwrap_or(self.cluster)
    }

    pub fn places_of(&self, content: Content<'h>) -> &[Place] {
        self.places.get(&content).map_or(&[], Vec::as_slice)
    }

    /// Returns the operation at this place, which is `new` unless one was known.
    pub fn insert(&mut self, place: Place, new: Operation<'h>) -> &mut Operation<'h> {
        self.operations.entry(place).or_insert_with(|| {
            let places = self.places.entry(new.content).or_default();
            places.insert(places.partition_point(|other| *other < place), place);
            new
        })
    }

    /// The streams of this cluster that claim to be current, with that moment and their last place.
    pub fn current_streams(&self) -> impl Iterator<Item = (&'h Stream, Moment, Place)> {
        let streams = self.history.streams.iter();
        let own = streams.filter(|stream| stream.cluster == self.cluster);
        own.filter_map(|stream| {
            let last = last_place(stream).or(stream.from).unwrap_or(START);
            Some((stream, stream.current_at?, last))
        })
    }

    /// Streams show all that was appended before this moment.
    pub fn complete_at(&self) -> Moment {
        let current = self.current_streams().map(|(_, at, last)| (last, at));
        let operations = self.operations.iter();
        let called = operations.filter_map(|(place, one)| Some((*place, one.origin?.call.began)));
        let is_covered = |place: Place| place <= START || self.covers(START, place);
        let moments = current
            .chain(called)
            .filter(|(place, _)| is_covered(*place));
        moments.map(|(_, at)| at).max().unwrap_or_default()
    }

    /// The places of this cluster that a stream covers.
    fn span_of(&self, stream: &Stream) -> Option<RangeInclusive<Place>> {
        let first = stream
            .from
            .or(stream.entries.first().map(|one| one.place))?;
        let span = first.max(START)..=last_place(stream)?.min(self.shared_with(stream.cluster));
        (!span.is_empty()).then_some(span)
    }

    fn add_entry(&mut self, stream: &'h Stream, entry: &'h Entry) -> Result<(), Breach> {
        let content = Content {
            bytes: &entry.operation,
            client: &entry.client,
        };
        let new = Operation {
            content,
            time_ns: entry.time_ns,
            source: &stream.name,
            known: entry.seen,
            origin: None,
        };
        let first = self.insert(entry.place, new);
        first.known = first.known.min(entry.seen);
        first.time_ns = first.time_ns.or(entry.time_ns);
        let (name, place, other) = (&stream.name, entry.place, first.source);
        if first.content != content {
            let what = format!(
                "{name} has {content} at {place}, but {other} has {}",
                first.content
            );
            return Guarantee::OneOrder.broken(what);
        }
        if entry.time_ns.is_some() && entry.time_ns != first.time_ns {
            let what = format!("{name} has another time at {place} than an earlier stream");
            return Guarantee::OneOrder.broken(what);
        }
        Ok(())
    }

    fn check_gaps(&self, stream: &Stream, span: &RangeInclusive<Place>) -> Result<(), Breach> {
        for (place, one) in self.operations.range(span.clone()) {
            let own = stream.entries.binary_search_by_key(place, |own| own.place);
            if own.is_err() {
                return Guarantee::OneOrder.broken(format!(
                    "{} skips {} at {place}, which {} has",
                    stream.name, one.content, one.source
                ));
            }
        }
        Ok(())
    }
}

impl<'h> Sent<'h> {
    pub fn all_of(call: &'h Call) -> impl Iterator<Item = Sent<'h>> {
        (0..call.operations.len()).map(move |position| Sent { call, position })
    }

    pub fn content(self) -> Content<'h> {
        Content {
            bytes: &self.call.operations[self.position],
            client: &self.call.client,
        }
    }

    /// The places that a receipt leaves for it: one, or a whole decree.
    pub fn receipt(self) -> Option<RangeInclusive<Place>> {
        let mut offset = self.position;
        for receipt in &self.call.receipts {
            if offset >= receipt.count {
                offset -= receipt.count;
                continue;
            }
            let decree = receipt.decree;
            let Some(first) = receipt.index else {
                return Some(Place::start_of(decree)..=Place::end_of(decree));
            };
            let index = first.saturating_add(u32::try_from(offset).unwrap_or(u32::MAX));
            return Some(Place { decree, index }..=Place { decree, index });
        }
        None
    }
}

impl fmt::Display for Content<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let beginning = &self.bytes[..self.bytes.len().min(80)];
        write!(
            f,
            "\"{}\" of client {:.8}",
            beginning.escape_ascii(),
            self.client
        )
    }
}

fn last_place(stream: &Stream) -> Option<Place> {
    stream
        .entries
        .last()
        .map(|one| one.place)
        .max(stream.through)
}

fn check_ascent(stream: &Stream) -> Result<(), Breach> {
    let mut next = stream.from.unwrap_or_default().max(START);
    for Entry { place, .. } in &stream.entries {
        if *place < next {
            let what = format!("{} goes back to {place} from {next}", stream.name);
            return Guarantee::OneOrder.broken(what);
        }
        next = place.next();
    }
    Ok(())
}
