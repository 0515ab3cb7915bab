//! Links as TCP makes them. A connection delivers its messages in order and loses none. The connections
//! of a machine take turns on its uplink and on its downlink, piece by piece. So a flood delays
//! the messages behind it, and costs other connections only their share.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use twostep_engine::types::Time;

use crate::network::End;

/// The sender and the receiver.
pub(crate) type Path = (End, End);

/// What the frame of a message and the headers of its packet add.
const HEADER_BYTES: usize = 64;

pub(crate) struct Connections<T> {
    /// Of each uplink and each downlink. Bytes per second.
    rate: u64,
    piece_bytes: usize,
    connections: BTreeMap<Path, Connection<T>>,
    /// When each is free again.
    uplinks: BTreeMap<End, Time>,
    downlinks: BTreeMap<End, Time>,
}

struct Connection<T> {
    /// Each with the bytes that have not left yet.
    waiting: VecDeque<(usize, T)>,
    /// When its last piece has left.
    free_at: Time,
    last_arrival: Time,
}

impl<T> Connections<T> {
    pub fn new(rate: u64) -> Connections<T> {
        let in_a_millisecond = usize::try_from(rate / 1000).unwrap_or(usize::MAX);
        Connections {
            rate,
            piece_bytes: in_a_millisecond.clamp(4 << 10, 64 << 10),
            connections: BTreeMap::new(),
            uplinks: BTreeMap::new(),
            downlinks: BTreeMap::new(),
        }
    }

    /// Queues a message that is ready at this time. If no other one waits, it returns when to
    /// call [`Self::transmit`].
    pub fn push(&mut self, path: Path, ready: Time, bytes: usize, message: T) -> Option<Time> {
        let connection = self.connections.entry(path).or_insert(Connection {
            waiting: VecDeque::new(),
            free_at: Time(0),
            last_arrival: Time(0),
        });
        connection
            .waiting
            .push_back((bytes + HEADER_BYTES, message));
        (connection.waiting.len() == 1).then(|| connection.free_at.max(ready))
    }

    /// Sends the next piece, and drops the messages for which `is_void` holds. Each message that it
    /// completes goes to `arrivals`. Returns when to call it again.
    pub fn transmit(
        &mut self,
        path: Path,
        (now, delay): (Time, Duration),
        is_void: impl Fn(&T) -> bool,
        arrivals: &mut Vec<(Time, T)>,
    ) -> Option<Time> {
        let connection = self.connections.get_mut(&path)?;
        let mut room = self.piece_bytes;
        while let Some((left, message)) = connection.waiting.front_mut().filter(|_| room > 0) {
            if is_void(message) {
                connection.waiting.pop_front();
                continue;
            }
            let bytes = room.min(*left);
            room -= bytes;
            *left -= bytes;
            let lasting = Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.rate);
            for link in [self.uplinks.entry(path.0), self.downlinks.entry(path.1)] {
                let free_at = link.or_default();
                *free_at = now.max(*free_at) + lasting;
                connection.free_at = connection.free_at.max(*free_at);
            }
            if let Some((_, message)) = connection.waiting.pop_front_if(|(left, _)| *left == 0) {
                connection.last_arrival = connection.last_arrival.max(connection.free_at + delay);
                arrivals.push((connection.last_arrival, message));
            }
        }
        (!connection.waiting.is_empty()).then_some(connection.free_at)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// When each message arrives, in milliseconds, on links that carry 1 MB in a second.
    fn arrivals(messages: &[(usize, usize, usize)]) -> Vec<u64> {
        let mut connections = Connections::new(1_000_000);
        let (mut due, mut arrivals) = (BTreeSet::new(), Vec::new());
        for (number, (from, to, bytes)) in messages.iter().enumerate() {
            let path = (End::Client(*from), End::Client(*to));
            let first = connections.push(path, Time(0), *bytes, number);
            due.extend(first.map(|at| (at, path)));
        }
        while let Some((now, path)) = due.pop_first() {
            let next = connections.transmit(path, (now, Duration::ZERO), |_| false, &mut arrivals);
            due.extend(next.map(|at| (at, path)));
        }
        arrivals.sort_by_key(|(_, number)| *number);
        Vec::from_iter(arrivals.iter().map(|(at, _)| at.0 / 1_000_000))
    }

    #[test]
    fn a_flood_delays_its_own_connection_and_hardly_another_one() {
        let times = arrivals(&[(0, 1, 1_000_000), (0, 1, 100), (0, 2, 100)]);
        assert_eq!(times, [1000, 1000, 4]);
    }

    #[test]
    fn senders_share_the_downlink_of_their_receiver() {
        let times = arrivals(&[(0, 2, 500_000), (1, 2, 500_000), (3, 4, 500_000)]);
        assert_eq!(times, [999, 1000, 500]);
    }
}
