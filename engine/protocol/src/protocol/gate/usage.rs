//! What a bundle adds to the order, as each learner reads it from its tables.

use std::ops::{Index, IndexMut};

use crate::message::part::TRANSACTION_BYTES_MAX;
use crate::types::{ClientId, Decree, Digest};

/// What the stored order takes for a decree beside its bundles.
pub const DECREE_COST_BYTES: u64 = 256;

/// The kinds of requests that append nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waste {
    /// Commits, sessions, ordered reads and the requests of admins.
    Control,
    /// Appends that are refused, or repeat a key or a sequence.
    Refused,
    /// Outcomes that a leader can cause, so they never count for the client.
    Replayed,
    /// Parts of a large operation. The finished operation pays for them.
    Parts,
}

impl Waste {
    /// Only a bundle that lacks room for the last kind alone may wait for it.
    pub const ALL: [Waste; 4] = [
        Waste::Refused,
        Waste::Replayed,
        Waste::Parts,
        Waste::Control,
    ];

    /// So much of a debt does not count: the largest operation, and its retry.
    pub(super) fn exempt_bytes(self) -> u64 {
        match self {
            Waste::Parts => 2 * TRANSACTION_BYTES_MAX as u64,
            Waste::Control | Waste::Refused | Waste::Replayed => 0,
        }
    }
}

/// A number of bytes for each kind of waste.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WastedBytes([u64; 4]);

impl WastedBytes {
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The largest number, without what is exempt.
    pub(super) fn largest(&self) -> u64 {
        let counted = Waste::ALL.map(|waste| self[waste].saturating_sub(waste.exempt_bytes()));
        counted.into_iter().max().unwrap_or(0)
    }
}

impl Index<Waste> for WastedBytes {
    type Output = u64;

    fn index(&self, waste: Waste) -> &u64 {
        &self.0[waste as usize]
    }
}

impl IndexMut<Waste> for WastedBytes {
    fn index_mut(&mut self, waste: Waste) -> &mut u64 {
        &mut self.0[waste as usize]
    }
}

/// What one bundle, or a decree without bundles, costs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The decree that has it. In a forecast, the newest executed one.
    pub decree: Decree,
    /// None for a decree without bundles.
    pub client: Option<ClientId>,
    pub length_bytes: u64,
    pub appended_bytes: u64,
    pub wasted_bytes: WastedBytes,
    /// What the client may still append: nothing if it only reads, and `u64::MAX` without a quota.
    pub room_bytes: u64,
    /// None if the bundle was ordered.
    pub forecast: Option<Forecast>,
}

/// A bundle that was only looked up. Its usage is what it would cost as the next one of its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forecast {
    pub bundle: Digest,
    /// Whether the session table has settled all of its requests.
    pub is_settled: bool,
}
