//! What tests and the runner can see of a world: its progress, the bounds on it, and whether its
//! states are equal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use twostep_engine::client::call_history;
use twostep_engine::configuration::Configuration;
use twostep_engine::execution::executor::Executor;
use twostep_engine::machine::JournalState;
use twostep_engine::protocol::DiskHistory;
use twostep_engine::protocol::state_transfer::pull::REST_MAX;
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::{Decree, NodeId, NodeSet};

use super::{Observation, Observed, World};
use crate::checkers::calls::{Judgement, judge, stale};
use crate::checkers::{Property, Violation, appends, store};
use crate::client::SimClient;
use crate::lies::Lies;
use crate::network::End;
use crate::trace::Line;
use crate::workload::{self, SHARED_COUNTER};

impl<'f> World<'f> {
    pub fn configuration(&self) -> &Arc<Configuration> {
        &self.configuration
    }

    /// The highest decree that any learner delivered.
    pub fn decrees(&self) -> Decree {
        self.order.top()
    }

    pub fn delivered_by(&self, node: NodeId) -> Decree {
        self.order.delivered[node]
    }

    pub fn executed_by(&self, node: NodeId) -> Decree {
        self.nodes[node].executed
    }

    /// For each node its newest certified checkpoint, and how far it delivered and executed; none
    /// if it is down.
    pub fn progress(
        &self,
    ) -> impl Iterator<Item = (NodeId, Option<(Decree, Decree, Decree)>)> + use<'_, 'f> {
        self.configuration.nodes().iter().map(|id| {
            let node = &self.nodes[id];
            let far = (node.low, self.delivered_by(id), self.executed_by(id));
            (id, node.is_up.then_some(far))
        })
    }

    /// Whether a fault is still to come or lasts, or a node is about to restart.
    pub fn has_faults(&self) -> bool {
        !self.faults.is_empty()
            || self.changes()
            || self.restarting > 0
            || self.stuck_journals > 0
            || self
                .nodes
                .0
                .iter()
                .any(|node| node.is_up && node.journal != JournalState::Ok)
            || self.clocks.slip
            || self.network.is_faulty(self.now)
    }

    /// Whether a node is neither Byzantine nor counts among the f for another reason.
    pub(super) fn is_correct(&self, node: NodeId) -> bool {
        !self.nodes[node].faulty && !self.byzantine.contains(node)
    }

    pub fn correct_learners(&self) -> NodeSet {
        let learners = self.configuration.learners().iter();
        learners.filter(|node| self.is_correct(*node)).collect()
    }

    pub fn correct_proposers(&self) -> NodeSet {
        let proposers = self.configuration.proposers().iter().copied();
        proposers.filter(|node| self.is_correct(*node)).collect()
    }

    /// The learners that are up and not Byzantine, also those that had stopped.
    pub fn live_learners(&self) -> NodeSet {
        let live = |id: &NodeId| {
            let node = &self.nodes[*id];
            // A node whose state was corrupted before there was a snapshot waits for the first one.
            let lost = node.corrupt && self.snapshot == Decree::NONE;
            node.is_up && !lost && !self.byzantine.contains(*id)
        };
        self.configuration.learners().iter().filter(live).collect()
    }

    /// The number of calls and Opens of honest clients that have not ended.
    pub fn unresolved(&self) -> usize {
        self.honest_clients().map(SimClient::unresolved).sum()
    }

    /// How many reads of honest clients were answered without an order, and how many had to be ordered.
    pub fn reads(&self) -> [u64; 2] {
        let reads = self.honest_clients().map(|client| client.answered);
        reads.fold([0; 2], |sum, one| [sum[0] + one[0], sum[1] + one[1]])
    }

    /// How many calls of honest clients ended without a known outcome.
    pub fn unknown(&self) -> usize {
        let calls = self.honest_clients().flat_map(SimClient::history);
        calls
            .filter(|call| call.end == call_history::End::Unknown)
            .count()
    }

    /// The calls of a client that have ended.
    pub fn calls_of(&self, client: usize) -> &[call_history::Call] {
        self.clients[client].history()
    }

    /// Whether all sessions of honest clients are open.
    pub fn sessions_open(&self) -> bool {
        self.honest_clients().all(SimClient::is_open)
    }

    fn honest_clients(&self) -> impl Iterator<Item = &SimClient> {
        self.clients
            .iter()
            .filter(|client| !client.is_byzantine() && !client.gone && !client.revoked)
    }

    /// Whether a node with strategies is or was a member.
    pub(super) fn had_liars(&self) -> bool {
        let mut liars = self.scenario.byzantine_nodes.iter();
        liars.any(|one| self.epochs.members.contains(one.node))
    }

