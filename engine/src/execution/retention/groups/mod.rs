//! Groups: named consumers that expire, and that only the holder of a lease moves (protocol.md section 23).
//!
//! The table of consumers has their places, so retention, `status` and admins treat them as any other.

mod lease;
pub(crate) mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::lease::Lease;
use self::wire::{
    Action, GroupAnswer, GroupRefusal, GroupRequest, METADATA_BYTES_MAX, Position, Ticket,
};
use super::RetentionTable;
use super::marks::nanos;
use super::wire::ConsumerId;
use crate::execution::members::roster::Roster;
use crate::execution::producers::wire::{Place, is_valid_name};
use crate::execution::state_machine::Context;
use crate::types::{ClientId, Timestamp};

const GROUPS_MAX: usize = 1024;
/// From this many groups of all clients on, a client gets no more than its reserve.
const ALL_GROUPS_MAX: usize = 16_384;
const RESERVED_GROUPS: usize = 8;
const PAGE_GROUPS: usize = 64;
const EXPIRES_AFTER: Duration = Duration::from_hours(7 * 24);
/// An idle cluster with groups orders an empty decree this often.
const TICK: Duration = Duration::from_hours(1);
/// A longer step of the agreed time is an outage, a restore or a jump of the clocks. It ages no group.
const STEP_MAX: Duration = Duration::from_hours(2);

#[derive(Debug, Default)]
pub(super) struct Groups {
    clients: BTreeMap<[u8; 16], ClientGroups>,
    /// An index of the groups of all clients.
    by_use: BTreeSet<(u64, ConsumerId)>,
    /// The sum of the steps of the agreed time while there were groups. Nanoseconds.
    uptime: u64,
}

#[derive(Debug, Default)]
struct ClientGroups {
    lease: Lease,
    groups: BTreeMap<String, Group>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Group {
    /// Images share it.
    position: Arc<Position>,
    ticket: Ticket,
    /// The uptime of its last request.
    used: u64,
}

/// A part of the table in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum GroupFrame {
    Uptime(u64),
    Lease([u8; 16], Lease),
    Group(ConsumerId, Group),
}

impl Groups {
    pub fn has(&self, id: &ConsumerId) -> bool {
        self.get(id).is_some()
    }

    /// The groups of this client, and those of all.
    pub fn counts(&self, client: [u8; 16]) -> (usize, usize) {
        let own = self.clients.get(&client).map_or(0, |it| it.groups.len());
        (own, self.by_use.len())
    }

    /// The consumer of this name is gone.
    pub fn on_deleted(&mut self, id: &ConsumerId) {
        if let Some(group) = self.remove(id) {
            self.lease_mut(id.client).raise_floor(group.ticket);
        }
    }

    /// Their consumers are gone already.
    pub fn drop_revoked(&mut self, is_revoked: impl Fn(ClientId) -> bool) {
        self.clients.retain(|client, own| {
            let goes = is_revoked(ClientId(*client));
            assert!(!goes || own.groups.is_empty(), "each group is a consumer");
            !goes
        });
    }

    fn get(&self, id: &ConsumerId) -> Option<&Group> {
        self.clients.get(&id.client)?.groups.get(&id.name)
    }

    fn lease_mut(&mut self, client: [u8; 16]) -> &mut Lease {
        &mut self.clients.entry(client).or_default().lease
    }

    fn insert(&mut self, id: ConsumerId, group: Group) {
        self.remove(&id);
        self.by_use.insert((group.used, id.clone()));
        let own = self.clients.entry(id.client).or_default();
        own.groups.insert(id.name, group);
    }

    fn remove(&mut self, id: &ConsumerId) -> Option<Group> {
        let group = self.clients.get_mut(&id.client)?.groups.remove(&id.name)?;
        let was_indexed = self.by_use.remove(&(group.used, id.clone()));
        assert!(was_indexed, "the index has each group");
        Some(group)
    }

    fn has_room(&self, client: [u8; 16]) -> bool {
        let (own, all) = self.counts(client);
        own < RESERVED_GROUPS || own < GROUPS_MAX && all < ALL_GROUPS_MAX
    }
}

impl RetentionTable {
    pub fn execute_for_group(
        &mut self,
        context: &Context,
        clients: Roster<'_>,
        request: GroupRequest,
    ) -> GroupAnswer {
        let client = context.client.0;
        let answer = match request {
            GroupRequest::Renew(gateway) => {
                let lease = self.groups.lease_mut(client);
                lease.renew(gateway, context.time).map(GroupAnswer::Lease)
            }
            GroupRequest::Leave(gateway) => {
                let existed = self.groups.lease_mut(client).leave(&gateway);
                Ok(GroupAnswer::Done { existed })
            }
            GroupRequest::Change {
                ticket,
                name,
                action,
            } if !clients.is_order_withheld(context.client) => {
                let id = ConsumerId { name, client };
                let existed = self.groups.has(&id);
                let changed = self.change_group(context, clients, &id, ticket, action);
                changed.map(|()| GroupAnswer::Done { existed })
            }
            other => Ok(self.read_for_group(context.client, clients, &other)),
        };
        answer.unwrap_or_else(GroupAnswer::Refused)
    }

