//! Judges what a cluster keeps, from its settings and its order alone.
//!
//! A promise about deletion holds at each moment, so [`Ledger`] takes the decrees one by one. The
//! order also settles each change and commit whose user got no answer. The ledger knows only how
//! far expiry *may* have come, since a cluster may always keep more.

mod answers;
mod graces;
mod quotas;
mod requests;

use std::collections::BTreeMap;
use std::time::Duration;

use self::answers::Consumer;
use self::graces::Graces;
pub(crate) use self::quotas::{Account, Outside, QuotaState};
pub(crate) use self::requests::{CommitAnswer, ConsumerName, Listed, Report, Request};
use super::{Breach, Guarantee, Place};

/// What each operation counts beside its length, and each decree with an operation. Bytes.
const OPERATION_BYTES: u64 = 16;
const DECREE_BYTES: u64 = 450;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    Forever,
    Age(Duration),
    Bytes(u64),
    Both(Duration, u64),
}

impl Limit {
    fn age(self) -> Option<Duration> {
        match self {
            Limit::Age(age) | Limit::Both(age, _) => Some(age),
            Limit::Forever | Limit::Bytes(_) => None,
        }
    }

    fn bytes(self) -> Option<u64> {
        match self {
            Limit::Bytes(bytes) | Limit::Both(_, bytes) => Some(bytes),
            Limit::Forever | Limit::Age(_) => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Setting {
    pub retention: Limit,
    pub consumer_hold: u64,
}

/// The options of one node, where 0 means no limit, and the latest time that its clock has shown.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnLimits {
    pub order_bytes: u64,
    pub order_age_s: u64,
    pub clock_ns: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Decided {
    pub time_ns: u64,
    /// The stored length of each operation that followers get. A compressed batch counts as one.
    pub operations: Vec<u64>,
    /// Before protocol version 4, all ordered bytes count. None from then on.
    pub ordered_bytes: Option<u64>,
    pub requests: Vec<Request>,
    /// It has a part of a client with a quota, or changes a quota. It may then expire without an operation.
    pub concerns_quota: bool,
}

/// A correct learner has deleted decrees that it had.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deletion {
    pub node: u16,
    pub newest: u64,
    /// The learner knows no setting from a later decree than this one.
    pub executed: u64,
    pub limits: OwnLimits,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// From decree 1 on.
    rows: Vec<Row>,
    setting: Option<Setting>,
    changes: u64,
    /// The decree of the first setting.
    agreed_in: Option<u64>,
    consumers: BTreeMap<ConsumerName, Consumer>,
    graces: Graces,
    /// The agreed time of the decree that is being added, or of the newest one.
    now_ns: u64,
    /// Answers and deletions have shown that expiry has reached this decree.
    expired_min: u64,
    /// No operation of a later decree may have expired.
    expired_max: u64,
    /// The decree of the last change of the setting.
    changed_in: u64,
    /// This decree may be gone although it is the last expired one: admins have changed the retention
    /// since it was ordered, and no consumer stood in it.
    erased_max: u64,
    /// The last decree from before protocol version 4. Answers do not know of deletions before it.
    last_old: u64,
    /// Up to `last_old`, the highest that `expired_max` has ever been.
    old_expired_max: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Row {
    time_ns: u64,
    /// What all decrees up to here count.
    bytes: u64,
    /// The newest decree up to here that counts anything.
    last_counted: u64,
    /// The same, or a later one that concerns a quota.
    last_expiring: u64,
}

impl Ledger {
    /// Takes the next decree, and judges the answers to its requests.
    pub fn add(&mut self, decided: &Decided) -> Result<(), Breach> {
        self.now_ns = decided.time_ns;
        for request in &decided.requests {
            self.judge_request(request)?;
        }
        self.graces.set_time(decided.time_ns);
        let operations = decided.operations.iter().map(|it| it + OPERATION_BYTES);
        let counted = decided.ordered_bytes.unwrap_or(match operations.sum() {
            0 => 0,
            bytes => bytes + DECREE_BYTES,
        });
        let before = self.row(self.newest());
        self.rows.push(Row {
            time_ns: decided.time_ns,
            bytes: before.bytes + counted,
            last_counted: match counted {
                0 => before.last_counted,
                _ => self.newest() + 1,
            },
            last_expiring: match counted > 0 || decided.concerns_quota {
                true => self.newest() + 1,
                false => before.last_expiring,
            },
        });
        let beyond = self.beyond_retention();
        let expired = self.slowest_holder(beyond).unwrap_or(beyond);
        self.expired_max = self.expired_max.max(expired);
        let last = self.expired_max;
        if decided.ordered_bytes.is_some() {
            self.last_old = self.newest();
        }
        self.old_expired_max = self.old_expired_max.max(last.min(self.last_old));
        let is_within = |place: Place| place.decree == last && place.index < 1 << 31;
        if !self.holders().any(|(_, place)| is_within(place)) {
            self.erased_max = self.erased_max.max(last.min(self.changed_in));
        }
        Ok(())
    }

    /// Admins have set the agreed time back. Later operations count as appended at this time.
    pub fn set_time_back(&mut self, time_ns: u64) {
        self.graces.set_time(time_ns);
        for row in &mut self.rows {
            row.time_ns = row.time_ns.min(time_ns);
        }
    }

    pub fn judge_deletion(&mut self, deletion: Deletion) -> Result<(), Breach> {
        let Deletion {
            node,
            newest,
            limits,
            ..
        } = deletion;
        // A learner that has not executed the setting may have heard of its effect from the others.
        let by_options =
            (!self.is_agreed_at(deletion.executed)).then(|| self.kept_by_options_from(limits));
        let (kept_from, rule) = match by_options {
            Some(kept_from) if newest < kept_from || self.setting.is_none() => {
                (kept_from, format!("{limits:?}"))
            }
            _ => {
                let expired = newest + u64::from(newest > self.changed_in);
                if newest >= self.last_old {
                    self.expired_min = self.expired_min.max(expired);
                }
                (self.kept_from(limits), format!("{:?}", self.setting))
            }
        };
        if newest < kept_from {
            return Ok(());
        }
        Guarantee::Kept.broken(format!(
            "n{node} deletes decree {newest}, but must keep {kept_from} to {} under {rule}",
            self.newest()
        ))
    }

    /// The first decree that a learner must have, or refill. A cursor in the last expired decree
    /// still gets the rest of it.
    pub fn kept_from(&self, limits: OwnLimits) -> u64 {
        match self.setting {
            Some(_) => (self.expired_max.max(self.old_expired_max)).max(self.erased_max + 1),
            None => self.kept_by_options_from(limits),
        }
    }

    /// The first decree that these options keep, or kept when the first setting replaced them.
    pub fn kept_by_options_from(&self, limits: OwnLimits) -> u64 {
        let last = self.agreed_in.map_or(self.newest(), |decree| decree - 1);
        let by_size = (limits.order_bytes > 0).then(|| self.beyond_size(limits.order_bytes, last));
        let age = Duration::from_secs(limits.order_age_s);
        let by_age = (!age.is_zero()).then(|| self.beyond_age(age, limits.clock_ns).min(last));
        by_size.max(by_age).unwrap_or(0) + 1
    }

    pub fn is_agreed_at(&self, decree: u64) -> bool {
        self.agreed_in.is_some_and(|first| first <= decree)
    }

    pub fn setting(&self) -> Option<Setting> {
        self.setting
    }

    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether a consumer keeps operations beyond the retention.
    pub fn is_held(&self) -> bool {
        self.slowest_holder(self.beyond_retention()).is_some()
    }

    /// Whether the slowest of them is a deleted one.
    pub fn is_held_by_grace(&self) -> bool {
        let slowest = self.slowest_holder(self.beyond_retention());
        (self.graces.held()).any(|(_, place)| Some(place.decree) == slowest)
    }

    /// Each consumer, and each deleted one in its grace, with its decree.
    pub fn held_for(&self) -> Vec<(ConsumerName, u64)> {
        let holders = self.holders();
        holders
            .map(|(name, it)| (name.clone(), it.decree))
            .collect()
    }

    fn holders(&self) -> impl Iterator<Item = (&ConsumerName, Place)> {
        let consumers = self.consumers.iter().map(|(name, it)| (name, it.place));
        consumers.chain(self.graces.held())
    }

    /// The newest decree that can expire and that the retention no longer covers, or 0.
    fn beyond_retention(&self) -> u64 {
        let newest = self.newest();
        let limit = self.setting.map_or(Limit::Forever, |it| it.retention);
        let now_ns = self.row(newest).time_ns;
        let by_age = limit.age().map(|age| self.beyond_age(age, now_ns));
        let by_size = limit.bytes().map(|bytes| self.beyond_size(bytes, newest));
        let beyond = by_age.max(by_size).unwrap_or(0);
        self.row(beyond).last_expiring
    }

    /// The first decree before `beyond` with the cursor of a consumer that is within the hold.
    fn slowest_holder(&self, beyond: u64) -> Option<u64> {
        let hold = self.setting?.consumer_hold;
        let holds = |decree: &u64| {
            (self.expired_max..beyond).contains(decree)
                && self.row(beyond).bytes - self.row(*decree).bytes < hold
        };
        let decrees = self.holders().map(|(_, place)| place.decree);
        decrees.filter(holds).min()
    }

    fn beyond_size(&self, bytes: u64, last: u64) -> u64 {
        let all = self.row(last).bytes;
        self.rows
            .partition_point(|row| all.saturating_sub(row.bytes) >= bytes) as u64
    }

    fn beyond_age(&self, age: Duration, now_ns: u64) -> u64 {
        let is_old = |row: &Row| Duration::from_nanos(now_ns.saturating_sub(row.time_ns)) >= age;
        self.rows.partition_point(is_old) as u64
    }

    fn newest(&self) -> u64 {
        self.rows.len() as u64
    }

    fn row(&self, decree: u64) -> Row {
        let rows = &self.rows[..usize::try_from(decree).expect("the order is in memory")];
        rows.last().copied().unwrap_or_default()
    }
}
