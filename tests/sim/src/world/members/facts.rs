//! What the order has made of the members, by the words of the manual.

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::configuration::Configuration;
use twostep_engine::types::{ClientId, NodeId};

const MINUTE_NS: u64 = 60_000_000_000;
const ALONE_PER_MINUTE: usize = 60;

#[derive(Default)]
pub(super) struct Facts {
    pub members: BTreeSet<String>,
    /// It is expelled, and goes with the next epoch.
    pub leaving: Option<String>,
    pub owners: BTreeMap<ClientId, String>,
    pub nodes: BTreeMap<u16, String>,
    /// Each client with all its keys after the first ones. The last are the present ones.
    pub later_keys: BTreeMap<ClientId, Vec<ClientId>>,
    pub revoked: BTreeSet<ClientId>,
    pub expelled: Vec<ClientId>,
    pub read_only: BTreeSet<ClientId>,
    pub alone: Vec<Alone>,
    /// The same, and the refused ones for an own client under the right number.
    pub attempts: Vec<Alone>,
    /// The requests with signed changes that have taken effect.
    pub made: BTreeSet<Vec<u8>>,
    pub history: Vec<Noted>,
    epoch: u32,
}

/// A member has replaced keys without the signatures.
pub(super) struct Alone {
    pub member: String,
    pub time_ns: u64,
}

/// What the history must say of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Noted {
    pub decree: u64,
    pub time_ns: u64,
    pub is_signed: bool,
    /// Each with its member.
    pub signers: BTreeMap<ClientId, Option<String>>,
}

/// What the rate of a member says of its next change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rate {
    Allows,
    /// It depends on where the minutes begin.
    Open,
    Forbids,
}

impl Facts {
    pub fn keys_of(&self, client: ClientId) -> ClientId {
        let later = self.later_keys.get(&client).and_then(|all| all.last());
        later.copied().unwrap_or(client)
    }

    /// The first keys and all later ones.
    pub fn all_keys_of(&self, client: ClientId) -> Vec<ClientId> {
        let later = self.later_keys.get(&client).into_iter().flatten();
        [client].into_iter().chain(later.copied()).collect()
    }

    pub fn member_of(&self, client: ClientId) -> Option<&str> {
        self.owners.get(&client).map(String::as_str)
    }

    pub fn clients_of(&self, member: &str) -> Vec<ClientId> {
        let own = self.owners.iter().filter(|(_, it)| *it == member);
        own.map(|(client, _)| *client).collect()
    }

    pub fn next_number_of(&self, member: &str) -> u64 {
        self.alone.iter().filter(|it| it.member == member).count() as u64 + 1
    }

    pub fn rate_of(&self, member: &str, now_ns: u64) -> Rate {
        let own = self.attempts.iter().rev().filter(|it| it.member == member);
        let times = own.map(|it| it.time_ns);
        let this_minute = |time: &u64| time / MINUTE_NS == now_ns / MINUTE_NS;
        if times.clone().take_while(this_minute).count() >= ALONE_PER_MINUTE {
            Rate::Forbids
        } else if times.filter(|time| time + MINUTE_NS > now_ns).count() >= ALONE_PER_MINUTE {
            Rate::Open
        } else {
            Rate::Allows
        }
    }

    pub fn revoke(&mut self, client: ClientId) {
        self.revoked.insert(client);
        self.owners.remove(&client);
    }

    /// Returns the clients that this revokes at once.
    pub fn expel(&mut self, member: &str, epoch: &Configuration) -> Vec<ClientId> {
        let (admins, others): (Vec<_>, Vec<_>) = (self.clients_of(member).into_iter())
            .partition(|client| epoch.admins().get(*client).is_some());
        others.iter().for_each(|client| self.revoke(*client));
        self.expelled.extend(&others);
        if admins.is_empty() && self.nodes.values().all(|owner| owner != member) {
            self.members.remove(member);
        } else {
            self.leaving = Some(member.to_owned());
        }
        others
    }

    /// No change of this epoch waits any more.
    pub fn drop_plan(&mut self, epoch: &Configuration) {
        self.leaving = None;
        self.nodes
            .retain(|node, _| epoch.nodes().contains(NodeId(*node)));
    }

    /// Returns whether a member has gone, because this epoch is a new one.
    pub fn follow(&mut self, epoch: &Configuration) -> bool {
        if std::mem::replace(&mut self.epoch, epoch.epoch().0) == self.epoch {
            return false;
        }
        let gone = self.leaving.take();
        if let Some(member) = &gone {
            for admin in self.clients_of(member) {
                self.revoke(admin);
            }
            self.members.remove(member);
        }
        self.drop_plan(epoch);
        gone.is_some()
    }
}
