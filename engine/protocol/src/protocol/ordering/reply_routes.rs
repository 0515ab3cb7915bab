//! Which link gets the replies of a session, if several processes have one identity (protocol.md
//! section 5.2).
//!
//! A process *claims* its sessions at each learner, with a `Query` that nobody answers. Replies to a
//! session that nobody has claimed go to all links of the identity. A claim that is lost or out of date
//! costs one retry, because the client then claims the session again.

use std::collections::BTreeMap;

use arrayvec::ArrayVec;

use crate::configuration::Limits;
use crate::machine::{Asker, To};
use crate::message::{Message, Outcome, Reply, ReplyEntries};
use crate::protocol::turn::Turn;
use crate::types::{ClientId, Decree, SessionId};

/// A question that begins with these bytes is a claim. Each session follows as `decree u64 | index u32`.
const MARK: &[u8; 16] = b"\0twostep/claims\0";
/// A claim without sessions asks for the replies of all learners (`few_replies.rs`).
pub const ALL_REPLIES: &[u8] = MARK;
const SESSION_BYTES: usize = 12;
/// One message for more processes than this goes to all of them.
const OWNERS_MAX: usize = 8;

/// The questions that claim these sessions. None is longer than `bytes_max`.
pub fn claims(sessions: &[SessionId], bytes_max: usize) -> impl Iterator<Item = Vec<u8>> {
    let each = bytes_max.saturating_sub(MARK.len()) / SESSION_BYTES;
    let groups = sessions.chunks(each.max(1)).filter(move |_| each > 0);
    groups.map(|group| {
        let mut question = MARK.to_vec();
        for session in group {
            question.extend(session.decree.0.to_le_bytes());
            question.extend(session.index.to_le_bytes());
        }
        question
    })
}

#[derive(Debug, Default)]
pub(crate) struct ReplyRoutes {
    owners: BTreeMap<ClientId, BTreeMap<SessionId, Asker>>,
    len: usize,
}

impl ReplyRoutes {
    /// Returns whether the question is a claim. Beyond the limits of the session table, a client's oldest
    /// claim gives way.
    pub fn on_question(
        &mut self,
        (client, asker): (ClientId, Asker),
        question: &[u8],
        limits: &Limits,
    ) -> bool {
        let Some(sessions) = question.strip_prefix(MARK) else {
            return false;
        };
        let own = self.owners.entry(client).or_default();
        for session in sessions.as_chunks::<SESSION_BYTES>().0 {
            let [decree @ .., a, b, c, d] = *session;
            let session = SessionId {
                decree: Decree(u64::from_le_bytes(decree)),
                index: u32::from_le_bytes([a, b, c, d]),
            };
            self.len += usize::from(own.insert(session, asker).is_none());
            if own.len() > limits.sessions_per_client_max as usize
                || self.len > limits.sessions_max as usize
            {
                self.len -= usize::from(own.pop_first().is_some());
            }
        }
        if own.is_empty() {
            self.owners.remove(&client);
        }
        true
    }

