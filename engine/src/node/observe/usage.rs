//! What the status of a node says about the clients that use the space. The figures travel among its
//! counters.

use std::cmp::Reverse;

use super::owners::Owners;
use super::status::NodeStatus;
use crate::execution::members::Members;
use crate::execution::usage::ClientUsage;
use crate::types::ClientId;

/// A status names only this many clients.
const NAMED_MAX: usize = 20;
/// These many of them are the largest users, however many clients are near a small quota.
const LARGEST: usize = 10;
const NEAR_QUOTA_PERCENT: u128 = 90;
/// The id of a client, a dot and the name of a figure follow.
const NAMED: &str = "keeping.client.";
const APPENDED: &str = "appended_bytes";
const OTHER: &str = "other_bytes";
const QUOTA: &str = "quota_bytes";

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct UsageStatus {
    /// The clients that use space or have a quota.
    pub count: u64,
    /// This includes those at their quota.
    pub near_quota: u64,
    pub at_quota: u64,
    /// 0 if the node has counted only the decrees that it has executed since its start.
    is_agreed: u64,
    /// The largest first.
    pub named: Vec<ClientUsage>,
    owners: Owners,
}

impl UsageStatus {
    pub fn new(mut all: Vec<ClientUsage>, is_agreed: bool) -> UsageStatus {
        all.retain(|one| total_bytes(one) > 0 || one.quota_bytes.is_some());
        let count = |percent| all.iter().filter(|one| has_used(one, percent)).count() as u64;
        let mut status = UsageStatus {
            count: all.len() as u64,
            near_quota: count(NEAR_QUOTA_PERCENT),
            at_quota: count(100),
            is_agreed: is_agreed.into(),
            ..UsageStatus::default()
        };
        sort_by_size(&mut all);
        if let Some(rest) = all.get_mut(LARGEST..) {
            rest.sort_by_key(|one| !has_used(one, NEAR_QUOTA_PERCENT));
        }
        status.named.extend(all.into_iter().take(NAMED_MAX));
        sort_by_size(&mut status.named);
        status
    }

    pub fn with_owners(self, members: &Members) -> UsageStatus {
        let owners = Owners::of_clients(members, self.named.iter().map(|one| ClientId(one.client)));
        UsageStatus { owners, ..self }
    }

    /// None if the node has no sound state, or runs a release before 0.5.0.
    pub fn of(status: &NodeStatus) -> Option<UsageStatus> {
        let get = |name: &str| status.counters.get(name).copied();
        let mut read = UsageStatus {
            owners: Owners::of(status),
            ..UsageStatus::default()
        };
        for (name, figure) in read.figures() {
            *figure = get(name)?;
        }
        let keys = status.counters.keys();
        let ids = keys.filter_map(|key| {
            let (id, figure) = key.strip_prefix(NAMED)?.split_once('.')?;
            (figure == APPENDED).then_some(id)
        });
        for id in ids.take(NAMED_MAX) {
            let figure = |name| get(&format!("{NAMED}{id}.{name}"));
            read.named.push(ClientUsage {
                client: id.parse::<ClientId>().ok()?.0,
                appended_bytes: figure(APPENDED)?,
                other_bytes: figure(OTHER)?,
                quota_bytes: figure(QUOTA),
            });
        }
        sort_by_size(&mut read.named);
        Some(read)
    }

    pub fn counters(mut self) -> Vec<(String, u64)> {
        let mut all = Vec::from(self.figures().map(|(name, it)| (name.to_owned(), *it)));
        all.extend(self.owners.counters());
        for one in self.named {
            let client = ClientId(one.client);
            let figures = [
                (APPENDED, Some(one.appended_bytes)),
                (OTHER, Some(one.other_bytes)),
                (QUOTA, one.quota_bytes),
            ];
            let figures = figures.into_iter();
            all.extend(
                figures.filter_map(|(name, it)| Some((format!("{NAMED}{client}.{name}"), it?))),
            );
        }
        all
    }

