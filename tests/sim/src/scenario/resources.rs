//! What the machines of a world have, and what their work costs. [`Scenario`] is a released type, so
//! these draws travel beside it.

use super::Scenario;
use crate::random::Random;

/// Of the mixed seeds.
const SMALL_DISKS_PER_MILLE: u64 = 100;
const COSTLY_SIGNATURES_PER_MILLE: u64 = 150;

/// By default, disks are ample and signatures are free. Allowances and quotas belong here, too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    /// The capacity of each node's disk.
    pub disk_bytes: Option<u64>,
    pub signatures: Option<SignatureCosts>,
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
        Resources {
            disk_bytes: disks
                .chance(SMALL_DISKS_PER_MILLE)
                .then(|| disks.between(128, 512) << 20),
            signatures: costs
                .chance(COSTLY_SIGNATURES_PER_MILLE)
                .then(|| SignatureCosts::with_check_of(check_ns)),
        }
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
