//! What the cluster keeps of its order: replicated state (protocol.md section 16).
//!
//! The table holds the admins' setting and the named consumers. After each decree it decides which
//! operations have expired, so all learners agree on that. `node/order/retention/` deletes the files.

mod consumers;
pub(crate) mod erasure;
pub(crate) mod grace;
pub(crate) mod groups;
mod image;
mod marks;
mod requests;
pub(crate) mod setting;
pub(crate) mod weight;
pub(crate) mod wire;

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use twostep_protocol::__private::Rule;

use self::consumers::{CommitRate, Consumers};
use self::erasure::Erasure;
use self::grace::Graces;
use self::groups::Groups;
pub(crate) use self::image::{FRAME_PREFIX, RetentionFrame};
use self::marks::{Mark, Marks, nanos, tick};
use self::setting::{Retention, RetentionSetting, only_orders};
use self::weight::Weight;
use self::wire::{ConsumerId, ConsumerState, RetentionState};
use crate::configuration::Configuration;
use crate::execution::producers::wire::Place;
use crate::types::{ClientId, Decree, Timestamp};

/// Enough for most orders, so that execution allocates nothing.
const MARKS_RESERVED: usize = 512;

#[derive(Debug, Default)]
pub(crate) struct RetentionTable {
    head: Head,
    erasure: Erasure,
    consumers: Consumers,
    groups: Groups,
    pub graces: Graces,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    setting: Option<RetentionSetting>,
    changes: u64,
    /// The last decree before protocol version 4. It and earlier ones have no marks.
    unmarked: u64,
    marks: Marks,
    /// The sum of [`Weight::wasted`].
    wasted_bytes: u64,
    rate: CommitRate,
    /// The decrees of the last two images that were made to free space, ascending.
    freeing_images: [u64; 2],
}

/// The limits for the decrees that have no marks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnmarkedShare {
    pub last: u64,
    /// What their newest operations may count.
    pub bytes: Option<u64>,
    /// The earliest agreed time that is within the retention.
    pub since: Option<Duration>,
    /// The decree of the slowest named consumer.
    pub held_from: Option<u64>,
}

impl RetentionTable {
    /// The table before the first decree of this cluster.
    pub fn new(cluster: &Configuration) -> RetentionTable {
        let mut table = RetentionTable::default();
        table.head.setting = only_orders(cluster).then_some(RetentionSetting::USUAL);
        table.head.marks.kept.reserve(MARKS_RESERVED);
        table.enter(cluster);
        table
    }

    /// The next decrees belong to this epoch. Reads may come before its first one.
    pub fn enter(&mut self, epoch: &Configuration) {
        if Rule::AgreedRetention.holds_in(epoch.version()) && self.head.marks.now.decree == 0 {
            self.head.unmarked = epoch.base().0;
        }
    }

    /// A restored cluster with a new order takes only the setting of its backup.
    pub fn inherit_setting(&mut self, backup: &RetentionTable) {
        self.head.setting = backup.setting().or(self.setting());
    }

    /// A restored cluster continues the order of its backup.
    pub fn inherit_all(&mut self, backup: RetentionTable) {
        if backup.is_in_use() {
            *self = backup;
        }
    }

    /// False until the first decree of protocol version 4, unless the cluster began with a setting.
    fn is_in_use(&self) -> bool {
        self.head.marks.now.decree > 0 || self.setting().is_some()
    }

    pub fn setting(&self) -> Option<RetentionSetting> {
        self.head.setting
    }

    /// All requests of this decree are executed.
    pub fn on_decree(&mut self, decree: Decree, time: Timestamp, weight: Weight) {
        self.graces.expire(time);
        self.age_groups(time);
        let head = &mut self.head;
        if head.marks.now.decree == 0 {
            head.unmarked = decree.0 - 1;
        }
        head.wasted_bytes += weight.wasted;
        let age = head.setting.and_then(|setting| setting.retention.age());
        head.marks.advance(decree.0, time.0, weight, age);
        if let Some(mark) = self.setting().and_then(|setting| self.expiry(setting)) {
            self.head.marks.expire_up_to(mark);
        }
    }

