//! Who may send requests to a cluster, and who may change that.
//!
//! The cluster file names the first clients and the admins. From then on the list is replicated state: admins
//! change it with ordered requests ([`crate::message::admin`]), so all learners have the same list after each
//! decree (protocol.md section 10).

#![deny(missing_docs)]

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context, PublicIdentity, Scope};

use crate::types::{ClientId, Digest};

/// The length of an encoded [`ClientEntry`]. Bytes.
pub const CLIENT_BYTES: usize = 64 + 1 + 4;

/// How many revoked clients a directory remembers.
const REVOKED_MAX: usize = 1024;

/// What a cluster knows of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientEntry {
    /// Its public keys. The client's id follows from them.
    pub public: PublicIdentity,
    /// The operator trusts it not to lie. In mode `lean` its tags are enough.
    pub trusted: bool,
    /// It may ask questions, and no operation of it is executed.
    pub read_only: bool,
    /// The most open sessions of this client, if that is fewer than the cluster allows each one.
    pub sessions_max: Option<u32>,
}

impl ClientEntry {
    /// A client with the limits of the cluster.
    pub fn new(public: PublicIdentity) -> ClientEntry {
        ClientEntry {
            public,
            trusted: false,
            read_only: false,
            sessions_max: None,
        }
    }

    /// Appends [`CLIENT_BYTES`] bytes.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.public.to_bytes());
        out.push(u8::from(self.trusted) | u8::from(self.read_only) << 1);
        out.extend_from_slice(&self.sessions_max.unwrap_or(0).to_le_bytes());
    }

    /// Decodes an entry. Each has one encoding.
    pub fn read(bytes: &[u8; CLIENT_BYTES]) -> Option<ClientEntry> {
        let (public, rest) = bytes.split_first_chunk::<64>()?;
        let (&flags, sessions_max) = rest.split_first()?;
        let sessions_max = u32::from_le_bytes(sessions_max.try_into().ok()?);
        (flags <= 3).then_some(ClientEntry {
            public: PublicIdentity::from_bytes(public).ok()?,
            trusted: flags & 1 != 0,
            read_only: flags & 2 != 0,
            sessions_max: (sessions_max > 0).then_some(sessions_max),
        })
    }
}

/// The clients of a cluster after one decree.
///
/// It remembers the clients that were revoked last. A leader may have proposed their requests before it learned
/// of that. Acceptors still vote for such a proposal, and learners execute none of these requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientDirectory {
    changes: u64,
    clients: BTreeMap<ClientId, ClientEntry>,
    /// Oldest first.
    revoked: VecDeque<ClientEntry>,
    /// The clients that may not read the order.
    withheld: BTreeSet<ClientId>,
}

impl ClientDirectory {
    /// The first clients of a cluster.
    pub fn new(clients: impl IntoIterator<Item = ClientEntry>) -> ClientDirectory {
        let mut directory = ClientDirectory::default();
        for entry in clients {
            directory.clients.insert(entry.public.client_id(), entry);
        }
        directory
    }

    /// How many changes admins have made so far, to this list or anything else.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The number of clients.
    pub fn len(&self) -> usize {
        self.clients.len()
    }

    /// Whether it lists no client.
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// A client that may send requests.
    pub fn get(&self, client: ClientId) -> Option<&ClientEntry> {
        self.clients.get(&client)
    }

    /// Whether this client may only ask questions.
    pub fn is_read_only(&self, client: ClientId) -> bool {
        self.get(client).is_some_and(|entry| entry.read_only)
    }

    /// Whether admins have withheld the order from this client, or have revoked the client.
    pub fn is_order_withheld(&self, client: ClientId) -> bool {
        self.withheld.contains(&client) || self.get(client).is_none() && self.has_revoked(client)
    }

    /// All clients, ascending by id.
    pub fn iter(&self) -> impl Iterator<Item = (ClientId, &ClientEntry)> {
        self.clients.iter().map(|(client, entry)| (*client, entry))
    }

    /// The clients that were revoked last, oldest first.
    pub fn revoked(&self) -> impl Iterator<Item = &ClientEntry> {
        self.revoked.iter()
    }

    /// Whether the client was revoked, and the directory still knows it.
    pub fn has_revoked(&self, client: ClientId) -> bool {
        let mut revoked = self.revoked.iter();
        revoked.any(|entry| entry.public.client_id() == client)
    }

    /// Counts a change.
    pub fn count_change(&mut self) {
        self.changes += 1;
    }

    /// Adds a client, or gives it other rights.
    pub fn set(&mut self, entry: ClientEntry) {
        let client = entry.public.client_id();
        self.forget(client);
        self.withheld.remove(&client);
        self.clients.insert(client, entry);
    }

    /// Removes this client from the revoked ones.
    pub(crate) fn forget(&mut self, client: ClientId) {
        self.revoked
            .retain(|revoked| revoked.public.client_id() != client);
    }