    /// Whether a node may abstain, however often the leader fills the order. A liar can always say
    /// that it lost its disk. In mode `crash`, a node without its disk needs an answer from each other
    /// node, and one of them may be down for good.
    pub fn may_abstain_for_ever(&self) -> bool {
        let asked = self.configuration.acceptors().iter();
        let mut asked = asked.chain(self.configuration.proposers().iter().copied());
        let mut nodes = self.nodes.0.iter();
        let waits = self.configuration.model() == FaultModel::Crash
            && nodes.any(|node| node.faulty && node.disk_history == DiskHistory::LostDisk)
            && asked.any(|node| !self.nodes[node].is_up);
        waits || !self.scenario.byzantine_nodes.is_empty()
    }

    /// Whether a correct proposer knows a retried request that waits. Before that, no node may
    /// suspect a leader.
    pub fn work_is_known(&self) -> bool {
        self.retried.are_known_to(self.correct_proposers())
    }

    fn hop(&self) -> Duration {
        Duration::from_nanos(self.network.healed_delay_max_ns()) + self.scenario.queue()
    }

    /// How many leaders may fail one after the other. Each Byzantine client may cost one more
    /// (section 5.1).
    fn leaders_max(&self) -> u32 {
        let leaders = self.configuration.f() + 1 + self.scenario.byzantine_clients.len();
        u32::try_from(leaders).expect("few faults")
    }

    /// How far the slowest of these learners is behind.
    fn lag(&self, learners: NodeSet) -> u64 {
        let slowest = learners.iter().map(|node| self.delivered_by(node)).min();
        slowest.map_or(0, |slowest| self.decrees().since(slowest))
    }

    /// The longest time until every correct learner learns a new decree, once the links have healed
    /// and a correct proposer knows of work: (f+1)·(2T + 12δ). T is the longest current time-out of
    /// a correct node, δ the longest message delay. With 2f+1 learners, liars may keep one waiting for W
    /// decrees more, each after almost T.
    pub fn progress_bound(&self) -> Duration {
        let timeout = self.timeout_max();
        let starves = self.scenario.few_learners && self.had_liars();
        let window = u32::try_from(self.scenario.limits.window).expect("a small window");
        let starved = timeout * if starves { window } else { 0 };
        // A learner with an external state pulls for 8·T0 before it takes a snapshot, also if no journal can answer.
        let pulls_in_vain = self.scenario.tuning.snapshots_may_differ && !self.scenario.archives;
        let patience = self.scenario.t0_max() * if pulls_in_vain { 8 } else { 0 };
        (timeout * 2 + self.hop() * 12) * self.leaders_max()
            + starved
            + patience
            + self.archive_bound()
    }

    /// What the timers may add to T after slow links, if a liar leads and waits for them: four steps of
    /// two intervals, less T0/2 (protocol.md section 4). A correct leader needs none of it.
    pub(crate) fn allowance_of_liar(&self) -> Option<Duration> {
        let interval = self.scenario.tuning.t0;
        let (t0_min, _) = self.scenario.tuning.t0_bounds();
        self.byzantine
            .contains(self.leader())
            .then(|| (interval * 8).saturating_sub(t0_min / 2))
    }

    fn timeout_max(&self) -> Duration {
        let timeouts = self
            .correct_proposers()
            .iter()
            .map(|node| self.nodes[node].timeout);
        timeouts.max().expect("some proposer is correct")
    }

    /// The longest time for which a leader can hold a retry that a correct proposer knows: 2T + 12δ.
    pub(super) fn turn_around_bound(&self) -> Duration {
        let sync = Duration::from_nanos(self.scenario.syncs.delay_max_ns);
        self.timeout_max() * 2 + (self.hop() + sync) * 12
    }

    /// The longest time in which the clients get answers to `calls` further calls, if links have a
    /// rate: ten times what the links and delays take. Beside liars, each round of calls may also wait
    /// for a retry, and for as long as leaders can hold that.
    pub fn service_bound(&self, calls: usize) -> Option<Duration> {
        let scenario = &self.scenario;
        scenario.links.rate?;
        let is_honest = !self.had_liars() && scenario.byzantine_clients.is_empty();
        let held = if is_honest {
            Duration::ZERO
        } else {
            scenario.clients.retry_max + self.progress_bound()
        };
        let rounds = calls.div_ceil(scenario.clients.count * scenario.clients.sessions);
        let rest = Duration::from_nanos(scenario.clients.rest_max_ns + scenario.execution_max_ns);
        let round = self.hop() * 4 + rest;
        let rounds = u32::try_from(rounds).expect("few calls");
        Some((scenario.sending(calls) + round * rounds) * 10 + held * rounds)
    }

