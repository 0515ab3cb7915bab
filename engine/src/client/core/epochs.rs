//! Goes on in the next epoch: with other members, keys and quorums, but the same sessions and calls.

use std::sync::Arc;

use twostep_crypto::{Identity, WeakKey};

use super::ClientCore;
use crate::client::setup::{AuthenticatorKeys, ClientSetup};
use crate::configuration::Configuration;
use crate::types::{NodeSet, Time};

impl ClientCore {
    /// Sends all calls without an answer again, in the new epoch. Learners execute each once, since they keep their
    /// sessions. The host reports the links that it still has.
    pub fn enter(
        &mut self,
        configuration: Arc<Configuration>,
        identity: Arc<Identity>,
        now: Time,
    ) -> Result<(), WeakKey> {
        let ClientCore {
            scope,
            mut sender,
            learners,
            proposers,
            contacts,
            needed_links,
            reply_quorum,
            belief,
            mut newest,
            dates,
            matching,
            tentative,
            receipts,
            request_bytes_max,
            reply_bytes_max,
            ..
        } = ClientCore::new(ClientSetup {
            keys: AuthenticatorKeys::derive(&configuration, &identity)?,
            configuration,
            identity,
            tuning: self.tuning,
            seed: self.nonces,
        });
        self.dates.enter(dates);
        newest.raise(self.newest.get());
        sender.name_client(self.sender.named);
        (self.scope, self.sender) = (scope, sender);
        (self.learners, self.proposers, self.contacts) = (learners, proposers, contacts);
        self.needed_links = needed_links;
        self.receipts = receipts;
        (self.reply_quorum, self.links) = (reply_quorum, NodeSet::EMPTY);
        (self.belief, self.newest) = (belief, newest);
        (self.matching, self.tentative) = (matching, tentative);
        (self.request_bytes_max, self.reply_bytes_max) = (request_bytes_max, reply_bytes_max);
        for call in self
            .sessions
            .iter_mut()
            .flat_map(|session| &mut session.calls)
        {
            // Each epoch has its own f liars, so their answers must not add up.
            call.tally.reset();
            // The back-off begins anew: nodes drop the next copy if they are not in this epoch yet.
            // Two copies still say that it was repeated.
            call.sent = call.sent.min(2);
        }
        // Only mode `crash` has leases. Elsewhere the answer of the leader alone is never enough.
        self.tuning.read_lease &= reply_quorum == 1;
        self.is_served = false;
        self.reads.begin_again();
        self.retransmit_all(now);
        Ok(())
    }
}
