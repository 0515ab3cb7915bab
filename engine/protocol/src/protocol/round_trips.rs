//! How far away the other nodes are, and the T0 that follows from it (protocol.md section 4).
//!
//! Together with its `Status`, each node sends a `Ping` with a number, and the others answer at once
//! with a `Pong`. The shortest recent round trip counts, so queues and slow turns do not. T0 is ten
//! times the round trip to the quorum of acceptors that a leader needs.
//!
//! This costs two small messages per peer and interval, and no wait. Nobody can forge a round trip:
//!
//! | who | why not |
//! |---|---|
//! | an attacker on the way | The MAC of the link covers both messages. It does not cover the acknowledgements of TCP, so the kernel's own measurement is no help. |
//! | the peer | It must know the number, which is the time of the ping in nanoseconds. So it can only seem further away than it is. |
//! | f peers together | T0 follows the (n − f)-th nearest acceptor. f of them cannot move it beyond the farthest correct one. |

use std::time::Duration;

use crate::configuration::Tuning;
use crate::protocol::member::Member;
use crate::types::{NodeId, NodeSet, Time};

/// T0 in round trips.
pub(super) const ROUND_TRIPS: u32 = 10;
/// A round trip counts for one to two periods of this many pings.
const PERIOD: u32 = 32;
/// The newest pings that may still be answered.
const PINGS_MAX: usize = 8;
/// The round trip to a quorum is shorter on a LAN.
const DISTANT: Duration = Duration::from_millis(1);
/// It is shorter than this in one rack or machine.
const ADJACENT: Duration = Duration::from_micros(500);
/// It is shorter than this within one region, also on busy links.
const SPREAD: Duration = Duration::from_millis(50);
/// How long one round trip shows that the nodes are so near. Those after it may be long because
/// processors are busy.
const NEAR_FOR: Duration = Duration::from_mins(10);
/// How many clients get a ping in each interval.
const CLIENTS_MAX: usize = 4;
/// How many round trips to clients count.
const CLIENTS_KEPT: usize = 32;

#[derive(Debug)]
pub(crate) struct RoundTrips {
    me: NodeId,
    acceptors: NodeSet,
    /// How many acceptors a leader needs: n − f.
    quorum: usize,
    tuning: Tuning,
    t0: Duration,
    /// The times of the newest pings, in a ring.
    pings: [Time; PINGS_MAX],
    sent: u32,
    /// Of each node, the shortest round trip of this period and of the one before.
    shortest: Vec<[Option<Duration>; 2]>,
    /// Of each node, the newest ping that it has answered, and how long that took.
    newest: Vec<Option<(Time, Duration)>>,
    newest_to_quorum: Option<Duration>,
    clients: Clients,
    /// Until when the nodes count as near, as on a LAN.
    near_until: Time,
    /// Whether the nodes are farther apart than on a LAN.
    distant: bool,
    /// The same two for one region.
    in_region_until: Time,
    spread: bool,
}

/// The newest round trips. They include queues and slow turns.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecentRoundTrips {
    pub leader: Option<Duration>,
    pub quorum: Option<Duration>,
}

/// A sample of the clients that this learner answers. It only informs the operator.
#[derive(Debug, Default)]
struct Clients {
    pings: [Time; CLIENTS_MAX],
    sent: usize,
    /// The newest round trips, in a ring.
    newest: [Option<Duration>; CLIENTS_KEPT],
    count: usize,
}

impl RoundTrips {
    pub fn new(member: &Member) -> RoundTrips {
        RoundTrips {
            me: member.me,
            acceptors: member.acceptors(),
            quorum: member.quorums().report,
            tuning: member.tuning,
            t0: member.tuning.t0,
            pings: [Time(0); PINGS_MAX],
            sent: 0,
            shortest: vec![[None; 2]; member.configuration.members().len()],
            newest: vec![None; member.configuration.members().len()],
            newest_to_quorum: None,
            clients: Clients::default(),
            near_until: Time(0),
            distant: false,
            in_region_until: Time(0),
            spread: false,
        }
    }

    /// Whether the nodes are farther apart than on a LAN. There processors are the limit, elsewhere
    /// links may be.
    pub fn is_distant(&self) -> bool {
        self.distant
    }

    /// Those of `nodes` that are as near as in one rack. None unless a quorum is.
    pub fn adjacent(&self, nodes: NodeSet) -> NodeSet {
        let is_short = |took: Option<Duration>| took.is_some_and(|took| took < ADJACENT);
        if self.distant || !is_short(self.to_quorum()) {
            return NodeSet::EMPTY;
        }
        nodes
            .iter()
            .filter(|node| is_short(self.of(*node)))
            .collect()
    }

