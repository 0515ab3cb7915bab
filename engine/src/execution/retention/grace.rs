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

#[derive(Debug, Default)]
pub(crate) struct Graces {
    all: BTreeMap<ConsumerId, Grace>,
    /// Indexes of `all`.
    by_decree: BTreeSet<(u64, ConsumerId)>,
    by_end: BTreeSet<(u64, ConsumerId)>,
    by_client: BTreeSet<([u8; 16], Place, String)>,
}

impl Graces {
    pub fn all(&self) -> impl Iterator<Item = (&ConsumerId, &Grace)> {
        self.all.iter()
    }

    /// A client with too many loses the one that holds least. No client loses one to another.
    pub(super) fn begin(&mut self, id: ConsumerId, place: Place, now: Timestamp) {
        let place = self
            .remove(&id)
            .map_or(place, |earlier| earlier.place.min(place));
        let client = id.client;
        let until = (now + GRACE_PERIOD).0;
        self.insert(id, Grace { place, until });
        let own = self.of_client(client);
        if own.len() > NAMES_MAX || own.len() > 1 && self.all.len() > ALL_NAMES_MAX {
            self.remove(&own[own.len() - 1]);
        }
    }

    /// Ascending by place.
    pub(super) fn of_client(&self, client: [u8; 16]) -> Vec<ConsumerId> {
        let first = Place {
            decree: 0,
            index: 0,
        };
        let later = self.by_client.range((client, first, String::new())..);
        let own = later.take_while(|(other, ..)| *other == client);
        own.map(|(.., name)| ConsumerId {
            name: name.clone(),
            client,
        })
        .collect()
    }

    /// A consumer of this name stands at `place` again. Before that place, the backlog stays.
    pub(super) fn on_commit(&mut self, id: &ConsumerId, place: Place) {
        if self.all.get(id).is_some_and(|grace| place <= grace.place) {
            self.remove(id);
        }
    }

    pub(super) fn expire(&mut self, now: Timestamp) {
        while let Some((_, id)) = self.by_end.first().filter(|(until, _)| *until <= now.0) {
            self.remove(&id.clone());
        }
    }

    pub(super) fn next_end(&self) -> Option<Timestamp> {
        self.by_end.first().map(|(until, _)| Timestamp(*until))
    }

    /// Admins have set the agreed time back.
    pub(super) fn set_back(&mut self, now: Timestamp) {
        let latest = (now + GRACE_PERIOD).0;
        for (id, grace) in std::mem::take(self).all {
            let until = grace.until.min(latest);
            self.insert(id, Grace { until, ..grace });
        }
    }

    /// The first decree from this one on in which a deleted consumer stood.
    pub(super) fn first_from(&self, decree: u64) -> Option<u64> {
        let mut later = self.by_decree.range((decree, ConsumerId::default())..);
        later.next().map(|(decree, _)| *decree)
    }

    pub(super) fn places_in(&self, decree: u64) -> impl Iterator<Item = Place> {
        let later = self.by_decree.range((decree, ConsumerId::default())..);
        let within = later.take_while(move |(at, _)| *at == decree);
        within.map(|(_, id)| self.all[id].place)
    }

    pub fn insert(&mut self, id: ConsumerId, grace: Grace) {
        self.by_decree.insert((grace.place.decree, id.clone()));
        self.by_end.insert((grace.until, id.clone()));
        self.by_client
            .insert((id.client, grace.place, id.name.clone()));
        self.all.insert(id, grace);
    }

    pub(super) fn remove(&mut self, id: &ConsumerId) -> Option<Grace> {
        let grace = self.all.remove(id)?;
        self.by_decree.remove(&(grace.place.decree, id.clone()));
        self.by_end.remove(&(grace.until, id.clone()));
        self.by_client
            .remove(&(id.client, grace.place, id.name.clone()));
        Some(grace)
    }
}
