//! Which client has which keys, for the clients that have got new ones.
//!
//! Links, bundles and the list of clients name *keys*, by their digest. Sessions, producers, consumers
//! and followers name *clients*, by the digest of their first keys.

use std::collections::{BTreeMap, BTreeSet};

use crate::clients::{ClientDirectory, ClientEntry};
use crate::types::ClientId;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyTable {
    /// The present keys of each client.
    present: BTreeMap<ClientId, ClientId>,
    /// The client of all keys but its first, while the list of clients remembers them.
    clients: BTreeMap<ClientId, ClientId>,
}

impl KeyTable {
    #[cfg(test)]
    pub const EMPTY: KeyTable = KeyTable {
        present: BTreeMap::new(),
        clients: BTreeMap::new(),
    };

    /// For whom the requests of these keys run. Replaced keys get an id that no listed client has.
    #[inline]
    pub fn actor(&self, keys: ClientId) -> ClientId {
        match self.clients.get(&keys) {
            Some(client) if self.present.get(client) == Some(&keys) => *client,
            None if self.present.contains_key(&keys) => complement(keys),
            _ => keys,
        }
    }

    /// The inverse of [`actor`](Self::actor).
    #[inline]
    pub fn keys_of(&self, actor: ClientId) -> ClientId {
        match self.present.get(&actor) {
            Some(keys) => *keys,
            None if self.present.contains_key(&complement(actor)) => complement(actor),
            None => actor,
        }
    }

    /// The client that has or had these keys.
    pub fn client_of(&self, keys: ClientId) -> ClientId {
        self.clients.get(&keys).copied().unwrap_or(keys)
    }

    /// Whether their client has got other keys since.
    pub fn are_replaced(&self, keys: ClientId) -> bool {
        self.keys_of(self.client_of(keys)) != keys
    }

    pub fn knows(&self, keys: ClientId) -> bool {
        self.clients.contains_key(&keys) || self.present.contains_key(&keys)
    }

    pub fn replace(&mut self, client: ClientId, keys: ClientId) {
        self.insert(keys, client, true);
    }

    /// The entry that gives these rights to the client that has or had its keys. So replaced keys stay
    /// out while their client is listed.
    pub fn with_present_keys(&mut self, entry: ClientEntry, list: &ClientDirectory) -> ClientEntry {
        let keys = entry.public.client_id();
        if !self.are_replaced(keys) {
            return entry;
        }
        let client = self.client_of(keys);
        let Some(present) = list.get(self.keys_of(client)) else {
            self.forget(client);
            return entry;
        };
        ClientEntry {
            public: present.public,
            ..entry
        }
    }

    /// All keys of this client become strangers to each other.
    pub fn forget(&mut self, client: ClientId) {
        self.present.remove(&client);
        self.clients.retain(|_, owner| *owner != client);
    }

    /// Keeps only the keys that the list of clients has or remembers.
    pub fn retain(&mut self, known: &BTreeSet<ClientId>) {
        self.present.retain(|_, keys| known.contains(keys));
        let present = &self.present;
        self.clients
            .retain(|keys, client| known.contains(keys) && present.contains_key(client));
    }

    pub fn is_empty(&self) -> bool {
        self.present.is_empty()
    }

    /// The clients above this one that have got new keys, ascending.
    pub fn clients_after(&self, after: ClientId) -> impl Iterator<Item = ClientId> {
        let later = self.present.range(after..).map(|(client, _)| *client);
        later.filter(move |client| *client != after)
    }

    /// Keys, their client, and whether it still has them.
    pub fn rows(&self) -> impl Iterator<Item = (ClientId, ClientId, bool)> {
        let rows = self.clients.iter();
        rows.map(|(keys, client)| (*keys, *client, self.keys_of(*client) == *keys))
    }

    pub fn insert(&mut self, keys: ClientId, client: ClientId, are_present: bool) {
        self.clients.insert(keys, client);
        if are_present {
            self.present.insert(client, keys);
        }
    }
}

/// The first keys of a client have the id of the client itself, so once replaced they need another one.
/// Nobody can make keys with this digest.
fn complement(id: ClientId) -> ClientId {
    ClientId(id.0.map(|byte| !byte))
}
