//! What a seed draws: topology, window, links, disks, faults and clients.
//!
//! A scenario depends on the options and the seed only. A fault strikes at a number of committed
//! operations, not at a time, so that each one strikes under load, however fast the links are.

mod byzantine;
mod clients;
mod clocks;
pub(crate) mod day;
mod epochs;
pub(crate) mod layout;
mod links;
mod members;
mod mix;
mod producers;
mod rare_lies;
pub(crate) mod resources;
mod restarts;
mod schemes;
mod versions;

use std::time::Duration;

use twostep_engine::configuration::{Limits, PROTOCOL_VERSION, Roles, Tuning};
use twostep_engine::machine::JournalState;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{NodeId, NodeSet, Time};

pub use self::clients::{ClientLoad, ClientMix, Gullible, OldRelease};
pub use self::clocks::{CLOCKS_BEGIN, Slips};
pub use self::epochs::EpochChanges;
use self::layout::Layout;
pub use self::mix::Mix;
pub(crate) use self::producers::PRODUCER_SESSIONS;
use crate::byzantine::clients::ByzantineClient;
use crate::byzantine::nodes::ByzantineNode;
use crate::disk::{DiskFate, SyncProfile};
use crate::network::LinkProfile;
use crate::random::Random;
use crate::scale_model::ScaleModel;
use crate::topology::{Classes, Topology, node_id};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimOptions {
    /// The fault model. By default the seed draws it if nodes may be Byzantine, else it is FaB.
    pub model: Option<FaultModel>,
    /// The faults to tolerate. By default the seed draws 1 or 2 if nodes may be Byzantine, else it
    /// is 1.
    pub f: Option<usize>,
    /// By default the seed draws it.
    pub topology: Option<Topology>,
    /// In modes `fab` and `lean`: 2f+1 learners in place of 3f+1.
    pub few_learners: bool,
    /// Whether the leader of regency 0 may stop as well.
    pub leader_stops: bool,
    pub faults: Faults,
    /// A strategy of [`crate::byzantine`] that a node or client plays in each seed with Byzantine
    /// nodes.
    pub strategy: Option<&'static str>,
    /// Logs in memory are tiny, so that learners that lag need the journals of others.
    pub archives: bool,
    /// Mode `lean`: nodes execute decrees before they are decided.
    pub tentative: bool,
    /// Clients come late and over few links, go, and come back. The session tables hold hardly more
    /// than they use.
    pub visits: bool,
    pub epochs: EpochChanges,
}

/// The faults besides crashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Faults {
    #[default]
    None,
    /// Up to f nodes of each role play strategies of [`crate::byzantine`]. In mode `crash` the
    /// first leader may stop.
    All,
}

impl SimOptions {
    pub fn of(model: FaultModel, f: usize) -> SimOptions {
        SimOptions {
            model: Some(model),
            f: Some(f),
            ..SimOptions::default()
        }
    }

    /// The fault model and f of a seed. Most seeds are small ones in mode `fab`: two faults take
    /// four times as long to run, and mode `crash` has no Byzantine nodes.
    fn size(&self, random: &mut Random) -> (FaultModel, usize) {
        let byzantine = self.faults == Faults::All;
        let model = if byzantine && self.strategy.is_none() && random.chance(200) {
            FaultModel::Crash
        } else {
            FaultModel::Fab
        };
        // Later epochs may raise f.
        let large = if self.epochs == EpochChanges::All {
            100
        } else {
            300
        };
        let f = if byzantine && random.chance(large) {
            2
        } else {
            1
        };
        (self.model.unwrap_or(model), self.f.unwrap_or(f))
    }
}

/// What is fixed before the rest is drawn.
#[derive(Clone, Copy, Debug)]
struct Constraints {
    model: FaultModel,
    f: usize,
    topology: Option<Topology>,
    layout: Layout,
    few_learners: bool,
    leader_stops: bool,
}

impl Constraints {
    fn roles(&self, topology: Topology) -> Vec<Roles> {
        self.layout
            .roles_of(self.model, self.f, topology, self.few_learners)
    }
}

/// Every seed commits at least this many operations.
pub const OPERATIONS_MIN: u64 = 300;
/// Every seed certifies at least this many checkpoints.
pub const CHECKPOINTS_MIN: u64 = 3;

/// The maximum size of logs with [`SimOptions::archives`]: a few decrees.
const LOG_BYTES_MAX: usize = 4096;

