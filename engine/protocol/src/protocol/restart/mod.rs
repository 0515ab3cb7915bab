//! How a node goes on after a restart, and comes back after a lost disk (protocol.md section 5.5).
//!
//! | file | what |
//! |---|---|
//! | [`replay`] | what the records of a journal say together |
//! | `restore` | a replica as its journal describes it, and its first step |
//! | [`witness`] | how a node learns that its journal is an old copy |
//! | [`lost_disk`] | what a node without its journal has to learn from the others |
//! | `rejoin` | how it asks them and takes part again |

pub(crate) mod rejoin;
pub mod replay;
mod restore;
pub mod witness;

pub(crate) use self::rejoin::without_disks;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicU64;

use self::witness::{Inquiry, LaterVotes};
use crate::message::batch::Batch;
use crate::message::{BoundPlan, Checkpoint};
use crate::protocol::lost_disk::PromiseRecovery;
use crate::types::{Decree, Digest, NodeId, Time};

#[doc(hidden)]
pub use crate::protocol::lost_disk;

/// Executes a decree again. Returns the digest of all results up to it, and whether the host makes a
/// snapshot of the state after it.
pub type Execute<'a> = &'a mut dyn FnMut(Decree, &Batch) -> (Digest, bool);

#[derive(Default)]
pub(crate) struct Restart {
    /// What the first step after a restart does.
    pub actions: Option<Box<RestartActions>>,
    /// What the others remember, while this node has lost its disk.
    pub recovery: Option<PromiseRecovery>,
    /// What a restarted node asks the learners.
    pub inquiry: Option<Inquiry>,
    /// It was not an acceptor when it restarted, so it asks in the first epoch that makes it one.
    pub defers_inquiry: bool,
    pub later_votes: LaterVotes,
    /// The nodes for which it fills the order if it leads.
    filling: BTreeMap<NodeId, rejoin::Filling>,
    /// The goal of `fill_window`. A host sees its replica only through a shared reference.
    window_filled_at: AtomicU64,
    /// A node that it has never heard has been silent since then.
    listens_since: Option<Time>,
}

#[derive(Debug, Default)]
pub struct RestartActions {
    /// It leads its regency and lost what it proposed in it, or is in mode `crash`. Or it rejoined
    /// and has not voted for the next regency yet.
    steps_back: bool,
    /// The snapshot above which it executed again.
    base: Decree,
    /// Checkpoints that it executed or installed, but has not signed yet.
    unsigned: VecDeque<Checkpoint>,
    /// Mode `lean`, as leader: what followed from its voucher. It cannot know whether it endorsed
    /// that.
    endorses: Option<BoundPlan>,
}
