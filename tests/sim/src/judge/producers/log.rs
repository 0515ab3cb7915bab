//! The operations of one name in the order, each with the calls that may have appended it.
//!
//! A holder that resumes sends the bytes of its predecessor again. So an operation may have several
//! authors, and it is a breach only if none of them fits.

use std::collections::BTreeMap;

use super::Usage;
use super::holders::Holders;
use crate::judge::order::{Order, START, Sent};
use crate::judge::origins::may_be_at;
use crate::judge::sequence::missing_neighbour;
use crate::judge::{Breach, Guarantee, Moment, NameAnswer, Place, Verdict};

pub(super) struct Log<'h> {
    pub order: &'h Order<'h>,
    pub holders: &'h Holders<'h>,
    pub records: Vec<Record<'h>>,
}

pub(super) struct Record<'h> {
    pub place: Place,
    /// It took effect between these two moments. Both ascend with the place.
    pub earliest: Moment,
    pub latest: Moment,
    pub authors: Vec<Author<'h>>,
}

#[derive(Clone, Copy)]
pub(super) struct Author<'h> {
    pub sent: Sent<'h>,
    pub generation: &'h str,
    pub sequence: u64,
    verdict: Option<Verdict>,
}

impl<'h> Log<'h> {
    pub fn of(
        order: &'h Order<'h>,
        usage: &Usage<'h>,
        holders: &'h Holders<'h>,
    ) -> Result<Log<'h>, Breach> {
        let mut senders: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for append in &usage.appends {
            for sent in Sent::all_of(append.call) {
                senders.entry(sent.content()).or_default().push(Author {
                    sent,
                    generation: &append.head.generation,
                    sequence: append.head.sequence.saturating_add(sent.position as u64),
                    verdict: append.head.verdict,
                });
            }
        }
        let mut log = Log {
            order,
            holders,
            records: Vec::new(),
        };
        let mut earliest = Moment(0);
        for (&place, operation) in &order.operations {
            earliest = earliest.max(operation.origin.map_or(Moment(0), |sent| sent.call.began));
            if let Some(all) = senders.get(&operation.content) {
                let authors = all
                    .iter()
                    .copied()
                    .filter(|one| may_be_at(one.sent, place))
                    .collect();
                log.push(Record {
                    place,
                    earliest,
                    latest: operation.known,
                    authors,
                })?;
            }
        }
        let mut latest = Moment::NEVER;
        for record in log.records.iter_mut().rev() {
            latest = latest.min(record.latest);
            record.latest = latest;
        }
        Ok(log)
    }

    /// False if a restore has begun a new order, in which names keep their `next`.
    pub fn begins_at_zero(&self) -> bool {
        self.order.shared_with(0) >= START
    }

    /// Drops the authors that cannot have appended the operation. Fails if none is left.
    fn push(&mut self, mut record: Record<'h>) -> Result<(), Breach> {
        let Record {
            place,
            earliest,
            latest,
            ..
        } = record;
        let (order, cluster) = (self.order, self.order.decider(place));
        let told = Vec::from_iter(
            record
                .authors
                .iter()
                .copied()
                .filter(|one| one.sent.receipt() == Some(place..=place)),
        );
        let mut demand = |guarantee: Guarantee, why: &str, fits: &dyn Fn(&Author<'h>) -> bool| {
            record.authors.retain(fits);
            if record.authors.is_empty() {
                let content = order.operations[&place].content;
                return guarantee.broken(format!("{content} stands at {place}, but {why}"));
            }
            Ok(())
        };
        demand(
            Guarantee::TrueVerdict,
            "the answers differ on its sequence, or on which call was new",
            &|one| {
                let agrees = |other: &Author<'_>| {
                    other.sequence == one.sequence
                        && (other.verdict != Some(Verdict::New)
                            || std::ptr::eq(other.sent.call, one.sent.call))
                };
                one.sent.call.cluster == cluster
                    && one.sent.call.began <= latest
                    && told.iter().all(agrees)
            },
        )?;
        demand(Guarantee::WholeBatches, "its batch is not whole", &|one| {
            missing_neighbour(order, one.sent, place).is_none()
        })?;
        demand(Guarantee::Fenced, "its generation had ended", &|one| {
            !self
                .holders
                .is_fenced(one.generation, cluster, earliest.max(one.sent.call.began))
        })?;
        demand(
            Guarantee::Prefix,
            "its sequence was not the next one of its holder",
            &|one| self.may_continue(one, place),
        )?;
        self.records.push(record);
        Ok(())
    }

    fn may_continue(&self, author: &Author<'_>, place: Place) -> bool {
        let Author {
            generation,
            sequence,
            ..
        } = *author;
        let open = self.holders.open_of(generation);
        let first = match open.map(|open| &open.answer) {
            Some(NameAnswer::Held { next, .. }) => *next,
            _ => sequence,
        };
        let last = self.records.last();
        let is_adjacent = self
            .order
            .covers(last.map_or(START, |last| last.place), place);
        let follows = |next: u64| sequence == next || sequence > next && !is_adjacent;
        let Some(last) = last else {
            return follows(first) && (follows(0) || !self.begins_at_zero());
        };
        last.authors.iter().any(|before| {
            if before.generation == generation {
                return follows(before.sequence + 1);
            }
            let is_older = self
                .holders
                .open_of(before.generation)
                .is_some_and(|other| self.holders.was_known_before(generation, other.began));
            let is_reset = follows(0)
                && self
                    .holders
                    .may_be_deleted(before.generation, author.sent.call.began);
            !is_older && follows(first) && (follows(before.sequence + 1) || is_reset)
        })
    }
}
