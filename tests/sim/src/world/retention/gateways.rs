//! Draws what gateways for Kafka send about leases, groups and ids, late copies included, and tells the judge
//! the answers (`engine/docs/groups.md`).

use std::collections::BTreeMap;

use twostep_engine::__private::Rule;
use twostep_engine::__private::groups::{
    Action, Gateway, GroupAnswer, GroupRefusal, GroupRequest, Position, Ticket,
};
use twostep_engine::__private::producers::{Join, Place, ProducerAnswer, ProducerRequest, Refusal};
use twostep_engine::types::ClientId;

use super::recording::place_of;
use crate::checkers::{Finding, Property, found};
use crate::judge::fencing::{Event, Fencing};
use crate::judge::kept::{ConsumerName, Request};
use crate::random::Random;
use crate::requests::client_name;
use crate::world::World;

/// No other named consumer has these names.
pub(in crate::world) const GROUPS: [&str; 2] = ["billing", "search"];
const REQUESTS_MAX: u64 = 120;
const BEGINNING: Place = Place {
    decree: 0,
    index: u32::MAX,
};

pub(super) struct Gateways {
    random: Random,
    pub are_drawn: bool,
    requests: u64,
    clients: BTreeMap<ClientId, Fencing>,
}

impl Gateways {
    pub fn new(seed: u64) -> Gateways {
        Gateways {
            random: Random::fork(seed, "gateways for Kafka"),
            are_drawn: false,
            requests: 0,
            clients: BTreeMap::new(),
        }
    }

    pub fn draw(&mut self) {
        self.are_drawn = self.random.chance(400);
    }

    fn draw_request(&mut self, client: ClientId, newest: u64) -> Vec<u8> {
        self.requests += 1;
        let (random, term) = (
            &mut self.random,
            self.clients.entry(client).or_default().term,
        );
        let gateway = Gateway {
            address: (*random.pick(&["one:9092", "two:9092"])).to_owned(),
            started: self.requests / 16 + random.below(2),
        };
        let action = match random.below(16) {
            _ if term == 0 => return GroupRequest::Renew(gateway).to_bytes(),
            0..=2 => return GroupRequest::Renew(gateway).to_bytes(),
            3 => return GroupRequest::Leave(gateway).to_bytes(),
            4..=6 => {
                let join = Join {
                    name: random.pick::<&str>(&["kafka:1", "kafka:2"]),
                    epoch: *random.pick(&[0, 1, 1, 2]),
                    sequence: random.below(3),
                    seen: newest,
                };
                return ProducerRequest::Join(join).to_bytes();
            }
            7 => Action::Delete,
            8 | 9 => Action::Fence,
            _ => {
                let place = Place {
                    decree: newest.saturating_sub(*random.pick(&[0, 0, 10, 200, u64::MAX])),
                    index: *random.pick(&[0, u32::MAX]),
                };
                let position = Position {
                    offset: self.requests.cast_signed(),
                    metadata: String::new(),
                    protocol_type: "consumer".to_owned(),
                };
                Action::Commit(Some(place).filter(|it| it.decree > 0), position)
            }
        };
        let ticket = Ticket {
            term: term - u64::from(random.chance(100)),
            counter: 1 + self.requests.saturating_sub(*random.pick(&[0, 0, 0, 8])),
        };
        let name = (*random.pick(&GROUPS)).to_owned();
        let change = GroupRequest::Change {
            ticket,
            name,
            action,
        };
        change.to_bytes()
    }
}

