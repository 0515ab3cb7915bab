//! Clusters whose replicas follow a wrong rule, with the faults and the Byzantine node that turn it
//! into harm: `twostep sim --rules NAME` runs them. The checkers must find a violation in each
//! (protocol.md section 7).
//!
//! | rules | the wrong rule | what turns it into harm |
//! |---|---|---|
//! | `s1-literal` | an acceptor without a vote accepts psn 0 after any report | a deposed leader that goes on proposing in regency 0 |
//! | `s3-repeated-signer` | a voucher may repeat signers | a new leader that signs all reports of its voucher, and proposes other values |
//! | `s6-any-regency` | a learner counts equal values of different regencies | a leader that equivocates and is deposed |
//! | `s7-pairs` | a voucher counts pairs of value and psn | a second leader that equivocates and sends a false report |
//! | `accept-below-promise` | an acceptor votes below its promise | as for `s1-literal` |
//! | `voucher-of-4f` | 4f reports make a voucher | a leader that proposes to n − f acceptors and sends a false report |
//! | `learn-quorum-less-one` | 4f votes decide | message loss alone |
//! | `promise-forgotten` | a restarted node is in regency 0 | as for `s1-literal`, and restarts |
//! | `votes-forgotten` | a restarted node forgets its votes | restarts, and a leader that is cut off |
//! | `syncs-ignored` | a sync reports success and does nothing | power failures |
//! | `tentative-of-f+1` | a client believes tentative replies of f+1 nodes | in mode `lean`, a second leader that equivocates |
//! | `tentative-notes-of-f+1` | a follower believes tentative notes of f+1 nodes | the same |
//! | `lowest-floor` | the next read needs only the lowest decree of the equal answers to this one | a learner that says that its answers are from old states, and two that lag |
//! | `highest-floor` | it needs the highest, also one that nobody else has reached | a learner that tells wrong decrees |
//! | `frontier-without-disk` | a node that lost its disk tells clients a frontier | in mode `crash`, a node that gets no messages |
//!
//! At most f nodes are Byzantine, with strategies of [`crate::byzantine`]. With the correct rules
//! each of these clusters is clean, so a violation is the fault of the rule.

use std::io::{self, Write};
use std::ops::Range;
use std::time::Duration;

use twostep_engine::machine::{Effects, Input, Machine, To};
use twostep_engine::message::Message;
use twostep_engine::message::record::Record;
use twostep_engine::protocol::{DiskHistory, RestoreError, Setup};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, NodeSet, Party, Regency, Time};

use crate::byzantine::nodes::{ByzantineNode, ByzantineNodes};
use crate::disk::DiskFate;
use crate::factory::{NodeFactory, Restart, with_rules};
use crate::random::Random;
use crate::reached::Reached;
use crate::rules::{
    ACCEPT_BELOW_PROMISE, LEARN_QUORUM_LESS_ONE, RIGHT, RuleSet, S1_LITERAL, S3_REPEATED_SIGNER,
    S6_ANY_REGENCY, S7_PAIRS, VOUCHER_OF_4F,
};
use crate::runner::{SeedReport, run_scenario, run_seeds, trace_scenario};
use crate::scenario::{Fault, FaultKind, Gullible, OPERATIONS_MIN, Scenario, SimOptions};
use crate::topology::{Topology, node_id};
use crate::world::current_follower::GULLIBLE_FOLLOWER;

/// A wrong rule, and what turns it into harm.
#[derive(Clone, Copy, Debug)]
pub struct Mutant {
    pub name: &'static str,
    rules: RuleSet,
    /// Whether a restarted node has lost this record.
    forgets: fn(&Record) -> bool,
    byzantine: Option<(NodeId, &'static [&'static str])>,
    /// Cuts the first leader off for a while, so that the second one leads.
    cut_leader: bool,
    /// Makes two correct learners lag for a while, so that they give equal answers from an old state.
    starve_learners: bool,
    disks: DiskFaults,
    model: Option<FaultModel>,
    /// Whether the cluster executes tentatively, on links that favour those answers.
    tentative: bool,
    gullible: Gullible,
    /// Whether a follower takes tentative notes for decided ones.
    has_gullible_follower: bool,
    /// Whether clients read much.
    reads: bool,
    /// Whether a node that lost its disk tells clients that it has voted for nothing.
    denies_votes: bool,
}

/// Faults besides those that a seed draws.
#[derive(Clone, Copy, Debug)]
enum DiskFaults {
    None,
    /// Correct nodes restart with their disks.
    Restarts,
    /// The power fails for all nodes, and leaves this of their disks.
    PowerFailures(DiskFate),
    /// One node gets no messages for a while, and then another one loses its disk.
    Loss,
}

