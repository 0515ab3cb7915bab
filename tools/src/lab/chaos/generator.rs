//! The faults of each round: a function of the seed and the round's number alone.
//!
//! ```text
//! round N ─► fault ─► sometimes a second one, of another kind ─► time ─► heal
//! ```

use std::time::Duration;

use clap::ValueEnum;
use twostep_engine::configuration::Configuration;
use twostep_engine::disk::faults::DiskFaults;
use twostep_engine::node::control::FaultDirection;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::NodeId;
use twostep_sim::byzantine::clients::CLIENT_STRATEGIES;
use twostep_sim::byzantine::greedy::GREEDY_CLIENTS;
use twostep_sim::byzantine::live;
use twostep_sim::random::Random;

use crate::lab::cluster::NodeChange;
use crate::lab::faults::{FaultAction, Target};
use crate::lab::process_fault::ProcessFault;

/// Lies that only make load. On a shared machine they would slow all nodes down.
const EXCLUDED_LIES: [&str; 3] = ["flooder", "regency-flooder", "burner"];
/// How far clocks jump at most. Milliseconds.
const JUMP_MS_MAX: u64 = 120_000;
/// One run has only one of these. A node that cannot resolve a name may lack a link for the rest
/// of the run, and a node that lost its disk needs the answers of all correct ones. So does a new node.
const EXCLUSIVE: [FaultKind; 3] = [
    FaultKind::MissingName,
    FaultKind::OldCopy,
    FaultKind::Reconfigure,
];
/// How many files a node may open under [`FaultKind::FewFiles`]. It must still serve with them.
const OPEN_FILES: (u64, u64) = (64, 200);
/// Greedy loads of a correct client: many small calls, or few large ones.
const HEAVY_LOADS: [&str; 2] = [
    "--clients 500 --pipeline 64",
    "--clients 32 --pipeline 64 --op-bytes 10000",
];
/// How many of 1000 rounds have a second fault.
const SECOND_PER_MILLE: u64 = 350;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum FaultKind {
    /// Kill one node, often the leader, and restart it
    KillOne,
    /// Kill several nodes at once
    KillSome,
    /// Kill all nodes at once, like a power failure
    KillAll,
    /// Stop several nodes gracefully, and restart them
    Restart,
    /// Kill one of the f faulty nodes, and restart it some rounds later, when it is far behind
    Away,
    /// Partition the network between two groups of nodes
    Partition,
    /// Drop all messages from one node, or all messages to it
    OneWay,
    /// Delay all messages, and drop or duplicate some
    Delay,
    /// Make disks slow
    DiskSlow,
    /// Make disks hang
    DiskHung,
    /// Make disks report that they are full
    DiskFull,
    /// Make disks reject writes
    DiskReadOnly,
    /// Fail syncs and lose their data on at most f nodes
    DiskFailing,
    /// Make clocks jump forwards and backwards. In half of the runs, this affects at most f nodes
    Clock,
    /// Make at most f nodes Byzantine
    Lie,
    /// Add a Byzantine client
    LyingClient,
    /// Add a client that takes as much capacity as it can
    GreedyClient,
    /// Disrupt the log output of several nodes: its reader exits or pauses, or its disk is full
    Log,
    /// Restart one node, always the same one, so that it cannot resolve a faulty node's host name.
    /// Never combined with old-copy
    MissingName,
    /// Restart at most f nodes with a low limit on open files
    FewFiles,
    /// Replace the data of at most f nodes with older copies. Never combined with missing-name
    OldCopy,
    /// Replace one of the f faulty nodes, or rotate its keys. Never combined with missing-name or
    /// old-copy
    Reconfigure,
}

impl FaultKind {
    /// Whether it needs journals: nodes without them have no disks, and forget everything at their
    /// end.
    pub fn needs_journals(self) -> bool {
        !matches!(
            self,
            FaultKind::Partition
                | FaultKind::OneWay
                | FaultKind::Delay
                | FaultKind::Clock
                | FaultKind::Lie
                | FaultKind::LyingClient
                | FaultKind::GreedyClient
        )
    }

    /// Whether a node or client lies. Mode crash does not bear that.
    pub fn is_lie(self) -> bool {
        matches!(self, FaultKind::Lie | FaultKind::LyingClient)
    }

    /// Whether it makes the faulty nodes of the run faulty ([`FaultGenerator::faulty`]).
    pub fn makes_faulty(self) -> bool {
        matches!(
            self,
            FaultKind::Away
                | FaultKind::DiskFailing
                | FaultKind::Lie
                | FaultKind::MissingName
                | FaultKind::FewFiles
                | FaultKind::OldCopy
                | FaultKind::Reconfigure
        )
    }

