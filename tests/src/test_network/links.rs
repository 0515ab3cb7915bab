//! How the links between hosts behave.

use std::time::Duration;

const ETHERNET_HEADER_BYTES: usize = 14;

/// From one host to another.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Route {
    pub delay: Duration,
    /// Each frame takes up to this much longer, but does not overtake the one before.
    pub jitter: Duration,
    /// Of 1000 frames this many are lost.
    pub loss_per_mille: u64,
    pub detour: Detour,
}

/// A route becomes longer while connections use it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Detour {
    /// When it begins, counted from the start of the network.
    pub at: Duration,
    /// How much longer frames take from then on.
    pub extra: Duration,
}

impl Route {
    /// How long a frame takes that leaves at this time, without jitter.
    pub(super) fn delay_at(&self, now: Duration) -> Duration {
        let Detour { at, extra } = self.detour;
        self.delay + if now < at { Duration::ZERO } else { extra }
    }
}

#[derive(Clone, Debug)]
pub struct Links {
    /// By sender and receiver.
    routes: Vec<Vec<Route>>,
    uplinks: Vec<Uplink>,
    blocks: Vec<Block>,
    /// By sender and receiver: the longest IP packet that passes. Bytes.
    packet_bytes_max: Vec<Vec<usize>>,
}

/// A rule of a firewall.
#[derive(Clone, Copy, Debug)]
struct Block {
    from: usize,
    to: usize,
    port: Option<u16>,
}

/// What a host sends passes here, frame after frame.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Uplink {
    /// Bytes per second. None: no limit.
    rate: Option<u64>,
    /// How long a frame may wait here. Later ones are lost, as in a router.
    buffer: Duration,
    free_at: Duration,
}

impl Links {
    /// The same route between all hosts, without a limit to what they send.
    pub fn even(hosts: usize, route: Route) -> Links {
        Links {
            routes: vec![vec![route; hosts]; hosts],
            uplinks: vec![Uplink::default(); hosts],
            blocks: Vec::new(),
            packet_bytes_max: vec![vec![usize::MAX; hosts]; hosts],
        }
    }

    pub fn hosts(&self) -> usize {
        self.uplinks.len()
    }

    /// Both directions between two hosts.
    pub fn set_route(&mut self, one: usize, other: usize, route: Route) {
        self.routes[one][other] = route;
        self.routes[other][one] = route;
    }

    /// How much a host can send, in bytes per second, and how long a frame may wait for that.
    pub fn limit(&mut self, host: usize, rate: u64, buffer: Duration) {
        self.uplinks[host] = Uplink {
            rate: Some(rate),
            buffer,
            free_at: Duration::ZERO,
        };
    }

    /// Drops the frames from one host to another: all, or those for this port of TCP and UDP.
    pub fn block(&mut self, from: usize, to: usize, port: Option<u16>) {
        self.blocks.push(Block { from, to, port });
    }

    /// Drops longer IP packets from one host to another, and tells nobody.
    pub fn drop_above(&mut self, from: usize, to: usize, packet_bytes: usize) {
        self.packet_bytes_max[from][to] = packet_bytes;
    }

    pub(super) fn is_blocked(&self, from: usize, to: usize, frame: &[u8]) -> bool {
        if frame.len().saturating_sub(ETHERNET_HEADER_BYTES) > self.packet_bytes_max[from][to] {
            return true;
        }
        let mut rules = self
            .blocks
            .iter()
            .filter(|rule| (rule.from, rule.to) == (from, to));
        rules.any(|rule| rule.port.is_none() || rule.port == port_of(frame))
    }

    pub(super) fn route(&self, from: usize, to: usize) -> Route {
        self.routes[from][to]
    }

    pub(super) fn uplink(&mut self, host: usize) -> &mut Uplink {
        &mut self.uplinks[host]
    }
}

impl Uplink {
    /// When the last byte of a frame leaves. None if the frame is lost.
    pub(super) fn departure(&mut self, now: Duration, len: usize) -> Option<Duration> {
        let Some(rate) = self.rate else {
            return Some(now);
        };
        let begins = self.free_at.max(now);
        if begins - now > self.buffer {
            return None;
        }
        let lasts = Duration::from_nanos(len as u64 * 1_000_000_000 / rate);
        self.free_at = begins + lasts;
        Some(self.free_at)
    }
}

/// The destination port in an Ethernet frame with IPv4. TCP and UDP have it at the same place.
fn port_of(frame: &[u8]) -> Option<u16> {
    let packet = frame.get(ETHERNET_HEADER_BYTES..)?;
    let header_bytes = usize::from(packet.first()? & 0x0f) * 4;
    let port = packet.get(header_bytes + 2..)?.first_chunk()?;
    Some(u16::from_be_bytes(*port))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn frames_queue_at_the_rate_of_their_uplink_and_are_lost_beyond_its_buffer() {
        let mut links = Links::even(2, Route::default());
        links.limit(0, 1_000_000, MS * 3);
        let mut leave = |now| links.uplink(0).departure(now, 1000);
        let times = [MS, MS * 2, MS * 3, MS * 4].map(Some);
        assert_eq!([(); 4].map(|()| leave(Duration::ZERO)), times);
        assert_eq!(leave(Duration::ZERO), None);
        assert_eq!(leave(MS * 10), Some(MS * 11));
        assert_eq!(links.uplink(1).departure(MS, 1000), Some(MS));
    }
}
