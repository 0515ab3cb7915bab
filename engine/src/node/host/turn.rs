//! The turn of a host: what it does after the messages that arrived together, and how it ends.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use twostep_protocol::__private::{fill_window, to_quorum};

use super::execution::NodeExecutor;
use super::outcome::{ExecutionOutcome, Spare};
use super::ports::Links;
use super::replica_host::Host;
use super::snapshots::FromSnapshots;
use crate::crowding;
use crate::journal::Recorder;
use crate::machine::{Input, SnapshotOutcome};
use crate::node::NodeError;
use crate::node::observe::refused_time::thread_demand;
use crate::node::observe::stages::Stage;
use crate::node::order::{FollowerLink, OrderView};
use crate::platform;
use crate::types::{Party, Time};

impl Host {
    /// Tells the machine what the restored state says about the end of the epoch. A loop calls this
    /// first.
    pub fn begin(&mut self, links: &mut impl Links, now: Instant) {
        let decision = self.with_executor(|executor| executor.epoch_decision());
        self.step(links, self.time(now), Input::Epoch(decision));
    }

    /// Ends the turn that began at `now`. A loop calls this after each batch of messages, when it
    /// is woken, and at the [`deadline`](Self::deadline).
    pub fn turn(&mut self, links: &mut impl Links, now: Instant) {
        let time = self.time(now);
        self.outbox.stages.turn(|| platform::since(now));
        self.poll_journal(links, time);
        if self.sleep.has_slept() {
            self.step(links, time, Input::Slept);
        }
        self.take_outcomes(links, time);
        self.tick(links, time);
        if std::mem::take(&mut self.outbox.leader_changed) {
            // Tell the clients about the new leader, so that they need not wait for a timeout.
            for client in links.clients() {
                self.step(links, time, Input::Link(Party::Client(client)));
            }
        }
        self.discover(links, time);
        self.watch_crowd(links, time);
        if let Some(ended) = self.outbox.ended.take() {
            // Flush first: peers wait for the epoch's last messages, and a new journal takes
            // several syncs.
            links.flush();
            match self.succeed(links, *ended, time) {
                Ok(true) => self.tick(links, time),
                over => self.ended = Some(over.map(drop)),
            }
        }
        self.remove_ended_epochs();
        self.serve_peers(links, time);
        self.serve_control(links, now);
        links.flush();
    }

    /// Simulated nodes have no processor to ask about, so the simulator draws their notices.
    fn watch_crowd(&mut self, links: &mut impl Links, now: Time) {
        let route = || {
            self.machine
                .replica()
                .and_then(to_quorum)
                .unwrap_or_default()
        };
        if links.simulator().is_none()
            && let Some(gap) = self.outbox.crowd.turn(now, thread_demand, route)
        {
            let notice = crowding::notice_of(gap);
            for client in links.clients() {
                links.tell_client(client, &notice);
            }
        }
    }

    /// Sends the messages of the order's threads, and orders NOOPs for a node with a corrupt
    /// journal.
    fn serve_peers(&mut self, links: &mut impl Links, now: Time) {
        for message in self.outbox.order.take_peer_messages() {
            links.send_about_order(message);
        }
        if self.outbox.order.take_noop_fill_request() {
            self.machine.replica().into_iter().for_each(fill_window);
            self.tick(links, now);
        }
    }

    /// Ends the machine's turn. First tells it about changes of the wall clock and of the wake-up
    /// time.
    pub(super) fn tick(&mut self, links: &mut impl Links, now: Time) {
        if let Some(clock) = self.wall_clock.read(now) {
            self.step(links, now, Input::Clock(clock));
        }
        let wake_at = self.execution.wake_at();
        if std::mem::replace(&mut self.wake_at, wake_at) != wake_at {
            self.step(links, now, Input::Wake(wake_at));
        }
        self.feed_gate();
        self.step(links, now, Input::Tick);
        self.follow_gate(links);
        self.flush_journal(links);
    }

