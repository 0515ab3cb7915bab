//! Counts what clients use, and refuses their operations at the quota (protocol.md section 18).
//!
//! Usage changes only at the end of a decree. So one decree may take a client above its quota, and
//! no check is needed within a run of operations.

use super::Executor;
use super::ordered_append::{Guard, OrderedAppend};
use crate::execution::producers::wire::{ProducerAnswer, Refusal};
use crate::execution::state_machine::StateMachine;
use crate::message::batch::Request;
use crate::types::{ClientId, Decree};

impl<S: StateMachine> Executor<S> {
    /// How many bytes the client may still append, after the last executed decree. None without a
    /// quota, and 0 at or above it.
    pub(crate) fn quota_room(&self, client: ClientId) -> Option<u64> {
        let room = self.stream().usage().room(client);
        // A node may have got a quota before it became a learner of the chain.
        room.filter(|_| !self.registry.makes_blocks(client))
    }

    pub(super) fn is_quota_full(&self, client: ClientId) -> bool {
        self.quota_room(client) == Some(0)
    }

    /// Whether its session would take this request. Only then may the quota refuse it: a copy of an
    /// executed request must get its old reply.
    pub(super) fn is_new(&self, client: ClientId, request: &Request<'_>) -> bool {
        !self.sessions.settled(client, request.session, request.seq)
    }

    /// Counts a repeated or refused append, given its answer. A gap does not count, because a leader
    /// can cause it by reordering.
    pub(super) fn charge_objected(
        &mut self,
        client: ClientId,
        head: &Request<'_>,
        append: &OrderedAppend<'_>,
        answer: &[u8],
    ) {
        if let Guard::Name(_) = append.guard
            && let Some(ProducerAnswer::Refused(Refusal::Gap { .. })) =
                ProducerAnswer::parse(answer)
        {
            return;
        }
        self.charges.add_other(client, &[head.operation]);
        self.charge_members(client, append);
    }

    /// Counts the members and the annex of an append that has appended nothing. Its head counts separately.
    pub(super) fn charge_members(&mut self, client: ClientId, append: &OrderedAppend<'_>) {
        if append.has_head() {
            self.charges.add_other(client, append.members());
        }
        if let Some(annex) = append.annex_request {
            self.charges.add_other(client, &[annex]);
        }
    }

    /// Enters the charges of a decree into the table. The retention table must have seen the decree.
    pub(super) fn count_usage(&mut self, decree: Decree) {
        let limited = self
            .stream()
            .usage()
            .take_limited_decree(decree, &self.charges);
        let mut retention = self.stream().retention();
        // A decree with only parts has no mark, so unfinished parts could fill a quota for ever.
        retention.let_expire(limited);
        let outside = retention.last_outside();
        drop(retention);
        let mut usage = self.recent.shared().usage();
        usage.on_decree(decree, &mut self.charges, outside, self.registry.roster());
    }
}
