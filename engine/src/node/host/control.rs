//! Answers the requests of the control socket, and logs whether the node is ready.

use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use tracing::{info, warn};
use twostep_net::{CLOCK_OFFSET_MS_MAX, PeerState, queue};

use super::ports::{Links, Reports};
use super::replica_host::Host;
use super::status_collector::Purpose;
use crate::configuration::LeaderLimits;
use crate::disk::faults::DiskFaults;
use crate::machine::Input;
use crate::node::NodeOptions;
use crate::node::observe::control::{Answer, PendingRequest, Request};
use crate::node::observe::status::missing;
use crate::protocol::Replica;
use crate::quorum::FaultModel;
use crate::types::{NodeId, Time};

/// How often the node checks whether it is ready, to log a change.
pub(super) const READINESS_EVERY: Duration = Duration::from_millis(250);

impl Host {
    pub(super) fn serve_control(&mut self, links: &mut impl Links, now: Instant) {
        while let Some(pending) = self
            .control
            .requests
            .as_ref()
            .and_then(queue::Receiver::receive)
        {
            self.answer(links, self.time(now), pending);
        }
        if now >= self.readiness_check_at {
            self.readiness_check_at = now + READINESS_EVERY;
            if let Some(replica) = self.machine.replica() {
                let readiness = replica.readiness(self.time(now));
                self.watch_progress(&readiness);
                self.watch_peers(&readiness, self.time(now));
                self.tell_hindrance(links, &readiness);
            }
            self.change_log.catch_up();
            if self.list_watch.is_due(&self.resources.verifier.directory()) {
                links.refuse_unlisted();
            }
            if self.logged_ready != Some(self.is_ready(self.time(now))) {
                self.collector.ask_readiness();
            }
        }
        if self.collector.is_wanted() {
            self.collect(links, now);
        }
    }

    /// Takes a request as the control socket does. The answer may need further turns.
    pub fn ask(&mut self, links: &mut impl Links, now: Time, request: Request) -> Receiver<Answer> {
        let (answer, answered) = sync_channel(1);
        self.answer(links, now, PendingRequest { request, answer });
        answered
    }

    fn answer(&mut self, links: &mut impl Links, now: Time, pending: PendingRequest) {
        let done = match &pending.request {
            &Request::Status { digests } => return self.collector.ask_status(pending, digests),
            Request::Lead { node } => self.hand_over(links, now, NodeId(*node)),
            Request::Limits(limits) => self.set_limits(links, now, *limits),
            Request::Misbehave { strategy } => self.misbehave(strategy.as_deref()),
            _ if !self.resources.options.faults => {
                Err("this node takes no faults; start it with --faults true".to_owned())
            }
            Request::Fault(fault) => links
                .inject(Some(fault))
                .inspect(|()| warn!("injecting {fault:?}")),
            Request::Heal {} => links
                .inject(None)
                .inspect(|()| info!("injecting no more faults")),
            Request::DiskFault(faults) => self.set_disk_faults(*faults),
            Request::ClockOffset { ms } => self.set_clock_offset(*ms),
        };
        pending.respond(done.map_or_else(Answer::Error, |()| Answer::Done));
    }

    /// Begins a round of reports if a request waits, and answers when the round has ended.
    fn collect(&mut self, links: &mut impl Links, now: Instant) {
        let is_stalled = self.stall_reason().is_some();
        self.take_report();
        // The execution may still work on the report of an earlier round.
        let is_reporting = self.execution.is_reporting();
        if self.collector.may_begin() && (is_stalled || !is_reporting) {
            let (round, digests) = self.collector.begin(now);
            match links.ask_reports(round) {
                Reports::Here(report) => self.collector.add(*report),
                Reports::FromLanes(lanes) => self.collector.await_lanes(lanes),
            }
            if !is_reporting {
                self.execution.ask_report(digests);
                self.take_report();
            }
        }
        if is_stalled {
            self.collector.take_last_execution();
        }
        let Some(mut reports) = self.collector.take(now) else {
            return;
        };
        if let Ok(execution) = &reports.execution {
            reports.links.lanes.extend(links.counters(execution));
        }
        for purpose in reports.purposes {
            match purpose {
                Purpose::Readiness => self.log_readiness(self.time(now), &reports.links.peers),
                Purpose::Status { pending, digests } => {
                    let status = reports.execution.clone().and_then(|mut execution| {
                        execution.state.take_if(|_| !digests);
                        self.status(now, reports.links.clone(), &execution)
                    });
                    pending.respond(
                        status
                            .map_or_else(Answer::Error, |status| Answer::Status(Box::new(status))),
                    );
                }
            }
        }
        if self.collector.is_wanted() {
            self.resources.waker.wake();
        }
    }