impl World<'_> {
    pub(crate) fn add_gateways_for_kafka(&mut self) {
        self.retaining.gateways.are_drawn = true;
    }

    pub(super) fn draw_gateway_call(&mut self) {
        let own = &mut self.retaining.gateways;
        if !own.are_drawn
            || own.requests == REQUESTS_MAX
            || !Rule::Groups.holds_in(self.configuration.version())
            || !own.random.chance(400)
        {
            return;
        }
        let place = *own.random.pick(&[0, self.scenario.clients.count - 1]);
        let client = &mut self.clients[place];
        if !client.is_byzantine() && client.retention.is_idle() {
            client.retention.unsent = Some(own.draw_request(client.id(), self.order.top().0));
            self.schedule_turn(place, self.now);
        }
    }

    /// Judges an executed request of a gateway. Returns what it has done to a named consumer.
    pub(super) fn judge_gateway_call(
        &mut self,
        (client, time_ns): (ClientId, u64),
        request: &[u8],
        reply: &[u8],
    ) -> Result<Option<Request>, Finding> {
        if GroupAnswer::parse(reply) == Some(GroupAnswer::Refused(GroupRefusal::Expired)) {
            self.reached.note("commit of an expired place");
            return Ok(None);
        }
        let has_grace = self.members.are_named();
        let translated = match (
            ProducerRequest::parse(request),
            GroupRequest::parse(request),
        ) {
            (Some(ProducerRequest::Join(join)), _) => joined(join, reply, time_ns).zip(Some(None)),
            (_, Some(request)) => GroupAnswer::parse(reply)
                .and_then(|answer| translate(client, (request, answer), has_grace)),
            _ => None,
        };
        let Some((event, effect)) = translated else {
            let what = format!("a gateway's request {request:?} got the answer {reply:?}");
            return found(Property::Conduct, what);
        };
        self.reached.note(situation_of(&event));
        let fencing = self.retaining.gateways.clients.entry(client).or_default();
        let added = fencing.add(&event);
        added.map_err(|breach| (Property::Linearizability, breach.to_string()))?;
        Ok(effect)
    }
}

fn joined(join: Join<'_>, reply: &[u8], time_ns: u64) -> Option<Event> {
    let generation = match ProducerAnswer::parse(reply)? {
        ProducerAnswer::Opened { generation, .. } => Some(format!("{generation:?}")),
        ProducerAnswer::Refused(Refusal::Fenced) => None,
        _ => return None,
    };
    Some(Event::Joined {
        id: join.name.to_owned(),
        epoch: join.epoch,
        generation,
        time_ns,
    })
}

/// None if no such request of a world can get this answer.
fn translate(
    client: ClientId,
    exchange: (GroupRequest, GroupAnswer),
    has_grace: bool,
) -> Option<(Event, Option<Request>)> {
    use GroupAnswer::{Done, Lease, Refused};
    use GroupRequest::{Change, Leave, Renew};
    let process = |it: Gateway| (it.address, it.started);
    let pair = |it: Ticket| (it.term, it.counter);
    let event = match exchange {
        (Renew(gateway), Lease(state)) => Event::Renewed {
            process: process(gateway),
            term: state.term,
            holder: state.holder,
        },
        (Renew(gateway), Refused(GroupRefusal::Replaced)) => Event::Replaced(process(gateway)),
        (Leave(gateway), Done { .. }) => Event::Left(process(gateway)),
        (Change { ticket, .. }, Refused(GroupRefusal::Deposed)) => Event::Deposed(pair(ticket)),
        (Change { ticket, .. }, Refused(GroupRefusal::Outdated)) => Event::Outdated(pair(ticket)),
        (
            Change {
                ticket,
                name,
                action,
            },
            Done { existed },
        ) => {
            let consumer = ConsumerName {
                name: name.clone(),
                client: client_name(client),
            };
            let effect = match action {
                Action::Commit(place, _) => Some(Request::Move {
                    consumer,
                    place: place_of(place.unwrap_or(BEGINNING)),
                }),
                Action::Delete => Some(Request::Delete {
                    consumer,
                    is_allowed: true,
                    has_grace,
                    existed: Some(existed),
                }),
                Action::Fence => None,
            };
            let changed = Event::Changed {
                group: name,
                ticket: pair(ticket),
            };
            return Some((changed, effect));
        }
        _ => return None,
    };
    Some((event, None))
}

fn situation_of(event: &Event) -> &'static str {
    match event {
        Event::Renewed { .. } => "lease renewed",
        Event::Replaced(_) => "renewal of a replaced gateway",
        Event::Left(_) => "gateway left",
        Event::Changed { .. } => "group changed",
        Event::Deposed(_) => "ticket of a deposed coordinator",
        Event::Outdated(_) => "outdated ticket",
        Event::Joined {
            generation: None, ..
        } => "join of a fenced epoch",
        Event::Joined { .. } => "id joined",
    }
}
