//! Checks edits, and makes them in copies of the list of clients and of the members. So a change
//! that is refused halfway has changed nothing.

use twostep_crypto::PublicIdentity;

use super::cluster_request::ClusterRefusal;
use super::edits::{Edit, NewKeys};
use super::epoch_plan::EpochPlan;
use super::history::{EpochSummary, Happening, Item, Named};
use super::members::names::is_valid_name;
use super::members::{MEMBERS_MAX, Members, Owner};
use super::registry::Registry;
use super::settings::REPAIR_BYTES_PER_S_MIN;
use crate::clients::{ClientDirectory, ClientEntry};
use crate::configuration::Configuration;
use crate::execution::producers::wire;
use crate::message::admin::ChangeRefused;
use crate::types::{ClientId, Decree, NodeId};

pub(super) struct Staged<'a> {
    registry: &'a Registry,
    decree: Decree,
    pub copies: Copies,
    /// The epoch that is planned, by this change or an earlier one.
    next: Option<Configuration>,
}

pub(super) struct Copies {
    pub clients: ClientDirectory,
    pub members: Members,
    /// Only if this change makes it.
    pub plan: Option<EpochPlan>,
}

impl From<ChangeRefused> for ClusterRefusal {
    fn from(refused: ChangeRefused) -> ClusterRefusal {
        match refused {
            ChangeRefused::Full { max } => ClusterRefusal::Full { max },
            ChangeRefused::Over => ClusterRefusal::EpochWaits,
            _ => ClusterRefusal::BadEpoch,
        }
    }
}

