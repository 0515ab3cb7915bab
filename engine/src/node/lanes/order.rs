//! The order loop: the one thread that runs the replica of a node with lanes.
//!
//! In each turn it takes at most one chunk of every lane and all finished executions, ends the
//! replica's turn, and gives the messages to the lanes. It reads the clock once per turn. Every
//! input of the replica comes through this loop, so the chunks in their order *are* the arrival
//! log. The same log gives the same order, whichever lanes made the chunks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::{info, warn};
use twostep_net::{Clock, Sleeper};

use super::chunk::{Chunk, Item};
use super::epoch_links::{LaneHandle, LaneLinks};
use super::execution::RemoteExecution;
use super::lane::SharedHorizon;
use super::outcome::ExecutionOutcome;
use super::output::{LinkTable, Outputs};
use super::status_collector::{CollectedReports, Purpose, ROUND_TIME_MAX, StatusCollector};
use crate::machine::{Asker, Input};
use crate::message::wire;
use crate::node::NodeError;
use crate::node::host::epoch_resources::EpochResources;
use crate::node::host::faults::{ControlPort, FAULTS_FORBIDDEN};
use crate::node::host::replica_host::ReplicaHost;
use crate::node::host::report::ExecutionReport;
use crate::node::observe::control::{Answer, PendingRequest, Request};
use crate::node::observe::refused_time::thread_time;
use crate::node::observe::stages::Stage;
use crate::types::{ClientId, Epoch, NodeId, Party, Time};

pub(super) struct OrderLoop {
    pub host: ReplicaHost,
    pub succession: EpochResources,
    pub execution: RemoteExecution,
    pub lanes: Vec<LaneHandle>,
    pub table: LinkTable,
    pub outputs: Outputs,
    pub horizon: Arc<SharedHorizon>,
    pub control: ControlPort,
    pub sleeper: Sleeper,
    pub collector: StatusCollector,
    pub turns: u64,
    /// Outputs that a lane had no room for.
    pub dropped: u64,
}

impl OrderLoop {
    /// Works until the node ends.
    pub fn run(mut self) -> Result<(), NodeError> {
        let mut clock = Clock::new(self.control.clock.clone());
        let mut now = clock.read();
        while !self.control.is_stopping() {
            let worked = self.turn(now);
            if let Some(ended) = self.succession.ended.take() {
                return ended;
            }
            let waiting = self.lanes.iter().any(|lane| !lane.chunks.is_empty());
            let more = self.execution.has_outcome() || (waiting && self.host.takes_messages());
            if !more {
                let deadlines = [self.host.deadline(), self.collector.deadline()];
                let deadline = deadlines.into_iter().flatten().min();
                let deadline = deadline.map(|deadline| clock.real_at(deadline));
                self.sleeper.wait(clock.real(), worked, deadline);
            }
            now = clock.read();
        }
        Ok(())
    }

    /// Takes one turn. Returns whether there was work.
    pub fn turn(&mut self, now: Instant) -> bool {
        let time = self.host.time(now);
        for lane in &mut self.lanes {
            lane.sender.retry();
        }
        let mut worked = self.take_outcomes(time);
        for lane in 0..self.lanes.len() {
            // The chunks that stay fill the queues, and then the lanes stop reading.
            if !self.host.takes_messages() {
                break;
            }
            if let Some(mut chunk) = self.lanes[lane].chunks.receive() {
                self.take(lane, &mut chunk, time);
                // If the lane has enough spare chunks, this one is freed.
                let _ = self.lanes[lane].spent.send(chunk);
                worked = true;
            }
        }
        self.end_turn(now);
        worked
    }

