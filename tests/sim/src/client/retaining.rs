//! Sends the requests about retention and named consumers that the world gives a client.

use twostep_engine::client::SessionHandle;
use twostep_engine::client::call_history::End;
use twostep_engine::types::{Decree, Seq, SessionId, Time};

use super::SimClient;

/// A client has one such call at a time, and does not repeat one that fails.
#[derive(Debug, Default)]
pub(crate) struct RetentionCalls {
    /// The request that waits for a session.
    pub unsent: Option<Vec<u8>>,
    pub(super) open: Option<OpenCall>,
    pub replies: Vec<RetentionReply>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct OpenCall {
    pub token: u64,
    session: SessionId,
    seq: Seq,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RetentionReply {
    pub decree: Decree,
    pub session: SessionId,
    pub seq: Seq,
    pub bytes: Vec<u8>,
}

impl RetentionCalls {
    pub fn is_idle(&self) -> bool {
        self.unsent.is_none() && self.open.is_none()
    }
}

impl SimClient {
    pub(super) fn send_retention_call(&mut self, handle: SessionHandle, now: Time) {
        if self.retention.unsent.is_none() || !self.can_call(handle, &self.sessions[&handle]) {
            return;
        }
        let request = self.retention.unsent.take().expect("it has one");
        self.token += 1;
        let called = self.core.administer(handle, &request, self.token, now);
        let session = self.sessions.get_mut(&handle).expect("it is open");
        session.on_call(self.token);
        self.retention.open = Some(OpenCall {
            token: self.token,
            session: session.id.expect("only open sessions take calls"),
            seq: called.expect("there is room"),
        });
    }

    pub(super) fn end_retention_call(&mut self, handle: SessionHandle, end: End) {
        let OpenCall { session, seq, .. } = self.retention.open.take().expect("it was sent");
        if let Some(session) = self.sessions.get_mut(&handle) {
            session.in_flight -= 1;
        }
        if let End::Committed {
            decree,
            reply: Some(bytes),
        } = end
        {
            self.retention.replies.push(RetentionReply {
                decree,
                session,
                seq,
                bytes,
            });
        }
    }
}
