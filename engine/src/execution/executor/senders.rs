//! For which client a bundle runs (`engine/docs/members.md`, "New keys").
//!
//! The protocol knows only keys: it gets replies and usage under their id. The tables know only clients.

use twostep_protocol::__private::{Rule, by_keys, named_client};

use super::Executor;
use crate::execution::state_machine::StateMachine;
use crate::message::batch::BundleView;
use crate::types::ClientId;

#[derive(Clone, Copy)]
pub(super) struct Sent<'a> {
    /// With the id of its keys, and without their mark.
    pub signed: BundleView<'a>,
    /// The same with the id for which its requests run.
    pub own: BundleView<'a>,
    /// False if followers would report another client. Then none of its calls may run.
    pub is_named_right: bool,
}

/// A bundle of a batch, with the id of its keys.
#[inline]
pub(super) fn signed(bundle: BundleView<'_>, version: u32) -> BundleView<'_> {
    if Rule::Members.holds_in(version) {
        by_keys(bundle)
    } else {
        bundle
    }
}

impl<S: StateMachine> Executor<S> {
    #[inline]
    pub(super) fn sender_of<'a>(&self, signed: BundleView<'a>) -> Sent<'a> {
        let mut own = signed;
        own.client = self.actor(signed.client);
        Sent {
            signed,
            own,
            is_named_right: own.client == named_client(&signed),
        }
    }

    #[inline]
    pub(super) fn actor(&self, keys: ClientId) -> ClientId {
        self.registry.members().keys.actor(keys)
    }

    /// Under which id the replies to this client travel.
    #[inline]
    pub(super) fn keys_of(&self, client: ClientId) -> ClientId {
        self.registry.roster().keys_of(client)
    }

    /// The answer to an Open that has named another client than the one which has its keys.
    pub(super) fn correction(&self, sent: &Sent<'_>) -> Option<[u8; 16]> {
        let client = sent.own.client;
        (!sent.is_named_right && self.registry.roster().get(client).is_some()).then_some(client.0)
    }
}
