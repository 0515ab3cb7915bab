//! A run of `dev`: the load, the faults from flags and keys, and the verdict.

use std::collections::VecDeque;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use twostep_bench::config::StopFlag;
use twostep_bench::{LoadConfig, LoadError, LoadReport, Sample};
use twostep_engine::disk::faults::DiskFaults;
use twostep_engine::node::NodeOptions;
use twostep_engine::node::status::NodeStatus;
use twostep_engine::types::NodeId;

use super::schedule::TimedFault;
use super::verdict::{DevVerdict, Misbehaved, NodeCost, Observations};
use super::{DevArgs, LOAD_DEFAULTS};
use crate::interrupt::Interrupt;
use crate::lab::agreement::compare_learners;
use crate::lab::cluster::{LocalCluster, NodeChange};
use crate::lab::faults::{FaultAction, FaultRunner, Target, list};
use crate::lab::load::{LoadThread, Rate, narrow_speed_of, share_of};
use crate::numbers::{grouped, grouped_rate};
use crate::screen::{Button, Key, Screen};

/// How long learners may take to come to rest.
const REST_WITHIN: Duration = Duration::from_secs(5);
/// The same after Ctrl-C, when the user does not want to wait.
const REST_WITHIN_INTERRUPTED: Duration = Duration::from_millis(1000);
/// How long a change of the nodes may still take after Ctrl-C.
const CHANGE_ENDS_WITHIN_INTERRUPTED: Duration = Duration::from_secs(10);
/// How often the run checks keys, children and the clock.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// A cluster under load, and the faults that are still to come.
pub struct DevRun<'a> {
    args: &'a DevArgs,
    pub screen: Screen,
    /// Those of the live page.
    pub buttons: Option<Receiver<Button>>,
    faults: FaultRunner,
    schedule: VecDeque<TimedFault>,
    observations: Observations,
    /// When every quorum answered, or when the last load ended: a stall counts from there.
    quiet_since: Instant,
    load_began: Instant,
    is_partitioned: bool,
    /// Whether a key asked for the change under way. Then the run goes on if that is refused.
    is_change_by_key: bool,
}

