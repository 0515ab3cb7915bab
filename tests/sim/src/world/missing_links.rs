//! The bound on service without one link: a call takes at most two more message delays (guarantee 6).

use std::time::Duration;

use twostep_engine::types::{NodeId, NodeSet};

use super::{Observation, World};
use crate::checkers::Violation;
use crate::random::Random;

/// Four of a call, and the two more.
const DELAYS: u32 = 6;
const CALLS: usize = 7;
/// How often the world times slow calls again, if they may have waited behind a window of empty decrees.
const REPEATS_MAX: usize = 3;
/// For so many seconds a name may lead to an old address.
const STALE_S: u32 = 30;

#[derive(Clone, Copy, Debug)]
pub enum MissingLink {
    /// Between client 0 and this node.
    OfClient(NodeId),
    /// The name of this node leads to an old address. It dials the other nodes, but no client reaches it.
    OldAddress(NodeId),
    Between(NodeId, NodeId),
    OneWay(NodeId, NodeId),
}

impl MissingLink {
    /// The link stays away until the world heals.
    pub fn remove_from(self, world: &mut World<'_>) {
        world.remove_link(self);
    }
}

impl World<'_> {
    fn remove_link(&mut self, link: MissingLink) {
        self.trace.line(|| format!("missing: {link:?}"));
        match link {
            MissingLink::OfClient(node) => self.set_unreached(0, Some(node)),
            MissingLink::OldAddress(node) => {
                (0..self.clients.len()).for_each(|client| self.set_unreached(client, Some(node)));
            }
            MissingLink::Between(one, other) => {
                self.remove_link(MissingLink::OneWay(one, other));
                self.remove_link(MissingLink::OneWay(other, one));
            }
            MissingLink::OneWay(from, to) => {
                self.cut(
                    NodeSet::one(from),
                    NodeSet::one(to),
                    Duration::from_hours(24),
                );
            }
        }
    }

    pub(super) fn set_unreached(&mut self, client: usize, node: Option<NodeId>) {
        if self.clients[client].unreached != node {
            self.clients[client].set_unreached(node, self.now);
            self.schedule_turn(client, self.now);
        }
    }

    /// The world is healed and at rest. If no node is faulty, this times lone calls without a drawn link.
    pub(crate) fn find_costly_link(&mut self, seed: u64) -> Result<Option<String>, Violation> {
        let nodes = self.configuration.nodes();
        if !nodes
            .iter()
            .all(|node| self.is_correct(node) && self.nodes[node].is_up)
        {
            return Ok(None);
        }
        let link = self.draw_link(&mut Random::fork(seed, "missing link"));
        let mut found = self.time_calls_without(link)?;
        for _ in 0..REPEATS_MAX {
            // A node may ask for a window before the calls, and the leader may still fill it during them.
            let lasts = self.second() * STALE_S * 2;
            let is_filling = self
                .window_wanted_at
                .is_some_and(|at| self.now.since(at) < lasts);
            if found.is_none() || !is_filling {
                break;
            }
            found = self.time_calls_without(link)?;
        }
        Ok(found)
    }

    fn time_calls_without(&mut self, link: MissingLink) -> Result<Option<String>, Violation> {
        self.remove_link(link);
        let (keeps, pause) = (self.keeps_observed, self.second() * STALE_S / 8);
        self.keep_observed();
        for _ in 0..CALLS {
            self.run(pause, |_| false)?;
            self.ask(0, 1);
        }
        self.run(pause, |_| false)?;
        let is_served = self.run(self.rest_bound(), |world| world.unresolved() == 0)?;
        // A lying client may still have calls open, which it has delayed itself.
        self.observed
            .retain(|seen| matches!(seen.what, Observation::Committed { client: 0, .. }));
        let mut times = self.take_times();
        self.keeps_observed = keeps;
        self.heal();
        times.sort_unstable();
        let (median, bound) = (times.get(times.len() / 2), self.call_bound());
        self.reached
            .note_times("call timed without a link", times.len() as u64);
        Ok((!is_served || median > Some(&bound))
            .then(|| format!("without {link:?} calls take {times:?}, and not {bound:?}")))
    }

    /// Half of the links end at the leader.
    fn draw_link(&self, random: &mut Random) -> MissingLink {
        let mut nodes = Vec::from_iter(self.configuration.nodes().iter());
        let one = if random.chance(500) {
            self.leader()
        } else {
            *random.pick(&nodes)
        };
        nodes.retain(|node| *node != one);
        let other = *random.pick(&nodes);
        *random.pick(&[
            MissingLink::OfClient(one),
            MissingLink::OldAddress(one),
            MissingLink::Between(one, other),
            MissingLink::OneWay(one, other),
            MissingLink::OneWay(other, one),
        ])
    }

    /// A vote may wait for the sync before its own.
    fn call_bound(&self) -> Duration {
        let scenario = &self.scenario;
        let delay_ns = self.network.healed_delay_max_ns() + scenario.turn_ns;
        let work_ns = 2 * scenario.syncs.delay_max_ns + scenario.execution_max_ns;
        // A client whose clock is ahead of all nodes needs two round trips to date a call, with or
        // without the link (`docs/guarantees.md`).
        let dating = if self.clocks.set_back { 4 } else { 0 };
        (Duration::from_nanos(delay_ns) + scenario.sending(1)) * (DELAYS + dating)
            + Duration::from_nanos(work_ns)
    }
}

#[cfg(test)]
mod tests {
    use twostep_engine::quorum::FaultModel;

    use super::*;
    use crate::factory::Honest;
    use crate::network::End;
    use crate::scenario::Scenario;
    use crate::testing::UNIT_NS;
    use crate::topology::Topology;
    use crate::world::Intercept;

    /// Client 1 holds its calls back, as a lying client may. They end while client 0 is timed.
    #[test]
    fn the_slow_calls_of_another_client_are_not_blamed_on_a_missing_link() {
        let mut scenario = Scenario::unit(FaultModel::Crash, 1, Topology::Shared, UNIT_NS);
        scenario.clients.count = 2;
        scenario.clients.pipeline = 16;
        let mut world = World::new(scenario, 1, &Honest, false);
        world.set_clients_busy(false);
        assert_eq!(world.run(world.second(), World::sessions_open), Ok(true));
        world.add_intercept(Intercept {
            from: vec![End::Client(1)],
            to: world.configuration.nodes().iter().map(End::Node).collect(),
            kind: "Submit".to_owned(),
            times: u32::MAX,
            copies: 0,
        });
        world.ask(1, 16);
        world.run(world.second(), |_| false).unwrap();
        assert_eq!(world.unresolved(), 16);
        world.clear_intercepts();

        assert_eq!(world.find_costly_link(1), Ok(None));
        assert_eq!(world.committed, 16 + CALLS as u64);
    }
}
