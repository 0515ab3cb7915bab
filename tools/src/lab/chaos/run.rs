//! A run of `chaos`: injects the faults of each round, heals them, and demands progress.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use clap::ValueEnum;
use twostep_bench::LoadError;
use twostep_bench::config::StopFlag;
use twostep_bench::mixed_load::{LoadMonitor, MixedLoadConfig, MixedLoadReport, run_mixed_load};
use twostep_engine::__private::VoteAhead;
use twostep_engine::client::call_history;
use twostep_engine::disk::faults::DiskFaults;
use twostep_engine::node::orders::missing_in_words;
use twostep_engine::types::NodeId;
use twostep_sim::checkers::calls::judge;

use super::ChaosArgs;
use super::generator::{FaultGenerator, FaultKind, Round};
use super::idle::IdleSpell;
use super::users::{OrderReport, Users, UsersReport};
use super::verdict::{ChaosVerdict, FaultSummary};
use crate::interrupt::Interrupt;
use crate::lab::agreement::compare_learners;
use crate::lab::cluster::LocalCluster;
use crate::lab::faults::{FaultAction, FaultRunner};
use crate::lab::load::of_client;
use crate::screen::Screen;

/// How long a healed cluster may take until every worker has read its counter and all nodes are
/// ready.
const PROGRESS_WITHIN: Duration = Duration::from_secs(45);
/// How long learners may take to come to rest.
const REST_WITHIN: Duration = Duration::from_secs(30);
/// How long draining may take at the end of the load, and how long reading may.
const DRAIN: Duration = Duration::from_secs(10);
/// How long a call may take before its outcome counts as unknown.
const CALL_WITHIN: Duration = Duration::from_millis(1500);
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// A cluster under load, and what happened to it so far.
pub struct ChaosRun<'a> {
    args: &'a ChaosArgs,
    seed: u64,
    /// They stand before the cluster, so they end before its folder is deleted.
    users: Users,
    order: Option<OrderReport>,
    idle_spells: u64,
    faults: FaultRunner,
    screen: Screen,
    began: Instant,
    rounds: u64,
    /// A node that stays down until this round has ended. A cluster serves without f of its nodes.
    away: Option<(NodeId, u64)>,
    summaries: BTreeMap<String, FaultSummary>,
    longest_recovery: Duration,
    /// What was wrong, apart from the history of the load.
    problems: Vec<String>,
}

type Load = JoinHandle<Result<MixedLoadReport, LoadError>>;

