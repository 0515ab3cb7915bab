//! How a leader outside a LAN divides its links among clients (protocol.md section 3, *In flight*).
//!
//! The division is max-min fair: a light client takes from the others only what it uses. It still gets
//! the same grant as they do, so it can send more at any time.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{ClientId, Time};

/// The leader does not see the bundles and replies that are on their way. So it assumes that a
/// client has this many times as much in flight as it has at the leader.
const UNSEEN_FACTOR: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct Grants {
    /// When each client was told how much it may have in flight.
    granted_at: BTreeMap<ClientId, Time>,
    division: Division,
}

/// Making one takes a pass over all clients, so it serves many grants.
#[derive(Debug, Default)]
struct Division {
    /// What the clients need together that need less than an equal part.
    light_bytes: u64,
    /// How many other clients there are.
    heavy: u64,
    /// It holds until this time, and for this many active clients.
    until: Time,
    active_max: usize,
}

impl Grants {
    /// Whether to send a grant to this client: at most once in `every`.
    pub fn take_due(&mut self, client: ClientId, every: Duration, now: Time) -> bool {
        let last = self.granted_at.get(&client);
        let is_due = last.is_none_or(|at| now.since(*at) >= every);
        if is_due {
            self.granted_at.insert(client, now);
        }
        is_due
    }

    /// Forgets the grant of a client. Returns whether it had one.
    pub fn end(&mut self, client: ClientId) -> bool {
        self.granted_at.remove(&client).is_some()
    }

    /// One client's part of `total` bytes. `loads`: the bytes that each of the `active` clients has at
    /// the leader. They are read about once in `every`.
    pub fn part_of(
        &mut self,
        total: u64,
        active: usize,
        loads: impl Iterator<Item = usize>,
        every: Duration,
        now: Time,
    ) -> u64 {
        if now >= self.division.until || active > self.division.active_max {
            let (light_bytes, heavy) = divide(total, loads);
            self.division = Division {
                light_bytes,
                heavy,
                until: now + every,
                active_max: active + active / 4,
            };
        }
        let rest = total.saturating_sub(self.division.light_bytes);
        (rest / self.division.heavy.max(1)).max(total / active.max(1) as u64)
    }
}

/// What the light clients need together, and how many clients divide the rest. The heaviest always does.
fn divide(total: u64, loads: impl Iterator<Item = usize>) -> (u64, u64) {
    let mut needs: Vec<_> = loads.map(|load| load as u64 * UNSEEN_FACTOR).collect();
    needs.sort_unstable();
    let mut heavy = needs.len() as u64;
    let mut light_bytes = 0;
    for need in needs {
        if heavy == 1 || need >= (total - light_bytes) / heavy {
            break;
        }
        light_bytes += need;
        heavy -= 1;
    }
    (light_bytes, heavy)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVERY: Duration = Duration::from_millis(30);

    fn part(grants: &mut Grants, loads: &[usize], now: Time) -> u64 {
        grants.part_of(12_000, loads.len(), loads.iter().copied(), EVERY, now)
    }

    #[test]
    fn light_clients_take_only_what_they_use() {
        let cases: [(&[usize], u64); 6] = [
            (&[], 12_000),
            (&[100], 12_000),
            (&[9000, 50, 50, 100], 11_600),
            (&[4000, 100, 5000], 5900),
            (&[2000, 3000, 9000], 4000),
            (&[10, 10, 10], 11_960),
        ];
        for (loads, expected) in cases {
            let granted = part(&mut Grants::default(), loads, Time(0));
            assert_eq!(granted, expected, "{loads:?}");
        }
    }

    #[test]
    fn a_division_ends_after_a_round_trip_or_when_more_clients_come() {
        let mut grants = Grants::default();
        assert_eq!(part(&mut grants, &[9000], Time(0)), 12_000);
        assert_eq!(part(&mut grants, &[9000, 500], Time(0)), 11_000);
        assert_eq!(part(&mut grants, &[9000, 9000], Time(1)), 11_000);
        assert_eq!(part(&mut grants, &[9000, 9000], Time(0) + EVERY), 6000);
    }
}
