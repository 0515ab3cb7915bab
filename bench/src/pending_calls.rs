//! The calls that a load has under way, each with its purpose and its entry in the history.
//!
//! A call's token is its place in a list. Places are reused, so the list is as long as the most
//! calls that were ever under way at once. When the load ends, the remaining calls are unknown in
//! the history.

use twostep_engine::client::{CallOutcome, CallRefused, SessionHandle};
use twostep_engine::types::{Seq, SessionId};

use crate::history::HistoryWriter;
use crate::load_error::LoadError;

/// An open session: how the client core names it, and how the cluster does.
pub type OpenSession = (SessionHandle, SessionId);

#[derive(Debug)]
pub(crate) struct PendingCall {
    session: SessionId,
    seq: Seq,
    invoked: u64,
    /// Empty unless a history is written.
    operation: Vec<u8>,
}

#[derive(Debug)]
pub struct PendingCalls<T> {
    calls: Vec<Option<(PendingCall, T)>>,
    free: Vec<usize>,
    /// Buffers of operations that have ended.
    spare: Vec<Vec<u8>>,
    history: HistoryWriter,
}

impl<T> PendingCalls<T> {
    pub fn new(history: HistoryWriter) -> PendingCalls<T> {
        PendingCalls {
            calls: Vec::new(),
            free: Vec::new(),
            spare: Vec::new(),
            history,
        }
    }

    /// Lets `make` make a call with its token; `purpose` gets the call's number. After an error
    /// nothing is under way.
    pub fn call(
        &mut self,
        session: SessionId,
        operation: &[u8],
        make: impl FnOnce(u64) -> Result<Seq, CallRefused>,
        purpose: impl FnOnce(Seq) -> T,
    ) -> Result<Seq, CallRefused> {
        let begun = self.begin(session, operation, make)?;
        let seq = begun.seq;
        self.keep(begun, purpose(seq));
        Ok(seq)
    }

    /// The first half of [`call`](Self::call). [`keep`](Self::keep) must follow at once.
    pub(crate) fn begin(
        &mut self,
        session: SessionId,
        operation: &[u8],
        make: impl FnOnce(u64) -> Result<Seq, CallRefused>,
    ) -> Result<PendingCall, CallRefused> {
        let invoked = self.history.time();
        let place = self.free.last().copied().unwrap_or(self.calls.len());
        let seq = make(place as u64)?;
        let mut copy = Vec::new();
        if self.history.is_on() {
            copy = self.spare.pop().unwrap_or_default();
            copy.clear();
            copy.extend_from_slice(operation);
        }
        Ok(PendingCall {
            session,
            seq,
            invoked,
            operation: copy,
        })
    }

    pub(crate) fn keep(&mut self, call: PendingCall, purpose: T) {
        match self.free.pop() {
            Some(free) => self.calls[free] = Some((call, purpose)),
            None => self.calls.push(Some((call, purpose))),
        }
    }

    /// Ends a call and returns its purpose.
    pub fn ended(&mut self, token: u64, outcome: &CallOutcome<'_>) -> T {
        let (call, purpose) = self.remove(token);
        let (session, seq) = (call.session, call.seq);
        self.history
            .record(call.invoked, session, seq, &call.operation, outcome);
        if self.history.is_on() {
            self.spare.push(call.operation);
        }
        purpose
    }

    /// Ends a call that had no effect, and returns its purpose.
    pub(crate) fn take(&mut self, token: u64) -> T {
        self.remove(token).1
    }

    fn remove(&mut self, token: u64) -> (PendingCall, T) {
        let place = usize::try_from(token).expect("tokens are places");
        self.free.push(place);
        self.calls[place].take().expect("a call ends once")
    }

    /// Completes the history.
    pub fn finish(&mut self) -> Result<(), LoadError> {
        for (call, _) in self.calls.drain(..).flatten() {
            let (session, seq) = (call.session, call.seq);
            let unknown = CallOutcome::Unknown { session, seq };
            self.history
                .record(call.invoked, session, seq, &call.operation, &unknown);
        }
        std::mem::take(&mut self.history).finish()
    }
}