    /// Whether its rounds have no second fault. Nothing more can happen to nodes that are all down.
    /// Only nodes that run and reach each other notice an older copy.
    fn is_alone(self) -> bool {
        matches!(self, FaultKind::KillAll | FaultKind::OldCopy)
    }

    /// Its name as a flag.
    pub fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Injection {
    pub kind: FaultKind,
    pub action: FaultAction,
    /// Since the start of the round, or the injection before.
    pub after: Duration,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Round {
    /// One or two, in order.
    pub injections: Vec<Injection>,
    /// From the last injection until everything is healed.
    pub lasts: Duration,
}

impl Round {
    /// The kinds of its faults: `delay+kill-all`.
    pub fn name(&self) -> String {
        let names = self.injections.iter().map(|one| one.kind.name());
        names.collect::<Vec<_>>().join("+")
    }
}

/// Draws the faults of a run from its seed.
pub struct FaultGenerator<'a> {
    configuration: &'a Configuration,
    seed: u64,
    kinds: Vec<FaultKind>,
}

impl<'a> FaultGenerator<'a> {
    /// Draws from `only`, or from all kinds if that is empty, as far as the cluster tolerates them.
    pub fn new(
        configuration: &'a Configuration,
        seed: u64,
        only: &[FaultKind],
        journals: bool,
    ) -> FaultGenerator<'a> {
        let wanted = |kind: &FaultKind| {
            (only.is_empty() || only.contains(kind))
                && (journals || !kind.needs_journals())
                && (!kind.is_lie() || configuration.model() != FaultModel::Crash)
        };
        let all = FaultKind::value_variants().iter().copied();
        let mut kinds: Vec<FaultKind> = all.filter(wanted).collect();
        let found = EXCLUSIVE.iter().filter(|kind| kinds.contains(kind));
        let found: Vec<FaultKind> = found.copied().collect();
        if !found.is_empty() {
            let one = *Random::fork(seed, "either").pick(&found);
            kinds.retain(|kind| *kind == one || !EXCLUSIVE.contains(kind));
        }
        FaultGenerator {
            configuration,
            seed,
            kinds,
        }
    }

    /// The faulty nodes of this run, if any has to be: f, and the same ones all the time. A node may
    /// count among f after its fault was healed: learners keep the lies of a node, such as a vote
    /// in the last of all regencies, until another vote decides the decree.
    pub fn faulty(&self) -> Vec<NodeId> {
        let mut random = Random::fork(self.seed, "faulty");
        random.draw(&mut self.nodes(), self.configuration.f())
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.configuration.nodes().iter().collect()
    }

    /// The faults of the round with this number.
    pub fn round(&self, number: u64) -> Round {
        let mut random = Random::fork(self.seed, &format!("round {number}"));
        let first = *random.pick(&self.kinds);
        let mut injections = vec![self.injection(first, (100, 700), &mut random)];
        let kinds = self.kinds.iter().copied();
        let others = kinds.filter(|kind| *kind != first && !kind.is_alone() && !first.is_alone());
        let others: Vec<FaultKind> = others.collect();
        if !others.is_empty() && random.chance(SECOND_PER_MILLE) {
            let second = *random.pick(&others);
            injections.push(self.injection(second, (20, 1000), &mut random));
        }
        Round {
            injections,
            lasts: Duration::from_millis(random.between(50, 2500)),
        }
    }

    fn injection(&self, kind: FaultKind, after_ms: (u64, u64), random: &mut Random) -> Injection {
        Injection {
            kind,
            action: self.action(kind, random),
            after: Duration::from_millis(random.between(after_ms.0, after_ms.1)),
        }
    }

