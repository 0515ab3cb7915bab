//! Who has changed the cluster, when, and how: replicated state from protocol version 5 on.
//!
//! *Bounds.* Signed changes and each member's own have separate room, so nobody alone pushes out the
//! entries of others.

mod words;

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use twostep_crypto::PublicIdentity;

use super::edits::Edit;
use super::members::{Members, Owner};
use super::retention::setting::RetentionSetting;
use crate::configuration::Configuration;
use crate::types::{ClientId, NodeId, NodeSet};

pub const SIGNED_MAX: usize = 4096;
pub const OWN_MAX: usize = 256;
const ITEMS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct History {
    /// Ascending by position.
    entries: VecDeque<Arc<Entry>>,
}

/// An entry pushes out only those of its own room.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Room<'a> {
    Signed,
    Member(&'a str),
    FormerMembers,
    /// Those without a member.
    OtherAdmins,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Counts all entries, from 1.
    pub position: u64,
    pub decree: u64,
    /// The agreed time. Nanoseconds.
    pub time: u64,
    /// False if one admin has acted without the signatures.
    pub is_signed: bool,
    pub signers: Vec<Named>,
    pub items: Vec<Item>,
    /// How many further items it had.
    pub omitted: u64,
}

/// A client with the name that it had at the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    pub client: ClientId,
    pub owner: Option<Owner>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    pub what: Happening,
    /// The client that it concerns.
    pub whom: Option<Named>,
}

/// The position of a variant is its number in snapshots and on the wire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Happening {
    /// Any but `NextEpoch`, which is too long.
    Edited(Edit),
    Revoked,
    Planned(EpochSummary),
    Withdrawn,
    Retention(RetentionSetting),
    ConsumerDeleted {
        name: String,
        at_once: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochSummary {
    epoch: u32,
    joining: Vec<NamedNode>,
    leaving: Vec<NamedNode>,
    new_admins: Vec<Named>,
    leaving_admins: Vec<Named>,
    /// Each setting that changes, with its new value.
    settings: Vec<(String, String)>,
}

/// A node with the member that it had at the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct NamedNode {
    node: u16,
    member: Option<String>,
}

impl Named {
    /// `keys` may also be the id of the client.
    pub(super) fn of(keys: ClientId, members: &Members) -> Named {
        let client = members.keys.client_of(keys);
        let owner = members.name(client).cloned();
        Named { client, owner }
    }
}

impl EpochSummary {
    pub(super) fn new(
        now: &Configuration,
        next: &Configuration,
        members: &Members,
    ) -> EpochSummary {
        let named = |NodeId(node)| {
            let owner = members.all().iter().find(|it| it.1.nodes.contains(&node));
            let member = owner.map(|(name, _)| name.clone());
            NamedNode { node, member }
        };
        let changing = |nodes: NodeSet| nodes.minus(next.stayed()).iter().map(named).collect();
        let only_in = |one: &Configuration, other: &Configuration| {
            let admins = one
                .admins()
                .identities
                .iter()
                .map(PublicIdentity::client_id);
            let only = admins.filter(|admin| other.admins().get(*admin).is_none());
            only.take(ITEMS_MAX)
                .map(|admin| Named::of(admin, members))
                .collect()
        };
        let before = settings(now);
        let mut settings = settings(next);
        settings.retain(|one| !before.contains(one));
        if next.time_set_back().is_some() {
            settings.push(("time".to_owned(), "now".to_owned()));
        }
        EpochSummary {
            epoch: next.epoch().0,
            joining: changing(next.nodes()),
            leaving: changing(now.nodes()),
            new_admins: only_in(next, now),
            leaving_admins: only_in(now, next),
            settings,
        }
    }
}

/// These names and values are replicated state, too.
fn settings(epoch: &Configuration) -> Vec<(String, String)> {
    let own = [
        ("mode", epoch.model().to_string()),
        ("f", epoch.f().to_string()),
        ("signatures", epoch.admins().needed.to_string()),
        ("version", epoch.version().to_string()),
        ("release", epoch.release().to_string()),
    ];
    let limits = serde_json::to_value(epoch.limits()).expect("limits are numbers");
    let limits = limits.as_object().into_iter().flatten();
    let mut limits = Vec::from_iter(limits.map(|(name, it)| (name.clone(), it.to_string())));
    // A feature of serde_json changes their order.
    limits.sort();
    let own = own.into_iter().map(|(name, it)| (name.to_owned(), it));
    own.chain(limits).collect()
}

impl Entry {
    fn room<'a>(&'a self, members: &Members) -> Room<'a> {
        match self.signers.first().and_then(|it| it.owner.as_ref()) {
            _ if self.is_signed => Room::Signed,
            Some(owner) if members.all().contains_key(&owner.member) => Room::Member(&owner.member),
            Some(_) => Room::FormerMembers,
            None => Room::OtherAdmins,
        }
    }

    /// Returns false if it has no item to leave out.
    pub(super) fn shorten(&mut self) -> bool {
        let has_items = self.items.pop().is_some();
        self.omitted += u64::from(has_items);
        has_items
    }
}

impl History {
    /// The position of the newest entry, or 0.
    pub fn newest(&self) -> u64 {
        self.entries.back().map_or(0, |it| it.position)
    }

    /// Gives the entry its position.
    pub fn push(&mut self, mut entry: Entry, members: &Members) {
        entry.position = self.newest() + 1;
        entry.omitted = entry.items.len().saturating_sub(ITEMS_MAX) as u64;
        entry.items.truncate(ITEMS_MAX);
        let entry = Arc::new(entry);
        self.entries.push_back(Arc::clone(&entry));
        self.trim(entry.room(members), members);
        self.trim(Room::FormerMembers, members);
    }

    fn trim(&mut self, room: Room<'_>, members: &Members) {
        let max = match room {
            Room::Signed | Room::FormerMembers => SIGNED_MAX,
            Room::Member(_) | Room::OtherAdmins => OWN_MAX,
        };
        let neighbours = self.entries.iter().filter(|it| it.room(members) == room);
        let mut excess = neighbours.count().saturating_sub(max);
        self.entries.retain(|it| {
            let goes = excess > 0 && it.room(members) == room;
            excess -= usize::from(goes);
            !goes
        });
    }

    /// Ascending.
    pub fn after(&self, position: u64) -> impl Iterator<Item = &Arc<Entry>> {
        let first = self.entries.partition_point(|it| it.position <= position);
        self.entries.range(first..)
    }

    /// Takes the next entry of a snapshot.
    pub fn feed(&mut self, entry: Arc<Entry>) {
        self.entries.push_back(entry);
    }
}
