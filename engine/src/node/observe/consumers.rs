//! What the status of a node says about the agreed retention and the named consumers. The figures
//! travel among its counters.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use super::owners::{Owners, percent_encoded};
use super::status::NodeStatus;
use crate::execution::members::Members;
use crate::execution::producers::wire::Place;
use crate::execution::retention::setting::{Retention, RetentionSetting};
use crate::execution::retention::wire::ConsumerState;
use crate::types::ClientId;

/// Clients choose the names, so a status has only this many: those of each member in the worst state.
const NAMED_MAX: usize = 20;
const SECONDS: &str = "keeping.seconds";
const BYTES: &str = "keeping.bytes";
const HOLD: &str = "keeping.consumer_hold";
/// The id of a consumer, a dot and the name of a figure follow.
const NAMED: &str = "keeping.consumer.";
const LAG_OPERATIONS: &str = "lag_operations";

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ConsumersStatus {
    pub setting: Option<RetentionSetting>,
    pub count: u64,
    /// Those that need half of the hold or more.
    pub at_risk: u64,
    pub overrun: u64,
    pub diverged: u64,
    pub named: Vec<NamedConsumer>,
    owners: Owners,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct NamedConsumer {
    /// `NAME@CLIENT`. The name is percent-encoded, so it is safe in labels, pages and terminals.
    pub id: String,
    pub lag_decrees: u64,
    /// An estimate. None before protocol version 5.
    pub lag_operations: Option<u64>,
    pub lag_seconds: u64,
    pub held_bytes: u64,
    /// Each is 0 or 1.
    pub overrun: u64,
    pub diverged: u64,
}

impl ConsumersStatus {
    /// Begins the names of its counters.
    #[cfg(feature = "ops")]
    pub const PREFIX: &str = "keeping.";

    /// `now` counts from 1970.
    pub fn new(
        setting: Option<RetentionSetting>,
        mut all: Vec<ConsumerState>,
        operations_after: impl Fn(Place) -> Option<u64>,
        members: &Members,
        now: Duration,
    ) -> ConsumersStatus {
        let half = setting.map_or(u64::MAX, |it| (it.consumer_hold / 2).max(1));
        let is_at_risk = |one: &ConsumerState| one.held_bytes >= half;
        all.sort_by_key(|one| {
            Reverse((
                is_at_risk(one),
                one.is_overrun,
                one.is_diverged,
                one.lag_decrees,
                one.waiting_since.is_some(),
            ))
        });
        let shown = in_turns(&all, members);
        let named = shown.iter().map(|one| {
            let since = one.waiting_since.map_or(now, Duration::from_nanos);
            NamedConsumer {
                id: format!(
                    "{}@{}",
                    percent_encoded(&one.id.name),
                    ClientId(one.id.client)
                ),
                lag_decrees: one.lag_decrees,
                lag_operations: operations_after(one.place),
                lag_seconds: now.saturating_sub(since).as_secs(),
                held_bytes: one.held_bytes,
                overrun: one.is_overrun.into(),
                diverged: one.is_diverged.into(),
            }
        });
        ConsumersStatus {
            setting,
            count: all.len() as u64,
            at_risk: all.iter().filter(|one| is_at_risk(one)).count() as u64,
            overrun: all.iter().filter(|one| one.is_overrun).count() as u64,
            diverged: all.iter().filter(|one| one.is_diverged).count() as u64,
            named: named.collect(),
            owners: Owners::of_clients(members, shown.iter().map(|one| ClientId(one.id.client))),
        }
    }

    /// None if the node has no sound state, or runs a release before 0.4.0.
    pub fn of(status: &NodeStatus) -> Option<ConsumersStatus> {
        let get = |name: &str| status.counters.get(name).copied();
        let mut read = ConsumersStatus {
            setting: get(HOLD).map(|consumer_hold| RetentionSetting {
                retention: Retention::of(get(SECONDS), get(BYTES)),
                consumer_hold,
            }),
            owners: Owners::of(status),
            ..ConsumersStatus::default()
        };
        for (name, figure) in read.figures() {
            *figure = get(name)?;
        }
        let keys = status.counters.keys();
        let ids = keys.filter_map(|key| key.strip_prefix(NAMED)?.strip_suffix(".lag_decrees"));
        for id in ids.take(NAMED_MAX) {
            let mut one = NamedConsumer {
                id: id.to_owned(),
                lag_operations: get(&format!("{NAMED}{id}.{LAG_OPERATIONS}")),
                ..NamedConsumer::default()
            };
            for (name, figure) in one.figures() {
                *figure = get(&format!("{NAMED}{id}.{name}"))?;
            }
            read.named.push(one);
        }
        Some(read)
    }

    pub fn counters(mut self) -> Vec<(String, u64)> {
        let mut all = Vec::from(self.figures().map(|(name, it)| (name.to_owned(), *it)));
        if let Some(setting) = self.setting {
            all.push((HOLD.to_owned(), setting.consumer_hold));
            let retention = setting.retention;
            all.extend(retention.seconds().map(|it| (SECONDS.to_owned(), it)));
            all.extend(retention.bytes().map(|it| (BYTES.to_owned(), it)));
        }
        all.extend(self.owners.counters());
        for mut one in self.named {
            let id = std::mem::take(&mut one.id);
            all.extend(
                (one.lag_operations).map(|it| (format!("{NAMED}{id}.{LAG_OPERATIONS}"), it)),
            );
            all.extend(
                one.figures()
                    .map(|(name, it)| (format!("{NAMED}{id}.{name}"), *it)),
            );
        }
        all
    }

    /// Of the nodes that answered, the one with the median of troubles. So a few liars decide nothing.
    pub fn median(known: &[&NodeStatus]) -> Option<ConsumersStatus> {
        let mut all = Vec::from_iter(known.iter().filter_map(|it| ConsumersStatus::of(it)));
        all.sort_by_cached_key(|it| {
            let lag = it.named.iter().map(|one| one.lag_decrees).max();
            (
                it.overrun,
                it.at_risk,
                it.diverged,
                it.count,
                lag,
                it.lines(),
            )
        });
        let middle = all.len() / 2;
        all.into_iter().nth(middle)
    }

    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![self.retention_line()];
        lines.extend(self.named.iter().map(|one| one.line(&self.owners)));
        if let more @ 1.. = self.count.saturating_sub(self.named.len() as u64) {
            lines.push(format!("and {more} more, which `twostep consumers` lists"));
        }
        lines
    }

    fn retention_line(&self) -> String {
        match self.setting {
            Some(setting) => format!("retention: {}", setting_in_words(setting)),
            None => "retention: not agreed, so each node follows its order_bytes and order_age_s"
                .to_owned(),
        }
    }

    fn figures(&mut self) -> [(&'static str, &mut u64); 4] {
        [
            ("keeping.consumers", &mut self.count),
            ("keeping.consumers_at_risk", &mut self.at_risk),
            ("keeping.consumers_overrun", &mut self.overrun),
            ("keeping.consumers_diverged", &mut self.diverged),
        ]
    }
}

impl NamedConsumer {
    fn line(&self, owners: &Owners) -> String {
        let owner = owners.remark(self.id.rsplit('@').next().unwrap_or_default());
        format!(
            "consumer {}{owner}: lags {} decrees and {} s, holds {} bytes{}{}{}",
            self.id,
            self.lag_decrees,
            self.lag_seconds,
            self.held_bytes,
            (self.lag_operations)
                .map_or_else(String::new, |it| format!(", about {it} operations wait")),
            if self.overrun > 0 { ", OVERRUN" } else { "" },
            if self.diverged > 0 {
                ", DIGEST DIFFERS"
            } else {
                ""
            },
        )
    }

    fn figures(&mut self) -> [(&'static str, &mut u64); 5] {
        [
            ("lag_decrees", &mut self.lag_decrees),
            ("lag_seconds", &mut self.lag_seconds),
            ("held_bytes", &mut self.held_bytes),
            ("overrun", &mut self.overrun),
            ("diverged", &mut self.diverged),
        ]
    }
}

/// The first of each member, then the second, and so on. So no member hides another's. Clients without
/// a member count as one.
fn in_turns<'a>(all: &'a [ConsumerState], members: &Members) -> Vec<&'a ConsumerState> {
    let mut counts = BTreeMap::<_, usize>::new();
    let mut ranked = Vec::from_iter(all.iter().map(|one| {
        let count = counts
            .entry(members.member_of(ClientId(one.id.client)))
            .or_default();
        *count += 1;
        (*count, one)
    }));
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked
        .into_iter()
        .take(NAMED_MAX)
        .map(|(_, one)| one)
        .collect()
}

