//! What a journal gives the replica of a node that starts.

use std::cell::Cell;

use crate::message::Checkpoint;
use crate::message::record::Record;
use crate::protocol::{Execute, Replica, RestoreError, Setup};

pub struct Restoration<'a> {
    pub setup: Setup,
    /// The checkpoint of the state with which the executor begins.
    pub base: Option<Checkpoint>,
    pub records: &'a mut dyn Iterator<Item = Record>,
    /// Executes again what the node had learned.
    pub execute: Execute<'a>,
    /// It is final once all records are read.
    pub lacks_state: &'a Cell<bool>,
}

impl Restoration<'_> {
    pub fn replica(self) -> Result<Replica, RestoreError> {
        let mut replica =
            Replica::restore(self.setup, self.base.as_ref(), self.records, self.execute)?;
        if self.lacks_state.get() {
            replica.begin_without_state();
        }
        replica.ask_witnesses();
        Ok(replica)
    }
}
