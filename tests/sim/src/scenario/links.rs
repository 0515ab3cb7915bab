//! The links of a scenario: their delays and losses, and how narrow they are.

use std::time::Duration;

use twostep_engine::message::batch::request_bytes;
use twostep_engine::types::Time;

use super::{ClientLoad, FaultKind, Scenario};
use crate::network::LinkProfile;
use crate::random::Random;
use crate::workload::{self, VALUE_BYTES_MAX};

const BYTES_IN_T0_MIN: u64 = 256 << 10;
/// Messages that would wait longer for their link are lost. In T0.
const QUEUE_T0_MAX: u32 = 8;
/// How far a client may be from the nodes, one way.
const DISTANCE_MAX: Duration = Duration::from_millis(300);
/// The same in T0, because the time-outs of clients follow T0: a round trip fits into `retry_max`.
const DISTANCE_T0_MAX: u64 = 5;

pub(super) fn draw(random: &mut Random) -> LinkProfile {
    let delay_min_ns = random.between(20_000, 1_000_000);
    LinkProfile {
        delay_min_ns,
        delay_max_ns: delay_min_ns * random.between(1, 20),
        late_per_mille: *random.pick(&[0, 0, 10, 50]),
        loss_per_mille: *random.pick(&[0, 10, 100, 200, 300]),
        double_per_mille: *random.pick(&[0, 10, 100]),
        ..LinkProfile::unit(0)
    }
}

impl Scenario {
    /// In a third of the seeds links have a rate. The slowest ones carry 256 KiB in T0, so that the
    /// load fills them at times.
    pub(super) fn narrow_links(&mut self, random: &mut Random) {
        let bytes_in_t0 = BYTES_IN_T0_MIN << random.below(5);
        if random.chance(333) {
            self.set_rate(bytes_in_t0);
        }
    }

    /// A fifth of the mixed worlds have a correct client that is far from all nodes.
    /// Returns its place and its distance. The admin, client 0, stays near.
    pub(crate) fn draw_distant_client(&self, random: &mut Random) -> Option<(usize, Duration)> {
        if !random.chance(200) {
            return None;
        }
        let place = random.count(0, self.clients.count - 1);
        let distance = random.times(self.tuning.t0, 1, DISTANCE_T0_MAX);
        let is_fit = place > 0 && self.strategy_of(place).is_none();
        is_fit.then_some((place, distance.min(DISTANCE_MAX)))
    }

    /// The narrowest links and many long calls, so that leaders often send shards.
    pub(super) fn fill_links(&mut self) {
        if self.links.rate.is_none() {
            // The last status with a wrong clock may now wait in a queue.
            for fault in &mut self.faults {
                if let FaultKind::Slips(slips) = &mut fault.what {
                    slips.pause += self.tuning.t0 * QUEUE_T0_MAX;
                }
            }
        }
        self.set_rate(BYTES_IN_T0_MIN);
        self.tuning.in_flight_max = 16;
        self.clients.put_per_mille = 500;
        self.clients.pipeline = self.clients.pipeline.max(4);
    }

    fn set_rate(&mut self, bytes_in_t0: u64) {
        let t0_ns = (Time(0) + self.tuning.t0).0;
        self.links.rate = Some(bytes_in_t0 * 1_000_000_000 / t0_ns);
        self.links.queue_max_ns = t0_ns * u64::from(QUEUE_T0_MAX);
    }

    /// How long a node or client takes to send this many calls to all others.
    pub fn sending(&self, calls: usize) -> Duration {
        let nodes = self.members.unwrap_or_else(|| self.roles().len());
        let bytes = request_bytes(workload::put(0, VALUE_BYTES_MAX).len()) * calls * nodes;
        let rate = self.links.rate;
        rate.map_or(Duration::ZERO, |rate| {
            Duration::from_secs_f64(bytes as f64 / rate as f64)
        })
    }

    /// The longest time that a message waits for its link, if nodes and clients repeat little.
    pub fn queue(&self) -> Duration {
        let ClientLoad {
            count,
            sessions,
            pipeline,
            ..
        } = self.clients;
        self.sending(count * sessions * pipeline)
    }
}
