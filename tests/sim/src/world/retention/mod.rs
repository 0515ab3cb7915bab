//! Retention in a mixed world: what a seed draws, and what the judge's [`Ledger`] learns of it.
//!
//! | file | job |
//! |---|---|
//! | `users.rs` | admins, forgers, named consumers and a read-only client that appends |
//! | `gateways.rs` | gateways for Kafka, with their leases, groups and ids |
//! | `quotas.rs` | an admin who sets quotas, and their oracles |
//! | `steps.rs` | an operator who sets wrong options and clocks |
//! | `recording.rs` | tells the judge each decree and each answer |
//! | `deletions.rs` | tells the judge each deletion, and asks it what must remain |

mod deletions;
pub(super) mod gateways;
mod quotas;
mod recording;
mod steps;
mod users;

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::__private::retention::RetentionRequest;
use twostep_engine::node::NodeOptions;
use twostep_engine::types::NodeId;

use self::gateways::Gateways;
use self::quotas::Quotas;
use self::steps::Step;
use crate::client::retaining::RetentionReply;
use crate::judge::kept::{Ledger, OwnLimits};
use crate::random::Random;
use crate::scenario::Scenario;

/// Of the mixed seeds.
const AGREED_PER_MILLE: u64 = 300;
const HOSTILE_PER_MILLE: u64 = 250;
/// Of those without an agreed retention.
const MISTAKES_PER_MILLE: u64 = 100;
const CONSUMERS_PER_MILLE: u64 = 50;

pub(super) struct Retaining {
    pub ledger: Ledger,
    quotas: Quotas,
    gateways: Gateways,
    random: Random,
    /// Draws the settings that only this version has.
    of_version_5: Random,
    /// Whether the admin sets a retention, once the cluster has protocol version 4.
    is_agreed: bool,
    has_consumers: bool,
    /// The place of the read-only client. It follows the clients of the scenario.
    pub hostile: Option<usize>,
    /// No cluster begins with a read-only client, so the admin must restrict it first.
    is_restricted: bool,
    hostile_calls: u64,
    requests: u64,
    /// The limits with which all nodes begin, unless they draw their own.
    first_limits: Option<OwnLimits>,
    /// The limits that the operator means each node to have. Their clocks stop at the first setting.
    intended: BTreeMap<NodeId, OwnLimits>,
    /// The last one comes first.
    steps: Vec<Step>,
    /// The changes that the admin has really signed.
    signed: Vec<RetentionRequest>,
    /// What the witness has answered.
    replies: BTreeSet<RetentionReply>,
}

impl Retaining {
    /// That of a world that draws nothing of this.
    pub fn plain(seed: u64) -> Retaining {
        Retaining {
            ledger: Ledger::default(),
            quotas: Quotas::new(seed),
            gateways: Gateways::new(seed),
            random: Random::fork(seed, "agreed retention"),
            of_version_5: Random::fork(seed, "settings of version 5"),
            is_agreed: false,
            has_consumers: false,
            hostile: None,
            is_restricted: false,
            hostile_calls: 0,
            requests: 0,
            first_limits: None,
            intended: BTreeMap::new(),
            steps: Vec::new(),
            signed: Vec::new(),
            replies: BTreeSet::new(),
        }
    }

    /// Also makes room for the sessions of the read-only client.
    pub fn draw(scenario: &mut Scenario, seed: u64) -> Retaining {
        let mut drawn = Retaining::plain(seed);
        let (random, clients) = (&mut drawn.random, scenario.clients);
        // The worlds with a single client need it to make one call at a time.
        if clients.count == 1 {
            return drawn;
        }
        drawn.is_agreed = random.chance(AGREED_PER_MILLE);
        drawn.has_consumers = random.chance(if drawn.is_agreed {
            700
        } else {
            CONSUMERS_PER_MILLE
        });
        if drawn.has_consumers {
            drawn.gateways.draw();
        }
        // The bound on service over narrow links counts only the calls that commit.
        if random.chance(HOSTILE_PER_MILLE) && scenario.links.rate.is_none() {
            drawn.hostile = Some(clients.count);
            let sessions = u32::try_from(clients.sessions).expect("few sessions");
            scenario.limits.sessions_max = scenario.limits.sessions_max.saturating_add(sessions);
        }
        if drawn.is_agreed {
            drawn.first_limits = match random.below(8) {
                0 => None,
                1..=3 => Some(limits_of(&NodeOptions::default())),
                _ => Some(wrong_limits(random)),
            };
            drawn.steps = steps::under_a_setting(random);
        } else if random.chance(MISTAKES_PER_MILLE) {
            drawn.steps = steps::mistakes_in_turn(random);
        } else if drawn.hostile.is_some() && random.chance(700) {
            drawn.first_limits = Some(OwnLimits {
                order_bytes: *random.pick(&[16 << 10, 48 << 10]),
                ..OwnLimits::default()
            });
        }
        drawn
    }

    /// A world with members always has consumers, and mostly a retention that they hold.
    pub fn add_consumers(&mut self) {
        self.has_consumers = true;
        self.is_agreed |= self.steps.is_empty() && self.random.chance(700);
    }

    pub fn needs_admin(&self) -> bool {
        self.is_agreed || self.hostile.is_some()
    }

    /// Call it before the first start of each node.
    pub fn add_node(&mut self, node: NodeId, options: &mut NodeOptions) {
        if let Some(limits) = self.first_limits {
            set_limits(options, limits);
        }
        self.intended.insert(node, limits_of(options));
    }
}

/// Options that keep next to nothing.
fn wrong_limits(random: &mut Random) -> OwnLimits {
    let (order_bytes, order_age_s) = *random.pick(&[(1, 0), (1 << 10, 0), (1 << 10, 1), (0, 1)]);
    OwnLimits {
        order_bytes,
        order_age_s,
        clock_ns: 0,
    }
}

fn limits_of(options: &NodeOptions) -> OwnLimits {
    OwnLimits {
        order_bytes: options.order_bytes,
        order_age_s: options.order_age_s,
        clock_ns: 0,
    }
}

fn set_limits(options: &mut NodeOptions, limits: OwnLimits) {
    (options.order_bytes, options.order_age_s) = (limits.order_bytes, limits.order_age_s);
}
