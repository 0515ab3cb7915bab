//! Records a run of new requests of one session with one look-up.
//!
//! The table ends in the same state as after [`SessionTable::judge`] and [`SessionTable::record`] for
//! each of them.

use super::history::{History, SEQS};
use super::{Fingerprint, SessionTable};
use crate::types::{ClientId, Decree, Seq, SessionId};

/// A session while it executes requests of one decree.
#[derive(Debug)]
pub(in crate::execution) struct Run<'a> {
    history: &'a mut History,
    decree: Decree,
    /// The most bytes of replies that the session stores.
    bytes_max: usize,
    /// Up to this many stored bytes, the next reply takes no room from other sessions.
    roomy_bytes: u64,
}

impl Run<'_> {
    /// Whether the request with this seq is new, and may be recorded here.
    #[inline]
    pub fn takes(&self, seq: Seq) -> bool {
        takes(self.history, seq, self.roomy_bytes)
    }

    /// Notes the execution of a request that it [takes](Self::takes).
    #[inline]
    pub fn record(&mut self, seq: Seq, operation: Fingerprint, reply: Option<&[u8]>) {
        self.history.execute(seq, operation, self.decree);
        if let Some(reply) = reply.filter(|reply| reply.len() <= self.bytes_max) {
            self.history.forget_down_to(self.bytes_max - reply.len());
            self.history.keep(seq, reply);
        }
    }
}

fn takes(history: &History, seq: Seq, roomy_bytes: u64) -> bool {
    let ahead = seq.0.saturating_sub(history.executed().max);
    (1..=SEQS).contains(&ahead) && history.reply_bytes() as u64 <= roomy_bytes
}

impl SessionTable {
    /// Calls `work` if a run can begin with this request, and returns whether it did. `work` must
    /// record that request.
    pub(in crate::execution) fn run(
        &mut self,
        client: ClientId,
        (session, seq): (SessionId, Seq),
        decree: Decree,
        work: impl FnOnce(&mut Run<'_>),
    ) -> bool {
        let Some(slot) = self.find(client, session) else {
            return false;
        };
        let (history, bytes_max) = (&self.session(slot).history, self.session_reply_bytes_max);
        let others = self.reply_bytes - history.reply_bytes() as u64;
        let roomy_bytes = self
            .reply_bytes_total_max
            .checked_sub(others + bytes_max as u64);
        let Some(roomy_bytes) = roomy_bytes.filter(|bytes| takes(history, seq, *bytes)) else {
            return false;
        };
        self.last = slot;
        self.session_mut(slot).active = decree;
        self.touch(slot);
        self.change_history(slot, |history| {
            work(&mut Run {
                history,
                decree,
                bytes_max,
                roomy_bytes,
            });
        });
        true
    }
}
