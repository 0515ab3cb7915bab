//! Why a cluster cannot append. Each node finds one answer, which its status, its metrics and its
//! clients get.
//!
//! ```text
//! notice  TAG | 0 u64 | 0 u64 | 5 | the hindrance u8     a node sends it unasked; release 0.4.0 ignores it
//! ```

use crate::order::messages::TAG;

const NOTICE_HEAD: [u8; 18] = {
    let mut head = [0; 18];
    head[0] = TAG;
    head[17] = 5;
    head
};

/// The number of a variant is its code in notices and counters. The first one that holds counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hindrance {
    NoQuorum = 1,
    NoSpace = 2,
    Lag = 3,
    Stalled = 4,
    ChainStands = 5,
}

impl Hindrance {
    pub const ALL: [Hindrance; 5] = [
        Hindrance::NoQuorum,
        Hindrance::NoSpace,
        Hindrance::Lag,
        Hindrance::Stalled,
        Hindrance::ChainStands,
    ];

    pub(crate) fn with_code(code: u64) -> Option<Hindrance> {
        Hindrance::ALL.into_iter().find(|one| *one as u64 == code)
    }

    /// For programs.
    pub fn name(self) -> &'static str {
        match self {
            Hindrance::NoQuorum => "no_quorum",
            Hindrance::NoSpace => "no_space",
            Hindrance::Lag => "lag",
            Hindrance::Stalled => "stalled",
            Hindrance::ChainStands => "chain_stands",
        }
    }

    pub fn in_words(self) -> &'static str {
        match self {
            Hindrance::NoQuorum => "too few nodes take part",
            Hindrance::NoSpace => "too few disks have space",
            Hindrance::Lag => "too few learners keep up with the order",
            Hindrance::Stalled => "the order has stalled",
            Hindrance::ChainStands => "the chain makes no blocks",
        }
    }

    pub(crate) fn to_notice(self) -> Vec<u8> {
        [&NOTICE_HEAD[..], &[self as u8]].concat()
    }

    pub(crate) fn of_notice(message: &[u8]) -> Option<Hindrance> {
        match message.strip_prefix(&NOTICE_HEAD)? {
            [code] => Hindrance::with_code((*code).into()),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::order::messages::{Answer, THROTTLED};

    #[test]
    fn a_notice_keeps_its_bytes_and_is_not_an_answer() {
        let notice = Hindrance::NoSpace.to_notice();
        assert_eq!(hex::encode(&notice), format!("7e{}0502", "00".repeat(16)));
        assert_eq!(Hindrance::of_notice(&notice), Some(Hindrance::NoSpace));
        assert_eq!(Hindrance::of_notice(&THROTTLED), None);
        assert_eq!(Answer::parse(&notice), None);
    }
}
