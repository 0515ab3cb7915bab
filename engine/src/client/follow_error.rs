//! Why the order cannot be read.

use thiserror::Error;

use super::service::ReadError;
use crate::order::reader::Missing;
use crate::types::Decree;

/// Why a follower cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FollowError {
    /// Retention has removed the decree, or all learners say that no copy is left.
    #[error(
        "the learners do not keep decree {0} any more. To lose nothing, copy the checkpoint of a \
         peer that has read further, read the missing part from a restored backup, or bring back \
         nodes that keep more. Only if none of these exists, skip the gap: follow from `oldest`, \
         or from a newer decree. A longer retention prevents this (`twostep cluster set \
         retention=…`, or order_bytes; without journals: stream_bytes). If the decree is lost, \
         `twostep status --dir NODE-DIR` says so"
    )]
    Gone(Decree),
    /// The nodes do not know the stream, or not this part of it.
    #[error(
        "the nodes do not serve this; run the same release as they do, and switch the cluster with `twostep cluster set version=2`"
    )]
    Unsupported,
    /// The client has ended, or `reply_bytes_max` has no room for a page.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The order has not come so far.
    #[error(
        "decree {wanted} is beyond the end of the order, decree {newest}; it belongs to another \
         cluster, or is beyond the backup from which this one was restored"
    )]
    Beyond {
        /// Where the follower was to begin.
        wanted: Decree,
        /// The newest decree.
        newest: Decree,
    },
    /// The cursor names another cluster.
    #[error(
        "the cursor belongs to another cluster; one that was restored from a backup without the \
         order has a new order, so begin again; after a second restore, go back to a cursor within \
         the backup"
    )]
    OtherCluster,
    /// Admins have withheld the order from this client, or have revoked or replaced its keys.
    #[error(
        "this client may not read the order: admins have revoked or replaced its keys, or have added it with `--no-order`"
    )]
    Withheld,
}

impl FollowError {
    pub(crate) fn of(missing: Missing, decree: u64) -> FollowError {
        match missing {
            Missing::Gone { .. } => FollowError::Gone(Decree(decree)),
            Missing::Withheld => FollowError::Withheld,
        }
    }
}