    fn take_report(&mut self) {
        if let Some(report) = self.execution.take_report() {
            self.collector.on_execution(report);
        }
    }

    pub(super) fn replica(&self) -> Result<&Replica, String> {
        let hidden = || "the machine of this node shows no replica".to_owned();
        self.machine.replica().ok_or_else(hidden)
    }

    /// Hands leadership to `successor` if this node leads, and otherwise votes for that change.
    fn hand_over(
        &mut self,
        links: &mut impl Links,
        now: Time,
        successor: NodeId,
    ) -> Result<(), String> {
        let replica = self.replica()?;
        let leader = replica.report().leader;
        let readiness = replica.readiness(now);
        let me = self.identification.node;
        let configuration = &self.identification.cluster.configuration;
        let proposers = configuration.proposers();
        let has_vote = match configuration.model() {
            FaultModel::Crash => me == successor,
            _ => proposers.contains(&me),
        };
        if leader != me && !has_vote {
            return Err(format!("node {leader} leads, so ask that one"));
        }
        if !proposers.contains(&successor) {
            let proposers: Vec<String> = proposers.iter().map(NodeId::to_string).collect();
            let proposers = proposers.join(", ");
            return Err(format!(
                "node {successor} cannot lead; these nodes can: {proposers}"
            ));
        }
        if readiness.missing.contains(successor) {
            return Err(format!(
                "node {successor} does not take part; `twostep status --dir NODE-DIR` says why"
            ));
        }
        info!("the operator wants node {successor} to lead");
        self.step(links, now, Input::HandOver(successor));
        Ok(())
    }

    /// Changes the replica's limits. Also updates the options, so that later epochs keep the
    /// change.
    fn set_limits(
        &mut self,
        links: &mut impl Links,
        now: Time,
        limits: LeaderLimits,
    ) -> Result<(), String> {
        let configuration = &self.identification.cluster.configuration;
        let wanted = NodeOptions {
            in_flight: limits.in_flight_max,
            waiting_bundles: limits.waiting_bundles_max,
            waiting_bytes: limits.waiting_bytes_max,
            ..self.resources.options.clone()
        };
        wanted.fitted(configuration).check(configuration.limits())?;
        let fitted = wanted.in_epoch(configuration, self.resources.memory);
        wanted.log_unfit(configuration, self.resources.memory);
        self.resources.options = wanted;
        self.step(links, now, Input::Limits(fitted.leader_limits()));
        Ok(())
    }

    fn misbehave(&mut self, strategy: Option<&str>) -> Result<(), String> {
        let machine = self.machine.real().ok_or("the seed says which nodes lie")?;
        machine.misbehave(strategy)?;
        match strategy {
            Some(strategy) => warn!("lying from now on: {strategy}"),
            None => info!("truthful again"),
        }
        Ok(())
    }

    /// Moves the clocks of all loops.
    fn set_clock_offset(&self, ms: i64) -> Result<(), String> {
        if ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX.unsigned_abs() {
            return Err(format!(
                "clock-offset: expected -{CLOCK_OFFSET_MS_MAX} to {CLOCK_OFFSET_MS_MAX} ms, found {ms}"
            ));
        }
        self.control.clock.set_ms(ms);
        warn!("the clock is {ms} ms ahead from now on");
        Ok(())
    }

    fn set_disk_faults(&self, faults: DiskFaults) -> Result<(), String> {
        let handle = self.control.disk_faults.as_ref();
        handle
            .ok_or("this node keeps nothing on disk; start it with --durability sync")?
            .set(faults);
        warn!("the disk of the journal from now on: {faults:?}");
        Ok(())
    }

    fn is_ready(&self, now: Time) -> bool {
        let is_ready = |replica: &Replica| replica.readiness(now).is_ready();
        self.machine.replica().is_some_and(is_ready) && self.stall_reason().is_none()
    }

    /// Logs whether the node is ready, and otherwise which nodes do not take part and why.
    fn log_readiness(&mut self, now: Time, links: &[PeerState]) {
        let is_ready = self.is_ready(now);
        self.logged_ready = Some(is_ready);
        if is_ready {
            info!("READY: the cluster orders, and this node keeps up");
        } else if let Some(replica) = self.machine.replica() {
            let peers = self.peers(links.iter().cloned(), now, &replica.report().peers);
            for missing in missing(&peers, &replica.readiness(now), self.identification.node) {
                info!("waiting for node {}: {}", missing.node, missing.why);
            }
        }
    }
}
