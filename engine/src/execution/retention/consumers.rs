//! The places of named consumers, and the digests with which replicas of one name are compared.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::wire::{ConsumerId, Report, RetentionRefusal};
use crate::execution::members::Members;
use crate::execution::producers::wire::Place;
use crate::types::ClientId;

/// The most consumers of one client, and of all, without groups.
pub(super) const NAMES_MAX: usize = 256;
pub(super) const ALL_NAMES_MAX: usize = 16_384;
/// Each consumer keeps its newest digests, since its peers reach a place at other times.
const REPORTS_MAX: usize = 16;
/// The most commits of one client in one second of agreed time.
pub(super) const COMMITS_MAX: u32 = 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Consumer {
    pub place: Place,
    /// Ascending by place.
    pub reports: VecDeque<Report>,
    /// The newest place for which it and a peer have reported digests.
    compared_at: Option<Place>,
    pub is_diverged: bool,
}

#[derive(Debug, Default)]
pub(super) struct Consumers {
    all: BTreeMap<ConsumerId, Arc<Consumer>>,
    /// Indexes of `all`.
    by_decree: BTreeSet<(u64, ConsumerId)>,
    by_client: BTreeMap<[u8; 16], usize>,
}

/// Counts the commits of each client in the present second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CommitRate {
    second: u64,
    commits: BTreeMap<[u8; 16], u32>,
}

impl CommitRate {
    pub fn admit(&mut self, client: [u8; 16], time_ns: u64) -> Result<(), RetentionRefusal> {
        let second = time_ns / 1_000_000_000;
        if std::mem::replace(&mut self.second, second) != second {
            self.commits.clear();
        }
        let commits = self.commits.entry(client).or_default();
        if *commits == COMMITS_MAX {
            return Err(RetentionRefusal::TooOften);
        }
        *commits += 1;
        Ok(())
    }
}

impl Consumers {
    pub fn get(&self, id: &ConsumerId) -> Option<&Consumer> {
        self.all.get(id).map(Arc::as_ref)
    }