/// Everything that determines one run, besides the seed.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub model: FaultModel,
    pub f: usize,
    pub topology: Topology,
    /// The protocol version of the first epoch.
    pub version: u32,
    /// Whether 2f+1 nodes learn, and not 3f+1.
    pub few_learners: bool,
    /// How many nodes wait outside the cluster. Their numbers follow those of the first members.
    pub spares: usize,
    /// The number of members, once a later epoch has begun, or if the topology does not tell it.
    pub members: Option<usize>,
    pub limits: Limits,
    pub tuning: Tuning,
    /// The links until they heal.
    pub links: LinkProfile,
    pub syncs: SyncProfile,
    /// By node: how far its wall clock is ahead. Nanoseconds. Without an entry it is right.
    pub clocks: Vec<i64>,
    /// The longest time to execute a decree. Nanoseconds; drawn evenly from 0.
    pub execution_max_ns: u64,
    /// How long a node collects inputs before its tick. Nanoseconds.
    pub turn_ns: u64,
    pub clients: ClientLoad,
    /// Whether nodes serve decrees from their journals.
    pub archives: bool,
    /// In the order in which they strike.
    pub faults: Vec<Fault>,
    pub byzantine_nodes: Vec<ByzantineNode>,
    pub byzantine_clients: Vec<ByzantineClient>,
    /// By default, processors take no time, and leaders send all bodies.
    pub scale: Option<ScaleModel>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The number of committed operations at which it strikes.
    pub at: u64,
    pub what: FaultKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A node stops, unless it is down already.
    Crash {
        node: NodeId,
        fate: DiskFate,
        /// When it restarts, if it does.
        rejoin_after: Option<Duration>,
    },
    /// A node loses its disk and restarts, unless f other nodes are faulty at that time.
    Loss { node: NodeId, after: Duration },
    /// The journal of a node stores nothing for a while.
    Journal {
        node: NodeId,
        /// What the journal reports. A slow one hangs and reports nothing.
        state: JournalState,
        lasting: Duration,
    },
    /// All correct nodes stop at once, and restart.
    Blackout { fate: DiskFate, after: Duration },
    /// The state of a learner changes without its knowledge, as after a memory error.
    Corrupt { node: NodeId },
    /// An admin lets the epoch end, and the next one begin with the same members.
    Renew,
    /// An admin asks for other members, roles, f or another fault model.
    Reconfigure,
    /// The wall clocks of all correct nodes are set forward by this time, or back. Nanoseconds.
    Clocks { by_ns: i64 },
    /// The wall clocks of correct nodes slip, one after the other.
    Slips(Slips),
    /// The operator lets another node lead.
    HandOver { to: NodeId },
    /// Messages from one side to the other are lost for a while.
    Cut {
        from: NodeSet,
        to: NodeSet,
        lasting: Duration,
    },
    /// The correct leader of the newest regency has a bad connection for a while.
    Leader {
        fault: LeaderFault,
        lasting: Duration,
    },
}