    /// Takes a chunk of a lane, the next entries of the arrival log, and empties it.
    pub fn take(&mut self, lane: usize, chunk: &mut Chunk, time: Time) {
        for item in chunk.drain() {
            let lag = &mut self.lanes[lane].lag;
            match item {
                Item::Entered => lag.on_entered(),
                Item::Bytes { from, .. } if lag.is_replaced(from) => {}
                Item::Prechecked(message) if lag.epochs() > 0 => {
                    let epoch = Epoch(self.host.epoch().0.saturating_sub(lag.epochs()));
                    let from = message.with_plain(|from, _| from);
                    let links = &mut self.outputs.router(&self.table);
                    self.host
                        .on_other_epoch(links, time, from, wire::short(epoch));
                }
                Item::Bytes { link, from, bytes } => {
                    let link = link.number();
                    self.host.outbox.asker = Asker { lane, link };
                    let links = &mut self.outputs.router(&self.table);
                    self.host
                        .on_message(links, &mut self.execution, time, from, bytes);
                    self.pause_clients(time);
                }
                Item::Prechecked(message) => {
                    let links = &mut self.outputs.router(&self.table);
                    self.host
                        .on_prechecked(links, &mut self.execution, time, message);
                    self.pause_clients(time);
                }
                Item::Up { link, party } => {
                    for (lane, older) in self.table.up(lane, link, party) {
                        self.lanes[lane].sender.close(older);
                    }
                    let links = &mut self.outputs.router(&self.table);
                    let input = Input::Link(party);
                    self.host.step(links, &mut self.execution, time, input);
                    if let Party::Client(client) = party
                        && let Some(left) = self.host.pauses.left(client, time)
                    {
                        self.pause(client, left);
                    }
                }
                Item::Down { link, party } => {
                    self.table.down(lane, link, party);
                    self.lanes[lane].sender.on_closed(link);
                }
                Item::Report(round, report) => self.collector.on_links(lane, round, *report),
            }
        }
        chunk.clear();
    }

    fn pause_clients(&mut self, now: Time) {
        while let Some((client, time)) = self.host.next_pause(now) {
            self.pause(client, time);
        }
    }

    /// Makes the lanes read nothing from a client for a time.
    fn pause(&self, client: ClientId, time: Duration) {
        for lane in &self.lanes {
            lane.sender.pause(client, time);
        }
    }

    /// Hands the outcomes of the execution loop and the snapshot thread to the replica. Returns
    /// whether there were any.
    pub fn take_outcomes(&mut self, time: Time) -> bool {
        let mut worked = false;
        while let Some(mut outcome) = self.execution.outcome() {
            worked = true;
            if let Some(decision) = outcome.epoch() {
                let links = &mut self.outputs.router(&self.table);
                let input = Input::Epoch(decision);
                self.host.step(links, &mut self.execution, time, input);
            }
            if let ExecutionOutcome::Report(report, cpu_us) = outcome {
                self.collector.on_execution(report, cpu_us);
                continue;
            }
            let begun = Instant::now();
            if let Some(input) = outcome.input() {
                let links = &mut self.outputs.router(&self.table);
                self.host.step(links, &mut self.execution, time, input);
            }
            if let ExecutionOutcome::Executed { replies, took, .. } = outcome {
                let stages = &mut self.host.outbox.stages;
                stages.record(Stage::Execute, took);
                stages.record(Stage::Reply, begun.elapsed());
                self.execution.give_back(replies);
            }
        }
        while let Some(input) = self.execution.snapshot_input() {
            worked = true;
            let links = &mut self.outputs.router(&self.table);
            self.host.step(links, &mut self.execution, time, input);
        }
        self.pause_clients(time);
        worked
    }

    /// Ends the replica's turn, and gives its messages to the lanes.
    pub fn end_turn(&mut self, now: Instant) {
        self.turns += 1;
        self.host.end_of_messages(now);
        let time = self.host.time(now);
        let links = &mut self.outputs.router(&self.table);
        self.host.poll_journal(links, &mut self.execution, now);
        if self.host.sleep.has_slept() {
            self.host
                .step(links, &mut self.execution, time, Input::Slept);
        }
        self.host.end_turn(links, &mut self.execution, time);
        self.host.flush_journal(links);
        let links = &mut LaneLinks {
            lanes: &mut self.lanes,
            table: &self.table,
            outputs: &mut self.outputs,
            dropped: &mut self.dropped,
        };
        self.host.announce_leader(links, &mut self.execution, time);
        // The others wait for the last messages of an epoch, and a new journal takes several syncs.
        links.flush();
        self.succession
            .succeed(&mut self.host, links, &mut self.execution, time);
        links.flush();
        self.horizon.publish(self.host.machine.replica().horizon());
        while let Some(pending) = self.control.requests.receive() {
            self.answer(pending, time);
        }
        if self.host.readiness_changed(now) {
            self.collector.ask_readiness();
        }
        self.collect(now);
    }

