//! The order loop: the one thread that runs the replica of a node with lanes.
//!
//! In each turn it takes at most one chunk of every lane and all finished executions, ends the
//! replica's turn, and gives the messages to the lanes. It reads the clock once per turn. Every
//! input of the replica comes through this loop, so the chunks in their order *are* the arrival
//! log. The same log gives the same order, whichever lanes made the chunks.

use std::sync::Arc;
use std::time::Instant;

use twostep_net::{Clock, Sleeper};

use super::chunk::{Chunk, Item};
use super::lane::SharedHorizon;
use super::lane_links::LaneLinks;
use crate::machine::Asker;
use crate::message::wire;
use crate::node::NodeError;
use crate::node::host::replica_host::Host;
use crate::types::{Epoch, Time};

pub(super) struct OrderLoop {
    pub host: Host,
    pub links: LaneLinks,
    pub horizon: Arc<SharedHorizon>,
    pub sleeper: Sleeper,
}

impl OrderLoop {
    /// Works until the node ends.
    pub fn run(mut self) -> Result<(), NodeError> {
        let mut clock = Clock::new(self.host.control.clock.clone());
        self.host.begin(&mut self.links, clock.read());
        while !self.host.is_ending() {
            let worked = self.turn(clock.read());
            let waiting = self.links.lanes.iter().any(|lane| !lane.chunks.is_empty());
            if !(waiting && self.host.takes_messages() || self.host.is_ending()) {
                let deadline = self.host.deadline().map(|at| clock.real_at(at));
                self.sleeper.wait(clock.real(), worked, deadline);
            }
        }
        self.host.finish(&mut self.links)
    }

    /// Takes one turn. Returns whether there was work.
    pub fn turn(&mut self, now: Instant) -> bool {
        let time = self.host.time(now);
        self.links.begin_turn();
        let mut worked = self.host.take_outcomes(&mut self.links, time);
        for lane in 0..self.links.lanes.len() {
            // The chunks that stay fill the queues, and then the lanes stop reading.
            if !self.host.takes_messages() {
                break;
            }
            if let Some(mut chunk) = self.links.lanes[lane].chunks.receive() {
                self.take(lane, &mut chunk, time);
                // If the lane has enough spare chunks, this one is freed.
                let _ = self.links.lanes[lane].spent.send(chunk);
                worked = true;
            }
        }
        self.host.turn(&mut self.links, now);
        if let Some(replica) = self.host.machine.replica() {
            self.horizon.publish(replica.horizon());
        }
        worked
    }

    /// Takes a chunk of a lane, the next entries of the arrival log, and empties it.
    pub fn take(&mut self, lane: usize, chunk: &mut Chunk, time: Time) {
        let (host, links) = (&mut self.host, &mut self.links);
        for item in chunk.drain() {
            let lag = &mut links.lanes[lane].lag;
            match item {
                Item::Entered => lag.on_entered(),
                Item::Bytes { from, .. } if lag.is_replaced(from) => {}
                Item::Prechecked(message) if lag.epochs() > 0 => {
                    let epoch = Epoch(host.epoch().0.saturating_sub(lag.epochs()));
                    let from = message.with_plain(|from, _| from);
                    host.on_other_epoch(links, time, from, wire::short(epoch));
                }
                Item::Bytes { link, from, bytes } => {
                    let link = link.number();
                    host.on_message(links, time, from, Asker { lane, link }, bytes);
                }
                Item::Prechecked(message) => host.on_prechecked(links, time, message),
                Item::Up {
                    link,
                    party,
                    origin,
                } => {
                    for (lane, spare) in links.table.up(lane, link, party, origin) {
                        links.lanes[lane].sender.close(spare);
                    }
                    links.tell_dialling_lane(lane, party);
                    host.on_link_up(links, time, party);
                }
                Item::Down { link, party } => {
                    links.table.down(lane, link, party);
                    links.lanes[lane].sender.on_closed(link);
                    links.tell_dialling_lane(lane, party);
                }
                Item::Report(round, report) => host.collector.on_links(lane, round, *report),
            }
        }
        chunk.clear();
    }
}
