//! What a seed draws for an *ordinary day*: four organisations use one cluster, and nobody lies. The
//! timeouts are the defaults of real nodes and clients. `world/day/` runs and judges it.
//!
//! | client | what it does |
//! |---|---|
//! | 0 to 3 | an organisation, with light producers and named consumers |
//! | 0 | also imports in bulk, and is the admin |
//! | 2 | may have a quota that its light appends fill again and again |
//! | 4 | is read-only, and has named consumers |

use std::time::Duration;

use twostep_engine::__private::Rule;
use twostep_engine::__private::order::Allowances;
use twostep_engine::client::ClientTuning;
use twostep_engine::configuration::{Limits, PROTOCOL_VERSION, Tuning};
use twostep_engine::quorum::FaultModel;

use super::resources::{Resources, SignatureCosts};
use super::{ClientLoad, Scenario};
use crate::disk::SyncProfile;
use crate::network::LinkProfile;
use crate::random::Random;
use crate::topology::Topology;

pub(crate) const ORGANISATIONS: usize = 4;
pub(crate) const IMPORTER: usize = 0;
pub(crate) const LIMITED: usize = 2;
pub(crate) const READER: usize = ORGANISATIONS;

/// The first version with an agreed retention and named producers.
const VERSION_MIN: u32 = 4;
/// Bytes per second.
const MBIT: u64 = 125_000;
/// More would only cost the simulator time. Bytes per second.
const IMPORT_RATE_MAX: u64 = 250_000;
const BURST_OPERATIONS_MAX: u64 = 12_000;
/// What the real rate of control requests has for each of the 1,000 commits of a second. Bytes.
const COMMIT_BYTES: u64 = 1048;
/// The sessions that a client opens and closes in a second cost less than this many commits.
const SESSION_COMMITS: u64 = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Day {
    /// What each node and client can send, and receive. Bytes per second.
    pub link_rate: u64,
    pub retention_s: u64,
    /// The named consumers of each organisation, and those of the read-only client.
    pub consumers: usize,
    pub read_only_consumers: usize,
    /// Bytes per second.
    pub import_rate: u64,
    pub operation_bytes_max: usize,
    pub burst: Burst,
    /// The quota of client 2.
    pub quota_bytes: Option<u64>,
    /// For how long nothing happens but the load, before the first event.
    pub calm: Duration,
    pub events: Vec<DayEvent>,
}

/// What the importer's producer gets at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Burst {
    pub operations: usize,
    pub operation_bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DayEvent {
    Burst,
    /// The importer sends its newest appends again, with their keys.
    RepeatedImport,
    /// The admin lowers the importer's quota until it is full, and raises it once the retention has made room.
    LoweredQuota,
    /// One node is down for this long.
    Outage(Duration),
    RollingRestart,
    Backup,
    Replacement,
    /// A named consumer begins at the oldest operations, and falls behind the retention.
    SlowConsumer,
    /// Another program fills all disks until the gate shuts, and then removes its files.
    FullDisks {
        exhausts: bool,
    },
}

pub(super) fn draw(seed: u64) -> (Scenario, Resources, Day) {
    let random = &mut Random::fork(seed, "day");
    let is_loopback = random.chance(400);
    // Such a day has small disks, hundreds of consumers, and few appended bytes.
    let is_crowded = random.chance(300);
    let (delay_ns, link_rate) = if is_loopback {
        let rate = *random.pick(&[2000, 10_000]) * MBIT;
        (random.between(20_000, 60_000), rate)
    } else {
        let rates: &[u64] = if is_crowded {
            &[20, 50]
        } else {
            &[5, 10, 20, 50]
        };
        let rate = *random.pick(rates) * MBIT;
        (random.between(5_000_000, 15_000_000), rate)
    };
    let mut day = Day::draw(link_rate, is_crowded, random);
    let mut waste = Random::fork(seed, "allowances of the day");
    let resources = Resources {
        members: None,
        records: None,
        allowances: waste.chance(700).then(|| day.draw_allowances(&mut waste)),
        has_quotas: false,
        disk_bytes: Some(if is_crowded {
            random.between(24, 28) << 20
        } else {
            random.between(160, 2000) << 20
        }),
        signatures: Some(SignatureCosts::with_check_of(
            random.between(20_000, 60_000),
        )),
    };
    let sync_ns = if is_loopback { 100_000 } else { 2_000_000 };
    let unit = Scenario::unit(FaultModel::Lean, 1, Topology::Shared, delay_ns);
    let tuning = ClientTuning::default();
    let scenario = Scenario {
        version: *random.pick(&[VERSION_MIN, PROTOCOL_VERSION]),
        spares: 1,
        limits: draw_limits(is_crowded, random),
        tuning: Tuning {
            tentative: random.chance(300),
            ..Tuning::default()
        },
        links: LinkProfile {
            delay_max_ns: delay_ns + delay_ns / 10,
            ..LinkProfile::unit(delay_ns)
        },
        syncs: SyncProfile {
            delay_min_ns: sync_ns / 2,
            delay_max_ns: sync_ns,
            hang_per_mille: 0,
        },
        execution_max_ns: 20_000,
        turn_ns: 10_000,
        clients: ClientLoad {
            count: READER + 1,
            sessions: 6,
            pipeline: tuning.window,
            retry: tuning.retry,
            retry_max: tuning.retry_max,
            deadline: tuning.deadline,
            ..unit.clients
        },
        archives: true,
        ..unit
    };
    if Rule::Quotas.holds_in(scenario.version) {
        day.draw_quotas(&mut Random::fork(seed, "quotas of the day"));
    }
    (scenario, resources, day)
}

