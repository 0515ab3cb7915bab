//! The ends of the order in few round trips, for a caller that asks often.

use futures_util::future::try_join;

use crate::client::consumers::ConsumerError;
use crate::client::consumers::requests::{in_time, read_state};
use crate::client::pool::SessionPool;
use crate::execution::retention::wire::RetentionRequest;
use crate::types::Decree;

/// The decrees behind [`SessionPool::order_ends`].
#[derive(Clone, Copy, Debug)]
pub struct EndDecrees {
    /// The newest decree that the agreed retention has given up. It never falls.
    pub expired: Decree,
    /// The same, or a later one that the learners no longer serve.
    pub removed: Decree,
    /// No later decree has an operation.
    pub last_operation: Decree,
}

impl EndDecrees {
    /// A fresh read. `expired` is from an earlier one, so that no question waits for another.
    ///
    /// # Errors
    /// [`ConsumerError`]. It is safe to ask again.
    pub async fn read(pool: &SessionPool, expired: Decree) -> Result<EndDecrees, ConsumerError> {
        let removed = async { Ok(in_time(pool, pool.client().removed_decree(expired)).await) };
        let (state, removed) = try_join(read_state(pool, &RetentionRequest::Show), removed).await?;
        Ok(EndDecrees {
            expired: Decree(state.expired),
            removed: removed??.max(Decree(state.expired)),
            last_operation: Decree(state.newest_operation),
        })
    }
}