    fn action(&self, kind: FaultKind, random: &mut Random) -> FaultAction {
        let nodes = self.nodes();
        let kill =
            |nodes: Vec<NodeId>| FaultAction::Kill(nodes.into_iter().map(Target::Node).collect());
        match kind {
            FaultKind::KillOne if random.chance(500) => FaultAction::Kill(vec![Target::Leader]),
            FaultKind::KillOne => kill(self.some(random, 1)),
            FaultKind::KillSome => kill(self.some(random, nodes.len() - 1)),
            FaultKind::KillAll => {
                let slow = random.chance(600);
                FaultAction::PowerCut {
                    slow_ms: if slow { random.between(5, 80) } else { 0 },
                    slow_for: Duration::from_millis(random.between(100, 600)),
                }
            }
            FaultKind::Restart => FaultAction::Restart(self.some(random, nodes.len())),
            FaultKind::Away => {
                FaultAction::StayDown(*random.pick(&self.faulty()), random.between(1, 5))
            }
            FaultKind::Partition => FaultAction::Partition(self.some(random, nodes.len() / 2)),
            FaultKind::OneWay => {
                let way = *random.pick(&[FaultDirection::In, FaultDirection::Out]);
                FaultAction::OneWay(*random.pick(&nodes), way)
            }
            FaultKind::Delay => FaultAction::Delay {
                loss_ppm: u32::try_from(random.below(100_000)).expect("small"),
                us_max: random.between(1_000, 60_000),
            },
            FaultKind::DiskSlow => self.disks(random, |disk, random| {
                disk.slow_ms = random.between(5, 200);
            }),
            FaultKind::DiskHung => self.disks(random, |disk, _| disk.hung = true),
            FaultKind::DiskFull => self.disks(random, |disk, _| disk.full = true),
            FaultKind::DiskReadOnly => self.disks(random, |disk, _| disk.read_only = true),
            FaultKind::DiskFailing => {
                let failing = DiskFaults {
                    failing_syncs: true,
                    ..DiskFaults::default()
                };
                FaultAction::Disk(self.faulty(), failing)
            }
            FaultKind::Clock => {
                let mut jumping = self.some(random, nodes.len());
                // Only runs with at most f wrong clocks can judge deadlines to their end.
                if Random::fork(self.seed, "clocks").chance(500) {
                    jumping = self.faulty();
                }
                let jump = |node| {
                    let ms = i64::try_from(random.below(2 * JUMP_MS_MAX)).expect("small");
                    (node, ms - i64::try_from(JUMP_MS_MAX).expect("small"))
                };
                FaultAction::Clock(jumping.into_iter().map(jump).collect())
            }
            FaultKind::Lie => {
                let lie = |node| (Target::Node(node), self.strategy(node, random));
                FaultAction::Misbehave(self.faulty().into_iter().map(lie).collect())
            }
            FaultKind::LyingClient => {
                let strategy = random.pick(&CLIENT_STRATEGIES).name;
                FaultAction::Client(format!("--misbehave {strategy}"))
            }
            FaultKind::GreedyClient => {
                let strategies = GREEDY_CLIENTS.iter().map(|entry| entry.name);
                let greedy = strategies.map(|strategy| format!("--misbehave {strategy}"));
                let heavy = HEAVY_LOADS.iter().map(|load| (*load).to_owned());
                let all: Vec<String> = greedy.chain(heavy).collect();
                FaultAction::Client(random.pick(&all).clone())
            }
            FaultKind::Log => {
                let sinks = [
                    ProcessFault::LogEnded,
                    ProcessFault::LogPaused,
                    ProcessFault::LogFull,
                ];
                let nodes = self.some(random, nodes.len()).into_iter();
                let sink = |node| (node, *random.pick(&sinks));
                FaultAction::Restricted(nodes.map(sink).collect())
            }
            FaultKind::MissingName => {
                let faulty = self.faulty();
                // Always the same node, because it stays so: a node without its links to more than f
                // others cannot become ready.
                let mut others = nodes.into_iter().filter(|node| !faulty.contains(node));
                let node = others.next().expect("most nodes are correct");
                let fault = ProcessFault::MissingName(*random.pick(&faulty));
                FaultAction::Restricted(vec![(node, fault)])
            }
            FaultKind::FewFiles => {
                let (least, most) = OPEN_FILES;
                let few = |node| (node, ProcessFault::Descriptors(random.between(least, most)));
                FaultAction::Restricted(self.faulty().into_iter().map(few).collect())
            }
            FaultKind::OldCopy => {
                let age = Duration::from_millis(random.between(100, 3000));
                FaultAction::OldCopy(self.faulty(), age)
            }
            FaultKind::Reconfigure => {
                let change = *random.pick(&[NodeChange::Replace, NodeChange::Rekey]);
                FaultAction::Change(change, *random.pick(&self.faulty()))
            }
        }
    }

    /// One to `most` nodes.
    fn some(&self, random: &mut Random, most: usize) -> Vec<NodeId> {
        let count = random.between(1, most.max(1) as u64);
        let count = usize::try_from(count).expect("few nodes");
        random.draw(&mut self.nodes(), count)
    }