    /// Whether the nodes are spread over several regions.
    pub fn is_spread(&self) -> bool {
        self.spread
    }

    /// The node sends a ping to all others. Returns its number.
    pub fn ping(&mut self, now: Time) -> u64 {
        if self.sent.is_multiple_of(PERIOD) {
            for node in &mut self.shortest {
                *node = [None, node[0]];
            }
        }
        self.pings[self.sent as usize % PINGS_MAX] = now;
        self.sent = self.sent.wrapping_add(1);
        self.t0 = self.measured_t0().unwrap_or(self.t0);
        let oldest = self.pings[self.sent as usize % PINGS_MAX];
        for newest in &mut self.newest {
            newest.take_if(|(ping, _)| *ping < oldest);
        }
        self.newest_to_quorum = self.newest_to_quorum();
        self.clients.sent = 0;
        now.0
    }

    /// Whether a client that gets an answer now gets a ping as well. Returns its number.
    pub fn ping_client(&mut self, now: Time) -> Option<u64> {
        let clients = &mut self.clients;
        *clients.pings.get_mut(clients.sent)? = now;
        clients.sent += 1;
        Some(now.0)
    }

    /// A client answers a ping. Each ping counts once.
    pub fn on_client_pong(&mut self, number: u64, now: Time) {
        let clients = &mut self.clients;
        let ping = clients.pings.iter_mut().find(|ping| ping.0 == number);
        if let Some(ping) = ping.filter(|ping| ping.0 > 0) {
            let took = now.since(std::mem::take(ping));
            clients.newest[clients.count % CLIENTS_KEPT] = Some(took);
            clients.count += 1;
        }
    }

    /// The median round trip to the clients that this learner answered last.
    pub fn to_clients(&self) -> Option<Duration> {
        let mut known: Vec<Duration> = self.clients.newest.into_iter().flatten().collect();
        known.sort_unstable();
        known.get(known.len() / 2).copied()
    }

    /// A node answers the ping with this number. Other numbers have no effect.
    pub fn on_pong(&mut self, node: NodeId, number: u64, now: Time) {
        let known = number > 0 && self.pings.contains(&Time(number));
        let shortest = self.shortest.get_mut(usize::from(node.0));
        if let Some([shortest, _]) = shortest.filter(|_| known) {
            let took = now.since(Time(number));
            *shortest = Some(shortest.map_or(took, |one| one.min(took)));
            let newest = &mut self.newest[usize::from(node.0)];
            if newest.is_none_or(|(ping, _)| ping < Time(number)) {
                *newest = Some((Time(number), took));
            }
            if let Some(took) = self.to_quorum() {
                if took < DISTANT {
                    self.near_until = now + NEAR_FOR;
                }
                if took < SPREAD {
                    self.in_region_until = now + NEAR_FOR;
                }
                (self.distant, self.spread) = (now >= self.near_until, now >= self.in_region_until);
            }
        }
    }

    /// The shortest recent round trip to another node.
    pub fn of(&self, node: NodeId) -> Option<Duration> {
        let recent = self.shortest.get(usize::from(node.0))?;
        recent.iter().flatten().min().copied()
    }

    /// The round trip to the nearest n − f acceptors, this node among them if it is one.
    pub fn to_quorum(&self) -> Option<Duration> {
        self.nearest_quorum(|node| self.of(node))
    }

    /// The same by the newest answer of each node.
    pub fn newest_to_quorum(&self) -> Option<Duration> {
        self.nearest_quorum(|node| self.newest_of(node))
    }

    pub fn recent(&self, leader: NodeId) -> RecentRoundTrips {
        RecentRoundTrips {
            leader: self.newest_of(leader),
            quorum: self.newest_to_quorum,
        }
    }

    fn newest_of(&self, node: NodeId) -> Option<Duration> {
        self.newest[usize::from(node.0)].map(|(_, took)| took)
    }

    fn nearest_quorum(&self, of: impl Fn(NodeId) -> Option<Duration>) -> Option<Duration> {
        let own = |node| (node == self.me).then_some(Duration::ZERO);
        let acceptors = self.acceptors.iter();
        let mut known: Vec<Duration> = acceptors
            .filter_map(|node| own(node).or_else(|| of(node)))
            .collect();
        known.sort_unstable();
        known.get(self.quorum - 1).copied()
    }

    /// T0. It changes only when the node sends a ping.
    pub fn t0(&self) -> Duration {
        self.t0
    }

