//! Questions that a learner holds until something has changed (protocol.md section 14, *Held questions*).
//!
//! ```text
//! question  TAG | id u64 | 0x41 | the question, in postcard's format
//! receipt   the next decree that the learner will send u64        the bytes of an answer about the order
//! decree    its number u64 | digest of the note [36]    or    … | note | body
//! tentative its number + 2^63 | epoch u32 | regency u64 | chain [32] | digest of the note, and so on
//! vote      the same without a digest, from an acceptor that is no learner
//! change    1
//! ```
//!
//! If a body is too long for an answer, an asker with a stripe gets one zero in place of note and body.
//!
//! Each question gets a receipt at once. All answers have its id. The same id renews or ends it, and each
//! answer other than bytes ends it, too.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::messages::{TAG, number};
use crate::execution::changes::Keys;
use crate::protocol::vote::Vote;
use crate::serialization::prefixed;

pub(super) const HELD: u8 = 0x41;
/// A client renews a question this often, and so learns that the learner is there.
pub(crate) const RENEW_EVERY: Duration = Duration::from_secs(3);
pub(crate) const CHANGE: [u8; 1] = [1];
/// The bit that marks the number of a tentative decree.
const TENTATIVE: u64 = 1 << 63;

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
        /// Whether the asker also wants decrees that are executed tentatively. It travels as a further byte.
        #[serde(skip)]
        is_tentative: bool,
        /// The decrees whose bodies it wants, if it wants any. They travel as two more bytes.
        #[serde(skip)]
        stripe: Stripe,
    },
    /// One answer, as soon as a decree after `since` may have changed these keys.
    Change {
        keys: Keys,
        since: u64,
    },
    End,
}

/// Every decree whose number leaves the remainder `place` when it is divided by `last + 1`. The default
/// has all decrees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stripe {
    pub place: u8,
    pub last: u8,
}

impl Stripe {
    pub fn has(self, decree: u64) -> bool {
        decree % (u64::from(self.last) + 1) == u64::from(self.place)
    }
}

/// The vote on which a tentative note rests, apart from its decree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainVote {
    pub epoch: u32,
    pub regency: u64,
    pub chain: [u8; 32],
}

impl ChainVote {
    /// The value of `vote` names the chain.
    pub(crate) fn of(epoch: u32, vote: Vote) -> ChainVote {
        ChainVote {
            epoch,
            regency: vote.regency.0,
            chain: vote.value.0.0,
        }
    }
}

/// How a receipt or an answer about a decree begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    pub decree: u64,
    /// None if the decree is decided.
    pub vote: Option<ChainVote>,
}

impl Head {
    pub fn to_bytes(self) -> Vec<u8> {
        let Some(vote) = self.vote else {
            return self.decree.to_le_bytes().into();
        };
        let decree = (self.decree | TENTATIVE).to_le_bytes();
        [
            &decree[..],
            &vote.epoch.to_le_bytes(),
            &vote.regency.to_le_bytes(),
            &vote.chain,
        ]
        .concat()
    }

    /// Leaves what follows it in `bytes`.
    pub fn take(bytes: &mut &[u8]) -> Option<Head> {
        let decree = number(bytes)?;
        if decree < TENTATIVE {
            return Some(Head { decree, vote: None });
        }
        let vote = Some(ChainVote {
            epoch: u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?),
            regency: number(bytes)?,
            chain: bytes.split_off(..32)?.try_into().ok()?,
        });
        let decree = decree - TENTATIVE;
        Some(Head { decree, vote })
    }
}

impl Held {
    pub fn to_bytes(&self, id: u64) -> Vec<u8> {
        let head = [&[TAG][..], &id.to_le_bytes(), &[HELD]].concat();
        let mut bytes = prefixed(&head, self);
        if let Held::Decrees {
            decompresses: true,
            is_tentative,
            stripe,
            ..
        } = *self
        {
            bytes.extend([1, is_tentative.into(), stripe.place, stripe.last]);
        }
        bytes
    }

    pub(super) fn from_body(body: &[u8]) -> Option<Held> {
        let (mut held, rest) = postcard::take_from_bytes(body).ok()?;
        if let Held::Decrees {
            decompresses,
            is_tentative,
            stripe,
            ..
        } = &mut held
        {
            *decompresses = rest.first() == Some(&1);
            if let [1, tentative, place, last, ..] = *rest {
                *is_tentative = tentative == 1;
                *stripe = Stripe { place, last };
            }
        }
        Some(held)
    }
}
