//! Members in a world (`engine/docs/members.md`).
//!
//! | file | job |
//! |---|---|
//! | `keyring.rs` | all keys of all clients, and which of them made each bundle |
//! | `changes.rs` | the correct admins, who name, admit and expel members, and replace keys |
//! | `hostile.rs` | the admin of a hostile member |
//! | `thief.rs` | bundles under replaced keys, and bundles that name another client |
//! | `consumers.rs` | deletions, releases and rewinds |
//! | `facts.rs` | what the order has made of the members, by the manual |
//! | `oracle.rs` | judges each request by these facts |
//! | `answers.rs` | judges what learners say of the members and the history |

mod answers;
mod changes;
mod consumers;
mod facts;
mod hostile;
mod keyring;
mod oracle;
mod thief;

use std::sync::Arc;

use twostep_crypto::Identity;
use twostep_engine::__private::Rule;
use twostep_engine::clients::{Admins, ClientEntry};
use twostep_engine::types::ClientId;

use self::facts::Facts;
use self::hostile::Hostile;
pub(super) use self::keyring::Keyring;
use self::thief::Thief;
use super::World;
use crate::client::SimClient;
use crate::random::Random;
use crate::scenario::resources::{Flaw, MembersPlan};
use crate::scenario::{ClientLoad, ClientMix, OPERATIONS_MIN, Scenario};
use crate::topology::client_identity;

/// The member of client 0, that of the second admin, the hostile one, and one without an admin.
const NORTH: &str = "north";
const SOUTH: &str = "south";
const ROGUE: &str = "rogue";
const GUEST: &str = "guest";

/// The identities of the second admin, and of a client of the hostile member. They have no process.
const COSIGNER: usize = 60;
const PUPPET: usize = 61;

pub(super) struct Members {
    /// None in a world without members.
    plan: Option<MembersPlan>,
    random: Random,
    pub keyring: Keyring,
    facts: Facts,
    hostile: Hostile,
    thief: Thief,
    /// How many requests the correct admins, and all about consumers, have drawn.
    changes: u32,
    deletions: u32,
    /// The newest keys that a signed change has shown to the hostile admin.
    offered: Option<String>,
}

impl Members {
    /// Also makes room for the sessions of the hostile admin, whose process has this place.
    pub fn new(
        plan: Option<MembersPlan>,
        scenario: &mut Scenario,
        place: usize,
        seed: u64,
    ) -> Members {
        if plan.is_some() {
            scenario.limits.sessions_max = scenario.limits.sessions_max.saturating_add(2);
        }
        Members {
            plan,
            random: Random::fork(seed, "members"),
            keyring: Keyring::default(),
            facts: Facts::default(),
            hostile: Hostile::at(place),
            thief: Thief::default(),
            changes: 0,
            deletions: 0,
            offered: None,
        }
    }

    pub fn are_drawn(&self) -> bool {
        self.plan.is_some()
    }

    pub fn are_named(&self) -> bool {
        !self.facts.members.is_empty()
    }

    pub fn first_admins(&self) -> Option<Admins> {
        let places = [0, COSIGNER, self.hostile.place];
        self.plan.map(|plan| Admins {
            identities: Vec::from(places.map(|place| client_identity(place).public())),
            needed: plan.signatures,
        })
    }

    pub fn first_client(&self) -> Option<ClientEntry> {
        self.plan
            .map(|_| ClientEntry::new(client_identity(PUPPET).public()))
    }

    /// Those who sign the changes of a world.
    pub fn signers(&self) -> Vec<Arc<Identity>> {
        let needed = self.plan.map_or(1, |plan| plan.signatures);
        Vec::from_iter([0, COSIGNER].into_iter().take(needed).map(client_identity))
    }

    pub fn hostile_admin(&self) -> Option<ClientId> {
        self.plan.map(|_| id_of(self.hostile.place))
    }

    /// The signed changes among those of the newest list of clients.
    pub fn signed_among(&self, changes: u64) -> u64 {
        if self.has(Flaw::OneCounter) {
            return changes;
        }
        changes - self.facts.alone.len() as u64
    }

    /// The clients that an expulsion has revoked.
    pub fn expelled(&self) -> &[ClientId] {
        &self.facts.expelled
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.plan.is_some_and(|plan| plan.flaw == Some(flaw))
    }
}

fn id_of(identity: usize) -> ClientId {
    client_identity(identity).public().client_id()
}

impl World<'_> {
    /// Call it before the clients get their first turn.
    pub(super) fn add_members(&mut self, seed: u64) {
        if !self.members.are_drawn() {
            return;
        }
        // The judge of the retention needs all decrees.
        self.order_random
            .get_or_insert_with(|| Random::fork(seed, "about the order"));
        let load = ClientLoad {
            sessions: 1,
            pipeline: 2,
            read_per_mille: 0,
            late_max: None,
            mix: ClientMix::default(),
            ..self.scenario.clients
        };
        let place = self.members.hostile.place;
        let mut admin = SimClient::new(&self.configuration, load, place, None, &self.pool, seed);
        // Nobody owes a hostile party an answer.
        (admin.busy, admin.revoked) = (false, true);
        self.client_places.insert(admin.id(), place);
        self.clients.push(admin);
        self.turns_at.push(None);
        for identity in (0..=place).chain([PUPPET]).map(client_identity) {
            self.members.keyring.add_client(identity);
        }
    }

    /// A decree was ordered and judged.
    pub(super) fn draw_for_members(&mut self) {
        // The bound on service over narrow links counts on clients that keep their sessions.
        let is_measured = self.scenario.links.rate.is_some() && self.committed >= OPERATIONS_MIN;
        if !self.members.are_drawn()
            || !self.clients[0].busy
            || is_measured
            || !Rule::Members.holds_in(self.configuration.version())
        {
            return;
        }
        self.draw_change_of_members();
        if self.members.are_named() {
            self.draw_hostile_request();
            self.draw_deletion();
            self.draw_theft();
        }
    }

    /// The order has replaced the keys of a client. Its processes die, and new ones have the new keys.
    fn hand_out_keys(&mut self, client: ClientId, old: ClientId, new: ClientId) {
        self.retried.forget_client(old);
        let Some(first) = self.client_places.remove(&old) else {
            return;
        };
        self.client_places.insert(new, first);
        self.members.thief.on_theft(client, old);
        let identity = self.members.keyring.identity(new);
        for place in first..self.clients.len() {
            if self.clients[place].id() == client {
                self.trace.line(|| format!("c{place} gets new keys"));
                self.clients[place].return_with(Arc::clone(&identity), self.now);
                self.schedule_turn(place, self.now);
            }
        }
    }
}