impl<'a> Staged<'a> {
    pub fn new(registry: &'a Registry, decree: Decree) -> Staged<'a> {
        Staged {
            registry,
            decree,
            copies: Copies {
                clients: registry.clients().clone(),
                members: (**registry.members()).clone(),
                plan: None,
            },
            next: registry.planned_epoch(),
        }
    }

    /// Returns what the history says of the edit.
    pub fn edit(&mut self, edit: &Edit) -> Result<Item, ClusterRefusal> {
        let mut what = Happening::Edited(edit.clone());
        let client = match edit {
            Edit::SetClient(rights) => {
                let mut entry = rights.entry().ok_or(ClusterRefusal::Malformed)?;
                if let Some(listed) = rights.client.and_then(|it| self.check_listed(it).ok()) {
                    entry.public = listed.public;
                }
                Some(self.set_client(entry, !rights.no_order)?)
            }
            Edit::SetQuota { bytes: Some(0), .. }
            | Edit::SetOperationLimit { bytes: Some(0) }
            | Edit::SetRepairRate {
                bytes_per_s: Some(..REPAIR_BYTES_PER_S_MIN),
            } => {
                return Err(ClusterRefusal::Malformed);
            }
            Edit::SetQuota { client, bytes } => {
                self.check_listed(*client)?;
                self.check_may_restrict(*client, bytes.is_some())?;
                Some(*client)
            }
            Edit::SetRepairRate { .. }
            | Edit::SetCompression { .. }
            | Edit::SetOperationLimit { .. } => None,
            Edit::AddMember { name } => self.add_member(name).map(|()| None)?,
            Edit::AssignClient { client, owner } => {
                self.assign(*client, owner).map(|()| Some(*client))?
            }
            Edit::AssignNode { node, member } => self.assign_node(*node, member).map(|()| None)?,
            Edit::NextEpoch { successor } => {
                what = Happening::Planned(self.plan(successor)?);
                None
            }
            Edit::Expel { member } => self.expel(member).map(|()| None)?,
            Edit::Rekey { client, new } => self.rekey(*client, new).map(|()| Some(*client))?,
            Edit::Release { client, consumer } => {
                let is_valid = consumer.as_deref().is_none_or(wire::is_valid_name);
                Some(
                    is_valid
                        .then_some(*client)
                        .ok_or(ClusterRefusal::Malformed)?,
                )
            }
        };
        let whom = client.map(|client| Named::of(client, &self.copies.members));
        Ok(Item { what, whom })
    }

    fn set_client(
        &mut self,
        entry: ClientEntry,
        reads_order: bool,
    ) -> Result<ClientId, ClusterRefusal> {
        let Copies {
            clients, members, ..
        } = &mut self.copies;
        let entry = members.keys.with_present_keys(entry, clients);
        if reads_order {
            clients.set(entry);
        } else {
            clients.set_without_order(entry);
        }
        let keys = entry.public.client_id();
        self.check_may_restrict(keys, entry.read_only)
            .map(|()| keys)
    }

    fn check_may_restrict(&self, client: ClientId, restricts: bool) -> Result<(), ClusterRefusal> {
        if restricts && self.registry.makes_blocks(client) {
            return Err(ClusterRefusal::Learner);
        }
        Ok(())
    }

    /// The id may also be that of any keys which the client has had.
    fn check_listed(&self, id: ClientId) -> Result<ClientEntry, ClusterRefusal> {
        let table = &self.copies.members.keys;
        let entry = self.copies.clients.get(table.keys_of(table.client_of(id)));
        entry.copied().ok_or(ClusterRefusal::UnknownClient)
    }

    fn check_member(&self, name: &str) -> Result<(), ClusterRefusal> {
        let member = self.copies.members.all().get(name);
        let staying = member.filter(|it| !it.is_leaving);
        staying.map(drop).ok_or(ClusterRefusal::UnknownMember)
    }

    fn add_member(&mut self, name: &str) -> Result<(), ClusterRefusal> {
        let all = self.copies.members.all();
        if all.contains_key(name) {
            return self.check_member(name);
        }
        if !is_valid_name(name) {
            return Err(ClusterRefusal::BadName);
        }
        if all.keys().any(|other| other.eq_ignore_ascii_case(name)) {
            return Err(ClusterRefusal::NameTaken);
        }
        if all.len() == MEMBERS_MAX {
            return Err(ClusterRefusal::TooManyMembers);
        }
        self.copies.members.add(name);
        Ok(())
    }

    fn assign(&mut self, id: ClientId, owner: &Owner) -> Result<(), ClusterRefusal> {
        self.check_member(&owner.member)?;
        self.check_listed(id)?;
        let members = &mut self.copies.members;
        let client = members.keys.client_of(id);
        if !owner.label.as_deref().is_none_or(is_valid_name) {
            return Err(ClusterRefusal::BadName);
        }
        if members.is_taken(owner, client) {
            return Err(ClusterRefusal::NameTaken);
        }
        members.set_owner(client, owner.clone());
        Ok(())
    }

    fn assign_node(&mut self, node: u16, member: &str) -> Result<(), ClusterRefusal> {
        self.check_member(member)?;
        let has_node = |epoch: &Configuration| epoch.nodes().iter().any(|it| it == NodeId(node));
        if !self.epochs().any(has_node) {
            return Err(ClusterRefusal::UnknownNode);
        }
        self.copies.members.set_node(node, member);
        Ok(())
    }

    fn plan(&mut self, successor: &str) -> Result<EpochSummary, ClusterRefusal> {
        if self.next.is_some() {
            return Err(ClusterRefusal::EpochWaits);
        }
        let copies = &mut self.copies;
        let (plan, next) =
            self.registry
                .plan_epoch(self.decree, successor.as_bytes(), &copies.members)?;
        plan.admit(&mut copies.clients);
        copies.plan = Some(plan);
        let summary = EpochSummary::new(self.registry.configuration(), &next, &copies.members);
        self.next = Some(next);
        Ok(summary)
    }

    /// The present epoch, and the planned one.
    fn epochs(&self) -> impl Iterator<Item = &Configuration> {
        [self.registry.configuration()]
            .into_iter()
            .chain(&self.next)
    }

    fn expel(&mut self, name: &str) -> Result<(), ClusterRefusal> {
        self.check_member(name)?;
        let members = &self.copies.members;
        let own = Vec::from_iter(
            members
                .clients_of(name)
                .into_iter()
                .map(|it| members.keys.keys_of(it)),
        );
        let nodes = &members.all()[name].nodes;
        let serves_in = |epoch: &Configuration| {
            epoch.nodes().iter().any(|node| nodes.contains(&node.0))
                || own.iter().any(|keys| epoch.admins().get(*keys).is_some())
        };
        let now = self.registry.configuration();
        if serves_in(self.next.as_ref().unwrap_or(now)) {
            return Err(ClusterRefusal::StillServes);
        }
        let stays_for_now = serves_in(now);
        let Copies {
            clients, members, ..
        } = &mut self.copies;
        if !stays_for_now {
            members.remove(name, clients);
            return Ok(());
        }
        for keys in own {
            if now.admins().get(keys).is_none() && !self.registry.makes_blocks(keys) {
                clients.revoke(keys);
            }
        }
        members.get_mut(name).expect("it was checked").is_leaving = true;
        Ok(())
    }

    fn serves(&self, public: &PublicIdentity) -> bool {
        self.epochs().any(|epoch| {
            let mut nodes = epoch.members().iter();
            epoch.admins().identities.contains(public) || nodes.any(|it| it.public == *public)
        })
    }

    fn rekey(&mut self, id: ClientId, new: &NewKeys) -> Result<(), ClusterRefusal> {
        let old = self.check_listed(id)?;
        let client = self.copies.members.keys.client_of(id);
        let public = new.public().ok_or(ClusterRefusal::Malformed)?;
        let keys = public.client_id();
        if self.serves(&old.public) {
            return Err(ClusterRefusal::NodeOrAdmin);
        }
        let is_node_or_admin = self.serves(&public);
        let Copies {
            clients, members, ..
        } = &mut self.copies;
        if is_node_or_admin
            || clients.get(keys).is_some()
            || clients.has_revoked(keys)
            || members.keys.knows(keys)
        {
            return Err(ClusterRefusal::KeysTaken);
        }
        let scope = self.registry.configuration().shared_scope();
        if new.proof.is_some() && !new.are_proved(client, &scope) {
            return Err(ClusterRefusal::KeysUnproved);
        }
        let entry = ClientEntry { public, ..old };
        if clients.is_order_withheld(old.public.client_id()) {
            clients.set_without_order(entry);
        } else {
            clients.set(entry);
        }
        clients.revoke(old.public.client_id());
        members.keys.replace(client, keys);
        Ok(())
    }
}