    /// Sends a message that stands for these replies.
    pub fn send(
        &mut self,
        (client, entries): (ClientId, ReplyEntries<'_>),
        message: &Message<'_>,
        turn: &mut Turn<'_>,
    ) {
        let Some(owners) = self.owners_of(client, entries) else {
            return turn.fx.send(To::Client(client), message);
        };
        for owner in owners {
            turn.fx.send_to_asker(client, owner, message);
        }
    }

    /// Also forgets the claims of sessions that have ended.
    fn owners_of(
        &mut self,
        client: ClientId,
        entries: ReplyEntries<'_>,
    ) -> Option<ArrayVec<Asker, OWNERS_MAX>> {
        let (own, mut owners, mut last) = (self.owners.get_mut(&client)?, ArrayVec::new(), None);
        for entry in entries.iter() {
            let Reply {
                session, outcome, ..
            } = entry.ok()?;
            if last.replace(session) != Some(session) {
                let owner = *own.get(&session)?;
                if !owners.contains(&owner) {
                    owners.try_push(owner).ok()?;
                }
            }
            if matches!(outcome, Outcome::SessionLapsed) {
                self.len -= usize::from(own.remove(&session).is_some());
            }
        }
        Some(owners)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::wire::write_replies;
    use crate::types::Seq;

    const ALICE: ClientId = ClientId([1; 16]);
    const BOB: ClientId = ClientId([2; 16]);
    /// The session of this decree has ended.
    const CLOSED: u64 = 50;

    fn claim(routes: &mut ReplyRoutes, client: ClientId, link: u64, decrees: &[u64]) {
        let limits = Limits {
            sessions_per_client_max: 4,
            sessions_max: 6,
            ..Limits::default()
        };
        let sessions = Vec::from_iter(decrees.iter().map(|decree| SessionId::new(*decree, 7)));
        for question in claims(&sessions, MARK.len() + 2 * SESSION_BYTES) {
            assert!(routes.on_question((client, Asker { lane: 0, link }), &question, &limits));
        }
        assert!(!routes.on_question((client, Asker::default()), b"a read", &limits));
    }

    /// The links that get replies to these sessions. None: all of them.
    fn links(routes: &mut ReplyRoutes, client: ClientId, decrees: &[u64]) -> Option<Vec<u64>> {
        let reply = |decree: &u64| Reply {
            session: SessionId::new(*decree, 7),
            seq: Seq(1),
            decree: Decree(99),
            outcome: if *decree == CLOSED {
                Outcome::SessionLapsed
            } else {
                Outcome::Executed(b"")
            },
        };
        let mut bytes = Vec::new();
        write_replies(decrees.iter().map(reply), &mut bytes);
        let owners = routes.owners_of(client, ReplyEntries::new(&bytes))?;
        Some(owners.iter().map(|owner| owner.link).collect())
    }

    /// Release 0.3.0 sends and reads these bytes.
    #[test]
    fn claims_keep_their_pinned_bytes() {
        let pinned: &[u8] = b"\0twostep/claims\0\
            \x02\x01\0\0\0\0\0\0\x03\0\0\0\
            \x04\0\0\0\0\0\0\0\x05\0\0\0";
        let sessions = [SessionId::new(0x0102, 3), SessionId::new(4, 5)];
        assert_eq!(Vec::from_iter(claims(&sessions, 100)), [pinned]);
    }

    #[test]
    fn replies_go_to_the_links_that_claimed_their_sessions_last() {
        let mut routes = ReplyRoutes::default();
        claim(&mut routes, ALICE, 10, &[1, 2, 3]);
        claim(&mut routes, ALICE, 11, &[3]);
        claim(&mut routes, BOB, 12, &[1]);
        assert_eq!(links(&mut routes, ALICE, &[1, 2]), Some(vec![10]));
        assert_eq!(links(&mut routes, ALICE, &[3, 1, 3]), Some(vec![11, 10]));
        assert_eq!(links(&mut routes, ALICE, &[1, 4]), None);
    }

    #[test]
    fn a_claim_ends_with_its_session() {
        let mut routes = ReplyRoutes::default();
        claim(&mut routes, ALICE, 10, &[1, CLOSED]);
        assert_eq!(links(&mut routes, ALICE, &[CLOSED]), Some(vec![10]));
        assert_eq!(
            (links(&mut routes, ALICE, &[CLOSED]), routes.len),
            (None, 1)
        );
    }

    #[test]
    fn a_client_with_too_many_claims_loses_only_its_own() {
        let mut routes = ReplyRoutes::default();
        claim(&mut routes, ALICE, 10, &[1, 2, 3, 4, 5]);
        claim(&mut routes, BOB, 11, &[6, 7, 8]);
        assert_eq!(routes.len, 6);
        assert_eq!(links(&mut routes, ALICE, &[1]), None);
        assert_eq!(links(&mut routes, ALICE, &[2, 5]), Some(vec![10]));
        assert_eq!(links(&mut routes, BOB, &[6]), None);
        assert_eq!(links(&mut routes, BOB, &[7, 8]), Some(vec![11]));
    }
}
