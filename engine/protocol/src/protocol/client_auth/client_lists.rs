//! How a node that does not execute requests gets the list of clients (protocol.md section 10).
//!
//! Learners change the list when they execute an admin's request. Each `Status` says how many changes a node
//! knows. A node that knows fewer and does not execute asks for the list, and takes the one that f+1 learners sent
//! alike (mode `crash`: one).
//!
//! Until then it may refuse a new client, or take requests of a revoked one. Others vote for what it refuses, and
//! learners execute nothing of revoked clients. So the list never decides what is executed.

use std::collections::BTreeMap;
use std::sync::Arc;

use twostep_crypto::Context;

use crate::clients::ClientDirectory;
use crate::machine::Refusal;
use crate::message::{Message, Status};
use crate::protocol::turn::Turn;
use crate::types::{Digest, NodeId};

/// The digests of the lists that learners sent, until enough of them are equal.
#[derive(Debug, Default)]
pub(crate) struct ClientLists(BTreeMap<NodeId, Digest>);

impl ClientLists {
    /// This node does not execute. Asks a learner that knows more changes.
    pub fn on_status(learner: NodeId, status: Status, turn: &mut Turn<'_>) {
        let known = turn.member.verifier.directory().changes();
        if status.changes > known && turn.member.learners().contains(learner) {
            turn.send_to(learner, &Message::AskClients);
        }
    }

    pub fn answer(asker: NodeId, turn: &mut Turn<'_>) -> Result<(), Refusal> {
        let list = turn.member.verifier.directory().to_bytes();
        if !turn.may_serve(asker, list.len()) {
            return Err(Refusal::Share);
        }
        turn.send_to(asker, &Message::Clients { list: &list });
        Ok(())
    }

    /// A learner sent its list.
    pub fn take(
        &mut self,
        learner: NodeId,
        list: &[u8],
        turn: &mut Turn<'_>,
    ) -> Result<(), Refusal> {
        let member = turn.member;
        let digest = member.scope.digest(Context::Clients, list);
        self.0.insert(learner, digest);
        let equal = self.0.values().filter(|other| **other == digest).count();
        if equal >= member.quorums().pull {
            let list = ClientDirectory::parse(list).ok_or(Refusal::WrongBody)?;
            member.verifier.update(&Arc::new(list));
            self.0.clear();
        }
        Ok(())
    }
}