    /// The additional time in which the slowest learner learns from journals what no snapshot lets
    /// it skip: a pull and a fetch for each window, and the execution of each decree.
    fn archive_bound(&self) -> Duration {
        let (lag, window) = (
            self.lag(self.correct_learners()),
            self.scenario.limits.window,
        );
        if !self.scenario.archives || lag <= window {
            return Duration::ZERO;
        }
        let pulls = u32::try_from(lag.div_ceil(window)).unwrap_or(u32::MAX);
        Duration::from_nanos(lag * self.scenario.execution_max_ns) + range_bound(self.hop()) * pulls
    }

    /// The additional time in which a learner reaches what was delivered before. It pulls and
    /// fetches one window of decrees at a time, in T0/4 more if a message was lost, and learns at
    /// most one window above what it has executed. A node that lost its disk may be correct again
    /// before it has caught up. Where execution is slow, a leader first executes all that was delivered
    /// (section 3, *Slow execution*).
    pub fn catch_up_bound(&self) -> Duration {
        let lag = self.lag(self.live_learners());
        let windows = lag / self.scenario.limits.window;
        let short = |number: u64| u32::try_from(number).expect("a run is short");
        let execution = Duration::from_nanos(self.scenario.execution_max_ns);
        let window = range_bound(self.hop()) + self.scenario.t0_max() / 4;
        let is_slow = execution >= self.scenario.tuning.t0 / 5;
        let learners = self.live_learners().iter().filter(|_| is_slow);
        let unexecuted = learners.map(|node| self.decrees().since(self.executed_by(node)));
        window * short(windows) + execution * short(unexecuted.fold(lag, u64::max))
    }

    /// The time that a learner with an external state still needs, if it replays more than a window.
    pub(crate) fn replay_bound(&self) -> Duration {
        let is_far_behind = self.lag(self.live_learners()) > self.scenario.limits.window;
        if self.scenario.archives && self.scenario.tuning.snapshots_may_differ && is_far_behind {
            self.catch_up_bound()
        } else {
            Duration::ZERO
        }
    }

    /// The longest time until every call has ended and every live learner has executed everything,
    /// once clients make no more calls: the `rest_bound` of the scenario, and with Byzantine nodes 4·(f+1)
    /// times `retry_max + 4·T + 4·T0`. A Byzantine leader holds its regency until a retried request
    /// is overdue, after 4·T (protocol.md section 4). T is the time-out of a node that entered each
    /// regency and never decreased it.
    pub fn rest_bound(&self) -> Duration {
        let scenario = &self.scenario;
        let mut bound = scenario.rest_bound();
        if self
            .nodes
            .0
            .iter()
            .any(|node| node.disk_history == DiskHistory::LostDisk)
        {
            bound += scenario.fill_bound();
        }
        if self.had_liars() {
            let doublings = self.regencies.len().min(6);
            let (t0, timeout) = (scenario.t0_max(), scenario.t0_max() * (1 << doublings));
            let leader = scenario.clients.retry_max + timeout * 4 + t0 * 4;
            bound += leader * self.leaders_max() * 4;
        }
        bound
    }

    /// How much a node or client has sent. Bytes.
    pub fn sent_bytes(&self, from: End) -> u64 {
        self.network.sent_bytes(from)
    }

    /// How many regencies above 0 correct nodes entered.
    pub fn regency_changes(&self) -> u64 {
        self.regencies.len() as u64
    }

