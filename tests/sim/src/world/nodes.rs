//! Runs the hosts of a world: their messages, their turns, and the turns of their background tasks.

use twostep_engine::__private::Next;
use twostep_engine::__private::host::{Host, NodeExecutor};
use twostep_engine::machine::Input;
use twostep_engine::message::batch::Bundle;
use twostep_engine::message::wire::Bounds;
use twostep_engine::message::{Message, wire};
use twostep_engine::types::{NodeId, Party, Time};
use twostep_net::pool::{Body, Pool};

use super::queue::NodeEvent;
use super::watching::Watcher;
use super::{TICKS_AT_ONCE_MAX, World};
use crate::checkers::{Finding, Property, found};
use crate::computer::{LOOP, Work, instant, time_of};
use crate::describe;
use crate::network::End;
use crate::trace::TraceEvent;

impl<'f> World<'f> {
    pub(super) fn schedule_tick(&mut self, node: NodeId, at: Time) {
        let own = &mut self.nodes[node];
        if own.is_up && own.tick_at.is_none_or(|tick_at| at < tick_at) {
            own.tick_at = Some(at);
            self.schedule(node, at, NodeEvent::Tick);
        }
    }

    /// Decodes a message that arrives. None if a Byzantine node sent other bytes, which a link
    /// drops.
    pub(super) fn decode<'a>(
        &self,
        from: End,
        to: End,
        bytes: &'a Body,
        pool: &Pool,
    ) -> Result<Option<Message<'a>>, Finding> {
        let epoch = self.epoch_of(to);
        match wire::decode(bytes, pool, &Bounds::of(&self.epochs.clusters[epoch])) {
            Ok(message) => Ok(Some(message)),
            // The birth of another epoch may have more signers than this one has learners.
            Err(_) if self.epochs.is_other_birth(epoch, bytes, pool) => Ok(None),
            Err(_) if matches!(from, End::Node(node) if self.byzantine.contains(node)) => Ok(None),
            Err(error) => {
                let what = format!("{from} sent {to} bytes that are not a message: {error}");
                found(Property::Conduct, what)
            }
        }
    }

    pub(super) fn arrive_at_node(
        &mut self,
        from: End,
        node: NodeId,
        (epoch, bytes): (usize, &Body),
    ) -> Result<(), Finding> {
        if !self.nodes[node].is_up {
            return Ok(());
        }
        self.trace.event(TraceEvent::Arrived, node, bytes);
        let pool = self.pool.clone();
        let Some(message) = self.decode(from, End::Node(node), bytes, &pool)? else {
            return Ok(());
        };
        self.check_signatures(node, message.signatures());
        self.note_message(from, &message);
        self.traffic.on_message(node, &message);
        let party = match from {
            End::Node(from) => Party::Node(from),
            End::Client(client) => Party::Client(self.clients[client].keys()),
        };
        if !self.byzantine.contains(node) {
            match from {
                End::Client(client) => self.clients[client].arrived(bytes),
                End::Node(from) if self.byzantine.contains(from) => {
                    self.factory.arrived(from, bytes);
                }
                End::Node(_) => {}
            }
        }
        if matches!(message, Message::Submit { .. }) {
            self.clocks.called.insert(node);
        }
        let mut retry = None;
        if let Message::Submit {
            retry: true,
            bundle,
            ..
        } = &message
            && self.correct_proposers().contains(node)
            && !matches!(from, End::Client(client) if client >= self.scenario.clients.count || self.clients[client].revoked)
        {
            let cluster = self.cluster_of(node);
            let (scope, limits) = (cluster.scope(), cluster.limits());
            let parsed = Bundle::parse(pool.copy(bundle), &scope, limits).ok();
            retry = parsed.map(|parsed| (parsed, bundle.to_vec()));
        }
        self.trace
            .line(|| format!("{from} → n{}: {}", node.0, describe::message(&message)));
        self.note_asker(from);
        self.retried.is_early = false;
        self.retried.is_over_share = false;
        self.receive_bytes(node, party, (epoch, bytes))?;
        if let Some((bundle, _)) = retry.filter(|(_, bytes)| self.retried.is_timely(bytes)) {
            self.retried.received(node, &bundle.view());
        }
        Ok(())
    }

    /// Gives a host a message of this epoch as a link does, with the epoch in front of it.
    pub(super) fn receive_bytes(
        &mut self,
        node: NodeId,
        from: Party,
        (epoch, bytes): (usize, &[u8]),
    ) -> Result<(), Finding> {
        let mut message = std::mem::take(&mut self.received);
        let asker = self.asker;
        let now = self.now;
        message.clear();
        wire::write_epoch(self.epochs.clusters[epoch].epoch(), &mut message);
        message.extend_from_slice(bytes);
        self.call_before_turn(node, |host, links| {
            host.on_message(links, host.time(instant(now)), from, asker, &message);
        })?;
        self.received = message;
        Ok(())
    }

    pub(super) fn tick(&mut self, node: NodeId) -> Result<(), Finding> {
        // An earlier tick replaces a later one, which is then void.
        if self.nodes[node]
            .tick_at
            .take_if(|at| *at == self.now)
            .is_none()
        {
            return Ok(());
        }
        self.ticks_at_once += 1;
        if self.ticks_at_once > TICKS_AT_ONCE_MAX * self.nodes.0.len() {
            return found(Property::Conduct, format!("n{} never rests", node.0));
        }
        self.trace.event(TraceEvent::Tick, node, &[]);
        let (now, waker) = (instant(self.now), self.nodes[node].waker.clone());
        waker.woke();
        self.call(node, |host, links| host.turn(links, now))?;
        if !waker.may_sleep() {
            self.schedule_tick(node, self.turn_ends(node));
        }
        self.end_if_due(node)
    }

    /// Gives the machine of a node one input.
    pub(super) fn step_machine(&mut self, node: NodeId, input: Input<'_>) -> Result<(), Finding> {
        let now = self.now;
        self.call_before_turn(node, |host, links| {
            host.step(links, host.time(instant(now)), input);
        })
    }

    /// Calls a host. The turn in which that happens ends shortly afterwards.
    pub(super) fn call_before_turn(
        &mut self,
        node: NodeId,
        call: impl FnOnce(&mut Host, &mut Watcher<'_, 'f>),
    ) -> Result<(), Finding> {
        self.call(node, call)?;
        self.schedule_tick(node, self.turn_ends(node));
        Ok(())
    }

    /// Calls a host that is up, on its machine, and schedules what follows from that.
    pub(super) fn call(
        &mut self,
        node: NodeId,
        call: impl FnOnce(&mut Host, &mut Watcher<'_, 'f>),
    ) -> Result<(), Finding> {
        let _entered = self.enter(node);
        let Some(mut host) = self.nodes[node].host.take() else {
            return Ok(());
        };
        let mut watcher = Watcher::new(self, node);
        call(&mut host, &mut watcher);
        let (finding, deadline) = (watcher.finding, host.deadline());
        self.nodes[node].host = Some(host);
        self.pay_for_signatures(node);
        self.schedule_woken(node);
        if let Some(deadline) = deadline {
            self.schedule_tick(node, time_of(deadline).max(self.now));
        }
        finding.map_or(Ok(()), Err)
    }

    /// Code of this node runs until the result is dropped.
    pub(super) fn enter(&self, node: NodeId) -> impl Sized + use<> {
        let computer = &self.nodes[node].computer;
        computer.now.set(self.now);
        computer
            .clock_ahead
            .set(self.wall_clock(node).0 - self.now.0);
        computer.enter()
    }

    /// Looks at the executor of a node that is up.
    pub(super) fn with_executor<T>(
        &self,
        node: NodeId,
        look: impl FnOnce(&mut NodeExecutor) -> T,
    ) -> Option<T> {
        let _entered = self.enter(node);
        Some(self.nodes[node].host.as_ref()?.with_executor(look))
    }

    pub(super) fn schedule_woken(&mut self, node: NodeId) {
        let mut woken = std::mem::take(&mut self.woken);
        self.nodes[node].computer.take_woken(&mut woken);
        for number in woken.drain(..) {
            match number {
                LOOP => self.schedule_tick(node, self.turn_ends(node)),
                task => self.schedule_task(node, task, self.now),
            }
        }
        self.woken = woken;
    }

    /// The task begins a turn at `from`. The world runs that turn when it would end.
    fn schedule_task(&mut self, node: NodeId, task: usize, from: Time) {
        let delay_max = self.scenario.execution_max_ns;
        let at = match self.nodes[node].computer.work_of(task) {
            Work::Journal => self.nodes[node].synced_at(from),
            // Questions take no time.
            Work::Execution
                if !self.nodes[node]
                    .host
                    .as_ref()
                    .is_some_and(|host| host.is_decree_next()) =>
            {
                from
            }
            Work::Execution => {
                Time(self.executed_at(node).0 + self.execution_random.below(delay_max + 1))
            }
            Work::Followers | Work::Upkeep => from,
            Work::Other => Time(from.0 + self.snapshot_random.below(delay_max + 1)),
        };
        if self.nodes[node].computer.plan(task, at) {
            self.schedule(node, at, NodeEvent::Task(task));
        }
    }

    pub(super) fn run_task(&mut self, node: NodeId, task: usize) -> Result<(), Finding> {
        let computer = std::rc::Rc::clone(&self.nodes[node].computer);
        if !computer.take_due(task, self.now) {
            return Ok(());
        }
        self.trace
            .event(TraceEvent::Question, node, &task.to_le_bytes());
        let is_upkeep = computer.work_of(task) == Work::Upkeep;
        let before = is_upkeep.then(|| self.holdings_to_judge(node)).flatten();
        let next = {
            let _entered = self.enter(node);
            computer.turn(task)
        };
        if let Some(before) = before {
            self.judge_deletion(node, &before)?;
        }
        if computer.work_of(task) == Work::Execution {
            // The checkers see each state before the next task changes it.
            let now = self.now;
            self.call(node, |host, links| {
                host.take_outcomes(links, host.time(instant(now)));
            })?;
        }
        match next {
            Next::Now => self.schedule_task(node, task, self.now),
            Next::At(at) => self.schedule_task(node, task, time_of(at).max(self.now)),
            Next::WhenWoken | Next::Never => {}
        }
        self.schedule_woken(node);
        Ok(())
    }
}
