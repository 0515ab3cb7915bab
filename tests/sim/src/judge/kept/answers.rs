//! Only admins change the setting, and each answer about it or about a consumer is true.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{CommitAnswer, ConsumerName, Ledger, Listed, Report, Request};
use crate::judge::{Breach, Guarantee, Place};

#[derive(Debug, Default)]
pub(super) struct Consumer {
    pub place: Place,
    digests: BTreeMap<Place, String>,
    /// Whether a replica has ever had another digest for one of its places.
    was_contradicted: bool,
}

impl Ledger {
    pub(super) fn judge_request(&mut self, request: &Request) -> Result<(), Breach> {
        if self.follow(request) {
            return Ok(());
        }
        let guarantee = match request {
            Request::Set { is_done: true, .. } => Guarantee::Kept,
            _ if self.expired_min > self.expired_max => Guarantee::Kept,
            _ => Guarantee::TrueVerdict,
        };
        guarantee.broken(format!(
            "decree {} has {request:?}; under {:?} expiry has reached decree {}, and may reach {}",
            self.newest() + 1,
            self.setting,
            self.expired_min,
            self.expired_max
        ))
    }

    /// Applies a request. Returns whether its answer can be true.
    fn follow(&mut self, request: &Request) -> bool {
        match request {
            Request::Set {
                setting,
                number,
                is_signed,
                is_done,
            } => {
                let keeps_nothing = setting.retention.bytes() == Some(0)
                    || setting.retention.age() == Some(Duration::ZERO);
                let is_valid = *is_signed && *number == self.changes + 1 && !keeps_nothing;
                if is_valid {
                    (self.setting, self.changes) = (Some(*setting), *number);
                    self.changed_in = self.newest() + 1;
                    self.agreed_in.get_or_insert(self.changed_in);
                }
                is_valid == *is_done
            }
            Request::Show { setting, expired } => {
                *setting == self.setting && self.has_expired(*expired) && self.keeps(*expired)
            }
            Request::Commit {
                consumer,
                place,
                digest,
                answer,
            } => {
                let known = self.consumers.get(consumer).map(|one| one.place);
                let is_beyond = place.decree > self.newest();
                match *answer {
                    CommitAnswer::Behind { last } => known == Some(last) && *place < last,
                    CommitAnswer::Beyond => is_beyond,
                    CommitAnswer::Gone => self.has_expired(place.decree + 1),
                    CommitAnswer::Done => {
                        self.commit(consumer, *place, digest.as_ref());
                        known <= Some(*place) && !is_beyond && self.keeps(place.decree)
                    }
                }
            }
            Request::Rewind {
                consumer,
                place,
                answer,
            } => {
                if let (CommitAnswer::Done, Some(own)) = (answer, self.consumers.get_mut(consumer))
                {
                    own.place = *place;
                    own.digests.retain(|at, _| at <= place);
                }
                !matches!(answer, CommitAnswer::Behind { .. })
                    && self.follow(&Request::Commit {
                        consumer: consumer.clone(),
                        place: *place,
                        digest: None,
                        answer: *answer,
                    })
            }
            Request::Move { consumer, place } => {
                self.commit(consumer, *place, None);
                true
            }
            Request::Delete {
                consumer,
                is_allowed,
                has_grace,
                existed,
            } => *existed == is_allowed.then(|| self.delete(|it| it == consumer, *has_grace)),
            Request::Release {
                is_allowed: false,
                existed,
                ..
            } => existed.is_none(),
            Request::Release {
                consumer, existed, ..
            } => {
                let was_held = self.release(|it| it == consumer);
                *existed == Some(was_held)
                    || *existed == Some(true) && self.graces.has_ever_held(consumer)
            }
            Request::ReleaseAll { client, name } => {
                let is_named =
                    |it: &ConsumerName| name.as_ref().is_none_or(|name| it.name == *name);
                self.release(|it| it.client == *client && is_named(it));
                true
            }
            Request::List(all) => {
                all.iter()
                    .map(|one| &one.consumer)
                    .eq(self.consumers.keys())
                    && all.iter().all(|one| self.fits(one))
                    && !all
                        .iter()
                        .any(|one| all.iter().any(|other| hides_divergence(one, other)))
            }
            Request::Revoke { client, has_grace } => {
                self.delete(|it| it.client == *client, *has_grace);
                true
            }
        }
    }

    /// Returns whether there was such a consumer.
    fn delete(&mut self, is_meant: impl Fn(&ConsumerName) -> bool, has_grace: bool) -> bool {
        let before = self.consumers.len();
        for (name, consumer) in self.consumers.extract_if(.., |name, _| is_meant(name)) {
            if has_grace {
                self.graces.begin(name, consumer.place, self.now_ns);
            }
        }
        self.consumers.len() < before
    }

    /// Returns whether anything was held for such a consumer.
    fn release(&mut self, is_meant: impl Fn(&ConsumerName) -> bool) -> bool {
        let was_held = self.holders().any(|(name, _)| is_meant(name));
        self.delete(&is_meant, false);
        self.graces.end(|name, _| is_meant(name));
        was_held
    }

    fn commit(&mut self, name: &ConsumerName, place: Place, digest: Option<&String>) {
        let mut own = self.consumers.remove(name).unwrap_or_default();
        own.place = place;
        self.graces
            .end(|other, held| other == name && place <= held);
        if let Some(digest) = digest {
            own.digests.insert(place, digest.clone());
            for (_, peer) in self
                .consumers
                .iter_mut()
                .filter(|(peer, _)| peer.name == name.name)
            {
                if peer
                    .digests
                    .get(&place)
                    .is_some_and(|other| other != digest)
                {
                    (own.was_contradicted, peer.was_contradicted) = (true, true);
                }
            }
        }
        self.consumers.insert(name.clone(), own);
    }

    fn fits(&mut self, listed: &Listed) -> bool {
        let (known, decree) = (&self.consumers[&listed.consumer], listed.place.decree);
        let report = listed.report.as_ref().map(|one| (&one.place, &one.digest));
        listed.place == known.place
            && report == known.digests.last_key_value()
            && listed.lag_decrees == self.row(self.newest()).last_counted.saturating_sub(decree)
            && (known.was_contradicted || !listed.is_diverged)
            && if listed.is_overrun {
                self.has_expired(decree + 1)
            } else {
                self.keeps(decree)
            }
    }

    /// An answer says that expiry has reached this decree. Returns whether it may have.
    fn has_expired(&mut self, decree: u64) -> bool {
        self.expired_min = self.expired_min.max(decree);
        self.expired_min <= self.expired_max
    }

    /// An answer promises all after a cursor in this decree. Returns false if some of that is gone.
    fn keeps(&mut self, decree: u64) -> bool {
        self.expired_max = self.expired_max.min(decree);
        self.erased_max = self.erased_max.min(decree);
        self.expired_min <= self.expired_max
    }
}

fn hides_divergence(one: &Listed, other: &Listed) -> bool {
    let (Some(Report { place, digest }), Some(second)) = (&one.report, &other.report) else {
        return false;
    };
    one.consumer.name == other.consumer.name
        && *place == second.place
        && *digest != second.digest
        && !(one.is_diverged || other.is_diverged)
}