    fn measured_t0(&self) -> Option<Duration> {
        let (least, most) = self.tuning.t0_bounds();
        let round_trip = self.to_quorum()?;
        Some((round_trip * ROUND_TRIPS).clamp(least, most))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::Admission;
    use crate::machine::Input;
    use crate::message::Message;
    use crate::protocol::testing::{Effect, TestNode};

    const MS: u64 = 1_000_000;

    /// A node that takes notes of the numbers of its pings.
    fn node() -> TestNode<Vec<u64>> {
        TestNode::one_of_six(0, Admission::Mac, |pings: &mut Vec<_>, effect| {
            if let Effect::Send(_, Message::Ping { number }) = effect {
                pings.push(*number);
            }
        })
    }

    /// For this many pings, the others answer after these milliseconds, or not at all. Returns T0.
    fn t0_after(node: &mut TestNode<Vec<u64>>, pings: usize, ms: [Option<u64>; 5]) -> u64 {
        for _ in 0..pings {
            node.now = node.now + node.replica.member.interval();
            node.step(Input::Tick);
            let start = node.now;
            let number = node.take_notes().0[0];
            let mut answers: Vec<(u64, u16)> = ms
                .into_iter()
                .zip(1..)
                .filter_map(|(ms, peer)| Some((ms?, peer)))
                .collect();
            answers.sort_unstable();
            for (ms, peer) in answers {
                node.now = Time(start.0 + ms * MS);
                node.receive(peer, Message::Pong { number });
            }
            node.now = start;
        }
        u64::try_from(node.replica.member.t0().as_millis()).unwrap()
    }

    #[test]
    fn t0_is_ten_round_trips_to_a_quorum_within_bounds() {
        assert_eq!(t0_after(&mut node(), 2, [Some(80); 5]), 800);
        assert_eq!(t0_after(&mut node(), 2, [Some(1); 5]), 250);
        assert_eq!(t0_after(&mut node(), 2, [Some(400); 5]), 2000);
        let silent = [Some(80), Some(80), Some(80), None, None];
        assert_eq!(t0_after(&mut node(), 2, silent), 500, "not measured yet");
    }

    /// Leaders once took busy processors for full links, and each operation cost twice as much.
    #[test]
    fn nodes_on_a_lan_do_not_seem_distant_while_processors_are_busy() {
        let mut node = node();
        let distant = |node: &TestNode<_>| node.replica.protocols.round_trips.is_distant();
        t0_after(&mut node, 1, [Some(2); 5]);
        assert!(distant(&node));
        t0_after(&mut node, 1, [Some(0); 5]);
        assert!(!distant(&node));
        t0_after(&mut node, 200, [Some(5); 5]);
        assert!(!distant(&node));
        node.now = node.now + NEAR_FOR;
        t0_after(&mut node, 1, [Some(5); 5]);
        assert!(distant(&node), "the nodes moved");
    }

    #[test]
    fn one_liar_moves_t0_to_no_time_that_correct_nodes_do_not_need() {
        let correct = [Some(30), Some(60), Some(90), Some(120)];
        let with = |liar| {
            let [one, two, three, four] = correct;
            t0_after(&mut node(), 2, [one, two, three, four, liar])
        };
        assert_eq!([with(None), with(Some(450))], [1200; 2], "the farthest one");
        assert_eq!(with(Some(0)), 900, "four of the five other acceptors");
    }

    #[test]
    fn a_peer_cannot_answer_a_ping_that_it_did_not_get() {
        let mut node = node();
        t0_after(&mut node, 2, [Some(80); 5]);
        for number in [0, node.now.0 - 1, node.now.0 + 1] {
            for peer in 1..6 {
                node.receive(peer, Message::Pong { number });
            }
        }
        assert_eq!(t0_after(&mut node, 1, [None; 5]), 800);
    }

    #[test]
    fn the_median_of_the_clients_counts_and_each_ping_once() {
        let mut node = node();
        let trips = &mut node.replica.protocols.round_trips;
        for round in 0..20 {
            let start = Time((1 + round) * 1000 * MS);
            trips.ping(start);
            for (client, ms) in [(0, 10), (1, 30), (2, 50), (3, 500)] {
                let sent = Time(start.0 + client);
                let number = trips.ping_client(sent).expect("four clients");
                for _ in 0..9 {
                    trips.on_client_pong(number, Time(sent.0 + ms * MS));
                }
            }
            assert_eq!(trips.ping_client(start), None);
        }
        assert_eq!(trips.to_clients(), Some(Duration::from_millis(50)));
    }

    #[test]
    fn queues_do_not_count_and_longer_routes_do_after_a_while() {
        let mut node = node();
        t0_after(&mut node, 2, [Some(80); 5]);
        assert_eq!(t0_after(&mut node, 16, [Some(150); 5]), 800);
        assert_eq!(t0_after(&mut node, 64, [Some(150); 5]), 1500);
        assert_eq!(t0_after(&mut node, 1, [Some(80); 5]), 1500);
        assert_eq!(t0_after(&mut node, 1, [None; 5]), 800);
    }
}