const FIRST: NodeId = NodeId(0);
const SECOND: NodeId = NodeId(1);
/// The first leader equivocates, and proposes again after it was deposed.
const DEPOSED: Option<(NodeId, &[&str])> = Some((FIRST, &["two-faced", "stale-proposals"]));
pub const MUTANTS: [Mutant; 14] = [
    mutant("s1-literal", S1_LITERAL, DEPOSED),
    Mutant {
        cut_leader: true,
        ..mutant(
            "s3-repeated-signer",
            S3_REPEATED_SIGNER,
            Some((SECOND, &["repeated-signer"])),
        )
    },
    mutant(
        "s6-any-regency",
        S6_ANY_REGENCY,
        Some((FIRST, &["equivocating-leader"])),
    ),
    Mutant {
        cut_leader: true,
        ..mutant(
            "s7-pairs",
            S7_PAIRS,
            Some((SECOND, &["equivocating-leader", "lying-reporter"])),
        )
    },
    mutant("accept-below-promise", ACCEPT_BELOW_PROMISE, DEPOSED),
    mutant(
        "voucher-of-4f",
        VOUCHER_OF_4F,
        Some((
            FIRST,
            &["body-withholder", "lying-reporter", "censoring-leader"],
        )),
    ),
    mutant("learn-quorum-less-one", LEARN_QUORUM_LESS_ONE, None),
    Mutant {
        forgets: is_above_regency_0,
        disks: DiskFaults::Restarts,
        ..mutant("promise-forgotten", RIGHT, DEPOSED)
    },
    Mutant {
        forgets: |record| matches!(record, Record::Vote { .. }),
        cut_leader: true,
        disks: DiskFaults::Restarts,
        ..mutant("votes-forgotten", RIGHT, None)
    },
    Mutant {
        disks: DiskFaults::PowerFailures(DiskFate::SyncedLost),
        ..mutant("syncs-ignored", RIGHT, None)
    },
    Mutant {
        cut_leader: true,
        model: Some(FaultModel::Lean),
        tentative: true,
        gullible: Gullible::FewVotes,
        ..mutant(
            "tentative-of-f+1",
            RIGHT,
            Some((SECOND, &["equivocating-leader"])),
        )
    },
    Mutant {
        gullible: Gullible::LowestFloor,
        starve_learners: true,
        reads: true,
        ..mutant(
            "lowest-floor",
            RIGHT,
            Some((SECOND, &["backdating-learner"])),
        )
    },
    Mutant {
        gullible: Gullible::HighestFloor,
        reads: true,
        ..mutant("highest-floor", RIGHT, Some((SECOND, &["lying-learner"])))
    },
    Mutant {
        model: Some(FaultModel::Crash),
        reads: true,
        denies_votes: true,
        disks: DiskFaults::Loss,
        ..mutant("frontier-without-disk", RIGHT, None)
    },
];

/// The length of [`MUTANTS`] is part of its released type.
const LATER_MUTANTS: [Mutant; 1] = [Mutant {
    cut_leader: true,
    model: Some(FaultModel::Lean),
    tentative: true,
    has_gullible_follower: true,
    ..mutant(
        "tentative-notes-of-f+1",
        RIGHT,
        Some((SECOND, &["equivocating-leader"])),
    )
}];

pub(crate) fn all() -> impl Iterator<Item = &'static Mutant> {
    MUTANTS.iter().chain(&LATER_MUTANTS)
}

const fn mutant(
    name: &'static str,
    rules: RuleSet,
    byzantine: Option<(NodeId, &'static [&'static str])>,
) -> Mutant {
    Mutant {
        name,
        rules,
        forgets: |_| false,
        byzantine,
        cut_leader: false,
        starve_learners: false,
        disks: DiskFaults::None,
        model: None,
        tentative: false,
        gullible: Gullible::No,
        has_gullible_follower: false,
        reads: false,
        denies_votes: false,
    }
}

pub fn by_name(name: &str) -> Option<&'static Mutant> {
    all().find(|mutant| mutant.name == name)
}

impl Mutant {
    /// The same cluster with the correct rules. It must be clean.
    pub fn cured(&self) -> Mutant {
        Mutant {
            rules: RIGHT,
            forgets: |_| false,
            gullible: Gullible::No,
            has_gullible_follower: false,
            denies_votes: false,
            disks: match self.disks {
                DiskFaults::PowerFailures(_) => DiskFaults::PowerFailures(DiskFate::TailLost),
                disks => disks,
            },
            ..*self
        }
    }