    fn answer(&mut self, pending: PendingRequest, now: Time) {
        let answer = match &pending.request {
            Request::Status { digests } => {
                let digests = *digests;
                if let Err(pending) = self.collector.ask_status(pending, digests) {
                    let why = "too many requests wait for reports; try again".to_owned();
                    pending.respond(Answer::Error(why));
                }
                return;
            }
            Request::Lead { node } => {
                let links = &mut self.outputs.router(&self.table);
                self.host
                    .hand_over(links, &mut self.execution, now, NodeId(*node))
            }
            Request::Limits(limits) => {
                let links = &mut self.outputs.router(&self.table);
                self.host
                    .set_limits(links, now, *limits, &mut self.succession.options)
            }
            Request::Misbehave { strategy } => self.host.misbehave(strategy.as_deref()),
            _ if !self.control.faults_allowed => Answer::Error(FAULTS_FORBIDDEN.to_owned()),
            Request::Fault(fault) => {
                if let Some(full) = self
                    .lanes
                    .iter()
                    .position(|lane| !lane.sender.takes_faults())
                {
                    Answer::Error(format!(
                        "lane {full} has not taken the earlier faults; try again"
                    ))
                } else {
                    for lane in &mut self.lanes {
                        lane.sender.fault(fault.clone());
                    }
                    warn!("injecting {fault:?}");
                    Answer::Done
                }
            }
            Request::ClockOffset { ms } => self.control.set_clock_offset(*ms),
            Request::DiskFault(faults) => self.control.set_disk_faults(*faults),
            Request::Heal {} => {
                for lane in &mut self.lanes {
                    lane.sender.heal();
                }
                info!("injecting no more faults");
                Answer::Done
            }
        };
        pending.respond(answer);
    }

    /// Begins a round of reports if a request waits, and answers when the round has ended.
    fn collect(&mut self, now: Instant) {
        let stall = self
            .host
            .stall
            .as_ref()
            .filter(|_| self.collector.is_wanted());
        let is_stalled = stall.is_some_and(|stall| stall.reason().is_some());
        // The execution loop may still work on the report of an earlier round.
        let is_reporting = self.execution.is_reporting();
        if self.collector.may_begin() && (is_stalled || !is_reporting) {
            let (round, digests) = self.collector.begin(now, self.lanes.len());
            if !is_reporting {
                self.execution.ask_report(digests);
            }
            for lane in &mut self.lanes {
                lane.sender.ask_report(round);
            }
        }
        if is_stalled {
            self.collector.take_last_execution();
        }
        let Some(reports) = self.collector.take(now) else {
            return;
        };
        let CollectedReports {
            purposes,
            links,
            execution,
            missing,
        } = reports;
        let found = match (links, execution) {
            (Some(mut links), Some((execution, execution_cpu_us))) if missing.is_empty() => {
                links.lanes.extend(self.counts(execution_cpu_us));
                Ok((links, execution))
            }
            (links, execution) => {
                let late = late(&missing, execution.is_none());
                warn!("{late}");
                Err((links, late))
            }
        };
        let mut readiness = false;
        for purpose in purposes {
            match purpose {
                Purpose::Readiness => readiness = true,
                Purpose::Status { pending, digests } => {
                    let answer = match &found {
                        Ok((links, execution)) => {
                            let state = execution.state.filter(|_| digests);
                            let execution = ExecutionReport {
                                state,
                                ..*execution
                            };
                            let status = self.host.status(now, links.clone(), &execution);
                            Answer::Status(Box::new(status))
                        }
                        Err((_, late)) => Answer::Error(late.clone()),
                    };
                    pending.respond(answer);
                }
            }
        }
        if readiness {
            let links = found.map_or_else(|(links, _)| links, |(links, _)| Some(links));
            let peers = links.map(|links| links.peers).unwrap_or_default();
            self.host.log_readiness(now, peers.into_iter());
        }
    }

    /// The counters of this loop and the execution loop, by name.
    fn counts(&self, execution_cpu_us: u64) -> impl Iterator<Item = (String, u64)> {
        let cpu_us = u64::try_from(thread_time().as_micros()).unwrap_or(u64::MAX);
        let counts = [
            ("order.turns", self.turns),
            ("order.cpu_us", cpu_us),
            ("order.outputs_dropped", self.dropped),
            ("execution.cpu_us", execution_cpu_us),
            (
                "execution.questions_dropped",
                self.execution.questions_dropped(),
            ),
        ];
        counts
            .into_iter()
            .map(|(name, count)| (name.to_owned(), count))
    }
}

/// The error that names the loops that did not report in time.
fn late(lanes: &[usize], execution: bool) -> String {
    let lanes = lanes.iter().map(|lane| format!("lane {lane}"));
    let loops: Vec<String> = lanes
        .chain(execution.then(|| "the execution loop".to_owned()))
        .collect();
    format!(
        "no report within {} s from: {}; is the machine overloaded?",
        ROUND_TIME_MAX.as_secs(),
        loops.join(", ")
    )
}
