//! The producer table: the names under which clients append in sequence (protocol.md section 15).
//! This is replicated state.
//!
//! *Memory.* A name takes up to 9 KiB: 64 receipts, 16 of them with replies, and a mark.

mod ids;
mod image;
pub(crate) mod wire;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context as DigestContext, Scope};
use xxhash_rust::xxh3::xxh3_64;

pub(super) use self::ids::IdFrame;
use self::ids::Ids;
pub(super) use self::image::{FRAME_PREFIX, ProducerFrame};
use self::wire::{
    Form, Generation, NamedAppend, Place, ProducerAnswer, ProducerRequest, ProducerState, Refusal,
    is_valid_name,
};
use super::append_keys::REPLY_BYTES_MAX;
use super::state_machine::Context;
use crate::types::{ClientId, Timestamp};

const CLIENT_NAMES_MAX: usize = 4096;
/// From this many names of all clients on, a client gets no more than its reserve.
const ALL_NAMES_MAX: usize = 65_536;
const RESERVED_NAMES: usize = 8;
/// The most names of one answer. A decree can have thousands of requests for a list, so their pages are short.
pub(super) const PAGE_NAMES: usize = 256;
pub(super) const ORDERED_PAGE_NAMES: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct ProducerTable {
    clients: BTreeMap<ClientId, ClientNames>,
    /// The names of all clients, without their ids.
    len: usize,
}

#[derive(Debug, Default)]
struct ClientNames {
    /// Images share a producer until it changes.
    names: BTreeMap<Arc<str>, Arc<NamedProducer>>,
    /// No name is in both tables.
    ids: Ids,
    /// The decree of the last deletion in each [`bucket`]. With one decree for all names, frequent
    /// deletions would keep each new name outdated.
    deleted_in: BTreeMap<u8, u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct NamedProducer {
    generation: Generation,
    opened_in: u64,
    next: u64,
    /// The oldest first.
    receipts: VecDeque<Receipt>,
    /// That of the last append. Snapshots have it in their [extension](image).
    #[serde(skip)]
    mark: Vec<u8>,
}

/// What the table remembers of an append, to answer its repeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Receipt {
    pub sequence: u64,
    pub count: u32,
    pub checksum: [u8; 16],
    pub first: Place,
    pub reply: Option<Box<[u8]>>,
    /// Snapshots have it in their [extension](image).
    #[serde(skip)]
    pub offset: Option<u64>,
    /// The agreed time. Only ids keep it.
    #[serde(skip)]
    pub time: Option<u64>,
}

impl ClientNames {
    fn may_be_deleted_after(&self, name: &str, seen: u64) -> bool {
        let deleted_in = self.deleted_in.get(&bucket(name));
        deleted_in.is_some_and(|deleted_in| *deleted_in > seen)
    }

    fn producers_mut(&mut self) -> impl Iterator<Item = &mut NamedProducer> {
        let all = self.names.values_mut().chain(self.ids.producers_mut());
        all.map(Arc::make_mut)
    }
}

impl NamedProducer {
    fn new(context: &Context, scope: &Scope, next: u64) -> NamedProducer {
        NamedProducer {
            generation: generation_of(context, scope),
            opened_in: context.decree.0,
            next,
            receipts: VecDeque::new(),
            mark: Vec::new(),
        }
    }

    fn add(&mut self, receipt: Receipt, receipts_max: usize) {
        assert_eq!(
            self.next, receipt.sequence,
            "a sequence has no gap or overlap"
        );
        self.next += u64::from(receipt.count);
        while self.receipts.len() >= receipts_max {
            self.receipts.pop_front();
        }
        self.receipts.push_back(receipt);
    }

    fn state(&self, name: &str) -> ProducerState {
        ProducerState {
            name: name.to_owned(),
            generation: self.generation,
            next: self.next,
            last: self.receipts.back().map(|last| Place {
                index: last.first.index + last.count - 1,
                ..last.first
            }),
        }
    }
}

impl ProducerTable {
    /// The next sequence of the name. None if the append is fenced.
    pub fn next(&self, client: ClientId, head: &NamedAppend<'_>) -> Option<u64> {
        self.held(client, head).map(|producer| producer.next)
    }

    /// Empty if the name's last append had none.
    pub fn mark(&self, client: ClientId, name: &str) -> &[u8] {
        self.get(client, name).map_or(&[], |it| &it.mark)
    }