    /// Makes sure that this decree leaves the retention in time, even if no operation follows it.
    pub fn let_expire(&mut self, decree: u64) {
        let marks = &mut self.head.marks;
        if marks.kept.last().unwrap_or(&marks.expired).decree < decree {
            marks.mark_newest();
        }
    }

    /// The last decree whose operations have expired. 0 if none has.
    pub fn expired_decree(&self) -> Decree {
        Decree(self.head.marks.expired.decree)
    }

    /// The last decree that is beyond the retention, even if consumers still hold it. 0 if none is.
    pub fn last_outside(&self) -> u64 {
        let marks = &self.head.marks;
        let beyond = self
            .setting()
            .and_then(|it| marks.beyond(it.retention).last());
        beyond.unwrap_or(&marks.expired).decree
    }

    /// Admins have set the agreed time back.
    pub fn set_time_back(&mut self, time: Timestamp) {
        self.head.marks.set_back(time.0);
        self.graces.set_back(time);
    }

    /// With `grace_from`, their backlog stays for the grace period from that time on.
    pub fn drop_revoked(
        &mut self,
        is_revoked: impl Fn(ClientId) -> bool,
        grace_from: Option<Timestamp>,
    ) {
        for id in self.consumers.ids_of(|client| is_revoked(ClientId(client))) {
            self.delete(&id, grace_from);
        }
        self.groups.drop_revoked(is_revoked);
    }

    /// Returns whether the consumer existed.
    fn delete(&mut self, id: &ConsumerId, grace_from: Option<Timestamp>) -> bool {
        let deleted = self.consumers.remove(id);
        self.groups.on_deleted(id);
        if let Some((consumer, now)) = deleted.as_ref().zip(grace_from) {
            let expired = self.head.marks.expired.decree;
            self.graces.begin(id.clone(), consumer.place, now, expired);
            self.consumers.drop_lone_findings(&id.name);
        }
        deleted.is_some()
    }

    /// Deletes one consumer of a client, or all, and ends their grace. Returns whether there was any.
    pub fn release(&mut self, client: ClientId, name: Option<&str>) -> bool {
        let client = client.0;
        let ids = match name.map(str::to_owned) {
            Some(name) => vec![ConsumerId { name, client }],
            None => [
                self.consumers.ids_of(|it| it == client),
                self.graces.of_client(client),
            ]
            .concat(),
        };
        let mut was_held = false;
        for id in &ids {
            was_held |= self.delete(id, None) | self.graces.release(id);
            self.consumers.drop_lone_findings(&id.name);
        }
        was_held
    }

    /// The first decree from this one on in which a consumer stands, or stood lately.
    fn held_from(&self, decree: u64) -> Option<u64> {
        let both = [
            self.consumers.first_from(decree),
            self.graces.first_from(decree),
        ];
        both.into_iter().flatten().min()
    }

    /// The newest kept mark that expires under this setting.
    fn expiry(&self, setting: RetentionSetting) -> Option<Mark> {
        let marks = &self.head.marks;
        let beyond = marks.beyond(setting.retention);
        let last = beyond.last()?;
        // A consumer before one of these marks needs more than the hold.
        let unheld =
            beyond.partition_point(|mark| last.bytes - mark.bytes >= setting.consumer_hold);
        let overruns_below = beyond[..unheld].last().unwrap_or(&marks.expired).decree;
        let slowest = self.held_from(overruns_below);
        let unneeded = beyond.partition_point(|mark| slowest.is_none_or(|at| mark.decree <= at));
        beyond[..unneeded].last().copied()
    }

