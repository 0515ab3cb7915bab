//! A cursor names an operation and its cluster.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;
use twostep_protocol::__private::{Ancestor, Ancestry};

use super::facade::Client;
use super::follow_error::FollowError;
use crate::configuration::Configuration;
use crate::types::Decree;

/// The place of an operation in the order of one cluster. Its text is `CLUSTER-DECREE.INDEX`, with the
/// first eight digits of the cluster's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    cluster: u32,
    /// The decree of the operation.
    pub decree: Decree,
    /// Its place among the requests of that decree.
    pub index: u32,
}

impl Cursor {
    /// No operation has this index. It names the end of a decree; that of decree 0 is the beginning of the order.
    pub(crate) const END: u32 = u32::MAX;
    /// Each index from here on names the end of a decree, too. It is below `END` by the number of last
    /// decrees without an operation. A restore that has lost only these keeps the cursor valid.
    pub(crate) const FIRST_END: u32 = 1 << 31;

    pub(crate) fn is_at_end(self) -> bool {
        self.index >= Cursor::FIRST_END
    }

    /// No decree after this one has an operation up to the cursor.
    pub(crate) fn last_operation(self) -> Decree {
        let empty = if self.is_at_end() {
            Cursor::END - self.index
        } else {
            0
        };
        Decree(self.decree.0.saturating_sub(empty.into()))
    }

    /// The same place. At the end of a decree, the cursor also tells its last operation.
    pub(crate) fn with_last_operation(mut self, last: Decree) -> Cursor {
        if self.is_at_end() {
            let empty = u32::try_from(self.decree.0.saturating_sub(last.0)).unwrap_or(u32::MAX);
            self.index = Cursor::FIRST_END.max(Cursor::END - empty);
        }
        self
    }
}

/// A text that is no [`Cursor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("expected a cursor such as 5f3a09c1-17.0")]
pub struct BadCursor;

impl Client {
    /// The cursor of an operation of this client's cluster. An operation from before a restore keeps
    /// the cursor that it had.
    pub fn cursor(&self, decree: Decree, index: u32) -> Cursor {
        let (now, _) = self.epoch_and_leader();
        let ancestor = ancestors(&now).iter().find(|one| decree <= one.last);
        Cursor {
            cluster: ancestor.map_or_else(|| Ancestry::short_id(&now), |one| one.cluster),
            decree,
            index,
        }
    }

    /// The place in this cluster's order that follows the same operations as the cursor. Fails if there is none.
    pub(crate) fn check_cursor(&self, cursor: Cursor) -> Result<Cursor, FollowError> {
        if cursor == self.cursor(cursor.decree, cursor.index) {
            return Ok(cursor);
        }
        let (now, _) = self.epoch_and_leader();
        let is_lost = |one: &&Ancestor| one.cluster == cursor.cluster && one.last < cursor.decree;
        Err(match ancestors(&now).iter().find(is_lost) {
            Some(restored) if cursor.last_operation() <= restored.last => {
                let end = self.cursor(restored.last, Cursor::END);
                return Ok(end.with_last_operation(cursor.last_operation()));
            }
            Some(restored) => FollowError::Beyond {
                wanted: cursor.decree,
                newest: restored.last,
            },
            None => FollowError::OtherCluster,
        })
    }
}

fn ancestors(cluster: &Configuration) -> &[Ancestor] {
    Ancestry::of(cluster).map_or(&[], |ancestry| &ancestry.ancestors)
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}-{}.{}", self.cluster, self.decree.0, self.index)
    }
}

impl FromStr for Cursor {
    type Err = BadCursor;

    fn from_str(text: &str) -> Result<Cursor, BadCursor> {
        let parse = || {
            let (cluster, place) = text.split_once('-')?;
            let (decree, index) = place.split_once('.')?;
            Some(Cursor {
                cluster: u32::from_str_radix(cluster, 16).ok()?,
                decree: Decree(decree.parse().ok()?),
                index: index.parse().ok()?,
            })
        };
        parse()
            .filter(|cursor| cursor.decree > Decree::NONE || cursor.index == Cursor::END)
            .filter(|cursor| cursor.to_string() == text)
            .ok_or(BadCursor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_decree_tells_the_last_operation_or_a_later_decree() {
        for (text, last, told) in [
            ("0f3a09c1-17.4294967295", 12, 12),
            ("0f3a09c1-17.4294967295", 20, 17),
            ("0f3a09c1-17.3", 12, 17),
            ("0f3a09c1-6000000000.4294967295", 1, 3_852_516_353),
        ] {
            let cursor: Cursor = text.parse().unwrap();
            let telling = cursor.with_last_operation(Decree(last));
            assert_eq!(telling.last_operation(), Decree(told));
            assert_eq!(telling.is_at_end(), cursor.is_at_end());
        }
    }

    #[test]
    fn a_cursor_has_one_text() {
        let text = "0f3a09c1-17.0";
        assert_eq!(text.parse::<Cursor>().unwrap().to_string(), text);
        for bad in [
            "",
            "17.0",
            "f3a09c1-17.0",
            "0f3a09c1-0.0",
            "0f3a09c1-17",
            "0f3a09c1-+17.0",
            "0f3a09c1-17.4294967296",
        ] {
            assert_eq!(bad.parse::<Cursor>(), Err(BadCursor), "{bad}");
        }
    }
}