    /// Refuses a request that would change something.
    pub fn read_for_group(
        &self,
        client: ClientId,
        clients: Roster<'_>,
        request: &GroupRequest,
    ) -> GroupAnswer {
        let own = self.groups.clients.get(&client.0);
        match request {
            GroupRequest::ShowTerm => GroupAnswer::Term(own.map_or(0, |it| it.lease.term())),
            GroupRequest::Show { name } if !clients.is_order_withheld(client) => {
                let group = own.and_then(|it| it.groups.get(name));
                let id = ConsumerId {
                    name: name.clone(),
                    client: client.0,
                };
                if group.is_none() && self.consumers.get(&id).is_some() {
                    return GroupAnswer::Refused(GroupRefusal::NameTaken);
                }
                GroupAnswer::Position(group.map(|it| Position::clone(&it.position)))
            }
            GroupRequest::List { after } if !clients.is_order_withheld(client) => {
                let later = (Bound::Excluded(after.as_str()), Bound::Unbounded);
                let groups = (own.into_iter()).flat_map(|it| it.groups.range::<str, _>(later));
                let names =
                    groups.map(|(name, it)| (name.clone(), it.position.protocol_type.clone()));
                GroupAnswer::Names(names.take(PAGE_GROUPS).collect())
            }
            _ => GroupAnswer::Refused(GroupRefusal::Forbidden),
        }
    }

    fn change_group(
        &mut self,
        context: &Context,
        clients: Roster<'_>,
        id: &ConsumerId,
        ticket: Ticket,
        action: Action,
    ) -> Result<(), GroupRefusal> {
        if !is_valid_name(&id.name) {
            return Err(GroupRefusal::Malformed);
        }
        let stored = self.groups.get(id).cloned();
        let lease = self.groups.lease_mut(id.client);
        lease.admit(ticket, context.time)?;
        if stored.is_none() && self.consumers.get(id).is_some() {
            return Err(GroupRefusal::NameTaken);
        }
        if ticket.counter <= lease.counter_of(stored.as_ref().map(|it| it.ticket)) {
            return Err(GroupRefusal::Outdated);
        }
        let stored = stored.map(|it| it.position);
        let position = match action {
            Action::Commit(place, mut position) => {
                if let Some(stored) = stored.filter(|_| position.protocol_type.is_empty()) {
                    position.protocol_type.clone_from(&stored.protocol_type);
                }
                self.move_group(context, clients, id, place, &position)?;
                Some(Arc::new(position))
            }
            Action::Fence => stored,
            Action::Delete => {
                self.delete(id, (!clients.members.is_empty()).then_some(context.time));
                None
            }
        };
        match position {
            Some(position) => {
                let group = Group {
                    position,
                    ticket,
                    used: self.groups.uptime,
                };
                self.groups.insert(id.clone(), group);
            }
            None => self.groups.lease_mut(id.client).raise_floor(ticket),
        }
        Ok(())
    }

    fn move_group(
        &mut self,
        context: &Context,
        clients: Roster<'_>,
        id: &ConsumerId,
        place: Option<Place>,
        position: &Position,
    ) -> Result<(), GroupRefusal> {
        let kind = &position.protocol_type;
        if position.metadata.len() > METADATA_BYTES_MAX
            || !(kind.is_empty() || is_valid_name(kind))
            || place.is_some_and(|it| it.decree >= context.decree.0)
        {
            return Err(GroupRefusal::Malformed);
        }
        if place.is_some_and(|it| it.decree < self.expired_decree().0) {
            return Err(GroupRefusal::Expired);
        }
        let place = place.unwrap_or(Place {
            decree: 0,
            index: u32::MAX,
        });
        let admitted = self.head.rate.admit(id.client, context.time.0);
        admitted.map_err(|_| GroupRefusal::TooOften)?;
        if !self.groups.has(id) && !self.groups.has_room(id.client) {
            return Err(GroupRefusal::TooManyGroups);
        }
        self.consumers.commit(id, place, None, clients.members);
        self.graces.on_commit(id, place);
        Ok(())
    }

    /// The next decree has this time. The marks still have that of the last one.
    pub(super) fn age_groups(&mut self, time: Timestamp) {
        let step = time.0.saturating_sub(self.head.marks.now.time);
        if self.groups.by_use.is_empty() || step > nanos(STEP_MAX) {
            return;
        }
        self.groups.uptime += step;
        while let Some((used, id)) = self.groups.by_use.first()
            && self.groups.uptime - used >= nanos(EXPIRES_AFTER)
        {
            self.delete(&id.clone(), None);
        }
    }

    /// When an idle cluster needs a decree, so that its groups age.
    pub(super) fn next_tick_of_groups(&self) -> Option<Timestamp> {
        (!self.groups.by_use.is_empty()).then(|| Timestamp(self.head.marks.now.time) + TICK)
    }

    pub fn group_frames(&self) -> impl Iterator<Item = GroupFrame> {
        let uptime = Some(self.groups.uptime).filter(|it| *it > 0);
        let of_clients = self.groups.clients.iter().flat_map(|(&client, own)| {
            let groups = own.groups.iter().map(move |(name, group)| {
                let name = name.clone();
                GroupFrame::Group(ConsumerId { name, client }, group.clone())
            });
            groups.chain([GroupFrame::Lease(client, own.lease.clone())])
        });
        of_clients.chain(uptime.map(GroupFrame::Uptime))
    }

    pub fn feed_group(&mut self, frame: GroupFrame) {
        match frame {
            GroupFrame::Uptime(uptime) => self.groups.uptime = uptime,
            GroupFrame::Lease(client, lease) => *self.groups.lease_mut(client) = lease,
            GroupFrame::Group(id, group) => self.groups.insert(id, group),
        }
    }
}