    /// When an idle cluster needs a decree, so that its operations age.
    pub fn wake_at(&self) -> Option<Timestamp> {
        [
            self.next_tick(),
            self.graces.next_end(),
            self.next_tick_of_groups(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn next_tick(&self) -> Option<Timestamp> {
        let retention = self.setting()?.retention;
        let marks = &self.head.marks;
        let next = marks.now.time.saturating_add(nanos(tick(retention.age()?)));
        (marks.beyond(retention).len() < marks.kept.len()).then_some(Timestamp(next))
    }

    pub fn state(&self) -> RetentionState {
        self.state_with(self.setting(), None)
    }

    fn state_with(
        &self,
        setting: Option<RetentionSetting>,
        expiry: Option<Mark>,
    ) -> RetentionState {
        let marks = &self.head.marks;
        let expired = expiry.unwrap_or(marks.expired);
        RetentionState {
            setting,
            changes: self.head.changes,
            expired: expired.decree,
            expired_time: expired.time,
            newest_operation: self.newest_operation(),
            kept_bytes: marks.now.bytes - expired.bytes,
        }
    }

    fn newest_operation(&self) -> u64 {
        self.head.marks.newest_operation.max(self.head.unmarked)
    }

    /// Ascending. The default id is below all others.
    pub fn consumers_after(
        &self,
        id: &ConsumerId,
    ) -> impl Iterator<Item = ConsumerState> + use<'_> {
        let marks = &self.head.marks;
        let beyond = self
            .setting()
            .and_then(|it| marks.beyond(it.retention).last());
        let newest = self.newest_operation();
        self.consumers.after(id).map(move |(id, consumer)| {
            let decree = consumer.place.decree;
            let is_overrun = decree < marks.expired.decree;
            let (before, after) = marks.around(decree);
            let held = beyond.filter(|_| !is_overrun);
            let next = if is_overrun { Some(before) } else { after };
            let next = (marks.unfinished(consumer.place)).or(next.filter(|_| decree < newest));
            ConsumerState {
                id: id.clone(),
                place: consumer.place,
                report: consumer.reports.back().cloned(),
                lag_decrees: newest.saturating_sub(decree),
                waiting_since: next.map(|mark| mark.time),
                held_bytes: held.map_or(0, |last| last.bytes.saturating_sub(before.bytes)),
                is_overrun,
                is_diverged: consumer.is_diverged && self.consumers.has_peer(id),
            }
        })
    }

    /// About how many operations follow this place. None before protocol version 5.
    pub fn operations_after(&self, place: Place) -> Option<u64> {
        let marks = &self.head.marks;
        (marks.now.operations_end).map(|_| marks.operations_after(place))
    }

    /// A decree after which the operations count at least `bytes`. None if the marks do not reach that far.
    pub fn decree_before(&self, bytes: u64) -> Option<u64> {
        Some(
            self.head
                .marks
                .beyond(Retention::Bytes(bytes))
                .last()?
                .decree,
        )
    }

    /// About what these decrees count.
    pub fn bytes_of(&self, decrees: &Range<u64>) -> u64 {
        let up_to = |end: u64| self.head.marks.bytes_up_to(end.saturating_sub(1));
        up_to(decrees.end).saturating_sub(up_to(decrees.start))
    }

    /// What the retention leaves to the decrees from before protocol version 4. None if it keeps them
    /// all, or if they have expired with a mark.
    pub fn unmarked_share(&self) -> Option<UnmarkedShare> {
        let marks = &self.head.marks;
        let retention = self.setting()?.retention;
        let last = self.head.unmarked;
        // Until an age is set, the uptime follows the agreed time. Then it leaves outages out.
        let now = Duration::from_nanos(marks.now.time.min(marks.now.uptime));
        let share = UnmarkedShare {
            last,
            bytes: (retention.bytes()).map(|bytes| bytes.saturating_sub(marks.now.bytes)),
            since: retention.age().map(|age| now.saturating_sub(age)),
            held_from: self.held_from(0),
        };
        (marks.expired.decree < last).then_some(share)
    }

    /// The first decree that the kept marks cover.
    pub fn marked_from(&self) -> u64 {
        self.head.unmarked.max(self.head.marks.expired.decree) + 1
    }

    /// About what all decrees since protocol version 4 have taken on disk beyond what they count.
    pub fn wasted_bytes(&self) -> u64 {
        self.head.wasted_bytes
    }
}

#[cfg(test)]
mod tests;
