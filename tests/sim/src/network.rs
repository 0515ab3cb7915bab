//! Virtual links. They lose, double, delay and reorder messages, and partitions cut them in one or
//! both directions.
//!
//! Each message has its own delay, so messages on one link can overtake each other, as with UDP. With
//! a rate, all that a node or client sends waits in one queue until it has left.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use twostep_engine::types::{NodeId, NodeSet, Time};

use crate::random::Random;
use crate::regions;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    Node(NodeId),
    /// A client, by its place in the world.
    Client(usize),
}

impl End {
    fn place(self) -> usize {
        match self {
            End::Node(node) => usize::from(node.0),
            End::Client(place) => place,
        }
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            End::Node(node) => write!(f, "n{}", node.0),
            End::Client(place) => write!(f, "c{place}"),
        }
    }
}

/// How links behave without a cut. Delays are drawn evenly from `delay_min_ns..=delay_max_ns`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkProfile {
    pub delay_min_ns: u64,
    pub delay_max_ns: u64,
    /// Of 1000 messages this many take up to eight times `delay_max_ns`.
    pub late_per_mille: u64,
    pub loss_per_mille: u64,
    /// Of 1000 messages this many arrive twice.
    pub double_per_mille: u64,
    /// How much each node and client can send. Bytes per second; none: no limit.
    pub rate: Option<u64>,
    /// With a rate: messages that would wait longer are lost, as in a full send buffer. Nanoseconds.
    pub queue_max_ns: u64,
    /// Whether nodes and clients are spread over the [`regions`], whose delays come on top.
    pub regions: bool,
}

impl LinkProfile {
    /// Every message takes exactly one unit.
    pub const fn unit(unit_ns: u64) -> LinkProfile {
        LinkProfile {
            delay_min_ns: unit_ns,
            delay_max_ns: unit_ns,
            late_per_mille: 0,
            loss_per_mille: 0,
            double_per_mille: 0,
            rate: None,
            queue_max_ns: u64::MAX,
            regions: false,
        }
    }
}

/// What a node or client sends passes here, one message after the other.
#[derive(Clone, Copy, Debug, Default)]
struct Uplink {
    free_at: Time,
    bytes: u64,
}

/// Messages from the nodes `from` to the nodes `to` are lost, not those in the other direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    pub from: NodeSet,
    pub to: NodeSet,
    pub until: Time,
}

/// Messages from one node take longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slow {
    pub from: NodeId,
    pub by_ns: u64,
    pub until: Time,
}

#[derive(Debug)]
pub struct Network {
    profile: LinkProfile,
    pub cuts: Vec<Cut>,
    pub slows: Vec<Slow>,
    /// The place of a client, and how much longer its messages take in each direction.
    pub(crate) distant: Option<(usize, Duration)>,
    uplinks: BTreeMap<End, Uplink>,
    random: Random,
}

impl Network {
    pub fn new(profile: LinkProfile, random: Random) -> Network {
        Network {
            profile,
            cuts: Vec::new(),
            slows: Vec::new(),
            distant: None,
            uplinks: BTreeMap::new(),
            random,
        }
    }

    /// When the copies of a message of this length arrive: none if it is lost, two if it is doubled.
    pub fn arrivals(
        &mut self,
        now: Time,
        from: End,
        to: End,
        len: usize,
    ) -> impl Iterator<Item = Time> + use<> {
        let departure = self.departure(now, from, len);
        let full = departure.is_none();
        let now = departure.unwrap_or(now);
        let cut = full || self.is_cut(now, from, to);
        let lost = cut || self.random.chance(self.profile.loss_per_mille);
        let slow_ns = self.slow_ns(now, from);
        let now = now + self.region_delay(from, to) + self.distance(from, to);
        let first = (!lost).then(|| self.arrival(now));
        let doubled = !lost && self.random.chance(self.profile.double_per_mille);
        let second = doubled.then(|| self.arrival(now));
        let copies = first.into_iter().chain(second);
        copies.map(move |at| Time(at.0 + slow_ns))
    }

    /// When a message about the order arrives. It draws from `random`, and waits in no queue.
    pub(crate) fn side_arrival(
        &self,
        now: Time,
        (from, to): (End, End),
        random: &mut Random,
    ) -> Option<Time> {
        let profile = self.profile;
        let delay =
            random.between(profile.delay_min_ns, profile.delay_max_ns) + self.slow_ns(now, from);
        let is_lost = self.is_cut(now, from, to) || random.chance(profile.loss_per_mille);
        (!is_lost).then(|| Time(now.0 + delay) + self.region_delay(from, to))
    }

    /// When the last byte of a message leaves its sender. None if too much waits there.
    fn departure(&mut self, now: Time, from: End, len: usize) -> Option<Time> {
        let uplink = self.uplinks.entry(from).or_default();
        let begins = uplink.free_at.max(now);
        if begins.0 - now.0 > self.profile.queue_max_ns {
            return None;
        }
        uplink.bytes += len as u64;
        if let Some(rate) = self.profile.rate {
            let lasting = Duration::from_secs(1).mul_f64(len as f64 / rate as f64);
            uplink.free_at = begins + lasting;
        }
        Some(uplink.free_at.max(now))
    }

    /// How much a node or client has sent. Bytes.
    pub fn sent_bytes(&self, from: End) -> u64 {
        self.uplinks.get(&from).map_or(0, |uplink| uplink.bytes)
    }

