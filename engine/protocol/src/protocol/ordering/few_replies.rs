//! Which learners reply to a decree with many clients (protocol.md section 5.2).
//!
//! On a LAN, each reply costs the learner and the client about as much as a signature check. So only f+1
//! learners reply to such a decree, in turn. Each other learner still replies if
//!
//! - it has no recent vote of one of them, which may be down or slow;
//! - it has lately answered a retry of that client. So a silent learner costs a client one retry;
//! - that client has lately asked for all replies, because the second one was often late;
//! - the replies are long, so that the session table may not keep them until a retry.

use std::collections::BTreeMap;
use std::time::Duration;

use super::witness::Witness;
use crate::protocol::member::Member;
use crate::types::{ClientId, Decree, NodeId, NodeSet, Time};

/// With fewer clients in a decree, all learners reply.
pub(super) const CLIENTS_MIN: usize = 8;
/// All learners send a client replies that are longer than this together.
pub(super) const SHORT_BYTES_MAX: usize = 512;
/// A learner keeps up if it has voted for one of this many decrees before the present one.
const BEHIND_MAX: u64 = 2;
/// How long a client gets all replies after a retry.
const RETRY_COUNTS_FOR: Duration = Duration::from_mins(10);
/// If more clients have retried in that time, all clients get all replies.
const RETRYING_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Retrying {
    until: BTreeMap<ClientId, Time>,
    all_until: Time,
}

impl Retrying {
    /// The learner has found the reply to a retry of this client, or the client has asked.
    pub fn add(&mut self, client: ClientId, now: Time) {
        if self.until.len() == RETRYING_MAX {
            self.until.retain(|_, until| now < *until);
        }
        if self.until.len() == RETRYING_MAX {
            self.until.clear();
            self.all_until = now + RETRY_COUNTS_FOR;
        }
        self.until.insert(client, now + RETRY_COUNTS_FOR);
    }

    pub fn has(&self, client: ClientId, now: Time) -> bool {
        now < self.all_until || self.until.get(&client).is_some_and(|until| now < *until)
    }
}

/// Whether `node` is one of the first `count` learners for a decree. They take turns.
pub(super) fn has_turn(learners: NodeSet, node: NodeId, decree: Decree, count: usize) -> bool {
    let all = learners.len() as u64;
    let place = learners.iter().take_while(|other| *other < node).count() as u64;
    (place + all - decree.0 % all) % all < count as u64
}

/// Whether f+1 other learners have the turn for this decree, and keep up. They reply in full.
pub(super) fn others_reply(member: &Member, witness: &Witness, decree: Decree) -> bool {
    let learners = member.learners();
    let count = member.quorums().reply;
    let mut repliers = learners
        .iter()
        .filter(|node| has_turn(learners, *node, decree, count));
    repliers.all(|node| node != member.me && witness.of(node).decree.plus(BEHIND_MAX) >= decree)
}
