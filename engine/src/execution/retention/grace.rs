//! The backlog of deleted consumers, which the cluster holds for a while longer.
//!
//! So a deletion can be undone: the owner commits its cursor again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::consumers::{ALL_NAMES_MAX, NAMES_MAX};
use super::wire::ConsumerId;
use crate::execution::producers::wire::Place;
use crate::types::Timestamp;

pub const GRACE_PERIOD: Duration = Duration::from_hours(7 * 24);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Grace {
    place: Place,
    /// An agreed time. Nanoseconds.
    until: u64,
}

/// A name that is deleted several times has several places, because the earlier ones may be overrun.
type Key = (ConsumerId, Place);

const FIRST: Place = Place {
    decree: 0,
    index: 0,
};

#[derive(Debug, Default)]
pub(crate) struct Graces {
    all: BTreeMap<Key, Grace>,
    /// Indexes of `all`.
    by_decree: BTreeSet<(u64, Key)>,
    by_end: BTreeSet<(u64, Key)>,
    by_client: BTreeSet<([u8; 16], Place, String)>,
}

impl Graces {
    pub fn all(&self) -> impl Iterator<Item = (&ConsumerId, &Grace)> {
        self.all.iter().map(|((id, _), grace)| (id, grace))
    }

    /// Whether one more place of this client would merge with no other.
    pub(super) fn has_room(&self, client: [u8; 16], expired: u64) -> bool {
        let own = self.keys_of(client);
        own.first().is_none_or(|oldest| oldest.1.decree < expired)
            || own.len() < NAMES_MAX && self.all.len() < ALL_NAMES_MAX
    }

    /// A client with too many loses one before the `expired` decree. Otherwise its newest place merges
    /// into the one before. No client loses one to another.
    pub(super) fn begin(&mut self, id: ConsumerId, place: Place, now: Timestamp, expired: u64) {
        let client = id.client;
        let until = (now + GRACE_PERIOD).0;
        self.insert(id, Grace { place, until });
        let own = self.keys_of(client);
        if let [.., earlier, newest] = &own[..]
            && (own.len() > NAMES_MAX || self.all.len() > ALL_NAMES_MAX)
        {
            if own[0].1.decree < expired {
                return self.remove(&own[0]);
            }
            // Otherwise, many old deletions would shorten the grace of a new one.
            let mut merged = self.all[earlier];
            merged.until = merged.until.max(self.all[newest].until);
            self.remove(newest);
            self.insert(earlier.0.clone(), merged);
        }
    }

    pub(super) fn of_client(&self, client: [u8; 16]) -> Vec<ConsumerId> {
        self.keys_of(client).into_iter().map(|(id, _)| id).collect()
    }

    /// Ascending by place.
    fn keys_of(&self, client: [u8; 16]) -> Vec<Key> {
        let later = self.by_client.range((client, FIRST, String::new())..);
        let own = later.take_while(|(other, ..)| *other == client);
        own.map(|(_, place, name)| {
            let name = name.clone();
            (ConsumerId { name, client }, *place)
        })
        .collect()
    }

    /// A consumer of this name stands at `place` again. Before that place, the backlog stays. Returns
    /// whether a grace has ended.
    pub(super) fn on_commit(&mut self, id: &ConsumerId, place: Place) -> bool {
        if self.all.is_empty() {
            return false;
        }
        let later = self.all.range((id.clone(), place)..).map(|(key, _)| key);
        let ended = Vec::from_iter(later.take_while(|(other, _)| other == id).cloned());
        ended.iter().for_each(|key| self.remove(key));
        !ended.is_empty()
    }

    /// Returns whether the name had any place.
    pub(super) fn release(&mut self, id: &ConsumerId) -> bool {
        self.on_commit(id, FIRST)
    }

    pub(super) fn expire(&mut self, now: Timestamp) {
        while let Some((_, key)) = self.by_end.first().filter(|(until, _)| *until <= now.0) {
            self.remove(&key.clone());
        }
    }

