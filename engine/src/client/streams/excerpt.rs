//! A part of the order as the learners sent it. Only compressed operations take memory of their own.

use crate::client::follow_error::FollowError;
use crate::client::follower::Follower;
use crate::execution::entries::{Entry, Unpacked};
use crate::execution::stream::OrderedOperation;
use crate::types::Decree;

/// The result of one read. It may begin before the cursor of its follower.
#[derive(Debug)]
pub struct Excerpt {
    /// The last one may be cut short.
    decrees: Vec<Unpacked>,
    /// In protocol version 1 it takes the place of `decrees`. It may end within a decree.
    page: Vec<OrderedOperation>,
    next: Decree,
}

impl Excerpt {
    /// Waits for the next decrees, which may have no operations. Dropping the future loses nothing.
    ///
    /// # Errors
    /// [`FollowError`].
    pub async fn read(follower: &mut Follower<'_>) -> Result<Excerpt, FollowError> {
        let (decrees, page) = match follower.pages {
            Some(_) => (Vec::new(), follower.advance().await?),
            None => (follower.read_parts().await?, Vec::new()),
        };
        Ok(Excerpt {
            decrees,
            page,
            next: follower.next_decree(),
        })
    }

    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> + Send {
        let paged = self.page.iter().enumerate().map(|(at, one)| Entry {
            ends_decree: one.decree < self.page.get(at + 1).map_or(self.next, |it| it.decree),
            ..Entry::plain(one)
        });
        let whole = self.decrees.iter().flat_map(Unpacked::entries);
        whole.chain(paged)
    }

    /// What it holds in memory.
    pub fn bytes(&self) -> usize {
        self.sizes().sum()
    }

    /// The largest part that a follower can only hold as a whole.
    pub fn indivisible_bytes(&self) -> usize {
        self.sizes().max().unwrap_or(0)
    }

    fn sizes(&self) -> impl Iterator<Item = usize> {
        let whole = self.decrees.iter().map(|part| {
            let one = &part.decree;
            // A note is there as it came, and parsed.
            let note = one.note.assembled_bytes() + size_of_val(&one.note.skipped[..]);
            2 * (size_of_val(one) + note) + one.batch.body().len() + part.unpacked_bytes()
        });
        let paged = self.page.iter();
        whole.chain(paged.map(|one| size_of_val(one) + one.operation.len()))
    }
}
