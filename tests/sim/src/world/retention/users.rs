//! Draws what admins, forgers, named consumers and a read-only client send, amid all other faults.

use twostep_engine::__private::Rule;
use twostep_engine::__private::producers::Place;
use twostep_engine::__private::retention::{
    ConsumerId, Retention, RetentionChange, RetentionRequest, RetentionSetting,
};
use twostep_engine::clients::ClientEntry;
use twostep_engine::message::admin::Change;

use crate::client::{SimClient, is_trusted};
use crate::random::Random;
use crate::scenario::{ClientLoad, ClientMix};
use crate::topology::client_identity;
use crate::world::World;

const ADMIN: usize = 0;
const NAMES: [&str; 3] = ["index", "index", "audit"];
/// Above this count, requests and refused appends become rare, so that long runs cost little more.
const EAGER_REQUESTS: u64 = 50;
const EAGER_HOSTILE_CALLS: u64 = 100;
/// The first refused append closes its session, so the read-only client sends several at once.
const BURST: u8 = 12;

impl World<'_> {
    /// Call it before the clients get their first turn.
    pub(in crate::world) fn add_hostile_client(&mut self, seed: u64) {
        let Some(place) = self.retaining.hostile else {
            return;
        };
        let load = ClientLoad {
            pipeline: BURST.into(),
            put_per_mille: 1000,
            read_per_mille: 0,
            late_max: None,
            mix: ClientMix::default(),
            ..self.scenario.clients
        };
        let mut client = SimClient::new(&self.configuration, load, place, None, &self.pool, seed);
        client.busy = false;
        self.client_places.insert(client.id(), place);
        self.clients.push(client);
        self.turns_at.push(None);
    }

    /// A decree was ordered.
    pub(in crate::world) fn draw_retention_calls(&mut self) {
        if !self.clients[ADMIN].busy {
            return;
        }
        self.draw_refused_appends();
        self.draw_quota();
        self.draw_gateway_call();
        let own = &mut self.retaining;
        if !(own.is_agreed || own.has_consumers)
            || !Rule::AgreedRetention.holds_in(self.configuration.version())
        {
            return;
        }
        let is_unset = own.is_agreed && own.ledger.setting().is_none();
        if !own.random.chance(if own.requests < EAGER_REQUESTS {
            500
        } else {
            30
        }) {
            return;
        }
        let second = self
            .scenario
            .clients
            .mix
            .revoked
            .map_or(1, |(place, _)| place);
        let third = own.hostile.unwrap_or(self.scenario.clients.count - 1);
        let place = if is_unset {
            ADMIN
        } else {
            *own.random.pick(&[ADMIN, second, third])
        };
        if self.clients[place].is_byzantine() || !self.clients[place].retention.is_idle() {
            return;
        }
        own.requests += 1;
        let request = match own.random.below(16) {
            _ if is_unset => self.draw_change_of_retention(),
            0..=2 if own.is_agreed && place == ADMIN => self.draw_change_of_retention(),
            3 => self.draw_forgery(place),
            4 => RetentionRequest::Show,
            _ if !own.has_consumers => return,
            5..=7 => RetentionRequest::List {
                after: ConsumerId::default(),
            },
            8 => RetentionRequest::Delete(ConsumerId {
                name: (*own.random.pick(&NAMES)).to_owned(),
                client: self.clients[*own.random.pick(&[place, second])].id().0,
            }),
            _ => draw_commit(self.order.top().0, &mut own.random),
        };
        self.clients[place].retention.unsent = Some(request.to_bytes());
        self.schedule_turn(place, self.now);
    }

    /// The load stops.
    pub(in crate::world) fn drop_unsent_retention_calls(&mut self) {
        for client in &mut self.clients {
            client.retention.unsent = None;
        }
        if let Some(place) = self.retaining.hostile {
            self.clients[place].asked = 0;
        }
    }

    fn draw_refused_appends(&mut self) {
        let Some(place) = self.retaining.hostile else {
            return;
        };
        if !self.retaining.is_restricted && !self.changes() {
            self.make_read_only(place);
        }
        let own = &mut self.retaining;
        if own.is_restricted
            && self.clients[place].asked == 0
            && own
                .random
                .chance(if own.hostile_calls < EAGER_HOSTILE_CALLS {
                    100
                } else {
                    5
                })
        {
            own.hostile_calls += u64::from(BURST);
            self.ask(place, BURST.into());
        }
    }

    pub(in crate::world) fn make_read_only(&mut self, place: usize) {
        self.send_change(Change::SetClient(Box::new(ClientEntry {
            trusted: is_trusted(place),
            read_only: true,
            ..ClientEntry::new(client_identity(place).public())
        })));
    }

    fn draw_change_of_retention(&mut self) -> RetentionRequest {
        let random = &mut self.retaining.random;
        let retention = match random.below(8) {
            0 => Retention::Forever,
            1..=3 => Retention::Seconds(*random.pick(&[0, 1, 1, 1, 2, 5, 86_400])),
            _ => Retention::Bytes(*random.pick(&[0, 1, 2000, 4000, 8000, 16_000, 64_000])),
        };
        let consumer_hold = *random.pick(&[0, 2000, 8000, 32_000, 4 << 30]);
        let later = &mut self.retaining.of_version_5;
        let retention = match retention {
            Retention::Bytes(bytes)
                if Rule::AgeAndSize.holds_in(self.configuration.version()) && later.chance(400) =>
            {
                let seconds = *later.pick(&[1, 2, 86_400]);
                Retention::Both { seconds, bytes }
            }
            other => other,
        };
        self.sign_retention(retention, consumer_hold)
    }

    pub(in crate::world) fn set_retention(&mut self, retention: Retention, consumer_hold: u64) {
        let request = self.sign_retention(retention, consumer_hold);
        self.clients[ADMIN].retention.unsent = Some(request.to_bytes());
        self.schedule_turn(ADMIN, self.now);
    }

    fn sign_retention(&mut self, retention: Retention, consumer_hold: u64) -> RetentionRequest {
        let own = &mut self.retaining;
        let change = RetentionChange {
            number: own.ledger.changes() + 1,
            setting: RetentionSetting {
                retention,
                consumer_hold,
            },
        };
        let (scope, signers) = (self.configuration.shared_scope(), self.members.signers());
        let signatures = signers
            .iter()
            .map(|admin| change.sign(&scope, admin))
            .collect();
        let request = RetentionRequest::Set { change, signatures };
        own.signed.push(request.clone());
        request
    }

    /// A change without the admin's signature, or a replay of the first one.
    fn draw_forgery(&mut self, sender: usize) -> RetentionRequest {
        let (own, scope) = (&mut self.retaining, self.configuration.shared_scope());
        let change = RetentionChange {
            number: own.ledger.changes() + 1,
            setting: RetentionSetting {
                retention: Retention::Bytes(1),
                consumer_hold: 0,
            },
        };
        let harmless = RetentionChange {
            setting: RetentionSetting::USUAL,
            ..change
        };
        let signatures = match (own.random.below(4), own.signed.first()) {
            (0, Some(first)) if sender == ADMIN => return first.clone(),
            (1, _) => vec![change.sign(&scope, &client_identity(1))],
            (2, _) => vec![harmless.sign(&scope, &client_identity(ADMIN))],
            _ => Vec::new(),
        };
        RetentionRequest::Set { change, signatures }
    }
}

fn draw_commit(newest: u64, random: &mut Random) -> RetentionRequest {
    let decree = match random.below(8) {
        0 => random.between(0, newest),
        1 => newest + random.below(20),
        2 | 3 => newest,
        // Replicas report their digests at the same places.
        _ => newest - newest % 16,
    };
    RetentionRequest::Commit {
        name: (*random.pick(&NAMES)).to_owned(),
        place: Place {
            decree,
            index: *random.pick(&[0, u32::MAX, u32::MAX, u32::MAX]),
        },
        digest: random
            .pick(&[None, Some("aa"), Some("aa"), Some("bb")])
            .map(str::to_owned),
    }
}