impl<'a> DevRun<'a> {
    /// `ready_at` is when every quorum of the cluster answered.
    pub fn new(
        args: &'a DevArgs,
        cluster: LocalCluster,
        screen: Screen,
        interrupt: Interrupt,
        disk_faults: DiskFaults,
        schedule: VecDeque<TimedFault>,
        ready_at: Instant,
    ) -> DevRun<'a> {
        DevRun {
            args,
            screen,
            buttons: None,
            faults: FaultRunner::new(cluster, interrupt, disk_faults),
            schedule,
            observations: Observations::default(),
            quiet_since: ready_at,
            load_began: ready_at,
            is_partitioned: false,
            is_change_by_key: false,
        }
    }

    /// Makes the load and injects the faults. None if it was stopped before its first call.
    pub fn run(&mut self) -> Result<Option<LoadReport>> {
        self.observe();
        let stop = StopFlag::default();
        let (load, folder) = (&self.args.load, self.faults.cluster.client(0));
        let mut config = load.config(&folder, self.args.duration, &stop, LOAD_DEFAULTS)?;
        let tunables = &self.args.cluster.tunables;
        let own = tunables.apply_to_all(NodeOptions::default())?;
        config.tuning.driver = own.driver;
        // Calls that are due whatever happens show the cost of a fault.
        let rate = load
            .rate
            .or((!self.schedule.is_empty()).then_some(Rate::HALF));
        if let Some(Rate::OfPeak(percent)) = rate {
            let peak = load.peak(&folder, &stop, LOAD_DEFAULTS)?;
            let Some(peak) = self.under_load(peak, false)? else {
                return Ok(None);
            };
            let share = share_of(&peak, percent);
            self.screen.line(&format!(
                "the peak is {} ops/s; from now on {} calls are due per second",
                grouped_rate(peak.ops_per_s),
                grouped(share)
            ));
            self.observations.peak_ops_per_s = Some(peak.ops_per_s);
            self.observations.peak_was_clean = Some(peak.is_clean());
            config.rate = Some(share);
        }
        self.observe();
        let cpu_before_s = self.faults.cluster.cpu_s();
        self.observations.costs = self.costs();
        let report = self.under_load(config, true)?;
        self.observe();
        self.observations.cpu_s = self.faults.cluster.cpu_s() - cpu_before_s;
        Ok(report)
    }

    /// Runs one load, with the scheduled faults if that is wanted.
    fn under_load(&mut self, config: LoadConfig, scheduled: bool) -> Result<Option<LoadReport>> {
        self.load_began = Instant::now();
        let load = LoadThread::start(config)?;
        let watched = self.watch(&load, scheduled);
        if watched.is_err() {
            load.stop.stop();
        }
        let ended = load.join()?;
        watched?;
        match ended {
            Ok(report) => {
                let before = (self.load_began - self.quiet_since).as_micros();
                let before_us = u64::try_from(before).unwrap_or(u64::MAX);
                let first_us = before_us.saturating_add(report.first_commit_us);
                let stall_us = first_us.max(report.longest_pause_us);
                let longest_us = &mut self.observations.longest_stall_us;
                *longest_us = stall_us.max(*longest_us);
                self.quiet_since = Instant::now();
                Ok(Some(report))
            }
            Err(LoadError::Stopped) if self.faults.interrupt.is_raised() => Ok(None),
            Err(error) => Err(error).context("there was no load"),
        }
    }

    fn watch(&mut self, load: &LoadThread, scheduled: bool) -> Result<()> {
        while !load.is_finished() {
            if let Some(key) = self.screen.key(CHECK_EVERY) {
                self.on_key(key)?;
            }
            if let Some(Ok(Button { key, answer })) = self.buttons.as_ref().map(Receiver::try_recv)
            {
                self.on_key(key)?;
                drop(answer.send(self.screen.take_last_line()));
            }
            if self.faults.interrupt.is_raised() {
                load.stop.stop();
            }
            if scheduled {
                self.inject_due()?;
            }
            if self.leader_is_faulty() {
                self.observe();
            }
            self.faults.cluster.check_children()?;
            self.follow_change()?;
            for sample in load.samples.try_iter() {
                self.print_sample(&sample);
            }
        }
        Ok(())
    }

    fn print_sample(&mut self, sample: &Sample) {
        let statuses = self.observe();
        let nodes = statuses.len();
        let up: Vec<NodeStatus> = statuses.into_iter().flatten().collect();
        let down = self.faults.cluster.down();
        let leader = match self.faults.leader.leader {
            Some(leader) if !down.contains(&leader) => format!("leader {leader}"),
            _ => "no leader".to_owned(),
        };
        let lies = up.iter().filter_map(|status| {
            let lying = status.misbehaviour.as_ref()?;
            lying.strategy.as_ref().map(|_| lying.lies)
        });
        let lies: u64 = lies.sum();
        let diverged = up.iter().any(|status| status.diverged.is_some());
        let state = match (sample.errors, sample.unknown) {
            _ if diverged => "DIVERGED".to_owned(),
            (0, 0) if self.is_partitioned => "PARTITION".to_owned(),
            (0, 0) if lies > 0 => format!("{lies} lies"),
            (0, 0) => "clean".to_owned(),
            (0, unknown) => format!("unknown {unknown}"),
            (errors, _) => format!("ERRORS {errors}"),
        };
        self.screen.line(&format!(
            "{}  nodes {}/{nodes}  {leader}  {state}",
            narrow_speed_of(sample),
            up.len(),
        ));
    }

    fn observe(&mut self) -> Vec<Option<NodeStatus>> {
        let (statuses, changed) = self.faults.observe();
        if changed && let Some(leader) = self.faults.leader.leader {
            let regency = self.faults.leader.regency;
            self.screen
                .line(&format!("regency {regency}: node {leader} leads"));
        }
        statuses
    }

    /// Whether the last known leader is down or lies: then another one will follow.
    fn leader_is_faulty(&self) -> bool {
        let leader = self.faults.leader.leader;
        leader.is_some_and(|leader| self.faults.cluster.faulty().contains(&leader))
    }

    fn on_key(&mut self, key: Key) -> Result<()> {
        self.is_change_by_key |= !self.faults.cluster.changes()
            && matches!(key, Key::Add | Key::Replace | Key::TwoFaults);
        match key {
            Key::Quit => self.faults.interrupt.raise(),
            Key::KillLeader | Key::Equivocate => {
                self.observe();
                match self.faults.leader.leader {
                    None => self.screen.line("no node leads now"),
                    Some(leader) if key == Key::KillLeader => self.kill(leader)?,
                    Some(leader) => self.misbehave("equivocating-leader", leader)?,
                }
            }
            Key::KillNode => match self.any_node() {
                Some(node) => self.kill(node)?,
                None => self.refuse(),
            },
            Key::VoteTwice => {
                let acceptors = self.faults.cluster.configuration().acceptors();
                let live = self.faults.cluster.live().into_iter();
                let fits = |node: &NodeId| acceptors.contains(*node) && self.may_fail(*node);
                match live.filter(fits).max() {
                    Some(node) => self.misbehave("double-voter", node)?,
                    None => self.refuse(),
                }
            }
            Key::Partition => self.partition()?,
            Key::Heal => self.heal()?,
            Key::Add => self.change(NodeChange::Add)?,
            Key::Replace => self.change(NodeChange::Replace)?,
            Key::TwoFaults => self.change(NodeChange::F2)?,
        }
        Ok(())
    }

    /// Injects the next scheduled fault if it is due. One for the leader waits while there is none.
    fn inject_due(&mut self) -> Result<()> {
        let elapsed = self.load_began.elapsed();
        let is_due = |timed: &&TimedFault| elapsed >= timed.after;
        let Some(timed) = self.schedule.front().filter(is_due).cloned() else {
            return Ok(());
        };
        match &timed.action {
            FaultAction::Kill(targets) => {
                for target in targets {
                    let Some(node) = self.resolve(*target) else {
                        return Ok(());
                    };
                    self.kill(node)?;
                }
            }
            FaultAction::Misbehave(lies) => {
                for (target, strategy) in lies {
                    let Some(node) = self.resolve(*target) else {
                        return Ok(());
                    };
                    self.misbehave(strategy, node)?;
                }
            }
            FaultAction::Partition(_) => self.partition()?,
            FaultAction::Heal => self.heal()?,
            FaultAction::Change(_, _) if self.faults.cluster.changes() => return Ok(()),
            FaultAction::Change(change, _) => self.change(*change)?,
            other => self.faults.inject(other)?,
        }
        self.schedule.pop_front();
        Ok(())
    }

    fn resolve(&mut self, target: Target) -> Option<NodeId> {
        match target {
            Target::Node(node) => Some(node),
            Target::Leader => {
                self.observe();
                let leader = self.faults.leader.leader;
                leader.filter(|_| !self.leader_is_faulty())
            }
        }
    }

    /// One of the nodes that may fail. The moment of the key press is random enough to choose it.
    fn any_node(&self) -> Option<NodeId> {
        let live = self.faults.cluster.live().into_iter();
        let nodes: Vec<NodeId> = live.filter(|node| self.may_fail(*node)).collect();
        let random = self.load_began.elapsed().subsec_micros() as usize;
        nodes.get(random % nodes.len().max(1)).copied()
    }

    /// Whether at most f nodes are faulty together with this one.
    fn may_fail(&self, node: NodeId) -> bool {
        let faulty = self.faults.cluster.faulty();
        faulty.len() < self.faults.cluster.configuration().f() || faulty.contains(&node)
    }

    fn refuse(&self) {
        let (f, faulty) = (
            self.faults.cluster.configuration().f(),
            list(&self.faults.cluster.faulty()),
        );
        self.screen.line(&format!(
            "at most f = {f} nodes may be faulty, and {faulty} is down, lied, or abstains since it lost its disk"
        ));
    }

    /// Whether a fault may hit this node now; if not, prints the reason.
    fn accepts_fault(&self, node: NodeId) -> bool {
        let cluster = &self.faults.cluster;
        let is_new = cluster.changes() && !cluster.configuration().nodes().contains(node);
        if is_new || cluster.leaves(node) {
            self.screen
                .line(&format!("node {node} is still joining or leaving"));
            return false;
        }
        if self.faults.cluster.down().contains(&node) {
            self.screen.line(&format!("node {node} is down already"));
            return false;
        }
        if !self.may_fail(node) {
            self.refuse();
            return false;
        }
        true
    }

    fn name(&self, node: NodeId) -> String {
        if self.faults.leader.leader == Some(node) {
            format!("the leader, node {node},")
        } else {
            format!("node {node}")
        }
    }

    fn kill(&mut self, node: NodeId) -> Result<()> {
        if !self.accepts_fault(node) {
            return Ok(());
        }
        // For the CPU time of the process that ends.
        self.faults.cluster.status(node);
        let name = self.name(node);
        let action = FaultAction::Kill(vec![Target::Node(node)]);
        self.faults.inject(&action)?;
        self.observations.killed.push(node.0);
        self.screen.line(&format!("{name} is killed (SIGKILL)"));
        Ok(())
    }

    fn misbehave(&mut self, strategy: &str, node: NodeId) -> Result<()> {
        if !self.accepts_fault(node) {
            return Ok(());
        }
        let name = self.name(node);
        let lies = vec![(Target::Node(node), strategy.to_owned())];
        self.faults.inject(&FaultAction::Misbehave(lies))?;
        self.screen
            .line(&format!("{name} lies from now on: {strategy}"));
        Ok(())
    }

    /// Lets an admin change the nodes. It takes a dead node, a faulty one, or else one that does not lead.
    fn change(&mut self, change: NodeChange) -> Result<()> {
        if self.faults.cluster.changes() {
            self.screen.line("the membership is changing");
            return Ok(());
        }
        self.observe();
        let (leader, cluster) = (self.faults.leader.leader, &self.faults.cluster);
        let mut others = cluster
            .live()
            .into_iter()
            .filter(|node| Some(*node) != leader);
        let dead = cluster.down().first().copied();
        let faulty = cluster.faulty().first().copied();
        let node = dead
            .or(faulty)
            .or_else(|| others.next())
            .unwrap_or(NodeId(0));
        self.screen.line(&match change {
            NodeChange::Add => "a new node joins".to_owned(),
            NodeChange::Remove => format!("node {node} leaves"),
            NodeChange::Replace => format!("a new node takes the place of node {node}"),
            NodeChange::Rekey => format!("node {node} gets new keys"),
            NodeChange::F2 => "nodes join, so that the cluster tolerates f = 2".to_owned(),
            NodeChange::CrashToFab => "nodes join, so that the cluster tolerates lies".to_owned(),
        });
        self.faults.inject(&FaultAction::Change(change, node))
    }

    /// Tells when a change of the nodes has ended.
    fn follow_change(&mut self) -> Result<()> {
        let finished = self.faults.cluster.finish_change();
        let has_ended = !self.faults.cluster.changes();
        let was_by_key = has_ended && std::mem::take(&mut self.is_change_by_key);
        if let (Err(why), true) = (&finished, was_by_key) {
            self.screen.line(&format!("{why:#}"));
        } else if finished? {
            let now = self.faults.cluster.configuration();
            let (epoch, mode, f, nodes) = (now.epoch(), now.model(), now.f(), now.nodes().len());
            self.screen.line(&format!(
                "epoch {epoch} has begun: {nodes} nodes in mode {mode} that tolerate f = {f} faulty ones"
            ));
        }
        Ok(())
    }

    fn partition(&mut self) -> Result<()> {
        let configuration = self.faults.cluster.configuration();
        let nodes: Vec<NodeId> = configuration.nodes().iter().collect();
        let (one, other) = nodes.split_at(nodes.len() / 2);
        let (acceptors, quorum) = (configuration.acceptors(), configuration.quorums().learn);
        let decides = |side: &[NodeId]| {
            let side = side.iter().filter(|node| acceptors.contains(**node));
            side.count() >= quorum
        };
        let effect = if decides(one) || decides(other) {
            format!("the half with {quorum} acceptors continues")
        } else {
            format!(
                "no half has the {quorum} acceptors that decide, so the order stalls until you heal it"
            )
        };
        self.faults.inject(&FaultAction::Partition(one.to_vec()))?;
        self.is_partitioned = true;
        let (one, other) = (list(one), list(other));
        self.screen.line(&format!(
            "nodes {one} and nodes {other} have no links to each other any more; {effect}"
        ));
        Ok(())
    }

    fn heal(&mut self) -> Result<()> {
        let cluster = &self.faults.cluster;
        let (liars, down) = (cluster.liars().len(), cluster.down().first().copied());
        let has_journals = cluster.has_journals();
        self.faults.heal(down.as_slice())?;
        let was_partitioned = std::mem::take(&mut self.is_partitioned);
        if was_partitioned {
            self.screen.line("all links are up again");
        }
        if liars > 0 {
            self.screen
                .line("no node lies any more; those that lied still count among f");
        }
        if let Some(node) = down {
            let state = if has_journals {
                "its journal restores what it promised"
            } else {
                "it abstains because it lost its disk: it learns what it can still get, and counts among f until it has rejoined"
            };
            self.screen
                .line(&format!("node {node} runs again; {state}"));
        }
        if !was_partitioned && liars == 0 && down.is_none() {
            self.screen.line("there is nothing to heal");
        }
        Ok(())
    }

    fn costs(&self) -> Vec<NodeCost> {
        let statuses = self.faults.cluster.last_statuses();
        statuses
            .filter_map(|(_, status)| status.map(NodeCost::of))
            .collect()
    }

    /// Waits until the learners rest, compares them, and judges the run.
    pub fn judge(&mut self, load: LoadReport, ready_ms: u64) -> Result<DevVerdict> {
        let patience = if self.faults.interrupt.is_raised() && !self.faults.cluster.changes() {
            REST_WITHIN_INTERRUPTED
        } else {
            REST_WITHIN
        };
        // During a change, nobody can say which nodes must agree.
        let until = Instant::now() + CHANGE_ENDS_WITHIN_INTERRUPTED;
        while self.faults.cluster.changes()
            && (!self.faults.interrupt.is_raised() || Instant::now() < until)
        {
            self.follow_change()?;
            std::thread::sleep(CHECK_EVERY);
        }
        let after = self.costs();
        self.observations.costs.retain_mut(|cost| {
            let after = after.iter().find(|after| after.node == cost.node);
            after.is_some_and(|after| cost.until(after))
        });
        let agreement = compare_learners(&mut self.faults.cluster, patience);
        let cluster = &self.faults.cluster;
        let lies = |node: NodeId| {
            let mut statuses = cluster.last_statuses();
            let (_, status) = statuses.find(|(one, _)| *one == node)?;
            Some(status?.misbehaviour.as_ref()?.lies)
        };
        let misbehaved = cluster
            .liars()
            .into_iter()
            .map(|(node, strategy)| Misbehaved {
                node: node.0,
                strategy: strategy.to_owned(),
                lies: lies(node).unwrap_or(0),
            });
        self.observations.misbehaved = misbehaved.collect();
        let (configuration, leader) = (cluster.configuration(), self.faults.leader);
        let observations = std::mem::take(&mut self.observations);
        Ok(DevVerdict::new(
            configuration,
            observations,
            leader,
            agreement,
            load,
            ready_ms,
        ))
    }
}
