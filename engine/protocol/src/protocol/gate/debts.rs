//! The debts of one client, or of the empty decrees.

use super::usage::{Usage, Waste, WastedBytes};
use crate::types::{Decree, Time};

/// A bundle that appends also pays for opening and closing its session.
const USEFUL_BUNDLE_BYTES: u64 = 1 << 10;

/// How much waste the gate permits. All nodes of a cluster need the same numbers, so only tests
/// change them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowances {
    /// The limit of each debt of a client that may append nothing.
    pub burst_bytes: u64,
    /// The most that the room of a client adds to that limit.
    pub writer_bytes: u64,
    pub control_bytes_per_s: u64,
    pub refused_bytes_per_s: u64,
    pub replayed_bytes_per_s: u64,
}

impl Default for Allowances {
    fn default() -> Allowances {
        Allowances {
            burst_bytes: 2 << 20,
            // One lost bundle makes gaps of all that two processes have in flight.
            writer_bytes: 64 << 20,
            // The 1,000 commits of a second cost 740 kB, with the longest names and a decree each.
            control_bytes_per_s: 1 << 20,
            refused_bytes_per_s: 64 << 10,
            replayed_bytes_per_s: 4 << 10,
        }
    }
}

impl Allowances {
    /// Below this headroom, the leader looks each bundle up.
    pub(super) fn lookups_below(&self) -> i64 {
        (self.burst_bytes / 4).cast_signed()
    }

    /// Other proposers see a debt at other times than the leader, so they leave it this much more.
    pub(super) fn margin(&self) -> i64 {
        (self.burst_bytes / 2).cast_signed()
    }

    /// No correct leader lets a debt grow this large. It does not depend on the client's room, which
    /// admins may lower while bundles are in flight.
    pub(super) fn of_leader(&self, body_bytes_max: u32) -> u64 {
        2 * (self.burst_bytes + self.writer_bytes) + u64::from(body_bytes_max)
    }

    fn bytes_per_s(&self, waste: Waste) -> u64 {
        match waste {
            Waste::Control => self.control_bytes_per_s,
            Waste::Refused | Waste::Parts => self.refused_bytes_per_s,
            Waste::Replayed => self.replayed_bytes_per_s,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Debts {
    /// As they were at `charged_at`.
    bytes: WastedBytes,
    charged_at: Time,
    /// What the client's room adds to the limit.
    room_bytes: u64,
    /// The newest decree that was charged.
    pub decree: Decree,
}

impl Debts {
    /// `is_late`: this node catches up, so its clock does not tell what the rates have forgiven.
    pub fn charge(&mut self, usage: &Usage, is_late: bool, allowances: &Allowances, now: Time) {
        self.bytes = self.at(allowances, now);
        self.charged_at = now;
        self.decree = usage.decree;
        let room = usage.room_bytes.min(allowances.writer_bytes);
        let lost_room = std::mem::replace(&mut self.room_bytes, room).saturating_sub(room);
        let earned = match usage.appended_bytes {
            0 => 0,
            appended => appended + USEFUL_BUNDLE_BYTES,
        };
        for waste in Waste::ALL {
            let limit = allowances.burst_bytes + room + waste.exempt_bytes();
            // Parts have headers, which the finished operation lacks.
            let earned = if waste == Waste::Parts {
                2 * earned
            } else {
                earned
            };
            let debt = &mut self.bytes[waste];
            // A lower quota must not punish a client for what was permitted before. Each append lowers
            // the room, too, so forgiving more than that would renew the allowance of a lying leader.
            *debt -= debt.saturating_sub(limit + earned).min(lost_room);
            let most = if is_late { limit.max(*debt) } else { u64::MAX };
            *debt = (*debt + usage.wasted_bytes[waste])
                .saturating_sub(earned)
                .min(most);
        }
    }

    pub fn at(&self, allowances: &Allowances, now: Time) -> WastedBytes {
        let mut bytes = self.bytes;
        let micros = u64::try_from(now.since(self.charged_at).as_micros()).unwrap_or(u64::MAX);
        // Rounding each end alone loses nothing, however often a debt is charged.
        let begun = self.charged_at.0 / 1000 % 1_000_000;
        for waste in Waste::ALL {
            let rate = allowances.bytes_per_s(waste);
            let forgiven = micros.saturating_add(begun).saturating_mul(rate) / 1_000_000;
            bytes[waste] = bytes[waste].saturating_sub(forgiven - begun * rate / 1_000_000);
        }
        bytes
    }

    /// The least distance of a debt from the limit.
    pub fn headroom(&self, allowances: &Allowances, now: Time) -> i64 {
        self.limit(allowances) - self.at(allowances, now).largest().cast_signed()
    }

    /// The kind of waste for which a bundle lacks room, if `margin` has to stay free. It is
    /// [`Waste::Control`] only if there is no other.
    pub fn lacking(
        &self,
        forecast: &Usage,
        margin: i64,
        allowances: &Allowances,
        now: Time,
    ) -> Option<Waste> {
        let debts = self.at(allowances, now);
        let free = |waste: Waste| {
            let limit = self.limit(allowances) + waste.exempt_bytes().cast_signed();
            limit - debts[waste].cast_signed() - margin
        };
        let mut wasted = forecast.wasted_bytes;
        // Requests of one bundle can spoil each other, which a forecast does not see.
        if free(Waste::Refused) < -allowances.burst_bytes.cast_signed() {
            wasted[Waste::Refused] += forecast.appended_bytes;
        }
        Waste::ALL
            .into_iter()
            .find(|waste| wasted[*waste] > 0 && wasted[*waste].cast_signed() > free(*waste))
    }

    fn limit(&self, allowances: &Allowances) -> i64 {
        (allowances.burst_bytes + self.room_bytes).cast_signed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_charges_lose_none_of_the_rate() {
        let allowances = Allowances::default();
        let mut usage = Usage::default();
        usage.wasted_bytes[Waste::Replayed] = 10_000;
        let mut debts = Debts::default();
        debts.charge(&usage, false, &allowances, Time(0));
        for step in 1..=20_000 {
            debts.charge(&Usage::default(), false, &allowances, Time(step * 100_000));
        }
        let left = debts.at(&allowances, Time(2_000_000_000));
        assert_eq!(left[Waste::Replayed], 10_000 - 2 * 4096);
    }

    #[test]
    fn a_debt_above_the_limit_falls_only_as_far_as_the_room_does() {
        let (allowances, mut debts) = (Allowances::default(), Debts::default());
        let mut headroom_after = |room_bytes, replayed| {
            let mut usage = Usage {
                room_bytes,
                ..Usage::default()
            };
            usage.wasted_bytes[Waste::Replayed] = replayed;
            debts.charge(&usage, false, &allowances, Time(0));
            debts.headroom(&allowances, Time(0))
        };
        assert_eq!(headroom_after(9000, allowances.burst_bytes + 8000), 1000);
        assert_eq!(headroom_after(5000, 0), 0);
        assert_eq!(headroom_after(5000, 700), -700);
        assert_eq!(headroom_after(4000, 0), -700);
    }
}