/// For example `7d, consumer_hold = 4GiB`.
pub fn setting_in_words(setting: RetentionSetting) -> String {
    let hold = match setting.consumer_hold {
        0 => "0".to_owned(),
        bytes => Retention::Bytes(bytes).to_string(),
    };
    format!("{}, consumer_hold = {hold}", setting.retention)
}

/// The lines of `twostep status` about the retention and the consumers.
pub fn status_lines(known: &[&NodeStatus]) -> Option<String> {
    Some(ConsumersStatus::median(known)?.lines().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::members::{MembersFrame, Owner};
    use crate::execution::retention::wire::ConsumerId;
    use crate::node::observe::testing::sound;

    #[test]
    fn the_consumers_of_one_member_hide_none_of_another() {
        let mut members = Members::default();
        for (client, member) in [(1, "acme"), (2, "Müller & Co.")] {
            let owner = Owner {
                member: member.to_owned(),
                label: None,
            };
            members.feed(MembersFrame::Owner(ClientId([client; 16]), owner));
        }
        let consumer = |client, number: u64| ConsumerState {
            id: ConsumerId {
                name: number.to_string(),
                client: [client; 16],
            },
            place: Place {
                decree: 1,
                index: 0,
            },
            report: None,
            lag_decrees: number,
            waiting_since: None,
            held_bytes: 0,
            is_overrun: client == 1,
            is_diverged: false,
        };
        let all = (10..200)
            .map(|number| consumer(1, number))
            .chain([consumer(2, 5)]);
        let mut status = sound(0, 1);
        status.counters.extend(
            ConsumersStatus::new(None, all.collect(), |_| None, &members, Duration::ZERO)
                .counters(),
        );
        let lines = status_lines(&[&status]).unwrap();
        let expected = format!("consumer 5@{} (Müller & Co.): lags 5", ClientId([2; 16]));
        assert!(lines.contains(&expected), "{lines}");
    }
}
