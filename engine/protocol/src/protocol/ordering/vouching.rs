//! Mode `lean`: when a node takes the body of a reported, bound or decided value (lean.md, "Trusted
//! clients").
//!
//! A trusted client can make a bundle with a bad signature and good tags for some nodes. Correct nodes then
//! differ on whether it is authentic. They must not differ on whether its value counts.
//!
//! | the body counts if | because |
//! |---|---|
//! | this node verifies it | |
//! | f+1 acceptors have sent a body of this value | one is correct, and holds only bodies that count |
//! | its decree is certified | it is decided, and no new leader will ask for it |
//!
//! Bounded: one set of senders for each value that this node needs and cannot verify.

use std::collections::BTreeMap;

use twostep_net::pool::Body;

use crate::machine::Refusal;
use crate::message::batch::Batch;
use crate::protocol::ordering::Ordering;
use crate::protocol::turn::Turn;
use crate::types::{Decree, NodeId, NodeSet, Value};

/// The acceptors that sent a body which this node did not verify.
pub(super) type Senders = BTreeMap<(Decree, Value), NodeSet>;

impl Ordering {
    /// Parses the body of a value that this node needs. In mode `lean` it must be authentic.
    pub fn take_body(
        &mut self,
        from: NodeId,
        (decree, value): (Decree, Value),
        body: Body,
        turn: &mut Turn<'_>,
    ) -> Result<Batch, Refusal> {
        let batch = turn.member.parse(body)?;
        if batch.value() != value {
            return Err(Refusal::WrongBody);
        }
        self.check_body(from, decree, batch, turn)
    }

    /// The same for a body whose digest is right.
    pub fn check_body(
        &mut self,
        from: NodeId,
        decree: Decree,
        batch: Batch,
        turn: &mut Turn<'_>,
    ) -> Result<Batch, Refusal> {
        let (member, value) = (turn.member, batch.value());
        if !member.is_lean() || decree <= self.checkpoints.certified.low() {
            return Ok(batch);
        }
        let mut senders = self
            .senders
            .get(&(decree, value))
            .copied()
            .unwrap_or_default();
        if member.acceptors().contains(from) {
            senders.insert(from);
        }
        if senders.len() >= member.quorums().vouch {
            return Ok(batch);
        }
        let verified = if turn.peers.has_spent_checks(from, turn.now) {
            Err(Refusal::Share)
        } else {
            member.verify(&batch)
        };
        if verified == Err(Refusal::Unauthentic) {
            turn.peers.on_bad_signature(from, turn.now);
        }
        if verified.is_err() {
            // Each report may name a window of values, and so may the plan and the learner.
            let most = (member.acceptors().len() as u64 + 2) * member.window();
            if self.senders.len() as u64 >= most {
                self.senders.clear();
            }
            self.senders.insert((decree, value), senders);
        }
        verified.map(|()| batch)
    }

    /// Whether this node got a body of this value that it did not verify, and holds none yet.
    pub fn doubts(&self, decree: Decree, value: Value) -> bool {
        self.senders.contains_key(&(decree, value)) && self.body(decree, value).is_none()
    }
}