    /// Like [`set`](Self::set), for a client that may not read the order.
    pub fn set_without_order(&mut self, entry: ClientEntry) {
        self.set(entry);
        self.withheld.insert(entry.public.client_id());
    }

    /// Removes a client. Returns whether there was one.
    pub fn revoke(&mut self, client: ClientId) -> bool {
        let Some(entry) = self.clients.remove(&client) else {
            return false;
        };
        self.withheld.remove(&client);
        if self.revoked.len() == REVOKED_MAX {
            self.revoked.pop_front();
        }
        self.revoked.push_back(entry);
        true
    }

    /// The length of [`ClientDirectory::to_bytes`].
    pub fn encoded_len(&self) -> usize {
        8 + 4
            + 4
            + (self.clients.len() + self.revoked.len()) * CLIENT_BYTES
            + 16 * self.withheld.len()
    }

    /// `changes u64 | count u32 | client … | count u32 | revoked client … | id without the order …`.
    /// Equal directories have equal bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        let count = |len: usize| u32::try_from(len).expect("a directory fits a message");
        bytes.extend_from_slice(&self.changes.to_le_bytes());
        bytes.extend_from_slice(&count(self.clients.len()).to_le_bytes());
        self.clients
            .values()
            .for_each(|entry| entry.write(&mut bytes));
        bytes.extend_from_slice(&count(self.revoked.len()).to_le_bytes());
        self.revoked
            .iter()
            .for_each(|entry| entry.write(&mut bytes));
        bytes.extend(self.withheld.iter().flat_map(|client| client.0));
        bytes
    }

    /// Decodes a directory. None if these are not exactly the bytes of one.
    pub fn parse(bytes: &[u8]) -> Option<ClientDirectory> {
        let (changes, rest) = bytes.split_first_chunk()?;
        let (clients, rest) = read_entries(rest)?;
        let (revoked, rest) = read_entries(rest)?;
        let directory = ClientDirectory {
            changes: u64::from_le_bytes(*changes),
            revoked: revoked.into(),
            withheld: rest.as_chunks().0.iter().copied().map(ClientId).collect(),
            ..ClientDirectory::new(clients)
        };
        (directory.to_bytes() == bytes).then_some(directory)
    }

    /// A digest of the whole list, for a quick comparison between nodes.
    pub fn digest(&self, scope: &Scope) -> Digest {
        scope.digest(Context::Clients, &self.to_bytes())
    }
}

fn read_entries(bytes: &[u8]) -> Option<(Vec<ClientEntry>, &[u8])> {
    let (count, rest) = bytes.split_first_chunk()?;
    let len = (u32::from_le_bytes(*count) as usize).checked_mul(CLIENT_BYTES)?;
    let (entries, rest) = rest.split_at_checked(len)?;
    let entries = entries.as_chunks::<CLIENT_BYTES>().0.iter();
    Some((entries.map(ClientEntry::read).collect::<Option<_>>()?, rest))
}

/// Who may change a running cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admins {
    /// Each of them is a client, too.
    pub identities: Vec<PublicIdentity>,
    /// How many of them must sign a change.
    pub needed: usize,
}

impl Admins {
    /// The admin with this client id.
    pub fn get(&self, client: ClientId) -> Option<&PublicIdentity> {
        let mut identities = self.identities.iter();
        identities.find(|public| public.client_id() == client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::testing::identity;

    fn entry(seed: u8) -> ClientEntry {
        ClientEntry::new(identity(seed).public())
    }

    #[test]
    fn a_directory_has_one_encoding() {
        let mut directory = ClientDirectory::new([entry(1), entry(2)]);
        directory.set(ClientEntry {
            trusted: true,
            read_only: true,
            sessions_max: Some(3),
            ..entry(3)
        });
        assert!(directory.revoke(entry(2).public.client_id()));
        directory.count_change();
        let bytes = directory.to_bytes();
        assert_eq!(bytes.len(), directory.encoded_len());
        assert_eq!(ClientDirectory::parse(&bytes), Some(directory));
        for len in 0..bytes.len() {
            assert_eq!(ClientDirectory::parse(&bytes[..len]), None);
        }
        // The same clients in another order.
        let mut swapped = bytes.clone();
        swapped[12..12 + 2 * CLIENT_BYTES].rotate_left(CLIENT_BYTES);
        assert_eq!(ClientDirectory::parse(&swapped), None);
    }

    #[test]
    fn a_revoked_client_is_remembered_until_it_comes_back() {
        let (one, client) = (entry(1), entry(1).public.client_id());
        let mut directory = ClientDirectory::new([one]);
        assert!(directory.revoke(client) && !directory.revoke(client));
        assert!(directory.get(client).is_none() && directory.has_revoked(client));
        directory.set(one);
        assert!(directory.get(client).is_some() && !directory.has_revoked(client));
    }
}
