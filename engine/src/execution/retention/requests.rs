//! Answers the requests about the retention and about named consumers.

use twostep_protocol::__private::Rule;

use super::RetentionTable;
use super::consumers::{ALL_NAMES_MAX, NAMES_MAX};
use super::setting::{AdminSignature, RetentionChange};
use super::wire::{ConsumerId, RetentionAnswer, RetentionRefusal, RetentionRequest};
use crate::configuration::Configuration;
use crate::execution::members::Members;
use crate::execution::members::roster::Roster;
use crate::execution::producers::wire::{Place, is_valid_name};
use crate::execution::state_machine::Context;
use crate::types::{ClientId, Decree};

/// The most consumers in one answer. A decree may hold many requests for a list.
const PAGE_CONSUMERS: usize = 32;

/// What one client alone may do to a consumer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Right {
    None,
    /// It may delete the consumer, but not its backlog.
    Undoable,
    Whole,
}

impl Right {
    fn of(
        sender: ClientId,
        is_admin: bool,
        owner: ClientId,
        epoch: &Configuration,
        members: &Members,
    ) -> Right {
        let rules_alone = epoch.admins().needed <= 1 || !Rule::Members.holds_in(epoch.version());
        match members.member_of(owner) {
            _ if sender == owner || is_admin && rules_alone => Right::Whole,
            Some(member) if is_admin && members.member_of(sender) == Some(member) => Right::Whole,
            None if is_admin => Right::Undoable,
            _ => Right::None,
        }
    }
}

fn is_valid(id: &ConsumerId, digest: Option<&str>) -> bool {
    is_valid_name(&id.name) && digest.is_none_or(is_valid_name)
}

impl RetentionTable {
    pub fn execute(
        &mut self,
        context: &Context,
        epoch: &Configuration,
        clients: Roster<'_>,
        request: RetentionRequest,
    ) -> RetentionAnswer {
        let client = context.client;
        let is_admin = epoch.admins().get(clients.keys_of(client)).is_some();
        let members = clients.members;
        let done = match request {
            RetentionRequest::Set { change, signatures } if is_admin => {
                self.set(change, &signatures, epoch, context.decree)
            }
            RetentionRequest::Commit {
                name,
                place,
                digest,
            } if !clients.is_order_withheld(client) => {
                let id = ConsumerId {
                    name,
                    client: client.0,
                };
                match self.consumers.get(&id).filter(|known| place < known.place) {
                    Some(known) if is_valid(&id, digest.as_deref()) => {
                        Err(RetentionRefusal::Behind { last: known.place })
                    }
                    _ => self.commit(context, &id, place, digest, members),
                }
            }
            RetentionRequest::Rewind { name, place } if !clients.is_order_withheld(client) => {
                let id = ConsumerId {
                    name,
                    client: client.0,
                };
                self.commit(context, &id, place, None, members)
            }
            RetentionRequest::Delete(ref id) | RetentionRequest::Release(ref id) => {
                // A client that has got new keys may know only their id.
                let owner = members.keys.client_of(ClientId(id.client));
                let id = ConsumerId {
                    name: id.name.clone(),
                    client: owner.0,
                };
                let right = Right::of(client, is_admin, owner, epoch, members);
                let expired = self.head.marks.expired.decree;
                let existed = match (&request, right) {
                    // A merged place is overrun sooner, so it would not keep the whole backlog.
                    (_, Right::Undoable) if !self.graces.has_room(id.client, expired) => {
                        return RetentionAnswer::Refused(RetentionRefusal::Forbidden);
                    }
                    (RetentionRequest::Delete(_), Right::Undoable | Right::Whole) => {
                        let has_grace = !members.is_empty() || right == Right::Undoable;
                        self.delete(&id, has_grace.then_some(context.time))
                    }
                    (_, Right::Whole) => self.release(owner, Some(&id.name)),
                    _ => return RetentionAnswer::Refused(RetentionRefusal::Forbidden),
                };
                return RetentionAnswer::Deleted { existed };
            }
            other => return self.read(client, clients, &other),
        };
        done.map_or_else(RetentionAnswer::Refused, |()| RetentionAnswer::Done)
    }

    /// Refuses a request that would change something.
    pub fn read(
        &self,
        client: ClientId,
        clients: Roster<'_>,
        request: &RetentionRequest,
    ) -> RetentionAnswer {
        match request {
            RetentionRequest::Show => RetentionAnswer::State(self.state()),
            RetentionRequest::Preview(setting) => {
                RetentionAnswer::State(self.state_with(Some(*setting), self.expiry(*setting)))
            }
            RetentionRequest::List { after } if !clients.is_order_withheld(client) => {
                RetentionAnswer::Consumers(
                    self.consumers_after(after).take(PAGE_CONSUMERS).collect(),
                )
            }
            _ => RetentionAnswer::Refused(RetentionRefusal::Forbidden),
        }
    }

    fn set(
        &mut self,
        change: RetentionChange,
        signatures: &[AdminSignature],
        epoch: &Configuration,
        decree: Decree,
    ) -> Result<(), RetentionRefusal> {
        let next = self.head.changes + 1;
        if !change.setting.is_valid() {
            return Err(RetentionRefusal::Malformed);
        }
        if change.number != next {
            return Err(RetentionRefusal::Number { next });
        }
        if !change.is_signed(signatures, epoch) {
            return Err(RetentionRefusal::TooFewSignatures);
        }
        if Rule::Erasure.holds_in(epoch.version()) && change.setting.may_shorten(self.setting()) {
            self.erasure.shortened_in = decree.0;
        }
        self.head.changes = next;
        self.head.setting = Some(change.setting);
        Ok(())
    }

    fn commit(
        &mut self,
        context: &Context,
        id: &ConsumerId,
        place: Place,
        digest: Option<String>,
        members: &Members,
    ) -> Result<(), RetentionRefusal> {
        if !is_valid(id, digest.as_deref()) {
            return Err(RetentionRefusal::Malformed);
        }
        if self.groups.has(id) {
            return Err(RetentionRefusal::Forbidden);
        }
        let newest = context.decree.0 - 1;
        if place.decree > newest {
            return Err(RetentionRefusal::Beyond { newest });
        }
        let expired = self.head.marks.expired.decree;
        if place.decree < expired {
            return Err(RetentionRefusal::Gone { expired });
        }
        self.head.rate.admit(id.client, context.time.0)?;
        if self.consumers.get(id).is_none() && !self.has_room(id.client) {
            return Err(RetentionRefusal::TooManyNames);
        }
        self.consumers.commit(id, place, digest, members);
        self.graces.on_commit(id, place);
        Ok(())
    }

    /// Groups have limits of their own.
    fn has_room(&self, client: [u8; 16]) -> bool {
        let (own, all) = self.consumers.counts(client);
        let (own_groups, all_groups) = self.groups.counts(client);
        own - own_groups < NAMES_MAX && all - all_groups < ALL_NAMES_MAX
    }
}
