//! Owners and admins delete and release consumers, and owners rewind them.

use twostep_engine::__private::Rule;
use twostep_engine::__private::producers::Place;
use twostep_engine::__private::retention::{ConsumerId, RetentionRequest};
use twostep_engine::types::ClientId;

use crate::requests::client_name;
use crate::world::World;
use crate::world::retention::gateways::GROUPS;

const DELETIONS_MAX: u32 = 30;

/// What one client alone may do to a consumer.
#[derive(Clone, Copy)]
pub(in crate::world) struct Rights {
    pub may_delete: bool,
    /// Whether the backlog outlasts its deletion.
    pub has_grace: bool,
    pub may_release: bool,
}

impl World<'_> {
    /// The table "Grace period" of the manual.
    pub(in crate::world) fn rights_of(&self, sender: ClientId, owner: ClientId) -> Rights {
        let (facts, admins) = (&self.members.facts, self.configuration.admins());
        let is_admin = admins.get(sender).is_some();
        let rules_alone =
            admins.needed == 1 || !Rule::Members.holds_in(self.configuration.version());
        let member = facts.member_of(owner);
        let is_of_member = member.is_some() && member == facts.member_of(sender);
        let may_release = sender == owner || is_admin && (rules_alone || is_of_member);
        Rights {
            may_delete: may_release || is_admin && member.is_none(),
            has_grace: self.members.are_named() || !may_release,
            may_release,
        }
    }

    pub(super) fn draw_deletion(&mut self) {
        let (held, own) = (self.retaining.ledger.held_for(), &mut self.members);
        if held.is_empty() || own.deletions == DELETIONS_MAX || !own.random.chance(200) {
            return;
        }
        let (consumer, decree) = own.random.pick(&held);
        let mut processes = self.clients.iter();
        let owner = processes.position(|it| client_name(it.id()) == consumer.client);
        let owner = owner.expect("only processes commit");
        let id = ConsumerId {
            name: consumer.name.clone(),
            client: self.clients[owner].id().0,
        };
        let place = *own.random.pick(&[owner, owner, 0, own.hostile.place]);
        let request = match own.random.below(8) {
            0..=3 if place == owner && !GROUPS.contains(&&*id.name) => RetentionRequest::Rewind {
                name: id.name,
                place: Place {
                    decree: decree.saturating_sub(own.random.below(20)),
                    index: u32::MAX,
                },
            },
            0 | 4 => RetentionRequest::Release(id),
            _ => RetentionRequest::Delete(id),
        };
        if self.clients[place].retention.is_idle() {
            own.deletions += 1;
            self.clients[place].retention.unsent = Some(request.to_bytes());
            self.schedule_turn(place, self.now);
        }
    }
}
