//! The organisations of a cluster, and what each owns: replicated state (`engine/docs/members.md`).

pub(crate) mod keys;
pub(crate) mod names;
pub(crate) mod roster;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use twostep_protocol::__private::forget_revoked;

use self::keys::KeyTable;
use crate::clients::ClientDirectory;
use crate::configuration::Configuration;
use crate::types::{ClientId, NodeId, Timestamp};

pub const MEMBERS_MAX: usize = 64;
/// A member alone may try to replace keys this often in each period.
pub const REKEYS_MAX: u32 = 60;
pub const REKEY_PERIOD: Duration = Duration::from_secs(60);
/// A member's share of the keys that the list remembers. At its full rate, each stays for a period, so
/// that acceptors still know the keys of a proposal in flight.
pub(super) const REPLACED_MAX: usize = 128;
/// Only signed changes revoke, so no member alone can displace the names of revoked clients.
pub(super) const FORMER_MAX: usize = 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    members: BTreeMap<String, Member>,
    /// Only listed clients have an owner.
    owners: BTreeMap<ClientId, Owner>,
    /// The last owners of revoked clients, whose operations stay in the order. They give no rights.
    former: BTreeMap<ClientId, Former>,
    pub keys: KeyTable,
    /// The list of clients counts these changes, too. The numbers of signed changes skip them.
    pub unsigned_changes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub nodes: BTreeSet<u16>,
    /// How many changes it has made alone.
    pub changes: u64,
    /// Admins have expelled it, and the epoch with its nodes or admins has yet to end.
    pub is_leaving: bool,
    /// The number of the present period, and the attempts in it.
    rate: (u64, u32),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub member: String,
    pub label: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Former {
    /// Later revocations have higher numbers.
    number: u64,
    owner: Owner,
}

/// What people call a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientName {
    pub client: ClientId,
    /// The id of its present keys.
    pub keys: ClientId,
    pub owner: Option<Owner>,
    /// The owner that a revoked client had last.
    pub former_owner: Option<Owner>,
}

/// A piece of the table in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MembersFrame {
    UnsignedChanges(u64),
    Member(String, Member),
    Owner(ClientId, Owner),
    /// The keys, their client, and whether it still has them.
    Keys(ClientId, ClientId, bool),
    Former(ClientId, Former),
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.label {
            Some(label) => write!(f, "{}/{label}", self.member),
            None => f.write_str(&self.member),
        }
    }
}

impl Member {
    /// Counts an attempt to replace keys alone. Returns false if it has made too many lately.
    pub(super) fn count_attempt(&mut self, now: Timestamp) -> bool {
        let period = Duration::from_nanos(now.0).as_secs() / REKEY_PERIOD.as_secs();
        if self.rate.0 != period {
            self.rate = (period, 0);
        }
        let may = self.rate.1 < REKEYS_MAX;
        self.rate.1 += u32::from(may);
        may
    }
}

impl Members {
    #[cfg(test)]
    pub const NONE: Members = Members {
        members: BTreeMap::new(),
        owners: BTreeMap::new(),
        former: BTreeMap::new(),
        keys: KeyTable::EMPTY,
        unsigned_changes: 0,
    };

    /// Whether the cluster has no member. Clients may have got new keys all the same.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn all(&self) -> &BTreeMap<String, Member> {
        &self.members
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Member> {
        self.members.get_mut(name)
    }

    pub fn owner(&self, client: ClientId) -> Option<&Owner> {
        self.owners.get(&client)
    }

    /// The present owner, or the last one of a revoked client. Only for people to read.
    pub fn name(&self, client: ClientId) -> Option<&Owner> {
        self.owner(client).or_else(|| self.former_owner(client))
    }

    fn former_owner(&self, client: ClientId) -> Option<&Owner> {
        Some(&self.former.get(&client)?.owner)
    }

    pub fn member_of(&self, client: ClientId) -> Option<&str> {
        Some(&self.owner(client)?.member)
    }

    pub fn clients_of(&self, member: &str) -> Vec<ClientId> {
        let own = self.owners.iter().filter(|(_, it)| it.member == member);
        own.map(|(client, _)| *client).collect()
    }

    /// Whether the member has another client with this label.
    pub(super) fn is_taken(&self, owner: &Owner, client: ClientId) -> bool {
        let Some(label) = &owner.label else {
            return false;
        };
        self.owners.iter().any(|(other, it)| {
            let is_equal = |other: &String| other.eq_ignore_ascii_case(label);
            *other != client && it.member == owner.member && it.label.as_ref().is_some_and(is_equal)
        })
    }

    pub(super) fn add(&mut self, name: &str) {
        self.members.entry(name.to_owned()).or_default();
    }

    pub(super) fn set_owner(&mut self, client: ClientId, owner: Owner) {
        self.owners.insert(client, owner);
    }

    pub(super) fn set_node(&mut self, node: u16, member: &str) {
        for (name, one) in &mut self.members {
            one.nodes.remove(&node);
            one.nodes.extend((name == member).then_some(node));
        }
    }

    /// Revokes all its clients, too. Returns whether it had any.
    pub(super) fn remove(&mut self, name: &str, clients: &mut ClientDirectory) -> bool {
        self.members.remove(name);
        let own = self.clients_of(name);
        for client in &own {
            clients.revoke(self.keys.keys_of(*client));
        }
        self.disown(&own);
        !own.is_empty()
    }

