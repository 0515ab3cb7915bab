//! The rights of clients. The list has them under the ids of their present keys.

use std::collections::BTreeSet;

use super::Members;
use crate::clients::{ClientDirectory, ClientEntry};
use crate::types::ClientId;

#[derive(Clone, Copy, Debug)]
pub struct Roster<'a> {
    pub list: &'a ClientDirectory,
    pub members: &'a Members,
}

impl<'a> Roster<'a> {
    #[cfg(test)]
    pub fn without_members(list: &'a ClientDirectory) -> Roster<'a> {
        static NONE: Members = Members::NONE;
        let members = &NONE;
        Roster { list, members }
    }

    #[inline]
    pub fn keys_of(self, client: ClientId) -> ClientId {
        self.members.keys.keys_of(client)
    }

    pub fn get(self, client: ClientId) -> Option<&'a ClientEntry> {
        self.list.get(self.keys_of(client))
    }

    pub fn is_read_only(self, client: ClientId) -> bool {
        self.list.is_read_only(self.keys_of(client))
    }

    pub fn is_order_withheld(self, client: ClientId) -> bool {
        self.list.is_order_withheld(self.keys_of(client))
    }

    pub fn has_revoked(self, client: ClientId) -> bool {
        self.list.has_revoked(self.keys_of(client))
    }

    /// All for which [`has_revoked`](Self::has_revoked) holds.
    pub fn revoked(self) -> BTreeSet<ClientId> {
        let keys = self.list.revoked().map(|entry| entry.public.client_id());
        keys.map(|keys| self.members.keys.actor(keys)).collect()
    }
}
