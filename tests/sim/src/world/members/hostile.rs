//! The admin of a hostile member. It replaces the keys of its clients as fast as it can, above all while
//! a signed change is under way. It also tries what only others may do.

use twostep_engine::__private::members::NewKeys;
use twostep_engine::__private::quotas::{ClusterRequest, Edit};
use twostep_engine::__private::retention::AdminSignature;
use twostep_engine::types::ClientId;

use super::{GUEST, PUPPET, ROGUE, id_of};
use crate::topology::client_identity;
use crate::world::World;

/// How many further requests it keeps for the times when a signed change is under way.
const SPARE_REQUESTS: u32 = 40;

#[derive(Default)]
pub(super) struct Hostile {
    pub place: usize,
    requests: u32,
    /// The request that is not ordered yet.
    sent: Option<Vec<u8>>,
    first: Option<Vec<u8>>,
    /// Whether it has replaced keys since the correct admins last signed.
    pub has_rotated: bool,
}

impl Hostile {
    pub fn at(place: usize) -> Hostile {
        Hostile {
            place,
            ..Hostile::default()
        }
    }

    pub fn on_ordered(&mut self, request: &[u8]) {
        self.sent.take_if(|sent| sent == request);
    }
}

impl World<'_> {
    /// The correct admins have just signed.
    pub(in crate::world) fn alert_hostile_admin(&mut self) {
        self.members.hostile.has_rotated = false;
    }

    pub(super) fn draw_hostile_request(&mut self) {
        let (is_alert, own) = (self.changes(), &mut self.members);
        let most = own.plan.map_or(0, |plan| plan.hostile_requests);
        if own.hostile.sent.is_some()
            || own.hostile.requests >= most + SPARE_REQUESTS * u32::from(is_alert)
            || !own.facts.members.contains(ROGUE)
        {
            return;
        }
        own.hostile.requests += 1;
        let request = self.hostile_request();
        let own = &mut self.members.hostile;
        own.first.get_or_insert_with(|| request.clone());
        own.sent = Some(request.clone());
        let place = own.place;
        self.clients[place].administer(request);
        self.schedule_turn(place, self.now);
    }

    fn hostile_request(&mut self) -> Vec<u8> {
        let (working, own) = (self.working_clients(), &mut self.members);
        let is_own = |client: &ClientId| own.facts.member_of(*client) == Some(ROGUE);
        let (mine, foreign): (Vec<_>, Vec<_>) = working.into_iter().partition(is_own);
        let number = own.facts.next_number_of(ROGUE);
        let client = match (own.random.below(32), &own.hostile.first, &own.offered) {
            (0, Some(first), _) => return first.clone(),
            (1, _, Some(keys)) => {
                let (keys, proof) = (keys.clone(), None);
                let (client, new) = (id_of(PUPPET), NewKeys { keys, proof });
                return rekey(number, client, new);
            }
            (2, ..) => return self.forged_change(),
            (3, ..) => id_of(own.hostile.place),
            (4 | 5, ..) if !foreign.is_empty() => *own.random.pick(&foreign),
            (6 | 7, ..) if !mine.is_empty() => mine[0],
            _ => id_of(PUPPET),
        };
        let scope = self.configuration.shared_scope();
        rekey(number, client, own.keyring.make_for(client, &scope))
    }

    /// A change that has expired, or that only this admin has signed.
    fn forged_change(&mut self) -> Vec<u8> {
        let member = GUEST.to_owned();
        let edits = vec![
            Edit::AddMember {
                name: member.clone(),
            },
            Edit::Expel { member },
        ];
        if self.configuration.admins().needed == 1 || self.members.random.chance(500) {
            return self.signed(edits, 0).to_bytes();
        }
        let mut request = self.signed(edits, u64::MAX);
        if let ClusterRequest::Change { change, signatures } = &mut request {
            let admin = client_identity(self.members.hostile.place);
            let scope = self.configuration.shared_scope();
            signatures.fill_with(|| AdminSignature::new(change.clone(), &scope, &admin));
        }
        request.to_bytes()
    }
}

fn rekey(number: u64, client: ClientId, new: NewKeys) -> Vec<u8> {
    let request = ClusterRequest::Rekey {
        number,
        client,
        new,
    };
    request.to_bytes()
}
