//! The host of a node with one lane: one loop on one thread has the links, the replica and the
//! state machine.
//!
//! The loop carries out all effects of a message before it looks at the next one. It sends at the
//! end of the turn, in as few packets per link as possible. [`super::replica_host`] has what both
//! kinds of node share.

use std::sync::Arc;
use std::time::Instant;

use tracing::{debug, info, warn};
use twostep_net::{Address, Body, LinkDown, LinkId, Net, RemoteEnd, Service};

use super::effects::{ClientLinks, LoopLinks};
use super::epoch_resources::EpochResources;
use super::faults::{ControlPort, FAULTS_FORBIDDEN, set_fault};
use super::line_limit::LineLimit;
use super::link_change::{LinkChange, redial};
use super::replica_host::{Execution, ReplicaHost};
use super::report::{ExecutionReport, LinksReport};
use super::snapshots::{FromSnapshots, Snapshots};
use super::succession::{EpochExecution, EpochLinks};
use crate::configuration::Configuration;
use crate::encoder::MessageEncoder;
use crate::execution::executor::{Executed, Executor};
use crate::execution::state_machine::StateMachine;
use crate::machine::{Asker, Input, Question};
use crate::message::batch::Batch;
use crate::node::observe::control::{Answer, Request};
use crate::node::order::OrderPort;
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::types::{ClientId, Decree, NodeId, Party, Time, Timestamp};

/// Serves the links of a node with one lane.
pub(crate) struct SingleLoop<S: StateMachine> {
    pub host: ReplicaHost,
    pub execution: LocalExecution<S>,
    pub clients: ClientLinks,
    pub encoder: MessageEncoder,
    pub control: ControlPort,
    pub refusal_lines: LineLimit,
    pub followers: OrderPort,
    pub succession: EpochResources,
}

/// Executes on this loop. Snapshots are written by another thread.
pub(crate) struct LocalExecution<S: StateMachine> {
    pub executor: Executor<S>,
    /// `None` in tests that make no snapshots.
    pub snapshots: Option<Snapshots>,
}

impl<S: StateMachine> Execution for LocalExecution<S> {
    fn execute(&mut self, decree: Decree, batch: Batch) -> Option<Executed<'_>> {
        // This is the image of the previous decree: the caller still borrows that decree's outcome
        // when this function returns.
        self.hand_over_image();
        // If the state machine is in trouble, nothing is reported: the loop ends with this turn.
        self.executor.try_execute(decree, &batch).ok()
    }

    fn answer(&mut self, question: Question) -> Option<Input<'_>> {
        let question = match &mut self.snapshots {
            Some(snapshots) => snapshots.take_question(question)?,
            None => question,
        };
        self.executor.answer(&question)
    }

    fn wake_at(&self) -> Option<Timestamp> {
        self.executor.wake_at()
    }
}

impl<S: StateMachine> EpochExecution for LocalExecution<S> {
    fn enter(
        &mut self,
        configuration: &Arc<Configuration>,
        verifier: Arc<RequestVerifier>,
        snapshots: Snapshots,
    ) {
        self.executor.enter(configuration, Some(verifier));
        self.snapshots = Some(snapshots);
    }
}

impl EpochLinks for LoopLinks<'_> {
    fn clients(&self) -> Vec<ClientId> {
        self.clients.clients().collect()
    }

    fn redial(&mut self, addresses: &[(NodeId, Address)]) {
        redial(self.net, addresses);
    }

    fn enter(&mut self, change: LinkChange, host: &ReplicaHost) {
        change.apply(self.net);
        self.net.use_pool(host.pool.clone());
        self.encoder.enter(host.epoch());
    }
}

impl<S: StateMachine> LocalExecution<S> {
    fn hand_over_image(&mut self) {
        if let Some(snapshots) = &self.snapshots
            && let Some(image) = self.executor.take_image()
        {
            snapshots.image(image);
        }
    }

    /// The next input that the snapshot thread has for the replica. Installs the snapshots for the
    /// executor.
    fn snapshot_input(&mut self) -> Option<Input<'static>> {
        self.hand_over_image();
        match self.snapshots.as_mut()?.receive()? {
            FromSnapshots::Input(input) => Some(input),
            FromSnapshots::Install(install) => {
                let outcome = install.install(&mut self.executor);
                outcome.map(Input::Snapshot)
            }
        }
    }
}