    /// The disks of any number of nodes: these faults lose no data that a disk acknowledged.
    fn disks(&self, random: &mut Random, fail: fn(&mut DiskFaults, &mut Random)) -> FaultAction {
        let mut faults = DiskFaults::default();
        fail(&mut faults, random);
        let nodes = self.some(random, self.configuration.members().len());
        FaultAction::Disk(nodes, faults)
    }

    fn strategy(&self, node: NodeId, random: &mut Random) -> String {
        let roles = self.configuration.member(node).map(|member| member.roles);
        let roles = roles.unwrap_or_default();
        let fits = |name: &&str| !EXCLUDED_LIES.contains(name) && live::parse(name, &roles).is_ok();
        let names: Vec<&str> = live::names().into_iter().filter(fits).collect();
        (*random.pick(&names)).to_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use twostep_bench::in_memory::configuration;

    fn rounds(generator: &FaultGenerator<'_>, count: u64) -> Vec<Round> {
        (0..count).map(|number| generator.round(number)).collect()
    }

    #[test]
    fn a_seed_always_has_the_same_faults_and_every_kind_comes_up() {
        let configuration = configuration(FaultModel::Fab, 2);
        let of = |seed| rounds(&FaultGenerator::new(&configuration, seed, &[], true), 300);
        assert_eq!(of(7), of(7));
        assert_ne!(of(7), of(8));
        let kinds = |seed| -> BTreeSet<FaultKind> {
            let rounds = of(seed);
            let injections = rounds.iter().flat_map(|round| &round.injections);
            injections.map(|one| one.kind).collect()
        };
        let (all, mut seen) = (FaultKind::value_variants().len(), BTreeSet::new());
        for seed in 0..16 {
            assert_eq!(
                kinds(seed).len(),
                all - (EXCLUSIVE.len() - 1),
                "one of {EXCLUSIVE:?} is there"
            );
            seen.extend(kinds(seed));
        }
        assert_eq!(seen.len(), all);
        let rounds = of(7);
        let double = rounds.iter().filter(|round| round.injections.len() == 2);
        let double = double.count();
        assert!((60..150).contains(&double), "{double}");
    }

    #[test]
    fn never_more_than_f_nodes_are_faulty() {
        let configuration = configuration(FaultModel::Fab, 2);
        let all = FaultKind::value_variants().iter().copied();
        let kinds: Vec<FaultKind> = all.filter(|kind| kind.makes_faulty()).collect();
        for seed in 0..50 {
            let generator = FaultGenerator::new(&configuration, seed, &kinds, true);
            let faulty = generator.faulty();
            assert_eq!(faulty.len(), 2);
            let rounds = rounds(&generator, 50).into_iter();
            for injection in rounds.flat_map(|round| round.injections) {
                let node = |target| match target {
                    Target::Node(node) => node,
                    Target::Leader => panic!("any node may lead"),
                };
                let targets: Vec<NodeId> = match injection.action {
                    FaultAction::Misbehave(lies) => {
                        lies.into_iter().map(|lie| node(lie.0)).collect()
                    }
                    FaultAction::Disk(nodes, faults) => {
                        assert!(faults.failing_syncs);
                        nodes
                    }
                    FaultAction::StayDown(node, _) | FaultAction::Change(_, node) => vec![node],
                    FaultAction::OldCopy(nodes, _) => nodes,
                    FaultAction::Restricted(faults) => {
                        let faults = faults.into_iter().map(|(node, fault)| match fault {
                            ProcessFault::MissingName(missing) => missing,
                            _ => node,
                        });
                        faults.collect()
                    }
                    other => panic!("{other:?}"),
                };
                assert!(targets.iter().all(|node| faulty.contains(node)));
            }
        }
    }

    #[test]
    fn without_journals_no_node_is_killed_and_one_kind_alone_makes_single_faults() {
        let configuration = configuration(FaultModel::Crash, 1);
        let generator = FaultGenerator::new(&configuration, 1, &[], false);
        let expected = [
            FaultKind::Partition,
            FaultKind::OneWay,
            FaultKind::Delay,
            FaultKind::Clock,
            FaultKind::GreedyClient,
        ];
        assert_eq!(generator.kinds, expected);
        let generator = FaultGenerator::new(&configuration, 1, &[FaultKind::KillAll], true);
        let alone = |round: &Round| round.injections.len() == 1 && round.name() == "kill-all";
        assert!(rounds(&generator, 50).iter().all(alone));
    }
}