    /// That of the append with this sequence, while it stays.
    pub(super) fn receipt(&self, client: ClientId, head: &NamedAppend<'_>) -> Option<&Receipt> {
        let mut receipts = self.held(client, head)?.receipts.iter();
        receipts.find(|it| it.sequence == head.sequence)
    }

    /// The answer to an append that must not be executed.
    pub(super) fn objection(
        &self,
        client: ClientId,
        head: &NamedAppend<'_>,
        new: &Receipt,
    ) -> Option<ProducerAnswer<'_>> {
        let Some(producer) = self.held(client, head) else {
            return Some(ProducerAnswer::Refused(Refusal::Fenced));
        };
        let next = producer.next;
        if head.sequence == next {
            return None;
        }
        let refusal = match producer
            .receipts
            .iter()
            .find(|old| old.sequence == head.sequence)
        {
            Some(old) if old.count == new.count && old.checksum == new.checksum => {
                return Some(ProducerAnswer::Appended {
                    first: old.first,
                    next,
                    is_repeat: true,
                    reply: old.reply.as_deref(),
                });
            }
            Some(_) => Refusal::Reused { next },
            None if head.sequence < next => Refusal::Taken { next },
            None => Refusal::Gap { next },
        };
        Some(ProducerAnswer::Refused(refusal))
    }

    /// Notes an append without an [objection](Self::objection).
    pub(super) fn add(
        &mut self,
        client: ClientId,
        head: &NamedAppend<'_>,
        receipt: Receipt,
        mark: &[u8],
        time: Timestamp,
    ) {
        if let Some(producer) = self.name_mut(client, head.name) {
            mark.clone_into(&mut producer.mark);
            return producer.add(receipt, head.form.receipts());
        }
        let own = self.clients.get_mut(&client);
        let id = own.and_then(|own| own.ids.use_at(head.name, time));
        let time = Some(time.0);
        (id.expect("an absent name is fenced")).add(Receipt { time, ..receipt }, ids::RECEIPTS);
    }

    /// Adds the reply to a receipt. An external state machine replies at the end of the decree, when
    /// the receipt may be gone.
    pub fn set_reply(
        &mut self,
        client: ClientId,
        head: &NamedAppend<'_>,
        first: Place,
        reply: &[u8],
    ) {
        assert_eq!(head.form, Form::Single, "only few receipts have replies");
        if reply.len() <= REPLY_BYTES_MAX
            && let Some(producer) = self.name_mut(client, head.name)
            && let Some(receipt) = producer.receipts.iter_mut().rfind(|one| one.first == first)
        {
            receipt.reply = Some(reply.into());
        }
    }

    /// Executes any request but an append, for a client that may write.
    pub fn execute(
        &mut self,
        context: &Context,
        scope: &Scope,
        request: ProducerRequest<'_>,
    ) -> ProducerAnswer<'static> {
        match request {
            ProducerRequest::Open { name, seen } | ProducerRequest::Delete { name, seen }
                if self
                    .get(context.client, name)
                    .is_some_and(|one| one.opened_in > seen) =>
            {
                ProducerAnswer::Outdated
            }
            ProducerRequest::Open { name, seen } if is_valid_name(name) => {
                self.open(context, scope, name, seen)
            }
            ProducerRequest::Delete { name, .. } => {
                let own = self.clients.entry(context.client).or_default();
                own.deleted_in.insert(bucket(name), context.decree.0);
                let existed = own.names.remove(name).is_some();
                self.len -= usize::from(existed);
                ProducerAnswer::Deleted {
                    existed: existed || own.ids.delete(name),
                }
            }
            ProducerRequest::Join(join) => self.join(context, scope, join),
            ProducerRequest::Open { .. } | ProducerRequest::Append { .. } => {
                ProducerAnswer::Refused(Refusal::Malformed)
            }
            ProducerRequest::Show { .. } | ProducerRequest::List { .. } => {
                self.read(context.client, request, ORDERED_PAGE_NAMES)
            }
        }
    }

    /// Answers a request that changes nothing, and refuses all others.
    pub fn read(
        &self,
        client: ClientId,
        request: ProducerRequest<'_>,
        names_max: usize,
    ) -> ProducerAnswer<'static> {
        let range = match request {
            ProducerRequest::Show { name } => {
                let state = self.get(client, name).map(|it| it.state(name));
                return ProducerAnswer::Names(Vec::from_iter(state));
            }
            ProducerRequest::List { after } => (Bound::Excluded(after), Bound::Unbounded),
            _ => return ProducerAnswer::Refused(Refusal::Forbidden),
        };
        let own = self.clients.get(&client).into_iter();
        let names = own.flat_map(|own| own.names.range::<str, _>(range));
        let states = names.take(names_max).map(|(name, it)| it.state(name));
        ProducerAnswer::Names(states.collect())
    }

    /// A full table drops the names of revoked clients. Until then they stay,
    /// because admins may add such a client again.
    pub fn reclaim(&mut self, is_revoked: impl Fn(ClientId) -> bool) {
        let is_full = self.len >= ALL_NAMES_MAX;
        let is_used = |own: &ClientNames| !own.names.is_empty() || !own.ids.is_empty();
        self.clients
            .retain(|client, own| !is_revoked(*client) || !is_full && is_used(own));
        self.len = self.clients.values().map(|own| own.names.len()).sum();
    }

    /// Fences all holders, for a restored cluster with this scope. No message to the old cluster is
    /// valid in it, so the dates are void.
    pub fn fence_all(&mut self, scope: &Scope) {
        for own in self.clients.values_mut() {
            own.deleted_in.clear();
            for producer in own.producers_mut() {
                producer.generation = generation(scope, &producer.generation.0);
                producer.opened_in = 0;
            }
        }
    }

    /// Forgets all places, because a new order begins.
    pub fn drop_receipts(&mut self) {
        for producer in self
            .clients
            .values_mut()
            .flat_map(ClientNames::producers_mut)
        {
            producer.receipts.clear();
        }
    }

    fn open(
        &mut self,
        context: &Context,
        scope: &Scope,
        name: &str,
        seen: u64,
    ) -> ProducerAnswer<'static> {
        let Context { client, decree, .. } = *context;
        let generation = generation_of(context, scope);
        if let Some(producer) = self.name_mut(client, name) {
            producer.generation = generation;
            producer.opened_in = decree.0;
            return ProducerAnswer::Opened {
                generation,
                next: producer.next,
            };
        }
        let names_max = if self.len < ALL_NAMES_MAX {
            CLIENT_NAMES_MAX
        } else {
            RESERVED_NAMES
        };
        let own = self.clients.entry(client).or_default();
        if own.ids.get(name).is_some() {
            return ProducerAnswer::Refused(Refusal::Forbidden);
        }
        if own.may_be_deleted_after(name, seen) {
            return ProducerAnswer::Outdated;
        }
        if own.names.len() >= names_max {
            return ProducerAnswer::Refused(Refusal::TooManyNames);
        }
        let producer = NamedProducer::new(context, scope, 0);
        own.names.insert(name.into(), Arc::new(producer));
        self.len += 1;
        ProducerAnswer::Opened {
            generation,
            next: 0,
        }
    }

    /// The producer, if the append has its present generation.
    fn held(&self, client: ClientId, head: &NamedAppend<'_>) -> Option<&NamedProducer> {
        self.get(client, head.name)
            .filter(|producer| producer.generation == head.generation)
    }

    /// A name, or an id.
    fn get(&self, client: ClientId, name: &str) -> Option<&NamedProducer> {
        let own = self.clients.get(&client)?;
        let named = own.names.get(name).map(Arc::as_ref);
        named.or_else(|| own.ids.get(name))
    }

    fn name_mut(&mut self, client: ClientId, name: &str) -> Option<&mut NamedProducer> {
        self.clients
            .get_mut(&client)?
            .names
            .get_mut(name)
            .map(Arc::make_mut)
    }
}

/// The generation that this call creates.
fn generation_of(context: &Context, scope: &Scope) -> Generation {
    // Two restores of one backup with the same keys differ only in their times.
    let call = [
        context.decree.0,
        context.time.0,
        context.session.decree.0,
        context.session.index.into(),
        context.seq.0,
    ];
    generation(scope, call.map(u64::to_le_bytes).as_flattened())
}

fn generation(scope: &Scope, origin: &[u8]) -> Generation {
    let digest = scope.digest(DigestContext::State, origin);
    Generation(*digest.0.first_chunk().expect("a digest is longer"))
}

fn bucket(name: &str) -> u8 {
    xxh3_64(name.as_bytes()).to_le_bytes()[0]
}
