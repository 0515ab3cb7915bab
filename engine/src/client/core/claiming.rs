//! Tells the learners which sessions this process has, so that others with its identity get no replies to
//! them. It does so for a new session, on a new link, and with a retry.

use twostep_protocol::__private::{ALL_REPLIES, Rule, claims};

use super::ClientCore;
use crate::client::ClientEffects;
use crate::message::Message;
use crate::types::{Decree, NodeSet, SessionId};

/// What the next flush claims.
#[derive(Debug, Default)]
pub(super) struct DueClaims {
    /// These sessions, at all learners.
    pub sessions: Vec<SessionId>,
    /// All sessions, at these nodes.
    pub nodes: NodeSet,
}

fn claim_of(question: &[u8]) -> Message<'_> {
    Message::Query {
        number: 0,
        floor: Decree::NONE,
        fresh: false,
        question,
    }
}

impl ClientCore {
    pub(super) fn ask_for_all_replies(&self, fx: &mut dyn ClientEffects) {
        if Rule::ClaimedSessions.holds_in(self.sender.configuration.version()) {
            fx.send(self.linked(self.learners), &claim_of(ALL_REPLIES));
        }
    }

    pub(super) fn send_claims(&mut self, fx: &mut dyn ClientEffects) {
        if self.claims.sessions.is_empty() && self.claims.nodes.is_empty() {
            return;
        }
        let DueClaims { sessions, nodes } = std::mem::take(&mut self.claims);
        if !Rule::ClaimedSessions.holds_in(self.sender.configuration.version()) {
            return;
        }
        let linked = self.linked(self.learners);
        let (others, all) = (linked.minus(nodes), self.by_id.keys().copied());
        let all = Vec::from_iter(all.take_while(|_| others != linked));
        for (to, sessions) in [(others, sessions), (linked.minus(others), all)] {
            for question in claims(&sessions, self.request_bytes_max).filter(|_| !to.is_empty()) {
                fx.send(to, &claim_of(&question));
            }
        }
    }
}