    /// What a seed draws: mode `fab` if the mutant names no other, f = 1, shared roles. No other
    /// node fails, because one is Byzantine.
    pub fn scenario(&self, seed: u64) -> Scenario {
        let options = SimOptions {
            topology: Some(Topology::Shared),
            model: self.model,
            tentative: self.tentative,
            ..SimOptions::default()
        };
        let mut scenario = Scenario::draw(&options, seed);
        scenario.clients.gullible = self.gullible;
        if self.tentative {
            scenario.favour_tentative_answers();
        }
        if self.reads {
            scenario.clients.read_per_mille = 900;
            // Some learners are far ahead of others.
            scenario.execution_max_ns = scenario.links.delay_max_ns * 8;
        }
        let fails = |fault: &Fault| {
            matches!(
                fault.what,
                FaultKind::Crash { .. } | FaultKind::Corrupt { .. }
            )
        };
        scenario.faults.retain(|fault| !fails(fault));
        if self.cut_leader {
            scenario.faults.push(cut_leader(&scenario, seed));
        }
        if self.starve_learners {
            let cuts =
                [1, 2, 3, 4, 5].map(|sixth| starve_learners(&scenario, sixth * OPERATIONS_MIN / 6));
            scenario.faults.extend(cuts);
        }
        scenario.faults.extend(self.disks.faults(&scenario, seed));
        scenario.faults.sort_by_key(|fault| fault.at);
        let byzantine = self.byzantine.iter();
        let byzantine = byzantine.map(|(node, strategies)| ByzantineNode::new(node.0, strategies));
        scenario.byzantine_nodes = byzantine.collect();
        scenario
    }
    pub fn run(&self, seed: u64) -> SeedReport {
        let scenario = self.scenario(seed);
        let nodes = self.nodes(&scenario, seed);
        run_scenario(scenario, seed, &nodes)
    }

    /// Runs one seed and writes each event as a line.
    pub fn trace(&self, seed: u64, out: &mut dyn Write) -> io::Result<SeedReport> {
        let scenario = self.scenario(seed);
        let nodes = self.nodes(&scenario, seed);
        trace_scenario(scenario, seed, &nodes, out)
    }

    /// Runs seeds on all cores until one violates a property, and returns the lowest that does.
    /// Calls `each` after every seed up to that one.
    pub fn hunt(&self, seeds: Range<u64>, mut each: impl FnMut()) -> Option<SeedReport> {
        let mut found = None;
        let on_report = |report: &SeedReport| {
            each();
            assert!(!report.panicked(), "{report:?}");
            found = report.violation.is_some().then(|| report.clone());
            found.is_none()
        };
        run_seeds(seeds, |seed| self.run(seed), on_report);
        found
    }

    fn nodes(&self, scenario: &Scenario, seed: u64) -> MutantNodes {
        MutantNodes {
            mutant: *self,
            byzantine: ByzantineNodes::new(scenario.byzantine_nodes.clone(), seed),
        }
    }
}

impl DiskFaults {
    /// Eight faults. They spare the first leader, which is Byzantine in some of these clusters.
    fn faults(self, scenario: &Scenario, seed: u64) -> Vec<Fault> {
        let random = &mut Random::fork(seed, "disks");
        let nodes = scenario.roles().len();
        let mut faults = Vec::new();
        for _ in 0..8 {
            let after = scenario.tuning.t0 / u32::try_from(random.between(1, 50)).expect("small");
            let node = node_id(random.count(1, nodes - 1));
            let at = random.between(OPERATIONS_MIN / 6, OPERATIONS_MIN);
            let what = match self {
                DiskFaults::None => return faults,
                DiskFaults::Restarts => FaultKind::Crash {
                    node,
                    fate: DiskFate::Kept,
                    rejoin_after: Some(after),
                },
                DiskFaults::PowerFailures(fate) => FaultKind::Blackout { fate, after },
                DiskFaults::Loss => {
                    let at = random.between(OPERATIONS_MIN / 6, OPERATIONS_MIN);
                    let everyone: NodeSet = (0..nodes).map(node_id).collect();
                    let third = NodeSet::one(node_id(2));
                    let deaf = FaultKind::Cut {
                        from: everyone.minus(third),
                        to: third,
                        lasting: scenario.tuning.t0 * 8,
                    };
                    let loss = FaultKind::Loss {
                        node: SECOND,
                        after,
                    };
                    return vec![
                        Fault { at, what: deaf },
                        Fault {
                            at: at + 5,
                            what: loss,
                        },
                    ];
                }
            };
            faults.push(Fault { at, what });
        }
        faults
    }
}