impl<S: StateMachine> SingleLoop<S> {
    /// Lets the host handle a message of `link`, and pauses the clients that waste its time.
    fn receive(
        &mut self,
        net: &mut Net,
        link: LinkId,
        handle: impl FnOnce(&mut ReplicaHost, &mut LoopLinks<'_>, &mut LocalExecution<S>, Time),
    ) {
        let (lane, link) = (0, link.number());
        self.host.outbox.asker = Asker { lane, link };
        let now = self.host.time(net.now());
        let links = &mut LoopLinks {
            net,
            clients: &self.clients,
            encoder: &mut self.encoder,
        };
        handle(&mut self.host, links, &mut self.execution, now);
        while let Some((client, time)) = self.host.next_pause(now) {
            for link in self.clients.of(client) {
                net.pause(*link, time);
            }
        }
    }

    fn answer(&mut self, net: &mut Net, request: &Request) -> Answer {
        let now = self.host.time(net.now());
        let links = &mut LoopLinks {
            net,
            clients: &self.clients,
            encoder: &mut self.encoder,
        };
        match request {
            Request::Status { digests } => {
                let links = LinksReport::of(net, self.clients.len());
                let execution = ExecutionReport::of(&mut self.execution.executor, *digests);
                let status = self.host.status(net.now(), links, &execution);
                Answer::Status(Box::new(status))
            }
            Request::Lead { node } => {
                self.host
                    .hand_over(links, &mut self.execution, now, NodeId(*node))
            }
            Request::Limits(limits) => {
                self.host
                    .set_limits(links, now, *limits, &mut self.succession.options)
            }
            Request::Misbehave { strategy } => self.host.misbehave(strategy.as_deref()),
            _ if !self.control.faults_allowed => Answer::Error(FAULTS_FORBIDDEN.to_owned()),
            Request::Fault(fault) => {
                set_fault(net, fault);
                warn!("injecting {fault:?}");
                Answer::Done
            }
            Request::DiskFault(faults) => self.control.set_disk_faults(*faults),
            Request::ClockOffset { ms } => self.control.set_clock_offset(*ms),
            Request::Heal {} => {
                net.faults().clear();
                info!("injecting no more faults");
                Answer::Done
            }
        }
    }
}

impl<S: StateMachine> Service for SingleLoop<S> {
    fn message(&mut self, net: &mut Net, link: LinkId, from: Party, bytes: &[u8]) {
        if self.followers.takes(net, link, from, bytes) {
            return;
        }
        self.receive(net, link, |host, links, execution, now| {
            host.on_message(links, execution, now, from, bytes);
        });
    }

    fn large_message(&mut self, net: &mut Net, link: LinkId, from: Party, message: &Body) {
        if self.followers.takes(net, link, from, message) {
            return;
        }
        self.receive(net, link, |host, links, execution, now| {
            host.on_large_message(links, execution, now, from, message);
        });
    }

    fn link_up(&mut self, net: &mut Net, link: LinkId, party: Party) {
        match party {
            Party::Node(node) => info!("link to node {node} is up"),
            Party::Client(client) => {
                debug!("link to client {client} is up");
                self.clients.add(client, link);
            }
        }
        let now = self.host.time(net.now());
        let links = &mut LoopLinks {
            net,
            clients: &self.clients,
            encoder: &mut self.encoder,
        };
        let input = Input::Link(party);
        self.host.step(links, &mut self.execution, now, input);
        if let Party::Client(client) = party
            && let Some(left) = self.host.pauses.left(client, now)
        {
            net.pause(link, left);
        }
    }

    fn link_down(&mut self, net: &mut Net, link: LinkId, end: RemoteEnd, why: &LinkDown) {
        if let RemoteEnd::Proved(Party::Client(client)) = end {
            self.clients.remove(client, link);
        }
        self.refusal_lines.log_down(net.now(), end, why);
    }

    fn turn(&mut self, net: &mut Net, now: Instant) {
        self.host.end_of_messages(now);
        self.followers.send_answers(net);
        let links = &mut LoopLinks {
            net,
            clients: &self.clients,
            encoder: &mut self.encoder,
        };
        let time = self.host.time(now);
        self.host.poll_journal(links, &mut self.execution, now);
        if self.host.sleep.has_slept() {
            self.host
                .step(links, &mut self.execution, time, Input::Slept);
        }
        while let Some(input) = self.execution.snapshot_input() {
            let decision = Input::Epoch(self.execution.executor.epoch_decision());
            self.host.step(links, &mut self.execution, time, decision);
            self.host.step(links, &mut self.execution, time, input);
        }
        self.host.end_turn(links, &mut self.execution, time);
        self.host.flush_journal(links);
        self.host.announce_leader(links, &mut self.execution, time);
        self.succession
            .succeed(&mut self.host, links, &mut self.execution, time);
        while let Some(pending) = self.control.requests.receive() {
            let answer = self.answer(net, &pending.request);
            pending.respond(answer);
        }
        if self.host.readiness_changed(now) {
            self.host.log_readiness(now, net.peers());
        }
    }

    fn takes_messages(&self) -> bool {
        self.host.takes_messages()
    }

    fn deadline(&self) -> Option<Instant> {
        self.host.deadline()
    }

    fn stopping(&self) -> bool {
        // Reading an image can find trouble in the state machine, too.
        self.control.is_stopping()
            || self.succession.ended.is_some()
            || self.execution.executor.trouble().is_some()
    }
}
