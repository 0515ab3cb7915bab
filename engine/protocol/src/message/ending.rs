//! Where an epoch ends.

use crate::types::{Decree, Digest};

/// The last decree of an epoch, as a checkpoint names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ending {
    pub end: Decree,
    /// The digest of the encoded [`Successor`](crate::configuration::Successor).
    pub next: Digest,
}

impl Ending {
    /// No end is decided.
    pub const OPEN: Ending = Ending {
        end: Decree(u64::MAX),
        next: Digest::ZERO,
    };

    /// Whether the certificate of this decree begins the next epoch.
    pub fn is_at(&self, decree: Decree) -> bool {
        decree == self.end
    }

    /// Whether this epoch has decrees above this one.
    pub fn goes_on_after(&self, decree: Decree) -> bool {
        decree < self.end
    }
}

impl Default for Ending {
    fn default() -> Ending {
        Ending::OPEN
    }
}