    pub fn lies(&self) -> BTreeMap<&'static str, Lies> {
        let mut lies = self.factory.lies();
        for (name, of_client) in self.clients.iter().filter_map(SimClient::lies) {
            let sum = lies.entry(name).or_default();
            sum.sent += of_client.sent;
            sum.received += of_client.received;
        }
        lies
    }

    pub fn events(&self) -> u64 {
        self.trace.events
    }

    pub fn trace_hash(&self) -> String {
        self.trace.hash()
    }

    pub fn take_lines(&mut self) -> Vec<Line> {
        self.trace.take_lines()
    }

    /// Keeps all observations from now on, for [`World::take_observed`].
    pub fn keep_observed(&mut self) {
        self.keeps_observed = true;
    }

    pub fn take_observed(&mut self) -> Vec<Observed> {
        std::mem::take(&mut self.observed)
    }

    /// How long the calls took that have been answered since the last question.
    pub fn take_times(&mut self) -> Vec<Duration> {
        let observed = self.take_observed().into_iter();
        let times = observed.filter_map(|observed| match observed.what {
            Observation::Committed { called, .. } => Some(observed.at.since(called)),
            Observation::Event(..) => None,
        });
        times.collect()
    }

    /// Judges the calls of all correct clients, once they have ended. Leaves out the shared counter
    /// if some client is Byzantine, since nobody knows what that one called.
    pub fn judge_calls(&self) -> Result<Judgement, Violation> {
        let lied = self.clients.iter().any(SimClient::is_byzantine);
        let shared = [
            workload::increment(SHARED_COUNTER),
            workload::get(SHARED_COUNTER),
        ];
        let clients = self.clients.iter().filter(|client| !client.is_byzantine());
        let (mut calls, mut of_processes) = (Vec::new(), Vec::new());
        for client in clients {
            let all = client.history().iter().cloned().chain(client.unfinished());
            for call in all.filter(|call| !lied || !shared.contains(&call.operation)) {
                of_processes.push(client.as_call_of_process(&call));
                calls.push(call);
            }
        }
        let judgement = judge(&calls);
        let what = if !judgement.is_clean() {
            judgement.told.join("; ")
        } else if let Some(what) = stale::outdated(&of_processes).pop() {
            what
        } else {
            return Ok(judgement);
        };
        Err(self.violation((Property::Linearizability, what)))
    }

    /// Judges the calls that use the whole store.
    pub fn judge_store(&mut self) -> Result<(), Violation> {
        if !self.history.keeps_requests {
            return Ok(());
        }
        self.judge_watch()
            .map_err(|finding| self.violation(finding))?;
        let appended = self
            .clients
            .iter()
            .flat_map(|client| &client.store.appended);
        let judged =
            appends::judge(&self.history, appended).map_err(|finding| self.violation(finding))?;
        self.reached.merge(&judged);
        let meanings = self
            .clients
            .iter()
            .flat_map(|client| &client.store.meanings);
        let meanings = meanings.map(|(bytes, call)| (&bytes[..], call)).collect();
        let honest = self.clients.iter().filter(|client| !client.is_byzantine());
        let (mut calls, mut others) = (Vec::new(), Vec::new());
        for client in honest {
            calls.extend(client.store.history.iter().map(|call| match call.end {
                call_history::End::Read { .. } => client.as_call_of_process(call),
                _ => call.clone(),
            }));
            let all = client.history().iter().chain(&client.store.history);
            others.extend(all.map(|call| client.as_call_of_process(call)));
        }
        let (calls, others) = (Vec::from_iter(&calls), Vec::from_iter(&others));
        let judged = store::judge(&self.history.log, &meanings, &calls, &others);
        let reached = judged.map_err(|finding| self.violation(finding))?;
        self.reached.merge(&reached);
        Ok(())
    }

    /// The final check of a run: all live learners that executed everything have the same state,
    /// and it is the one that follows from the order.
    pub fn compare_states(&mut self) -> Result<(), Violation> {
        let top = self.decrees();
        let mirrored = self
            .final_mirror(top)
            .map_err(|finding| self.violation(finding))?;
        let mut first = None;
        for node in self.live_learners().iter() {
            if self.executed_by(node) != top || self.nodes[node].corrupt {
                continue;
            }
            let digest = self.with_executor(node, Executor::state_digest);
            let (other, expected) = *first.get_or_insert((node, digest));
            if digest != expected {
                let what = format!(
                    "n{} and n{} differ in their states at decree {top}",
                    node.0, other.0
                );
                return Err(self.violation((Property::Divergence, what)));
            }
            if mirrored.is_some() && mirrored != digest {
                let what = format!(
                    "a mirror and n{} differ in their states at decree {top}",
                    node.0
                );
                return Err(self.violation((Property::Divergence, what)));
            }
            for (counter, expected) in self.history.counters() {
                let read =
                    |executor: &mut Executor<_>| workload::counter_in(executor.machine(), counter);
                let value = self.with_executor(node, read).flatten();
                if value != Some(expected) {
                    let what = format!(
                        "counter {counter} is {value:?} at n{}, but {expected} increments were ordered",
                        node.0
                    );
                    return Err(self.violation((Property::ExactlyOnce, what)));
                }
            }
        }
        Ok(())
    }
}

/// The longest time in which a learner far behind learns a range: pull, values, fetch, bodies, and
/// a pause.
fn range_bound(hop: Duration) -> Duration {
    hop * 4 * (1 + REST_MAX)
}