    /// Ascending. The default id is below all others.
    pub fn after(
        &self,
        id: &ConsumerId,
    ) -> impl Iterator<Item = (&ConsumerId, &Arc<Consumer>)> + use<'_> {
        self.all.range((Bound::Excluded(id), Bound::Unbounded))
    }

    /// The first decree from this one on in which a consumer stands.
    pub fn first_from(&self, decree: u64) -> Option<u64> {
        let mut later = self.by_decree.range((decree, ConsumerId::default())..);
        later.next().map(|(decree, _)| *decree)
    }

    /// The places of the consumers that stand in this decree.
    pub fn places_in(&self, decree: u64) -> impl Iterator<Item = Place> {
        let later = self.by_decree.range((decree, ConsumerId::default())..);
        let within = later.take_while(move |(at, _)| *at == decree);
        within.map(|(_, id)| self.all[id].place)
    }

    /// Whether another client has a consumer of this name.
    pub fn has_peer(&self, id: &ConsumerId) -> bool {
        let before = self.all.range(..id).next_back();
        let mut neighbours = before.into_iter().chain(self.after(id).next());
        neighbours.any(|(other, _)| other.name == id.name)
    }

    pub fn insert(&mut self, id: ConsumerId, consumer: Arc<Consumer>) {
        self.remove(&id);
        self.by_decree.insert((consumer.place.decree, id.clone()));
        *self.by_client.entry(id.client).or_default() += 1;
        self.all.insert(id, consumer);
    }

    pub fn remove(&mut self, id: &ConsumerId) -> Option<Arc<Consumer>> {
        let (id, consumer) = self.all.remove_entry(id)?;
        if let Some(names @ 2..) = self.by_client.remove(&id.client) {
            self.by_client.insert(id.client, names - 1);
        }
        let was_indexed = self.by_decree.remove(&(consumer.place.decree, id));
        assert!(was_indexed, "the index has each consumer");
        Some(consumer)
    }

    /// A replica of this name is gone. Clears the findings that no remaining replica was compared for,
    /// or a liar could withdraw its side of a tie, and leave the honest replica as the only diverged one.
    pub fn drop_lone_findings(&mut self, name: &str) {
        let mut replicas = Vec::from_iter(self.all.range_mut(named(name)).map(|(_, one)| one));
        replicas.sort_by_key(|one| one.compared_at);
        while let Some(latest) = replicas.pop()
            && replicas.last().and_then(|it| it.compared_at) < latest.compared_at
            && latest.is_diverged
        {
            let cleared = Arc::make_mut(latest);
            cleared.is_diverged = false;
            cleared.compared_at = None;
        }
    }

    pub fn ids_of(&self, is_meant: impl Fn([u8; 16]) -> bool) -> Vec<ConsumerId> {
        self.all
            .keys()
            .filter(|id| is_meant(id.client))
            .cloned()
            .collect()
    }

    /// The consumers of this client, and those of all.
    pub fn counts(&self, client: [u8; 16]) -> (usize, usize) {
        let own = self.by_client.get(&client).copied();
        (own.unwrap_or(0), self.all.len())
    }

    /// Creates the consumer, or moves it.
    pub fn commit(
        &mut self,
        id: &ConsumerId,
        place: Place,
        digest: Option<String>,
        members: &Members,
    ) {
        let mut consumer = match self.remove(id) {
            Some(known) => Arc::unwrap_or_clone(known),
            None => Consumer {
                place,
                reports: VecDeque::new(),
                compared_at: None,
                is_diverged: false,
            },
        };
        if place < consumer.place {
            consumer.reports.retain(|report| report.place <= place);
            consumer.compared_at = consumer.compared_at.min(Some(place));
        }
        consumer.place = place;
        if let Some(digest) = digest {
            consumer.reports.pop_back_if(|last| last.place == place);
            if consumer.reports.len() == REPORTS_MAX {
                consumer.reports.pop_front();
            }
            consumer.reports.push_back(Report { place, digest });
        }
        self.insert(id.clone(), Arc::new(consumer));
        self.compare(&id.name, place, members);
    }

    /// A replica has diverged unless its digest for this place has more witnesses than any other one.
    /// All clients of a member are one witness.
    fn compare(&mut self, name: &str, place: Place, members: &Members) {
        let with_digest = |consumer: &Consumer| {
            let report = consumer.reports.iter().find(|one| one.place == place)?;
            Some(report.digest.clone())
        };
        let replicas = self.all.range_mut(named(name));
        let replicas = Vec::from_iter(replicas.filter_map(|(id, one)| {
            let witness = members.member_of(ClientId(id.client)).ok_or(id.client);
            Some((with_digest(one)?, witness, one))
        }));
        let reports = BTreeSet::from_iter(
            replicas
                .iter()
                .map(|(digest, witness, _)| (digest, *witness)),
        );
        // Replicas of one member that agree prove nothing, and must not clear an earlier finding.
        if reports.len() < 2 {
            return;
        }
        let mut votes = BTreeMap::<String, usize>::new();
        for (digest, _) in reports {
            *votes.entry(digest.clone()).or_default() += 1;
        }
        let most = votes.values().copied().max();
        votes.retain(|_, count| Some(*count) == most);
        for (digest, _, replica) in replicas {
            if replica.compared_at <= Some(place) {
                let replica = Arc::make_mut(replica);
                replica.compared_at = Some(place);
                replica.is_diverged = votes.len() > 1 || !votes.contains_key(&digest);
            }
        }
    }
}

/// The ids of all replicas of a name.
fn named(name: &str) -> RangeInclusive<ConsumerId> {
    let id = |client| ConsumerId {
        name: name.to_owned(),
        client,
    };
    id([0; 16])..=id([u8::MAX; 16])
}
