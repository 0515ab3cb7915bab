//! Judges when a quota is full, from the order alone. A cluster rounds, so the ledger knows two
//! figures: what a client uses at least, and what it uses at most.

use std::time::Duration;

use super::{Ledger, Limit, OPERATION_BYTES};

/// The cluster may take a longer step of the agreed time for an outage, in which nothing ages.
const STEP_MAX: Duration = Duration::from_secs(1);

/// What one client has appended since the first decree of protocol version 5.
#[derive(Debug, Default)]
pub(crate) struct Account {
    pub quota: Option<u64>,
    /// For each decree with any bytes: its number, and its least and its most bytes.
    rows: Vec<(u64, u64, u64)>,
    /// The largest use so far. Rounding adds at most a sixteenth of it.
    peak_bytes: u64,
    pub state: QuotaState,
}

/// What holds after the newest decree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum QuotaState {
    #[default]
    HasRoom,
    /// It depends on rounding.
    Open,
    Full,
}

/// The decrees that count towards quotas no more.
#[derive(Debug, Default)]
pub(crate) struct Outside {
    /// Those up to here certainly, and those after `at_most` certainly not.
    at_least: u64,
    at_most: u64,
    /// For each decree: the sum of the short steps of the agreed time.
    uptimes: Vec<Duration>,
}

impl Outside {
    /// Call it once for each decree, after the ledger has it.
    pub fn follow(&mut self, ledger: &Ledger) {
        let newest = ledger.newest();
        let now_ns = ledger.row(newest).time_ns;
        let step = Duration::from_nanos(now_ns.saturating_sub(ledger.row(newest - 1).time_ns));
        let before = self.uptimes.last().copied().unwrap_or_default();
        let uptime = before + Some(step).filter(|it| *it <= STEP_MAX).unwrap_or_default();
        self.uptimes.push(uptime);
        // The manual states two roundings of about a sixteenth each. This permits twice their sum.
        let limit = ledger.setting.map_or(Limit::Forever, |it| it.retention);
        let by_size =
            (limit.bytes()).map(|bytes| ledger.beyond_size(bytes + bytes / 4 + 1, newest));
        let by_age = limit.age().map(|age| {
            let age = age + age / 4 + Duration::from_nanos(1);
            let by_uptime = self.uptimes.partition_point(|then| *then + age <= uptime);
            ledger.beyond_age(age, now_ns).min(by_uptime as u64)
        });
        let beyond = by_size.max(by_age).unwrap_or(0);
        self.at_least = self.at_least.max(ledger.row(beyond).last_counted);
        self.at_most = self.at_most.max(ledger.beyond_retention());
    }
}

impl Account {
    /// `least` is the length of an operation that followers get as it was sent, and `most` that of
    /// a request that may count.
    pub fn add(&mut self, decree: u64, least: Option<usize>, most: usize) {
        let weight = |bytes: usize| bytes as u64 + OPERATION_BYTES;
        self.rows
            .push((decree, least.map_or(0, weight), weight(most)));
    }

    /// A decree has ended.
    pub fn settle(&mut self, outside: &Outside) {
        self.peak_bytes = self.peak_bytes.max(self.rows.iter().map(|it| it.2).sum());
        self.rows.retain(|row| row.0 > outside.at_least);
        let inside = self.rows.iter().filter(|row| row.0 > outside.at_most);
        let least: u64 = inside.map(|row| row.1).sum();
        let most = self.rows.iter().map(|row| row.2).sum::<u64>() + self.peak_bytes / 15;
        self.state = match self.quota {
            Some(quota) if least >= quota => QuotaState::Full,
            Some(quota) if most >= quota => QuotaState::Open,
            _ => QuotaState::HasRoom,
        };
    }
}
