//! Cursors without their cluster, which can be compared.

use twostep_engine::{Client, Cursor, Decree};

/// A point in the order: behind the operation with this index, or behind a whole decree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place(pub Decree, pub u32);

impl Place {
    pub fn of(cursor: Cursor) -> Place {
        Place(cursor.decree, cursor.index)
    }

    pub fn behind(decree: Decree) -> Place {
        Place(decree, u32::MAX)
    }

    pub fn cursor(self, client: &Client) -> Cursor {
        client.cursor(self.0, self.1)
    }
}