impl<'a> ChaosRun<'a> {
    /// `disk_faults` are those that all disks have all the time.
    pub fn new(
        args: &'a ChaosArgs,
        seed: u64,
        disk_faults: DiskFaults,
        cluster: LocalCluster,
        users: Users,
        screen: Screen,
        interrupt: Interrupt,
    ) -> ChaosRun<'a> {
        ChaosRun {
            args,
            seed,
            users,
            order: None,
            idle_spells: 0,
            faults: FaultRunner::new(cluster, interrupt, disk_faults),
            screen,
            began: Instant::now(),
            rounds: 0,
            away: None,
            summaries: BTreeMap::new(),
            longest_recovery: Duration::ZERO,
            problems: Vec::new(),
        }
    }

    /// Runs rounds of faults until the time is over, and judges.
    pub fn run(mut self) -> Result<ChaosVerdict> {
        let history = self.args.history.clone();
        let history = history.unwrap_or_else(|| self.faults.cluster.folder().join("history"));
        let users_history = self.create_users_history()?;
        let (monitor, stop) = (LoadMonitor::default(), StopFlag::default());
        let load = self.start_load(history.clone(), &monitor, &stop)?;
        let cluster = &self.faults.cluster;
        let configuration = cluster.configuration().clone();
        let (only, journals) = (&self.args.only, cluster.has_journals());
        let generator = FaultGenerator::new(&configuration, self.seed, only, journals);
        while self.goes_on() && !load.is_finished() {
            let round = generator.round(self.rounds);
            self.rounds += 1;
            let passed = self.round(&round, &generator.faulty(), &monitor);
            if let Err(error) = passed.and_then(|()| self.rest(&monitor)) {
                let (number, name) = (self.rounds, round.name());
                let problem = format!("round {number} ({name}): {error:#}");
                self.problems.push(problem);
                break;
            }
        }
        self.away = None;
        // After an interrupt a node may not listen yet, because it was just starting.
        if let Err(error) = self.heal()
            && !self.is_interrupted()
        {
            self.problems.push(format!("healing at the end: {error:#}"));
        }
        let users = self.end_users(&users_history);
        stop.stop();
        let report = load
            .join()
            .map_err(|_| anyhow!("the load generator panicked"))?
            .context("there was no load")?;
        if report.unread > 0 && !self.is_interrupted() {
            let (unread, within) = (report.unread, DRAIN.as_secs());
            self.problems.push(format!(
                "{unread} workers could not read everything at the end, within {within} s"
            ));
        }
        self.judge(&generator, report, users?, &history)
    }

    fn is_interrupted(&self) -> bool {
        self.faults.interrupt.is_raised()
    }

    fn goes_on(&self) -> bool {
        self.args.rounds.is_none_or(|most| self.rounds < most)
            && self.began.elapsed() < self.args.lasts()
            && !self.is_interrupted()
    }

    fn start_load(&self, history: PathBuf, monitor: &LoadMonitor, stop: &StopFlag) -> Result<Load> {
        let mut load = of_client(&self.faults.cluster.client(0))?;
        (load.sessions, load.rate) = (self.args.clients, Some(self.args.rate));
        (load.drain, load.stop) = (DRAIN, stop.clone());
        load.setup.tuning.deadline = CALL_WITHIN;
        load.history = Some(history);
        let config = MixedLoadConfig {
            load,
            keys: self.args.keys,
            seed: self.seed,
            monitor: monitor.clone(),
        };
        let load = thread::Builder::new().name("load".to_owned());
        Ok(load.spawn(move || run_mixed_load(config))?)
    }

    fn create_users_history(&self) -> Result<File> {
        let own = self.faults.cluster.folder().join("users-history");
        let path = self.args.users_history.as_ref().unwrap_or(&own);
        File::create_new(path).with_context(|| format!("cannot make {}", path.display()))
    }

    /// Ends the users and judges their history.
    fn end_users(&mut self, history: &File) -> Result<UsersReport> {
        // A cluster that has stalled serves no gateway either.
        if self.problems.is_empty()
            && let Err(error) = self.users.expect_service(PROGRESS_WITHIN)
        {
            self.problems.push(format!("at the end: {error:#}"));
        }
        self.order = self.users.judge_order()?;
        let limits = self.faults.cluster.configuration().limits();
        let clock_error = Duration::from_micros(limits.clock_error_max_us);
        let (mut report, problems) = self.users.finish(clock_error, history)?;
        report.idle_spells = self.idle_spells;
        self.problems.extend(problems);
        Ok(report)
    }

    /// Passes an idle spell, if one is due.
    fn rest(&mut self, monitor: &LoadMonitor) -> Result<()> {
        if !self.args.rests_after(self.rounds) || self.is_interrupted() {
            return Ok(());
        }
        let spell = IdleSpell::with_number(self.idle_spells);
        self.idle_spells += 1;
        let (seconds, words) = (self.began.elapsed().as_secs(), spell.words());
        self.screen.line(&format!("{seconds:>4} s  idle: {words}"));
        monitor.pause(true);
        self.users.pause(true);
        let passed = spell.pass(&mut self.faults, &self.users);
        monitor.pause(false);
        self.users.pause(false);
        passed.context("the idle spell after it")
    }

    /// Injects the faults of a round, heals them, and waits for progress.
    fn round(&mut self, round: &Round, faulty: &[NodeId], monitor: &LoadMonitor) -> Result<()> {
        let committed = monitor.committed();
        for injection in &round.injections {
            self.faults.wait(injection.after, || false)?;
            let kind = injection.kind.name();
            let (seconds, number) = (self.began.elapsed().as_secs(), self.rounds);
            let action = &injection.action;
            self.screen
                .line(&format!("{seconds:>4} s  round {number}: {kind}  {action}"));
            self.summaries.entry(kind).or_default().times += 1;
            if let FaultAction::Clock(jumps) = action
                && jumps.iter().any(|(node, _)| !faulty.contains(node))
            {
                self.users.distrust_clocks();
            }
            self.inject(action)?;
        }
        self.faults.wait(round.lasts, || false)?;
        self.heal()?;
        let (healed, reads) = (Instant::now(), monitor.request_reads());
        let done = self
            .faults
            .wait(PROGRESS_WITHIN, || monitor.have_read(reads))?;
        if self.is_interrupted() {
            return Ok(());
        }
        let within = PROGRESS_WITHIN.as_secs();
        if !done {
            bail!(
                "{within} s after the cluster was healed not every worker could read its counter; {} calls committed \
                 since the round began; {}",
                monitor.committed() - committed,
                self.nodes_in_words()
            );
        }
        let recovery = healed.elapsed();
        self.longest_recovery = self.longest_recovery.max(recovery);
        for injection in &round.injections {
            let summary = self.summaries.entry(injection.kind.name()).or_default();
            summary.longest_recovery_ms = summary.longest_recovery_ms.max(millis(recovery));
        }
        // Every node that was started again must become ready by itself.
        loop {
            let missing = self.faults.cluster.missing();
            if missing.is_empty() || self.is_interrupted() {
                return Ok(());
            }
            if healed.elapsed() > PROGRESS_WITHIN {
                bail!(
                    "{within} s after the cluster was healed not every node is ready: {}; {}",
                    missing_in_words(&missing),
                    self.nodes_in_words()
                );
            }
            self.faults.wait(CHECK_EVERY, || false)?;
        }
    }

    fn inject(&mut self, action: &FaultAction) -> Result<()> {
        if let FaultAction::StayDown(node, rounds) = action {
            if self.away.is_some() {
                return Ok(());
            }
            self.away = Some((*node, self.rounds + rounds));
        }
        self.faults.inject(action)
    }

    /// Ends all faults, and starts all nodes but the one that stays away.
    fn heal(&mut self) -> Result<()> {
        self.away = self.away.filter(|(_, until)| self.rounds < *until);
        let away = self.away.map(|(node, _)| node);
        let mut nodes = self.faults.cluster.down();
        nodes.retain(|node| Some(*node) != away);
        self.faults.heal(&nodes)
    }

    /// The state of every node, to explain a stall.
    fn nodes_in_words(&mut self) -> String {
        let statuses = self.faults.cluster.statuses(false);
        let words = statuses.into_iter().map(|(node, status)| {
            let Some(status) = status else {
                return format!("node {node} does not answer");
            };
            let vote = VoteAhead::of(&status)
                .map(|vote| format!(", voted for a time {} s ahead", vote.seconds));
            let journal = status.journal.map(|journal| journal.state);
            let abstains = status.abstaining.map(|why| format!(", abstains: {why}"));
            format!(
                "node {node}: regency {}, low {}, learned {}, executed {}, journal {}{}{}",
                status.regency,
                status.low,
                status.learned,
                status.executed,
                journal.as_deref().unwrap_or("none"),
                abstains.unwrap_or_default(),
                vote.unwrap_or_default()
            )
        });
        words.collect::<Vec<_>>().join("; ")
    }

    /// Whether all truthful learners come to one decree and one state.
    fn learners_agree(&mut self) -> bool {
        let agreement = compare_learners(&mut self.faults.cluster, REST_WITHIN);
        let liars = self.faults.cluster.liars();
        let is_liar = |node: u16| liars.iter().any(|(liar, _)| liar.0 == node);
        let left_out = agreement.left_out.iter();
        let behind: Vec<String> = left_out
            .filter(|left| !is_liar(left.node))
            .map(|left| format!("node {}: {}", left.node, left.why))
            .collect();
        let (decree, compared) = (agreement.decree, &agreement.compared);
        if !agreement.agree {
            let problem = format!("the learners {compared:?} do not agree at decree {decree}");
            self.problems.push(problem);
        }
        // An interrupt may come while a node is being replaced or started.
        let are_complete = behind.is_empty() || self.is_interrupted();
        if !are_complete {
            let (seconds, behind) = (REST_WITHIN.as_secs(), behind.join(", "));
            self.problems.push(format!(
                "{seconds} s after the load not all learners are at decree {decree}: {behind}"
            ));
        }
        agreement.agree && are_complete
    }

    fn judge(
        mut self,
        generator: &FaultGenerator<'_>,
        load: MixedLoadReport,
        users: UsersReport,
        path: &Path,
    ) -> Result<ChaosVerdict> {
        let seconds = self.began.elapsed().as_secs_f64();
        let learners_agree = self.learners_agree();
        let file = File::open(path).with_context(|| path.display().to_string())?;
        let calls = call_history::read(BufReader::new(file)).context("the history")?;
        let history = judge(&calls);
        let configuration = self.faults.cluster.configuration();
        let mut kinds = FaultKind::value_variants().iter();
        let injected = |kind: &FaultKind| self.summaries.contains_key(&kind.name());
        let mut faulty = Vec::new();
        if kinds.any(|kind| kind.makes_faulty() && injected(kind)) {
            faulty.extend(generator.faulty().iter().map(|node| node.0));
        }
        let verdict = ChaosVerdict {
            seed: self.seed,
            mode: configuration.model().to_string(),
            f: configuration.f(),
            seconds,
            rounds: self.rounds,
            kills: self.faults.kills,
            faulty,
            faults: self.summaries,
            operations: history.committed,
            violations: history.violations + self.problems.len() as u64,
            lost: history.lost,
            duplicates: history.duplicates,
            linearizable: history.linearizable,
            longest_unavailability_ms: load.longest_pause_us / 1000,
            longest_recovery_ms: millis(self.longest_recovery),
            learners_agree,
            problems: self.problems,
            load,
            users,
            order: self.order,
            history,
        };
        if self.args.keep && !verdict.is_clean() {
            let folder = self.faults.cluster.keep_folder().display();
            self.screen.line(&format!("the directory {folder} is kept"));
        }
        Ok(verdict)
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