    /// These clients have an owner, and are revoked.
    fn disown(&mut self, revoked: &[ClientId]) {
        let last = self.former.values().map(|it| it.number).max().unwrap_or(0);
        for (number, client) in (last + 1..).zip(revoked) {
            let owner = self.owners.remove(client).expect("it has an owner");
            self.former.insert(*client, Former { number, owner });
        }
        let newest = last + revoked.len() as u64;
        self.former
            .retain(|_, it| it.number + FORMER_MAX as u64 > newest);
    }

    /// Makes the member's next rotation displace its own oldest keys, if it has its share.
    pub(super) fn make_room(&self, name: &str, clients: &mut ClientDirectory) {
        let revoked = clients.revoked().map(|entry| entry.public.client_id());
        let is_own = |keys: &ClientId| self.member_of(self.keys.client_of(*keys)) == Some(name);
        let own = Vec::from_iter(revoked.filter(is_own));
        if own.len() >= REPLACED_MAX {
            forget_revoked(clients, own[0]);
        }
    }

    /// An epoch has begun. Returns whether that has revoked a client.
    pub(super) fn enter(&mut self, epoch: &Configuration, clients: &mut ClientDirectory) -> bool {
        let leaving = self.members.iter().filter(|(_, it)| it.is_leaving);
        let mut has_revoked = false;
        for name in Vec::from_iter(leaving.map(|(name, _)| name.clone())) {
            has_revoked |= self.remove(&name, clients);
        }
        self.drop_plan(epoch);
        has_revoked
    }

    /// No change of this epoch's nodes or admins waits any more.
    pub(super) fn drop_plan(&mut self, epoch: &Configuration) {
        for member in self.members.values_mut() {
            member.is_leaving = false;
            member
                .nodes
                .retain(|node| epoch.nodes().contains(NodeId(*node)));
        }
    }

    /// A restored cluster has other nodes.
    pub(super) fn drop_nodes(&mut self) {
        for member in self.members.values_mut() {
            member.is_leaving = false;
            member.nodes.clear();
        }
    }

    /// Forgets what the list of clients no longer has.
    pub(super) fn follow(&mut self, clients: &ClientDirectory) {
        if !self.keys.is_empty() {
            let revoked = clients.revoked().map(|entry| entry.public.client_id());
            let listed = clients.iter().map(|(keys, _)| keys);
            self.keys.retain(&revoked.chain(listed).collect());
        }
        let is_listed = |client: &ClientId| clients.get(self.keys.keys_of(*client)).is_some();
        self.former.retain(|client, _| !is_listed(client));
        let revoked = Vec::from_iter(self.owners.keys().copied().filter(|it| !is_listed(it)));
        self.disown(&revoked);
    }

    /// The first `count` clients above this one that have a name or new keys, ascending.
    pub fn names_after(&self, after: ClientId, count: usize) -> Vec<ClientName> {
        let above = (Excluded(after), Unbounded);
        let mut all = BTreeSet::from_iter(self.keys.clients_after(after).take(count));
        all.extend(self.owners.range(above).take(count).map(|it| *it.0));
        all.extend(self.former.range(above).take(count).map(|it| *it.0));
        let name = |client| ClientName {
            client,
            keys: self.keys.keys_of(client),
            owner: self.owner(client).cloned(),
            former_owner: self.former_owner(client).cloned(),
        };
        all.into_iter().take(count).map(name).collect()
    }

    /// Empty in a cluster that has never had a member or new keys.
    pub(crate) fn image(&self) -> impl Iterator<Item = MembersFrame> {
        let count = (self.unsigned_changes > 0).then_some(self.unsigned_changes);
        let members = self.members.iter();
        let members = members.map(|(name, it)| MembersFrame::Member(name.clone(), it.clone()));
        let owners = self.owners.iter();
        let owners = owners.map(|(client, it)| MembersFrame::Owner(*client, it.clone()));
        let keys = self.keys.rows();
        let keys =
            keys.map(|(keys, client, are_present)| MembersFrame::Keys(keys, client, are_present));
        let count = count.map(MembersFrame::UnsignedChanges).into_iter();
        let former = self.former.iter();
        let former = former.map(|(client, it)| MembersFrame::Former(*client, it.clone()));
        count.chain(members).chain(owners).chain(keys).chain(former)
    }

    pub(crate) fn feed(&mut self, frame: MembersFrame) {
        match frame {
            MembersFrame::UnsignedChanges(count) => self.unsigned_changes = count,
            MembersFrame::Member(name, member) => drop(self.members.insert(name, member)),
            MembersFrame::Owner(client, owner) => self.set_owner(client, owner),
            MembersFrame::Former(client, former) => drop(self.former.insert(client, former)),
            MembersFrame::Keys(keys, client, are_present) => {
                self.keys.insert(keys, client, are_present);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_revoked_clients_keep_their_names() {
        let (mut members, nobody) = (Members::default(), ClientDirectory::default());
        // The ids descend, so their order cannot pass for that of the revocations.
        let id = |number: usize| ClientId((u128::MAX - number as u128).to_be_bytes());
        for number in 0..=FORMER_MAX {
            let owner = Owner {
                member: "acme".to_owned(),
                label: None,
            };
            members.set_owner(id(number), owner);
            members.follow(&nobody);
        }
        assert_eq!(members.former.len(), FORMER_MAX);
        assert!(members.name(id(0)).is_none() && members.name(id(1)).is_some());
    }
}