/// Snapshots are frequent, because only they let the retention delete.
fn draw_limits(is_crowded: bool, random: &mut Random) -> Limits {
    if is_crowded {
        return Limits {
            window: 64,
            checkpoint_every: 32,
            snapshot_every: 128,
            body_bytes_max: 256 << 10,
            request_bytes_max: 64 << 10,
            ..Limits::default()
        };
    }
    let window = *random.pick(&[64, 256]);
    Limits {
        window,
        checkpoint_every: window / 2,
        snapshot_every: *random.pick(&[128, 256]),
        ..Limits::default()
    }
}

impl Day {
    /// As with the real numbers, a burst holds two large operations, and the rate of control requests just
    /// covers the commits. The repeated import is several bursts long, and faster than its rate.
    fn draw_allowances(&mut self, random: &mut Random) -> Allowances {
        let largest = self.operation_bytes_max as u64;
        // A writer's limit must cover the gaps of all that it has in flight. For a burst, that is more
        // than an import repeats, so the day has only one of the two.
        if self.events.contains(&DayEvent::RepeatedImport) {
            self.events.retain(|event| *event != DayEvent::Burst);
        }
        let writer_bytes = if self.events.contains(&DayEvent::Burst) {
            Allowances::default().writer_bytes
        } else {
            random.between(largest / 4, largest)
        };
        let commits = self.read_only_consumers.max(self.consumers + 1) as u64;
        Allowances {
            burst_bytes: 2 * largest,
            writer_bytes,
            control_bytes_per_s: (commits + SESSION_COMMITS) * COMMIT_BYTES,
            refused_bytes_per_s: self.import_rate / random.between(3, 5),
            ..Allowances::default()
        }
    }

    /// Light appends have about 1,000 bytes per second.
    fn draw_quotas(&mut self, random: &mut Random) {
        self.quota_bytes = random
            .chance(700)
            .then(|| self.retention_s * random.between(200, 800));
        if random.chance(500) {
            let place = random.count(0, self.events.len());
            self.events.insert(place, DayEvent::LoweredQuota);
        }
    }

    fn draw(link_rate: u64, is_crowded: bool, random: &mut Random) -> Day {
        // The leader sends each body to three nodes.
        let capacity = link_rate / 3;
        let count = |number: u64| usize::try_from(number).expect("it is small");
        let mut events = vec![
            DayEvent::RepeatedImport,
            DayEvent::RollingRestart,
            DayEvent::SlowConsumer,
            DayEvent::FullDisks {
                exhausts: random.chance(500),
            },
        ];
        let outage = DayEvent::Outage(random.times(Duration::from_secs(1), 2, 15));
        let mut drawn = vec![outage];
        if !is_crowded {
            // Small disks have no room for these.
            drawn.push(DayEvent::Burst);
            events.extend([DayEvent::Backup, DayEvent::Replacement]);
        }
        drawn.extend(random.draw(&mut events, if is_crowded { 1 } else { 2 }));
        let burst_bytes = (capacity * 3 / 2).min(3 << 20);
        let operation_bytes = random.between(64, 200);
        Day {
            link_rate,
            retention_s: random.between(3, 6),
            consumers: random.count(2, 8),
            read_only_consumers: if is_crowded {
                random.count(230, 256)
            } else {
                random.count(2, 16)
            },
            import_rate: if is_crowded {
                20_000
            } else {
                (capacity * 3 / 10).min(IMPORT_RATE_MAX)
            },
            operation_bytes_max: if is_crowded {
                20_000
            } else {
                count((link_rate / 30).min(200_000))
            },
            burst: Burst {
                operations: count((burst_bytes / operation_bytes).min(BURST_OPERATIONS_MAX)),
                operation_bytes: count(operation_bytes),
            },
            quota_bytes: None,
            calm: Duration::from_secs(if is_crowded { 40 } else { 3 }),
            events: random.draw(&mut drawn, usize::MAX),
        }
    }
}
