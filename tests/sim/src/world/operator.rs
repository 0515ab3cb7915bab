//! What operators do over the years. They tune their nodes, and take one step after the other while
//! clients call. After each step the cluster must serve again.

use std::sync::mpsc::Receiver;

use twostep_engine::machine::JournalState;
use twostep_engine::node::NodeOptions;
use twostep_engine::node::control::{Answer, Request};
use twostep_engine::node::status::NodeStatus;
use twostep_engine::node::tunables::StateForm;
use twostep_engine::types::{NodeId, NodeSet};

use super::World;
use crate::byzantine::clients::BAD_SIGNATURE;
use crate::checkers::{Finding, Property, Violation};
use crate::computer::instant;
use crate::disk::DiskFate;
use crate::random::Random;
use crate::scenario::{ClientMix, Fault, FaultKind};

/// How many of 1000 seeds have steps, and how many steps.
const PER_MILLE: u64 = 250;
const STEPS: (u64, u64) = (4, 16);
const DAY_NS: i64 = 86_400_000_000_000;

pub(super) struct Operator {
    random: Random,
    steps: u64,
    has_steps: bool,
    backups: u32,
    /// The nodes that it still has to replace.
    outdated: NodeSet,
    /// What a small memory budget leaves for each decree of a window. Simulated bodies are tiny, and so is this.
    pub decree_bytes: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Restart,
    PowerCut,
    LoseDisk,
    FillDisk,
    Rot,
    WrongProgram,
    BackUp,
    /// It replaces, adds or removes nodes, and may switch the protocol version.
    Change,
    /// It replaces each node, one after the other.
    ReplaceAll,
    Idle,
    Status,
    ForceLead,
}

const ALL_STEPS: [Step; 17] = [
    Step::Restart,
    Step::PowerCut,
    Step::LoseDisk,
    Step::FillDisk,
    Step::Rot,
    Step::Rot,
    Step::Rot,
    Step::Rot,
    Step::WrongProgram,
    Step::WrongProgram,
    Step::BackUp,
    Step::Change,
    Step::Change,
    Step::ReplaceAll,
    Step::Idle,
    Step::Status,
    Step::ForceLead,
];

/// Small files, so that a short run fills and removes them, and followers read the disk.
pub(super) fn draw_options(options: &mut NodeOptions, seed: u64, random: &mut Random) {
    options.journal_segment_bytes = *random.pick(&[1 << 20, options.journal_segment_bytes]);
    (options.stream_bytes, options.order_bytes) = match random.below(4) {
        0 => (16 << 20, 1 << 20),
        1 => (16 << 20, 0),
        _ => (*random.pick(&[0, 16 << 10]), 0),
    };
    // Most operators give all nodes the same retention.
    let (mut common, is_common) = (
        Random::fork(seed, "retention"),
        Random::fork(seed, "retentions").chance(800),
    );
    let retention = if is_common {
        &mut common
    } else {
        &mut random.clone()
    };
    match retention.below(8) {
        0 | 1 => options.order_bytes = *retention.pick(&[32 << 10, 128 << 10]),
        2 => options.order_age_s = 86_400,
        3..=6 => options.order_bytes = 0,
        _ => {}
    }
    // A database costs much time, so few seeds have any.
    if Random::fork(seed, "databases").chance(150) && random.chance(500) {
        (options.state, options.state_cache_bytes) = (StateForm::Disk, 1 << 20);
    }
}

impl Operator {
    pub fn draw(seed: u64) -> Operator {
        let mut random = Random::fork(seed, "operator");
        let has_steps = random.chance(PER_MILLE);
        let mut memory = Random::fork(seed, "memory budget");
        Operator {
            decree_bytes: memory.chance(100).then(|| *memory.pick(&[512, 2048])),
            steps: random.between(STEPS.0, STEPS.1) * u64::from(has_steps),
            has_steps,
            random,
            backups: 0,
            outdated: NodeSet::EMPTY,
        }
    }

    /// Gives steps to an operator who has drawn none.
    pub fn ensure_steps(&mut self) {
        self.steps = self.steps.max(STEPS.0);
        self.has_steps = true;
    }
}

