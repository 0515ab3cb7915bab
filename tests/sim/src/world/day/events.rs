//! The events of a day. The load goes on during each, and the next one waits until the cluster is whole.

use std::time::Duration;

use twostep_engine::__private::Space;
use twostep_engine::types::{NodeId, Time};

use super::fairness::{Leaders, TimedBurst};
use super::{SECOND, TICK, Today, Verdict, WAIT_MAX};
use crate::client::scheduled::ScheduledCall;
use crate::disk::DiskFate;
use crate::judge::kept::QuotaState;
use crate::scenario::day::{DayEvent, IMPORTER};
use crate::world::World;

/// How long a process takes to start again.
const RESTART: Duration = Duration::from_millis(500);
/// The repeated import is as long as this many of the largest operations. Small allowances permit three.
const REPEATED_OPERATIONS: usize = 8;

impl Today<'_, '_> {
    pub(super) fn run_event(&mut self, event: DayEvent) -> Verdict {
        self.world.trace.line(|| format!("the day: {event:?}"));
        let nodes = Vec::from_iter(self.world.configuration.nodes().iter());
        let node = *self.random.pick(&nodes);
        let situation = match event {
            DayEvent::Burst => {
                self.burst_beside_neighbours()?;
                "day with a burst"
            }
            DayEvent::RepeatedImport => {
                self.repeat_import()?;
                "day with a repeated import"
            }
            DayEvent::LoweredQuota => {
                self.lower_quota()?;
                "day with a lowered quota"
            }
            DayEvent::Outage(lasting) => {
                self.restart(node, lasting)?;
                "day with an outage"
            }
            DayEvent::RollingRestart => {
                for node in nodes {
                    self.restart(node, RESTART)?;
                }
                "day with a rolling restart"
            }
            DayEvent::Backup => {
                self.back_up(node)?;
                "day with a backup"
            }
            DayEvent::Replacement => {
                self.replace(node)?;
                "day with a replacement"
            }
            DayEvent::SlowConsumer => {
                self.consume_slowly()?;
                "day with a slow consumer"
            }
            DayEvent::FullDisks { exhausts } => {
                self.fill_disks(if exhausts {
                    Space::Exhausted
                } else {
                    Space::Short
                })?;
                "day with full disks"
            }
        };
        self.world.reached.note(situation);
        Ok(())
    }

    /// Lets `event` change the leader, and notes `situation` if it does.
    fn with_any_leader<T>(
        &mut self,
        situation: &'static str,
        event: impl FnOnce(&mut Self) -> Verdict<T>,
    ) -> Verdict<T> {
        self.judge_leaders()?;
        let before = self.leaders.take();
        let result = event(self)?;
        self.await_service()?;
        self.leaders = Some(Leaders::of(self.world));
        let has_changed = self.leaders != before;
        self.world.reached.note_times(situation, has_changed.into());
        Ok(result)
    }

    /// An event is over once all calls of its time have answers, and one leader has served for a second.
    fn await_service(&mut self) -> Verdict {
        for _ in 0..WAIT_MAX.as_secs() {
            let (leaders, ended) = (Leaders::of(self.world), self.world.now);
            self.await_that("the calls of an event have answers", |world| {
                let clients = world.clients.iter();
                let mut calls = clients.flat_map(|client| client.scheduled.unanswered());
                calls.all(|call| call.since > ended)
            })?;
            let has_waited = self.world.now.since(ended) > SECOND / 2;
            self.pass(SECOND)?;
            if !has_waited && Leaders::of(self.world) == leaders {
                return Ok(());
            }
        }
        self.unfair("the cluster does not settle after an event".to_owned())
    }

    /// None if the importer has retransmitted. On narrow links such copies vary the time of a burst by more
    /// than a half, also without any neighbour.
    pub(super) fn time_burst(&mut self) -> Verdict<Option<TimedBurst>> {
        let world = &mut *self.world;
        let burst = self.plan.burst;
        let began = world.now;
        let ordered = world.traffic.ordered_bytes();
        let retransmitted = world.clients[IMPORTER].retransmitted_bundles();
        let bulk = world.clients[IMPORTER].scheduled.bulk.as_mut();
        let bulk = bulk.expect("the importer has a producer");
        bulk.push(burst.operations, burst.operation_bytes, began);
        world.schedule_turn(IMPORTER, began);
        self.await_that("the burst is appended", |world| world.bulk().unsettled == 0)?;
        let world = &mut *self.world;
        let has_retransmitted = world.clients[IMPORTER].retransmitted_bundles() > retransmitted;
        world
            .reached
            .note_times("burst with retransmissions", has_retransmitted.into());
        let timed = TimedBurst {
            took: world.now.since(began),
            ordered_bytes: world.traffic.ordered_bytes() - ordered,
        };
        self.await_service()?;
        Ok((!has_retransmitted).then_some(timed))
    }