    pub(super) fn next_end(&self) -> Option<Timestamp> {
        self.by_end.first().map(|(until, _)| Timestamp(*until))
    }

    /// Admins have set the agreed time back.
    pub(super) fn set_back(&mut self, now: Timestamp) {
        let latest = (now + GRACE_PERIOD).0;
        for ((id, _), grace) in std::mem::take(self).all {
            let until = grace.until.min(latest);
            self.insert(id, Grace { until, ..grace });
        }
    }

    /// The first decree from this one on in which a deleted consumer stood.
    pub(super) fn first_from(&self, decree: u64) -> Option<u64> {
        self.places_from(decree).next().map(|place| place.decree)
    }

    pub(super) fn places_in(&self, decree: u64) -> impl Iterator<Item = Place> {
        self.places_from(decree)
            .take_while(move |place| place.decree == decree)
    }

    fn places_from(&self, decree: u64) -> impl Iterator<Item = Place> {
        let first = (decree, (ConsumerId::default(), FIRST));
        self.by_decree.range(first..).map(|(_, (_, place))| *place)
    }

    pub fn insert(&mut self, id: ConsumerId, grace: Grace) {
        let by_client = (id.client, grace.place, id.name.clone());
        let key = (id, grace.place);
        self.remove(&key);
        self.by_decree.insert((grace.place.decree, key.clone()));
        self.by_end.insert((grace.until, key.clone()));
        self.by_client.insert(by_client);
        self.all.insert(key, grace);
    }

    fn remove(&mut self, key: &Key) {
        let (Some(grace), (id, place)) = (self.all.remove(key), key) else {
            return;
        };
        self.by_decree.remove(&(place.decree, key.clone()));
        self.by_end.remove(&(grace.until, key.clone()));
        self.by_client.remove(&(id.client, *place, id.name.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id() -> ConsumerId {
        ConsumerId {
            name: "index".to_owned(),
            client: [1; 16],
        }
    }

    fn place(decree: u64) -> Place {
        Place { decree, index: 0 }
    }

    #[test]
    fn a_second_deletion_holds_its_backlog_although_the_first_place_is_overrun() {
        let mut graces = Graces::default();
        graces.begin(id(), place(10), Timestamp(1), 0);
        assert!(!graces.on_commit(&id(), place(50)));
        graces.begin(id(), place(50), Timestamp(2), 0);
        assert_eq!(
            [0, 11].map(|it| graces.first_from(it)),
            [Some(10), Some(50)]
        );
        assert!(graces.on_commit(&id(), place(20)));
        assert_eq!([0, 11].map(|it| graces.first_from(it)), [Some(10), None]);
        assert!(graces.release(&id()));
        assert_eq!((graces.first_from(0), graces.next_end()), (None, None));
    }

    #[test]
    fn many_old_deletions_do_not_shorten_the_grace_of_a_new_one() {
        let (most, later) = (NAMES_MAX as u64, Timestamp(1_000));
        let mut graces = Graces::default();
        for decree in 1..=most {
            graces.begin(id(), place(decree), Timestamp(1), 0);
        }
        graces.begin(id(), place(most + 1), later, 0);
        graces.expire(Timestamp(999) + GRACE_PERIOD);
        assert_eq!(graces.first_from(0), Some(most));
        graces.expire(later + GRACE_PERIOD);
        assert_eq!(graces.first_from(0), None);
    }

    #[test]
    fn a_client_with_too_many_places_loses_an_overrun_one_before_its_newest() {
        let most = NAMES_MAX as u64;
        for (expired, first, last) in [(1, 1, None), (2, 2, Some(most + 1))] {
            let mut graces = Graces::default();
            for decree in 1..=most + 1 {
                graces.begin(id(), place(decree), Timestamp(1), expired);
            }
            assert_eq!(graces.all().count(), NAMES_MAX);
            assert_eq!(graces.first_from(0), Some(first));
            assert_eq!(graces.first_from(most + 1), last);
        }
    }
}
