//! The gateways of one client, and the lease that makes one of them the coordinator of its groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::wire::{ADDRESS_BYTES_MAX, Gateway, GroupRefusal, LEASE, LeaseState, Ticket};
use crate::types::Timestamp;

const GATEWAYS_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lease {
    gateways: BTreeMap<String, Registration>,
    holder: Option<String>,
    term: u64,
    /// The counter of each absent group.
    floor: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Registration {
    started: u64,
    /// An agreed time. Nanoseconds.
    until: u64,
}

impl Registration {
    /// One that ends too late is from before admins set the time back, or from before a restore.
    fn holds_at(&self, now: Timestamp) -> bool {
        now.0 < self.until && self.until <= (now + LEASE).0
    }
}

impl Lease {
    pub fn term(&self) -> u64 {
        self.term
    }

    pub fn renew(&mut self, gateway: Gateway, now: Timestamp) -> Result<LeaseState, GroupRefusal> {
        let Gateway { address, started } = gateway;
        if address.len() > ADDRESS_BYTES_MAX {
            return Err(GroupRefusal::Malformed);
        }
        let before = self.gateways.get(&address).copied();
        if before.is_some_and(|it| it.started > started && it.holds_at(now)) {
            return Err(GroupRefusal::Replaced);
        }
        let stays = |other: &String, it: &Registration| *other != address && it.holds_at(now);
        let others = self.gateways.iter().filter(|(other, it)| stays(other, it));
        if others.count() >= GATEWAYS_MAX {
            return Err(GroupRefusal::TooManyGateways);
        }
        self.gateways.retain(|other, it| stays(other, it));
        let was_holder =
            self.is_held_by(&address) && before.is_some_and(|it| it.started == started);
        let is_free = (self.holder.as_ref()).is_none_or(|it| !self.gateways.contains_key(it));
        if is_free && !was_holder {
            self.holder = Some(address.clone());
            self.term += 1;
            self.floor = 0;
        }
        let until = (now + LEASE).0;
        (self.gateways).insert(address, Registration { started, until });
        let holder = self.holder.clone().expect("a free lease was taken");
        Ok(LeaseState {
            term: self.term,
            left_ns: self.gateways[&holder].until - now.0,
            holder,
            gateways: self.gateways.keys().cloned().collect(),
        })
    }

    /// Returns whether that process was registered.
    pub fn leave(&mut self, gateway: &Gateway) -> bool {
        let known = self.gateways.get(&gateway.address);
        let is_registered = known.is_some_and(|it| it.started == gateway.started);
        if is_registered {
            self.gateways.remove(&gateway.address);
            self.holder.take_if(|it| *it == gateway.address);
        }
        is_registered
    }

    /// Renews the holder's registration, unless the ticket is of another term.
    pub fn admit(&mut self, ticket: Ticket, now: Timestamp) -> Result<(), GroupRefusal> {
        let holder = self.holder.as_ref().filter(|_| ticket.term == self.term);
        let registration = holder.and_then(|it| self.gateways.get_mut(it));
        registration.ok_or(GroupRefusal::Deposed)?.until = (now + LEASE).0;
        Ok(())
    }

    /// The counter that the next request must exceed. `stored` is the ticket of the group, if that exists.
    pub fn counter_of(&self, stored: Option<Ticket>) -> u64 {
        match stored {
            Some(ticket) if ticket.term == self.term => ticket.counter,
            Some(_) => 0,
            None => self.floor,
        }
    }

    /// No group keeps this ticket.
    pub fn raise_floor(&mut self, ticket: Ticket) {
        self.floor = self.floor.max(self.counter_of(Some(ticket)));
    }

    fn is_held_by(&self, address: &str) -> bool {
        self.holder.as_deref() == Some(address)
    }
}
