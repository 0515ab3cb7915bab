//! Puts messages and events into the queue, and hands those that are due to their receivers.

use twostep_engine::types::{NodeId, Party, Time};
use twostep_net::pool::Body;

use super::World;
use super::queue::{NodeEvent, ScheduledEvent};
use crate::checkers::Finding;
use crate::network::End;
use crate::scale_model::{ClientPart, Volume};

impl World<'_> {
    pub(super) fn handle(&mut self, event: ScheduledEvent) -> Result<(), Finding> {
        match event {
            ScheduledEvent::Message {
                from,
                to,
                runs,
                epoch,
                volume,
                bytes,
            } => match to {
                _ if self.is_void(from, to, runs) => Ok(()),
                End::Node(node) if self.epochs.waiting.contains(node) => self.join(node),
                End::Node(node) if epoch > self.nodes[node].epoch && self.knows_no_member(node) => {
                    self.bring_birth(node)
                }
                _ if !self.is_of_epoch(from, to, epoch, &bytes) => Ok(()),
                End::Node(node) if self.shows_safe_state(from, node, &bytes) => {
                    self.on_state_safe(node)?;
                    self.arrive_at_node(from, node, (epoch, &bytes))
                }
                End::Node(node) if self.scenario.scale.is_some() => {
                    self.receive(from, node, volume, (epoch, bytes));
                    Ok(())
                }
                End::Node(node) => self.arrive_at_node(from, node, (epoch, &bytes)),
                End::Client(client) => self.arrive_at_client(from, client, &bytes),
            },
            ScheduledEvent::Node { node, run, .. }
                if self.nodes[node].run != run || !self.nodes[node].is_up =>
            {
                Ok(())
            }
            ScheduledEvent::Node { node, event, .. } => match event {
                NodeEvent::Received(from, epoch, bytes) => {
                    self.arrive_at_node(from, node, (epoch, &bytes))
                }
                NodeEvent::AboutOrder(from, bytes) => self.receive_about_order(from, node, &bytes),
                NodeEvent::FromKeys(keys, epoch, bytes) if epoch == self.nodes[node].epoch => {
                    self.trace
                        .line(|| format!("{keys:?} → n{}: Submit", node.0));
                    self.receive_bytes(node, Party::Client(keys), (epoch, &bytes))
                }
                NodeEvent::FromKeys(..) => Ok(()),
                NodeEvent::Begin => self.begin(node, true),
                NodeEvent::Tick => self.tick(node),
                NodeEvent::Task(task) => self.run_task(node, task),
            },
            ScheduledEvent::Transmit(path) => {
                self.transmit(path);
                Ok(())
            }
            ScheduledEvent::ClientTurn(client) => self.client_turn(client),
            ScheduledEvent::Restart(node) => self.rejoin(node),
            ScheduledEvent::Slip(slips) => {
                self.slip(slips);
                Ok(())
            }
            ScheduledEvent::Repair(node, slips) => {
                self.repair(node, slips);
                Ok(())
            }
            ScheduledEvent::JournalRecovers { node, run } => {
                self.recover_journal(node, run);
                Ok(())
            }
        }
    }

    /// Schedules an event that is void if the node stops before.
    pub(super) fn schedule(&mut self, node: NodeId, at: Time, event: NodeEvent) {
        let run = self.nodes[node].run;
        self.queue
            .push(at, ScheduledEvent::Node { node, run, event });
    }

    pub(super) fn run_of(&self, end: End) -> u32 {
        match end {
            End::Node(node) => self.nodes[node].run,
            End::Client(client) => self.clients[client].link,
        }
    }

    /// Whether a message was lost with its link: its sender has restarted, or its receiver has
    /// stopped. Messages of a sender that is still down arrive.
    fn is_void(&self, from: End, to: End, runs: (u32, u32)) -> bool {
        let up = match from {
            End::Node(node) => self.nodes[node].is_up,
            End::Client(_) => true,
        };
        (up && self.run_of(from) != runs.0) || self.run_of(to) != runs.1
    }

    pub(super) fn send(&mut self, from: End, to: End, bytes: &Body, part: ClientPart) {
        let volume = self.volume(from, to, bytes.len(), part);
        let copies = match (from, to) {
            (End::Client(client), End::Node(node)) | (End::Node(node), End::Client(client))
                if self.clients[client].unreached == Some(node) =>
            {
                0
            }
            _ => self.intercept(from, to, bytes).unwrap_or(1),
        };
        if self.connections.is_some() && copies > 0 {
            let arrival = self.arrival_of(from, to, bytes, volume);
            return self.send_connected((from, to), bytes.len(), arrival);
        }
        let mut lost = true;
        for _ in 0..copies {
            for at in self.arrivals(from, to, volume) {
                lost = false;
                self.schedule_arrival(at, from, to, bytes, volume);
            }
        }
        if lost {
            self.trace.line(|| format!("{from} → {to}: lost"));
        }
    }

    pub(super) fn schedule_arrival(
        &mut self,
        at: Time,
        from: End,
        to: End,
        bytes: &Body,
        volume: Volume,
    ) {
        let event = self.arrival_of(from, to, bytes, volume);
        self.copy_for_later(&event);
        self.queue.push(at, event);
    }

    pub(super) fn arrival_of(
        &self,
        from: End,
        to: End,
        bytes: &Body,
        volume: Volume,
    ) -> ScheduledEvent {
        ScheduledEvent::Message {
            from,
            to,
            runs: (self.run_of(from), self.run_of(to)),
            epoch: self.epoch_of(from),
            volume,
            bytes: bytes.clone(),
        }
    }
}