    /// Ends all cuts, slowness, loss, doubling and lateness. Messages in flight still arrive, and a
    /// rate stays: a narrow link is no fault.
    pub fn heal(&mut self) {
        self.cuts.clear();
        self.slows.clear();
        self.profile = LinkProfile {
            delay_min_ns: self.profile.delay_min_ns,
            rate: self.profile.rate,
            queue_max_ns: self.profile.queue_max_ns,
            regions: self.profile.regions,
            ..LinkProfile::unit(self.profile.delay_max_ns)
        };
    }

    /// Whether a cut is in force or a node is slow.
    pub fn is_faulty(&self, now: Time) -> bool {
        let cut = self.cuts.iter().any(|cut| now < cut.until);
        cut || self.slows.iter().any(|slow| now < slow.until)
    }

    /// The longest delay after the links have healed. Nanoseconds.
    pub fn healed_delay_max_ns(&self) -> u64 {
        let between = if self.profile.regions {
            regions::DELAY_MAX
        } else {
            Duration::ZERO
        };
        (Time(self.profile.delay_max_ns) + between).0
    }

    fn slow_ns(&self, now: Time, from: End) -> u64 {
        let slow = |slow: &&Slow| End::Node(slow.from) == from && now < slow.until;
        let slows = self.slows.iter().filter(slow).map(|slow| slow.by_ns);
        slows.max().unwrap_or(0)
    }

    fn is_cut(&self, now: Time, from: End, to: End) -> bool {
        let (End::Node(from), End::Node(to)) = (from, to) else {
            return false;
        };
        self.cuts
            .iter()
            .any(|cut| now < cut.until && cut.from.contains(from) && cut.to.contains(to))
    }

    fn region_delay(&self, from: End, to: End) -> Duration {
        if self.profile.regions {
            regions::delay(from.place(), to.place())
        } else {
            Duration::ZERO
        }
    }

    fn distance(&self, from: End, to: End) -> Duration {
        match self.distant {
            Some((place, distance)) if [from, to].contains(&End::Client(place)) => distance,
            _ => Duration::ZERO,
        }
    }

    pub(crate) fn arrival(&mut self, now: Time) -> Time {
        let profile = self.profile;
        let mut delay = self
            .random
            .between(profile.delay_min_ns, profile.delay_max_ns);
        if self.random.chance(profile.late_per_mille) {
            delay = self
                .random
                .between(profile.delay_max_ns, profile.delay_max_ns * 8);
        }
        Time(now.0 + delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALM: LinkProfile = LinkProfile {
        delay_max_ns: 20,
        ..LinkProfile::unit(10)
    };

    fn node(id: u16) -> End {
        End::Node(NodeId(id))
    }

    #[test]
    fn loss_and_duplication_occur_at_their_rates() {
        let profile = LinkProfile {
            loss_per_mille: 300,
            double_per_mille: 100,
            ..CALM
        };
        let mut network = Network::new(profile, Random::new(1));
        let copies: Vec<usize> = (0..10_000)
            .map(|_| network.arrivals(Time(5), node(0), node(1), 100).count())
            .collect();
        let with = |count| copies.iter().filter(|copies| **copies == count).count();
        let (lost, doubled) = (with(0), with(2));
        assert!((2800..3200).contains(&lost), "{lost} of 10000 were lost");
        assert!(
            (550..850).contains(&doubled),
            "{doubled} of 10000 were doubled"
        );
    }

    #[test]
    fn a_cut_is_one_way_and_ends() {
        let mut network = Network::new(CALM, Random::new(1));
        let cut = Cut {
            from: NodeSet::one(NodeId(0)),
            to: NodeSet::one(NodeId(1)),
            until: Time(100),
        };
        network.cuts.push(cut);
        assert_eq!(network.arrivals(Time(99), node(0), node(1), 100).count(), 0);
        assert_eq!(network.arrivals(Time(99), node(1), node(0), 100).count(), 1);
        assert_eq!(
            network.arrivals(Time(100), node(0), node(1), 100).count(),
            1
        );
        assert!(network.is_faulty(Time(99)) && !network.is_faulty(Time(100)));
    }

    #[test]
    fn messages_of_a_slow_node_take_longer_for_a_while() {
        let mut network = Network::new(CALM, Random::new(1));
        network.slows.push(Slow {
            from: NodeId(0),
            by_ns: 1000,
            until: Time(100),
        });
        let mut delay = |now, from| {
            let at = network.arrivals(now, from, node(2), 100).next();
            at.expect("nothing is lost").0 - now.0
        };
        assert!((1010..=1020).contains(&delay(Time(99), node(0))));
        assert!((10..=20).contains(&delay(Time(99), node(1))));
        assert!((10..=20).contains(&delay(Time(100), node(0))));
    }

    #[test]
    fn delays_stay_in_their_range() {
        let profile = LinkProfile {
            late_per_mille: 500,
            ..CALM
        };
        let mut network = Network::new(profile, Random::new(2));
        let arrival = |network: &mut Network| {
            let at = network.arrivals(Time(0), node(0), node(1), 100).next();
            at.expect("nothing is lost").0
        };
        assert!((0..1000).all(|_| (10..=160).contains(&arrival(&mut network))));
        network.heal();
        assert!((0..1000).all(|_| arrival(&mut network) <= 20));
    }
}