impl World<'_> {
    pub(crate) fn has_operator(&self) -> bool {
        self.operator.is_some()
    }

    pub(super) fn may_restore(&self) -> bool {
        self.operator
            .as_ref()
            .is_none_or(|operator| operator.has_steps)
            && self.scenario.clients.mix != ClientMix::default()
    }

    /// Lets the operator take the next step. False if there is none.
    pub(crate) fn operate(&mut self) -> Result<bool, Violation> {
        let Some(mut operator) = self.operator.take() else {
            return Ok(false);
        };
        if let Some(node) = operator.outdated.iter().next() {
            operator.outdated.remove(node);
            self.operator = Some(operator);
            self.while_idle(World::await_repair)
                .map_err(|finding| self.violation(finding))?;
            self.replace_node(node);
            return Ok(true);
        }
        let has_step = operator.steps > 0;
        operator.steps -= u64::from(has_step);
        let done = if has_step {
            self.take_step(&mut operator)
        } else {
            Ok(())
        };
        self.operator = Some(operator);
        done.map(|()| has_step)
            .map_err(|finding| self.violation(finding))
    }

    fn take_step(&mut self, operator: &mut Operator) -> Result<(), Finding> {
        let (random, t0) = (&mut operator.random, self.scenario.tuning.t0);
        let sound = |node: &NodeId| self.nodes[*node].is_up && self.is_correct(*node);
        let sound: Vec<NodeId> = self.configuration.nodes().iter().filter(sound).collect();
        let (step, node) = (*random.pick(&ALL_STEPS), *random.pick(&sound));
        let fate = *random.pick(&[DiskFate::Kept, DiskFate::TailLost, DiskFate::Torn]);
        let after = random.times(t0, 0, 6);
        self.trace
            .line(|| format!("the operator: {step:?}, n{}", node.0));
        self.reached.note("step of an operator");
        if matches!(step, Step::LoseDisk | Step::Change | Step::Rot) {
            self.while_idle(World::await_repair)?;
        }
        let what = match step {
            Step::Restart => FaultKind::Crash {
                node,
                fate,
                rejoin_after: Some(after),
            },
            Step::PowerCut => FaultKind::Blackout { fate, after },
            Step::LoseDisk if self.may_lose_disk() => FaultKind::Loss { node, after },
            Step::Rot => return self.while_idle(|world| world.rot(node, random)),
            Step::FillDisk => FaultKind::Journal {
                node,
                state: JournalState::Full,
                lasting: after + t0,
            },
            Step::Change if self.scenario.spares > 0 => FaultKind::Reconfigure,
            Step::Change if self.has_admin() => FaultKind::Renew,
            Step::ReplaceAll if self.scenario.spares > 0 => {
                operator.outdated = self.configuration.nodes();
                return Ok(());
            }
            Step::LoseDisk | Step::Change | Step::ReplaceAll => return Ok(()),
            Step::Idle => {
                self.while_idle(|world| world.run_for(t0 * 20, |_| false))?;
                let by_ns = DAY_NS * i64::try_from(random.between(1, 30)).expect("few days");
                FaultKind::Clocks { by_ns }
            }
            Step::WrongProgram => {
                self.crash_and_restart(node, fate, Some(after));
                return self.start_wrong_program(node, random);
            }
            Step::BackUp => {
                operator.backups += 1;
                return self.back_up(node, &format!("/restored-{}", operator.backups), after);
            }
            Step::Status => return self.status_of(node, random.chance(500)).map(drop),
            Step::ForceLead => {
                let others = sound
                    .into_iter()
                    .collect::<NodeSet>()
                    .minus(NodeSet::one(self.leader()));
                let lead = |voter| {
                    self.ask_node(voter, Request::Lead { node: node.0 })
                        .map(drop)
                };
                return others.iter().try_for_each(lead);
            }
        };
        let at = self.committed;
        self.faults.push(Fault { at, what });
        Ok(())
    }

    /// A trusted client that lies leaves room for no faulty node (lean.md, "Trusted clients").
    pub(super) fn trusts_a_liar(&self) -> bool {
        let mut liars = self.scenario.byzantine_clients.iter();
        liars.any(|liar| liar.strategy == BAD_SIGNATURE.name)
    }

    pub(super) fn may_lose_disk(&self) -> bool {
        !self.trusts_a_liar()
    }

    fn has_admin(&self) -> bool {
        !self.configuration.admins().identities.is_empty()
    }

    pub(super) fn while_idle<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        self.set_clients_busy(false);
        let done = work(self);
        self.set_clients_busy(true);
        done
    }

    fn ask_node(&mut self, node: NodeId, request: Request) -> Result<Receiver<Answer>, Finding> {
        let (now, mut answer) = (self.now, None);
        self.call_before_turn(node, |host, links| {
            answer = Some(host.ask(links, host.time(instant(now)), request));
        })?;
        Ok(answer.expect("the node is up"))
    }

    /// The answer waits for the decrees that the node has delivered.
    pub(super) fn status_of(&mut self, node: NodeId, digests: bool) -> Result<NodeStatus, Finding> {
        let (asked, mut answer) = (self.ask_node(node, Request::Status { digests })?, None);
        let waited = self.run(self.rest_bound(), |_| {
            answer = asked.try_recv().ok();
            answer.is_some()
        });
        waited.map_err(|found| (found.property, found.what))?;
        self.reached.note("status");
        match answer {
            Some(Answer::Status(status)) if status.node == node.0 => Ok(*status),
            other => Err((
                Property::Conduct,
                format!("n{} tells no status: {other:?}", node.0),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use twostep_engine::quorum::FaultModel;

    use super::*;
    use crate::factory::Honest;
    use crate::scenario::Scenario;
    use crate::topology::Topology;

    #[test]
    fn a_forced_lead_lengthens_no_time_out() {
        force_leads(FaultModel::Lean, 4, [3, 2, 1]);
        force_leads(FaultModel::Crash, 3, [2, 1, 2]);
    }

    fn force_leads(model: FaultModel, nodes: usize, leaders: [u16; 3]) {
        let scenario = Scenario::unit(model, 1, Topology::Shared, 1_000_000);
        let (t0, mut world) = (scenario.tuning.t0, World::new(scenario, 1, &Honest, false));
        world.set_clients_busy(false);
        assert_eq!(world.run(t0, World::sessions_open), Ok(true));
        for node in leaders {
            world.run(t0, |_| false).unwrap();
            let others = world
                .configuration
                .nodes()
                .minus(NodeSet::one(world.leader()));
            for voter in others.iter().take(2) {
                world.ask_node(voter, Request::Lead { node }).unwrap();
            }
            assert_eq!(world.run(t0, |world| world.leader().0 == node), Ok(true));
        }
        world.run(t0, |_| false).unwrap();
        let timeouts = Vec::from_iter(world.nodes.0.iter().map(|node| node.timeout));
        assert_eq!(timeouts, vec![t0; nodes], "{model}");
    }
}
