//! Sends the decision of admins to skip a block, while the learners stand still at that block.

use std::io;

use super::host::{Application, ClientLoop, ClientTurn};
use super::{CallOutcome, ClientCore, ClientOptions, OpenError, SessionHandle};
use crate::message::skip::SkipDecision;
use crate::types::{SessionId, Time};

/// Asks the cluster to order `decision`. This blocks until learners execute again, or until the
/// deadline of a call. Only the state machine can tell what became of the block.
///
/// # Errors
/// If the client's loop fails.
pub fn send_skip(options: ClientOptions, decision: &SkipDecision) -> io::Result<()> {
    let mut sending = Sending {
        request: Some(decision.to_bytes()),
        connect_by: Time(0) + options.connect_timeout,
        has_ended: false,
    };
    let client = ClientLoop::new(options.setup, &options.nodes, options.tuning);
    let ran = client.and_then(|mut client| client.run(&mut sending));
    ran.map_err(io::Error::other)
}

struct Sending {
    /// Until it is sent.
    request: Option<Vec<u8>>,
    connect_by: Time,
    has_ended: bool,
}

impl Application for Sending {
    fn opened(&mut self, _: Time, _: SessionHandle, _: u64, _: Result<SessionId, OpenError>) {}

    fn done(&mut self, _: Time, _: SessionHandle, _: u64, _: CallOutcome<'_>) {
        self.has_ended = true;
    }

    fn turn(&mut self, client: &mut ClientTurn<'_>) {
        if let Some(request) = self.request.take_if(|_| client.reachable()) {
            let session = client.core.assume_session();
            self.has_ended = client
                .core
                .administer(session, &request, 0, client.now)
                .is_err();
        }
        self.has_ended |= self.request.is_some() && self.connect_by <= client.now;
    }

    fn deadline(&self, _: &ClientCore) -> Option<Time> {
        self.request.as_ref().map(|_| self.connect_by)
    }

    fn stopping(&self) -> bool {
        self.has_ended
    }
}
