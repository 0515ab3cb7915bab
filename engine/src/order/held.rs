//! Questions that a learner holds until something has changed (protocol.md section 14, *Held questions*).
//!
//! ```text
//! question  TAG | id u64 | 0x41 | the question, in postcard's format
//! receipt   the next decree that the learner will send u64        the bytes of an answer about the order
//! decree    its number u64 | digest of the note [36]    or    … | note | body
//! change    1
//! ```
//!
//! Each question gets a receipt at once. All answers have its id. The same id renews or ends it, and each
//! answer other than bytes ends it, too.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::messages::TAG;
use crate::execution::changes::Keys;
use crate::serialization::prefixed;

pub(super) const HELD: u8 = 0x41;
/// A client renews a question this often, and so learns that the learner is there.
pub(crate) const RENEW_EVERY: Duration = Duration::from_secs(3);
pub(crate) const CHANGE: [u8; 1] = [1];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Held {
    /// Each of these decrees, as soon as it is executed.
    Decrees {
        from: u64,
        below: u64,
        has_bodies: bool,
        /// Whether the learner also sends again what it has sent under this id.
        is_anew: bool,
        /// Whether the asker can read compressed batches. It travels as one more byte, which earlier
        /// releases neither send nor read.
        #[serde(skip)]
        decompresses: bool,
    },
    /// One answer, as soon as a decree after `since` may have changed these keys.
    Change {
        keys: Keys,
        since: u64,
    },
    End,
}

impl Held {
    pub fn to_bytes(&self, id: u64) -> Vec<u8> {
        let head = [&[TAG][..], &id.to_le_bytes(), &[HELD]].concat();
        let mut bytes = prefixed(&head, self);
        if let Held::Decrees {
            decompresses: true, ..
        } = self
        {
            bytes.push(1);
        }
        bytes
    }

    pub(super) fn from_body(body: &[u8]) -> Option<Held> {
        let (mut held, rest) = postcard::take_from_bytes(body).ok()?;
        if let Held::Decrees { decompresses, .. } = &mut held {
            *decompresses = rest.first() == Some(&1);
        }
        Some(held)
    }
}
