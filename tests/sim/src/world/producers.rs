//! Named producers in a world: late copies of their requests, their replies, and their names after
//! a restore.

use std::collections::{BTreeMap, BTreeSet};

use twostep_engine::__private::host::NodeExecutor;
use twostep_engine::__private::producers::{ProducerAnswer, ProducerRequest};
use twostep_engine::machine::{Input, Question};
use twostep_engine::message::batch::Bundle;
use twostep_engine::types::Decree;
use twostep_net::pool::Body;

use super::World;
use crate::checkers::{Finding, Property, found};
use crate::client::SimClient;
use crate::client::producing::{NAMES, Records, shown};
use crate::judge::{
    Entry, History, Moment, NameCall, NameRequest, Packing, Place, Restore, Stream,
};
use crate::random::Random;
use crate::requests::{client_name, producer_request};
use crate::scenario::OPERATIONS_MIN;

/// Each held bundle costs a process its life.
const HELD_MAX: usize = 3;

pub(super) struct Producers {
    random: Random,
    holds_left: usize,
    held: Vec<HeldBundle>,
    /// The newest restore.
    pub restored: Option<RestoredNames>,
}

/// It arrives once the successor of its process has opened the names again.
struct HeldBundle {
    client: usize,
    bytes: Body,
    until_opens: usize,
    situation: &'static str,
}

pub(super) struct RestoredNames {
    pub backup: Decree,
    pub reads: Vec<NameCall>,
}

impl Producers {
    pub fn new(seed: u64) -> Producers {
        let mut random = Random::fork(seed, "late requests of producers");
        Producers {
            holds_left: random.count(0, HELD_MAX),
            random,
            held: Vec::new(),
            restored: None,
        }
    }
}

impl World<'_> {
    /// Returns true if the network holds this bundle back. Its process must die then.
    pub(super) fn holds_back_producer(
        &mut self,
        client: usize,
        bundle: &Bundle,
        bytes: &Body,
    ) -> bool {
        // The bounds on progress after the faults assume clients that keep retrying.
        let is_early = self.committed < OPERATIONS_MIN * 2 / 3 && self.day.is_none();
        let producers = &mut self.producers;
        let Some(records) = self.clients[client]
            .produced()
            .filter(|_| is_early && producers.holds_left > 0)
        else {
            return false;
        };
        let situation = bundle.view().requests().find_map(|request| {
            let (per_mille, situation) = match producer_request(&request)? {
                ProducerRequest::Open { .. } => (200, "late copy of an open"),
                ProducerRequest::Delete { .. } => (600, "late copy of a delete"),
                ProducerRequest::Append { .. } => (20, "late copy of a named append"),
                _ => return None,
            };
            producers.random.chance(per_mille).then_some(situation)
        });
        let Some(situation) = situation else {
            return false;
        };
        producers.holds_left -= 1;
        producers.held.push(HeldBundle {
            client,
            bytes: bytes.clone(),
            until_opens: records.opens + NAMES.len(),
            situation,
        });
        true
    }

    pub(super) fn release_producer_bundles(&mut self, client: usize) {
        let opens = self.clients[client]
            .produced()
            .map_or(0, |records| records.opens);
        let is_due = |held: &mut HeldBundle| held.client == client && held.until_opens <= opens;
        for held in Vec::from_iter(self.producers.held.extract_if(.., is_due)) {
            self.reached.note(held.situation);
            self.send_late(client, &held.bytes);
        }
    }

    /// Reads all names at a learner of a restored cluster.
    pub(super) fn read_restored_names(&self, executor: &mut NodeExecutor) -> Vec<NameCall> {
        let Some(owner) = self
            .clients
            .iter()
            .find(|one| one.produced().is_some() && !one.revoked)
        else {
            return Vec::new();
        };
        let keys = self.members.keyring.listed(owner.id(), executor.clients());
        assert_eq!(keys.len(), 1, "a restored cluster lists one set of keys");
        let question = Question::Query {
            client: keys[0],
            number: 0,
            question: ProducerRequest::List { after: "" }.to_question(),
        };
        let answer = match executor.answer(&question) {
            Some(Input::Answered { reply, .. }) => reply.and_then(ProducerAnswer::parse),
            _ => None,
        };
        let Some(ProducerAnswer::Names(states)) = answer else {
            panic!("a restored cluster lists its producers as {answer:?}");
        };
        Vec::from(NAMES.map(|name| NameCall {
            name: format!("the read of {name} after a restore"),
            cluster: 1,
            client: client_name(owner.id()),
            producer: name.to_owned(),
            request: NameRequest::Show,
            began: Moment(self.now.0),
            ended: Some(Moment(self.now.0)),
            answer: shown(&states, name),
            mark: None,
        }))
    }

    pub(super) fn add_producers_to(&self, history: &mut History) {
        for records in self.producer_records() {
            history.calls.extend_from_slice(&records.appends);
            history.name_calls.extend_from_slice(&records.name_calls);
        }
        if let Some(RestoredNames { backup, reads }) = &self.producers.restored {
            history.restores.push(Restore {
                last_decree: backup.0,
            });
            history.name_calls.extend_from_slice(reads);
            // The restored cluster decides nothing.
            history.streams.push(Stream {
                name: "the restored cluster".to_owned(),
                cluster: 1,
                through: Some(Place::end_of(backup.0)),
                current_at: Some(Moment(self.now.0)),
                ..Stream::default()
            });
        }
    }

    /// Checks what the judge cannot know: who may write, and what the store replies.
    pub(super) fn check_producer_replies(&self, order: &[Entry]) -> Result<(), Finding> {
        let mut allowed = self.clients.iter().filter(|client| !client.revoked);
        if allowed.any(|client| client.produced().is_some_and(Records::was_forbidden)) {
            return found(
                Property::Conduct,
                "a producer that may write was told that it may not".to_owned(),
            );
        }
        let appends = self.producer_records().flat_map(|records| &records.appends);
        let of_gateways = appends.filter(|call| call.packing == Packing::Whole);
        let increments = BTreeSet::from_iter(of_gateways.flat_map(|call| &call.operations));
        let counted = order
            .iter()
            .filter(|entry| increments.contains(&entry.operation));
        let counts = BTreeMap::from_iter(counted.map(|entry| entry.place).zip(1_i64..));
        for records in self.producer_records() {
            for (index, reply) in &records.replies {
                let call = &records.appends[*index];
                let told = call.receipts[0];
                let count = told.index.and_then(|index| {
                    counts.get(&Place {
                        decree: told.decree,
                        index,
                    })
                });
                if count.is_some() && count != reply.as_ref() {
                    return found(
                        Property::ExactlyOnce,
                        format!(
                            "{} got the reply {reply:?}, but the order gives {count:?}",
                            call.name
                        ),
                    );
                }
            }
        }
        Ok(())
    }

    /// Whether writers in two processes have both appended with one generation.
    pub(super) fn has_shared_generation(&self) -> bool {
        let generations = Vec::from_iter(self.producer_records().map(|records| {
            let appended = records
                .appends
                .iter()
                .filter(|call| !call.receipts.is_empty());
            BTreeSet::from_iter(
                appended.filter_map(|call| Some(&call.sequenced.as_ref()?.generation)),
            )
        }));
        matches!(&generations[..], [one, other] if !one.is_disjoint(other))
    }

    pub(super) fn producer_records(&self) -> impl Iterator<Item = &Records> {
        self.clients.iter().filter_map(SimClient::produced)
    }
}
