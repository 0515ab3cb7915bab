//! What the machines of a world have, and what their work costs. [`Scenario`] is a released type, so
//! these draws travel beside it.

use std::time::Duration;

use twostep_engine::__private::Rule;
use twostep_engine::__private::order::Allowances;

use super::Scenario;
use crate::random::Random;

/// Of the mixed seeds.
const SMALL_DISKS_PER_MILLE: u64 = 100;
const COSTLY_SIGNATURES_PER_MILLE: u64 = 150;
/// They only matter in the seeds that agree on a retention.
const SMALL_ALLOWANCES_PER_MILLE: u64 = 600;
const QUOTAS_PER_MILLE: u64 = 500;
const RECORDS_PER_MILLE: u64 = 750;

/// By default, disks are ample, signatures are free, the gate has its real allowances, and nobody has a quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    /// The capacity of each node's disk.
    pub disk_bytes: Option<u64>,
    pub signatures: Option<SignatureCosts>,
    /// Those of all correct nodes.
    pub allowances: Option<Allowances>,
    /// Whether the admin of a mixed world gives a client small quotas.
    pub has_quotas: bool,
    pub members: Option<MembersPlan>,
    pub records: Option<RecordsPlan>,
}

/// Most clients send records as soon as the cluster has protocol version 5.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordsPlan {
    pub is_founded_with_compression: bool,
    /// Whether an admin changes the compression and the size limit.
    pub has_admin: bool,
    pub has_long_records: bool,
}

/// The admins name members as soon as the cluster has protocol version 5.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MembersPlan {
    /// How many of the three admins must sign a change: 1 or 2.
    pub signatures: usize,
    /// How many requests the hostile admin sends without a pause.
    pub hostile_requests: u32,
    /// No seed draws one.
    pub flaw: Option<Flaw>,
}

/// A world that acts as if the cluster had a wrong rule. The oracles must find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// Mode `crash`: nodes believe the mark of a bundle, whichever link has brought it.
    UncheckedMark,
    /// What a member does alone counts among the signed changes.
    OneCounter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignatureCosts {
    pub make_ns: u64,
    pub check_ns: u64,
}

impl Resources {
    /// The disks are so small that nodes shorten their files, and so large that no run fills them. The
    /// costs follow the delays, because the timeouts of a mixed seed do.
    pub(super) fn draw(scenario: &Scenario, seed: u64) -> Resources {
        let mut disks = Random::fork(seed, "mix disk sizes");
        let mut costs = Random::fork(seed, "signature costs");
        let check_ns = scenario.links.delay_max_ns / costs.pick(&[128, 512]);
        let mut waste = Random::fork(seed, "mix allowances");
        Resources {
            allowances: waste
                .chance(SMALL_ALLOWANCES_PER_MILLE)
                .then(|| small_allowances(scenario.tuning.t0, &mut waste)),
            has_quotas: Random::fork(seed, "mix quotas").chance(QUOTAS_PER_MILLE),
            members: None,
            records: None,
            disk_bytes: disks
                .chance(SMALL_DISKS_PER_MILLE)
                .then(|| disks.between(128, 512) << 20),
            signatures: costs
                .chance(COSTLY_SIGNATURES_PER_MILLE)
                .then(|| SignatureCosts::with_check_of(check_ns)),
        }
    }
}

impl RecordsPlan {
    /// The limit that admins set. Only records and operations in parts can exceed it.
    pub const OPERATION_BYTES_MAX: usize = 2100;

    pub(super) fn draw(scenario: &Scenario, seed: u64) -> Option<RecordsPlan> {
        let random = &mut Random::fork(seed, "mix records");
        random.chance(RECORDS_PER_MILLE).then(|| RecordsPlan {
            is_founded_with_compression: random.chance(500)
                && Rule::Records.holds_in(scenario.version),
            // The worlds with a single client need it to make one call at a time.
            has_admin: scenario.clients.count > 1,
            // The bound on service over narrow links assumes calls of at most 2 KiB.
            has_long_records: scenario.links.rate.is_none(),
        })
    }
}

/// A few bundles use up a burst. The rates follow T0, as the pace of the clients does.
fn small_allowances(t0: Duration, random: &mut Random) -> Allowances {
    let burst_bytes = *random.pick(&[2, 4, 8, 16]) << 10;
    let per_t0 = |bytes: u64| {
        u64::try_from(u128::from(bytes) * 1_000_000_000 / t0.as_nanos()).expect("T0 is not tiny")
    };
    Allowances {
        burst_bytes,
        writer_bytes: burst_bytes * random.pick(&[1, 4]),
        control_bytes_per_s: per_t0(*random.pick(&[1024, 4096])),
        refused_bytes_per_s: per_t0(*random.pick(&[256, 1024])),
        // It must still cover the empty decrees that the leader paces.
        replayed_bytes_per_s: per_t0(64).max(Allowances::default().replayed_bytes_per_s),
    }
}

impl SignatureCosts {
    /// With Ed25519, a check takes about twice as long as making the signature.
    pub(super) fn with_check_of(check_ns: u64) -> SignatureCosts {
        SignatureCosts {
            make_ns: check_ns / 2,
            check_ns,
        }
    }
}