/// Nobody receives messages of the first leader, for longer than any time-out.
fn cut_leader(scenario: &Scenario, seed: u64) -> Fault {
    let nodes = scenario.roles().len();
    let everyone: NodeSet = (0..nodes).map(node_id).collect();
    let first = NodeSet::one(FIRST);
    let random = &mut Random::fork(seed, "unheard");
    Fault {
        at: random.between(OPERATIONS_MIN / 6, OPERATIONS_MIN / 2),
        what: FaultKind::Cut {
            from: first,
            to: everyone.minus(first),
            lasting: Duration::max(scenario.tuning.t0, scenario.clients.retry) * 8,
        },
    }
}

/// Two learners still hear the first leader and vote, but receive too few votes to decide.
fn starve_learners(scenario: &Scenario, at: u64) -> Fault {
    let everyone: NodeSet = (0..scenario.roles().len()).map(node_id).collect();
    let starved: NodeSet = (2..4).map(node_id).collect();
    Fault {
        at,
        what: FaultKind::Cut {
            from: everyone.minus(starved).minus(NodeSet::one(FIRST)),
            to: starved,
            lasting: scenario.tuning.t0 * 8,
        },
    }
}

fn is_above_regency_0(record: &Record) -> bool {
    match record {
        Record::Promise { .. }
        | Record::Entered { .. }
        | Record::NewRegency(_)
        | Record::Plan(_)
        | Record::RegencyVote(_)
        | Record::Rejoined { .. } => true,
        Record::Lead(regency) | Record::Proposal { regency, .. } | Record::Vote { regency, .. } => {
            *regency > Regency(0)
        }
        Record::Learned { .. }
        | Record::Low(_)
        | Record::Checkpoint(_)
        | Record::WentBack
        | Record::SeenVotes(_) => false,
    }
}

/// A replica that gets its messages without what hides the wrong rules:
///
/// - The wire codec refuses a voucher with a repeated signer. This turns a voucher of one report
///   into one with as many copies as a voucher needs.
/// - The others tell a node that forgot its votes. This keeps it from the node.
struct Unprotected {
    inner: Box<dyn Machine>,
    reports: usize,
    /// Whether it tells clients that it has voted for nothing.
    denies_votes: bool,
}

impl Machine for Unprotected {
    fn __replica(&self) -> Option<&dyn std::any::Any> {
        self.inner.__replica()
    }

    fn step(&mut self, now: Time, mut input: Input<'_>, fx: &mut dyn Effects) {
        if let Input::Message {
            from: Party::Client(client),
            message:
                Message::AskFrontier { number }
                | Message::Query {
                    number,
                    fresh: true,
                    ..
                },
        } = input
            && self.denies_votes
        {
            let decree = Decree::NONE;
            fx.send(To::Client(client), &Message::Frontier { number, decree });
        }
        if let Input::Message { message, .. } = &mut input {
            match message {
                Message::NewRegency(shown) => {
                    if let [report] = &shown.voucher[..] {
                        shown.voucher = vec![report.clone(); self.reports];
                    }
                }
                Message::SeenVotes(_) => return,
                _ => {}
            }
        }
        self.inner.step(now, input, fx);
    }

    fn deadline(&self) -> Option<Time> {
        self.inner.deadline()
    }
}

/// Replicas with a wrong rule, and Byzantine nodes.
struct MutantNodes {
    mutant: Mutant,
    byzantine: ByzantineNodes,
}

impl NodeFactory for MutantNodes {
    fn machine(&self, setup: Setup) -> Box<dyn Machine> {
        if self.byzantine().contains(setup.me) {
            return self.byzantine.machine(setup);
        }
        let reports = setup.configuration.quorums().report;
        let inner = with_rules(setup, self.mutant.rules);
        Box::new(Unprotected {
            inner,
            reports,
            denies_votes: false,
        })
    }

    fn restored(&self, mut restart: Restart<'_>) -> Result<Box<dyn Machine>, RestoreError> {
        let reports = restart.setup.configuration.quorums().report;
        let lost_disk = restart.setup.disk_history == DiskHistory::LostDisk;
        let forgets = self.mutant.forgets;
        restart.records.retain(|record| !forgets(record));
        let inner = Box::new(restart.unwitnessed(self.mutant.rules)?);
        Ok(Box::new(Unprotected {
            inner,
            reports,
            denies_votes: self.mutant.denies_votes && lost_disk,
        }))
    }

    fn byzantine(&self) -> NodeSet {
        self.byzantine.byzantine()
    }

    fn reached(&self) -> Reached {
        let mut reached = Reached::default();
        reached.note_times(GULLIBLE_FOLLOWER, self.mutant.has_gullible_follower.into());
        reached
    }
}