    /// The importer rests before it, so that only the other clients differ from its burst alone.
    fn burst_beside_neighbours(&mut self) -> Verdict {
        self.load.is_import_paused = true;
        self.pass(SECOND)?;
        let beside = self.time_burst()?;
        self.load.is_import_paused = false;
        match self.alone.zip(beside) {
            Some((alone, beside)) => self.judge_neighbours(alone, beside),
            None => Ok(()),
        }
    }

    fn repeat_import(&mut self) -> Verdict {
        self.load
            .repeat_import(REPEATED_OPERATIONS * self.plan.operation_bytes_max);
        while !self.load.repeats.is_empty() {
            self.pass(TICK)?;
        }
        self.await_that("the repeated import has its answers", |world| {
            let mut calls = world.clients[IMPORTER].scheduled.unanswered();
            !calls.any(ScheduledCall::is_repeat)
        })
    }

    /// The import goes on meanwhile, and the cluster refuses most of it.
    fn lower_quota(&mut self) -> Verdict {
        let (retention_s, rate) = (self.plan.retention_s, self.plan.import_rate);
        let ample = 1000 * retention_s * rate;
        self.set_quota(IMPORTER, ample)?;
        self.set_quota(IMPORTER, retention_s * rate / 4)?;
        self.await_that("the importer's quota is full", |world| {
            world.quota_state(IMPORTER) == QuotaState::Full
        })?;
        let full = self.world.now;
        self.await_that("the retention lets the import go on", |world| {
            world.clients[IMPORTER].scheduled.appended_since > full
        })?;
        self.pass(SECOND * 2)?;
        self.set_quota(IMPORTER, ample)?;
        self.await_service()
    }

    fn restart(&mut self, node: NodeId, after: Duration) -> Verdict {
        let fate = *self.random.pick(&[DiskFate::Kept, DiskFate::TailLost]);
        self.world.crash_and_restart(node, fate, Some(after));
        self.await_return(node)
    }

    /// The power of the node fails after the backup, and a new cluster begins with the copy.
    fn back_up(&mut self, node: NodeId) -> Verdict {
        self.await_that("a snapshot is certified", |world| world.snapshot.0 > 0)?;
        self.pass(SECOND)?;
        let done = self.world.back_up(node, "/restored", RESTART);
        done.map_err(|finding| self.world.violation(finding))?;
        self.await_return(node)
    }

    /// The node has just stopped.
    fn await_return(&mut self, node: NodeId) -> Verdict {
        let event = |today: &mut Self| {
            let had = today.world.executed_by(node);
            today.cut_clients_off(Some(node));
            today.await_that("the node runs again", |world| world.nodes[node].is_up)?;
            today.cut_clients_off(None);
            // A power cut may have taken some of what it had.
            today.judge_return(node, had.min(today.world.delivered_by(node)))
        };
        self.with_any_leader("restart changed the leader", event)
    }

    fn cut_clients_off(&mut self, node: Option<NodeId>) {
        for client in 0..self.world.scenario.clients.count {
            self.world.set_unreached(client, node);
        }
    }

    fn replace(&mut self, old: NodeId) -> Verdict {
        let event = |today: &mut Self| {
            today.world.replace_node(old);
            today.await_that("the new node has the state", |world| !world.changes())?;
            // The next event would count the bytes of the repair as its own.
            let is_repaired = |world: &World<'_>| {
                let mut learners = world.live_learners().iter();
                learners.all(|node| world.storage(node).lacking == 0)
                    && world.unrepaired().is_none()
            };
            today.await_that("the new node has repaired the order", is_repaired)
        };
        self.with_any_leader("replacement changed the leader", event)
    }

    /// Appends may wait meanwhile, but none may fail, and all must go on afterwards.
    fn fill_disks(&mut self, level: Space) -> Verdict {
        let event = |today: &mut Self| {
            let (nodes, began) = (today.world.configuration.nodes(), today.world.now);
            today.excused_until = Time(u64::MAX / 2);
            loop {
                let world = &*today.world;
                let with_room = nodes
                    .iter()
                    .filter(|node| world.traffic.space_of(*node) < level);
                let with_room = Vec::from_iter(with_room);
                if with_room.is_empty() {
                    break;
                }
                if world.now.since(began) > WAIT_MAX {
                    return today.unfair(format!("{with_room:?} never report {level:?} disks"));
                }
                for node in with_room {
                    world.nodes[node].computer.disk.fill_a_little();
                }
                today.pass(TICK)?;
            }
            today.world.reached.note(match level {
                Space::Exhausted => "all disks exhausted",
                _ => "all disks short",
            });
            today.pass(SECOND)?;
            today.judge_health()?;
            for node in nodes.iter() {
                today.world.nodes[node].computer.disk.remove_filling();
            }
            today.excused_until = today.world.now;
            Ok(())
        };
        self.with_any_leader("full disks changed the leader", event)
    }
}