    /// Hands the outcomes of the execution and of the snapshots to the replica. Returns whether
    /// there were any.
    pub fn take_outcomes(&mut self, links: &mut impl Links, now: Time) -> bool {
        let mut worked = false;
        while let Some(outcome) = self.execution.outcome() {
            worked = true;
            self.on_outcome(links, now, outcome);
        }
        while let Some(outcome) = self.snapshots.receive() {
            worked = true;
            match outcome {
                FromSnapshots::Input(input) => {
                    let is_held = matches!(input, Input::Snapshot(SnapshotOutcome::Held(_)));
                    self.resources.may_remove_epochs |= is_held;
                    if is_held {
                        self.outbox.order.on_snapshots(&self.snapshots.progress());
                    }
                    if let Input::Snapshot(outcome) = &input {
                        self.follow_base_snapshot(links, now, outcome);
                    }
                    self.step(links, now, input);
                }
                FromSnapshots::Install(install) => self.execution.install(install),
            }
        }
        self.retry_base_snapshot(now);
        self.pause_clients(links, now);
        worked
    }

    fn on_outcome(&mut self, links: &mut impl Links, now: Time, mut outcome: ExecutionOutcome) {
        if let Some(decision) = outcome.epoch() {
            self.step(links, now, Input::Epoch(decision));
        }
        let begun = platform::now();
        if let Some(input) = outcome.input() {
            self.step(links, now, input);
        }
        match outcome {
            ExecutionOutcome::Executed {
                replies,
                usages,
                took,
                ..
            } => {
                self.outbox.stages.record(Stage::Execute, took);
                self.outbox
                    .stages
                    .record(Stage::Reply, platform::since(begun));
                self.execution.recycle(Spare { replies, usages });
            }
            ExecutionOutcome::Snapshot(SnapshotOutcome::Installed(_), _) => {}
            _ => return,
        }
        if let Some(simulator) = links.simulator() {
            self.with_executor(|executor| simulator.on_state(executor));
        }
    }

    /// The latest time of the next turn.
    pub fn deadline(&self) -> Option<Instant> {
        let at = |deadline: Time| self.started.checked_add(Duration::from_nanos(deadline.0));
        let machine = self.machine.deadline().and_then(at);
        let journal = self.outbox.recorder.as_ref().and_then(Recorder::deadline);
        let deadlines = [machine, journal, self.collector.deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// Whether the loop must call [`finish`](Self::finish) in place of another turn.
    pub fn is_ending(&self) -> bool {
        self.control.stopping.load(Ordering::Acquire)
            || self.ended.is_some()
            || self.execution.has_failed()
    }

    /// Writes the last records, and ends the background work.
    ///
    /// # Errors
    /// Why the node could not continue.
    pub fn finish(mut self, links: &mut impl Links) -> Result<(), NodeError> {
        // A state machine that waits for another process looks at this flag.
        self.control.stopping.store(true, Ordering::Release);
        self.close_journal(links);
        let executed = self.execution.finish();
        self.ended.take().unwrap_or(executed)
    }

    /// Lets the simulator look at the state, or damage it.
    pub fn with_executor<T>(&self, look: impl FnOnce(&mut NodeExecutor) -> T) -> T {
        self.execution.with_executor(look)
    }

    /// Whether the execution thread's next task is a decree. The simulator adds a delay to such
    /// tasks.
    pub fn is_decree_next(&self) -> bool {
        self.execution.is_decree_next()
    }

    /// A view of the node's decrees, which stays valid after the node has exited.
    pub fn order(&self) -> OrderView {
        OrderView::of(&self.outbox.order)
    }

    /// A link on which followers ask about the order.
    pub fn follower_link(&self) -> FollowerLink {
        FollowerLink::new(&self.outbox.order)
    }

    /// Lets the simulator move the time of the replica ahead, as `clock-offset` does in a process.
    pub fn jump_timers(&mut self, by: Duration) {
        self.started -= by;
    }

    /// The longest time for which other nodes may still reject the timestamp of a vote of this
    /// node.
    pub fn vote_ahead(&self, now: Time) -> Option<Duration> {
        twostep_protocol::__private::vote_ahead(self.machine.replica()?, now)
    }

    /// The wall clock was set, so the next turn reads it.
    pub fn on_clock_set(&mut self) {
        self.wall_clock.begin();
    }
}