impl FaultKind {
    pub fn ends_epoch(self) -> bool {
        matches!(self, FaultKind::Renew | FaultKind::Reconfigure)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderFault {
    /// Its messages are lost.
    Mute,
    /// Messages to it are lost.
    Deaf,
    Alone,
    /// Its messages take this much longer. Nanoseconds.
    Slow(u64),
}

impl Scenario {
    pub fn draw(options: &SimOptions, seed: u64) -> Scenario {
        Scenario::draw_in(Layout::ByTopology, options, seed)
    }

    fn draw_in(layout: Layout, options: &SimOptions, seed: u64) -> Scenario {
        let (model, f) = options.size(&mut Random::fork(seed, "size"));
        let constraints = Constraints {
            model,
            f,
            // In mode `lean` proposers are acceptors.
            topology: (model == FaultModel::Lean)
                .then_some(Topology::Shared)
                .or(options.topology),
            layout,
            few_learners: options.few_learners,
            leader_stops: options.leader_stops,
        };
        let mut scenario = match options.faults {
            Faults::None => Scenario::draw_correct(&constraints, seed),
            Faults::All => byzantine::draw(&constraints, options.strategy, seed),
        };
        let nodes = layout.roles(&scenario).len();
        if layout != Layout::ByTopology {
            // The bounds on narrow links would count the nodes of the topology.
            scenario.members = Some(nodes);
        }
        restarts::add(&mut scenario, nodes, &mut Random::fork(seed, "restarts"));
        if options.faults == Faults::All {
            scenario.narrow_links(&mut Random::fork(seed, "rates"));
        }
        if options.archives {
            scenario.archives = true;
            let bytes = Random::fork(seed, "archives").count(1, LOG_BYTES_MAX);
            scenario.tuning.log_bytes_max = bytes;
        }
        scenario.tuning.tentative = options.tentative;
        let epochs = &mut Random::fork(seed, "epochs");
        if options.epochs == EpochChanges::All {
            scenario.shrink_window(epochs);
            scenario.add_spares(nodes, options.faults, epochs);
        }
        scenario.draw_clocks(nodes, f, &mut Random::fork(seed, "clocks"));
        match options.epochs {
            EpochChanges::None => {}
            EpochChanges::Renewals => scenario.add_ends(FaultKind::Renew, epochs),
            EpochChanges::All => scenario.add_ends(FaultKind::Reconfigure, epochs),
        }
        if model == FaultModel::Crash && Random::fork(seed, "lease").chance(500) {
            scenario.clients.read_lease = true;
            scenario.tuning.read_lease = Some(scenario.tuning.t0_bounds().0 / 2);
        }
        if options.visits {
            scenario.add_visits(&mut Random::fork(seed, "visits"));
        }
        scenario
    }

    fn add_visits(&mut self, random: &mut Random) {
        let (clients, limits) = (&mut self.clients, &mut self.limits);
        clients.late_max = Some(random.times(self.tuning.t0, 1, 40));
        let number = |count: usize| u32::try_from(count).expect("few sessions");
        limits.sessions_per_client_max = number(clients.sessions + random.count(0, 2));
        limits.sessions_max = number(clients.count * clients.sessions + random.count(0, 4));
    }

    /// A scenario without Byzantine nodes.
    fn draw_correct(constraints: &Constraints, seed: u64) -> Scenario {
        let random = &mut Random::fork(seed, "plan");
        let topology = constraints
            .topology
            .unwrap_or_else(|| *random.pick(&[Topology::Shared, Topology::Separate]));
        let limits = limits(random);
        let links = links::draw(random);
        let slowest = links.delay_max_ns * if links.late_per_mille > 0 { 2 } else { 1 };
        let t0 = Duration::from_nanos(slowest * random.between(4, 16));
        let syncs = SyncProfile {
            delay_min_ns: 0,
            delay_max_ns: links.delay_max_ns * random.below(3),
            hang_per_mille: if random.chance(250) { 5 } else { 0 },
        };
        let snapshots = &mut Random::fork(seed, "snapshots");
        let tuning = Tuning {
            t0,
            measures_t0: Random::fork(seed, "t0").chance(500),
            in_flight_max: random.between(1, 16),
            log_decrees_max: *snapshots.pick(&[1 << 20, 64, 1]),
            ..Tuning::default()
        };
        let clients = ClientLoad {
            count: random.count(3, 8),
            sessions: random.count(1, 2),
            pipeline: random.count(1, 8),
            retry: t0 * 2,
            retry_max: t0 * 16,
            deadline: t0 * 10_000,
            rest_max_ns: if random.chance(300) {
                links.delay_max_ns * 4
            } else {
                0
            },
            put_per_mille: *random.pick(&[0, 50, 300]),
            read_per_mille: *Random::fork(seed, "reads").pick(&[0, 100, 500]),
            read_lease: false,
            late_max: None,
            gullible: Gullible::No,
            mix: ClientMix::default(),
        };
        let roles = constraints.roles(topology);
        let mut faults = faults(random, constraints, &roles, t0);
        if constraints.model == FaultModel::Fab {
            corrupt_some(snapshots, &roles, &mut faults);
        }
        Scenario {
            few_learners: constraints.few_learners,
            limits,
            tuning,
            links,
            syncs,
            execution_max_ns: links.delay_max_ns * random.below(2),
            turn_ns: *random.pick(&[0, 1_000, 20_000, 100_000]),
            clients,
            faults,
            ..Scenario::unit(constraints.model, constraints.f, topology, 0)
        }
    }

    /// A scenario without faults in which each message takes exactly one unit, and everything else
    /// no time.
    pub fn unit(model: FaultModel, f: usize, topology: Topology, unit_ns: u64) -> Scenario {
        let t0 = Duration::from_nanos(unit_ns * 1000);
        Scenario {
            model,
            f,
            topology,
            version: PROTOCOL_VERSION,
            few_learners: false,
            spares: 0,
            members: None,
            limits: Limits::default(),
            tuning: Tuning {
                t0,
                measures_t0: false,
                ..Tuning::default()
            },
            links: LinkProfile::unit(unit_ns),
            syncs: SyncProfile::INSTANT,
            clocks: Vec::new(),
            execution_max_ns: 0,
            turn_ns: 0,
            clients: ClientLoad {
                count: 1,
                sessions: 1,
                pipeline: 1,
                retry: t0 * 2,
                retry_max: t0 * 16,
                deadline: t0 * 1000,
                rest_max_ns: 0,
                put_per_mille: 0,
                read_per_mille: 0,
                read_lease: false,
                late_max: None,
                gullible: Gullible::No,
                mix: ClientMix::default(),
            },
            archives: false,
            faults: Vec::new(),
            byzantine_nodes: Vec::new(),
            byzantine_clients: Vec::new(),
            scale: None,
        }
    }

    /// The roles of each node.
    pub fn roles(&self) -> Vec<Roles> {
        Layout::ByTopology.roles(self)
    }

    /// The strategy of a client, if it is Byzantine.
    pub fn strategy_of(&self, client: usize) -> Option<&'static str> {
        let mut clients = self.byzantine_clients.iter();
        clients
            .find(|one| one.client == client)
            .map(|one| one.strategy)
    }

    /// The longest time until everything is at rest after the last call of a client:
    ///
    /// `4·(retry_max + 8·T0 + 2·W·hop)`, where a hop is the slowest message, sync and execution
    /// together. A client retries a lost message within `retry_max`, and a node retransmits within
    /// T0 (protocol.md section 3). The repair of a gap is a chain of at most four of these: a lost
    /// proposal, its votes, a checkpoint and its certificate, each with one answer. In the worst
    /// case a learner pulls what it missed below the window decree by decree: at most W of them,
    /// each with a question and an answer.
    pub fn rest_bound(&self) -> Duration {
        let pulls = Duration::from_nanos(2 * self.limits.window * self.hop_ns());
        (self.clients.retry_max + self.t0_max() * 8 + pulls) * 4
    }

    /// The longest T0 that a node may have.
    pub fn t0_max(&self) -> Duration {
        self.tuning.t0_bounds().1
    }

    /// The longest time in which a leader fills the order for a node that lost its disk: 3W + K
    /// decrees, one after the other, each with a proposal, votes and acknowledgements.
    pub fn fill_bound(&self) -> Duration {
        let decrees = 3 * self.limits.window + self.limits.checkpoint_every;
        Duration::from_nanos(3 * decrees * self.hop_ns())
    }

    fn hop_ns(&self) -> u64 {
        let hang = if self.syncs.hang_per_mille > 0 { 20 } else { 1 };
        (Time(self.links.delay_max_ns) + self.queue()).0
            + self.syncs.delay_max_ns * hang
            + self.execution_max_ns
            + self.turn_ns
    }
}

/// Draws the magnitude of W first. Small windows, which often wait for checkpoints, are then as
/// frequent as large ones.
fn limits(random: &mut Random) -> Limits {
    limits_from(8 << random.below(5), random)
}

/// Limits with a window of `base` to twice as many decrees.
fn limits_from(base: u64, random: &mut Random) -> Limits {
    let window = random.between(base, base * 2);
    let checkpoint_every = random.between((window / 8).max(1), window / 2);
    let snapshot_every = checkpoint_every * random.between(1, 8);
    Limits {
        window,
        checkpoint_every,
        snapshot_every,
        // Some scenarios reach it before S, others never.
        snapshot_every_bytes: window << 8,
        body_bytes_max: 64 << 10,
        request_bytes_max: 8 << 10,
        ..Limits::default()
    }
}

fn faults(
    random: &mut Random,
    constraints: &Constraints,
    roles: &[Roles],
    t0: Duration,
) -> Vec<Fault> {
    let mut faults = Vec::new();
    if random.chance(700) {
        for node in victims(random, constraints, roles) {
            let fate = *random.pick(&[DiskFate::Kept, DiskFate::TailLost, DiskFate::AllLost]);
            let rejoin_after = random.chance(400).then(|| random.times(t0, 0, 20));
            faults.push(Fault {
                at: random.below(OPERATIONS_MIN),
                what: FaultKind::Crash {
                    node,
                    fate,
                    rejoin_after,
                },
            });
        }
    }
    for _ in 0..random.below(4) {
        let everyone: NodeSet = (0..roles.len()).map(node_id).collect();
        let some: NodeSet = everyone.iter().filter(|_| random.chance(300)).collect();
        let others = everyone.minus(some);
        let lasting = random.times(t0, 1, 8);
        let at = random.below(OPERATIONS_MIN);
        let cut = |from, to| Fault {
            at,
            what: FaultKind::Cut { from, to, lasting },
        };
        faults.push(cut(some, others));
        if random.chance(500) {
            faults.push(cut(others, some));
        }
    }
    let acceptors = Classes::of(constraints.model, constraints.f).acceptors;
    assert!(acceptors > constraints.f, "most acceptors are correct");
    faults.sort_by_key(|fault| fault.at);
    faults
}

/// Whether a node stops and restarts with its disk. Such a node does not count among the f.
fn is_restart(fault: &Fault) -> bool {
    matches!(fault.what, FaultKind::Crash { fate, rejoin_after: Some(_), .. } if fate != DiskFate::AllLost)
}

/// Corrupts the state of a quarter of the learners that would stop. Mode `crash` does not tolerate
/// that.
fn corrupt_some(random: &mut Random, roles: &[Roles], faults: &mut [Fault]) {
    for fault in faults {
        if let FaultKind::Crash { node, .. } = fault.what
            && !is_restart(fault)
            && roles[usize::from(node.0)].learner
            && random.chance(250)
        {
            fault.what = FaultKind::Corrupt { node };
        }
    }
}

/// The number of acceptors, learners and proposers that this node is: 0 or 1 of each.
fn held(roles: Roles) -> [usize; 3] {
    [roles.acceptor, roles.learner, roles.proposer].map(usize::from)
}

/// Adds a node's roles, unless more than f nodes would then have one of them.
fn add_within(f: usize, used: &mut [usize; 3], roles: Roles) -> bool {
    let held = held(roles);
    let after = std::array::from_fn(|role| used[role] + held[role]);
    let fits = after
        .iter()
        .zip(held)
        .all(|(count, held)| held == 0 || *count <= f);
    if fits {
        *used = after;
    }
    fits
}

/// Up to f nodes of each role, with the leader of regency 0 only if the options allow it.
fn victims(random: &mut Random, constraints: &Constraints, roles: &[Roles]) -> Vec<NodeId> {
    let leader = roles.iter().position(|roles| roles.proposer);
    let spared = |node: &usize| Some(*node) == leader && !constraints.leader_stops;
    let mut candidates: Vec<usize> = (0..roles.len()).filter(|node| !spared(node)).collect();
    let mut order = random.draw(&mut candidates, roles.len());
    let mut used = [0; 3];
    order.retain(|node| add_within(constraints.f, &mut used, roles[*node]));
    order.into_iter().map(node_id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_draws_the_same_scenario() {
        let draw = |seed| format!("{:?}", Scenario::draw(&SimOptions::default(), seed));
        assert_eq!(draw(9), draw(9));
        assert_ne!(draw(9), draw(10));
    }

    #[test]
    fn scenarios_stay_within_what_the_protocol_tolerates() {
        for model in [FaultModel::Fab, FaultModel::Crash] {
            for seed in 0..500 {
                let options = SimOptions::of(model, 1 + usize::try_from(seed % 3).unwrap());
                let scenario = Scenario::draw(&options, seed);
                assert!((8..=256).contains(&scenario.limits.window));
                assert!(scenario.limits.checkpoint_every * 2 <= scenario.limits.window);
                assert!(scenario.links.loss_per_mille <= 300);
                assert!(scenario.clients.count >= 3);
                let roles = scenario.roles();
                let faults = scenario.faults.iter().filter(|fault| !is_restart(fault));
                let faulty: Vec<NodeId> = faults
                    .filter_map(|fault| match fault.what {
                        FaultKind::Crash { node, .. } | FaultKind::Corrupt { node } => Some(node),
                        _ => None,
                    })
                    .collect();
                let count = |role: fn(&Roles) -> bool| {
                    let has = |node: &&NodeId| role(&roles[usize::from(node.0)]);
                    faulty.iter().filter(has).count()
                };
                assert!(count(|roles| roles.acceptor) <= scenario.f);
                assert!(count(|roles| roles.learner) <= scenario.f);
                assert!(!faulty.contains(&NodeId(0)), "the leader stays up");
            }
        }
    }
}