    /// Of the nodes that answered, the one with the median figures. So a few liars decide nothing.
    fn median(known: &[&NodeStatus]) -> Option<UsageStatus> {
        let mut all = Vec::from_iter(known.iter().filter_map(|it| UsageStatus::of(it)));
        all.sort_by_cached_key(|it| {
            let largest = it.named.first().map(total_bytes);
            (it.at_quota, it.near_quota, largest, it.lines())
        });
        let middle = all.len() / 2;
        all.into_iter().nth(middle)
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = vec![if self.is_agreed > 0 {
            "usage within the retention:".to_owned()
        } else {
            "usage within the retention, as far as one node has seen it since its start:".to_owned()
        }];
        for one in &self.named {
            let client = ClientId(one.client).to_string();
            let owner = self.owners.remark(&client);
            lines.push(format!("client {client}{owner}: {}", usage_in_words(one)));
        }
        if let more @ 1.. = self.count.saturating_sub(self.named.len() as u64) {
            lines.push(match self.is_agreed {
                0 => format!("and {more} more"),
                _ => format!("and {more} more, which `twostep cluster clients list --json` shows"),
            });
        }
        lines
    }

    fn figures(&mut self) -> [(&'static str, &mut u64); 4] {
        [
            ("keeping.clients", &mut self.count),
            ("keeping.clients_near_quota", &mut self.near_quota),
            ("keeping.clients_at_quota", &mut self.at_quota),
            ("keeping.usage_agreed", &mut self.is_agreed),
        ]
    }
}

/// The lines of `twostep status` about the clients. None if no client uses any space.
pub fn usage_lines(known: &[&NodeStatus]) -> Option<String> {
    let status = UsageStatus::median(known).filter(|it| it.count > 0)?;
    Some(status.lines().join("\n"))
}

/// For example `appended 950 of 1000 bytes, NEAR ITS QUOTA; 80 bytes of other requests`.
pub fn usage_in_words(usage: &ClientUsage) -> String {
    let quota = usage.quota_bytes;
    let quota = quota.map_or_else(String::new, |bytes| format!(" of {bytes}"));
    let warning = if has_used(usage, 100) {
        ", QUOTA FULL"
    } else if has_used(usage, NEAR_QUOTA_PERCENT) {
        ", NEAR ITS QUOTA"
    } else {
        ""
    };
    format!(
        "appended {}{quota} bytes{warning}; {} bytes of other requests",
        usage.appended_bytes, usage.other_bytes
    )
}

fn has_used(usage: &ClientUsage, percent: u128) -> bool {
    let used = u128::from(usage.appended_bytes) * 100;
    (usage.quota_bytes).is_some_and(|quota| used >= u128::from(quota) * percent)
}

/// The figures may be those of a lying node.
fn total_bytes(usage: &ClientUsage) -> u64 {
    usage.appended_bytes.saturating_add(usage.other_bytes)
}

fn sort_by_size(all: &mut [ClientUsage]) {
    all.sort_unstable_by_key(|one| (Reverse(total_bytes(one)), one.client));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::observe::testing::learner;

    #[test]
    fn neither_large_users_nor_full_quotas_hide_the_others() {
        let usage = |id, appended_bytes, other_bytes, quota_bytes| ClientUsage {
            client: [id; 16],
            appended_bytes,
            other_bytes,
            quota_bytes,
        };
        let mut all = Vec::from_iter((1..=30).map(|id| usage(id, 5000, 0, None)));
        all.extend((31..=60).map(|id| usage(id, 95, 0, Some(100))));
        all.extend([usage(61, 0, 1 << 30, None), usage(62, 100, 0, Some(100))]);
        let mut status = learner(0, 9, "a");
        status
            .counters
            .extend(UsageStatus::new(all, true).counters());
        let read = UsageStatus::of(&status).unwrap();
        assert_eq!([read.count, read.near_quota, read.at_quota], [62, 31, 1]);
        let lines = read.lines();
        assert_eq!(lines.len(), 22);
        assert!(lines[1].contains("3d3d3d3d: appended 0 bytes; 1073741824 bytes of other"));
        assert!(lines[11].contains("appended 100 of 100 bytes, QUOTA FULL"));
        assert!(lines[12].contains("appended 95 of 100 bytes, NEAR ITS QUOTA"));
        assert!(lines[21].starts_with("and 42 more"));
    }
}
