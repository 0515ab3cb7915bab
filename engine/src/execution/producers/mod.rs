//! The producer table: the names under which clients append in sequence (protocol.md section 15).
//! This is replicated state.
//!
//! *Memory.* A name takes up to 9 KiB: 64 receipts, 16 of them with replies, and a mark.

mod image;
pub(crate) mod wire;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use twostep_crypto::{Context as DigestContext, Scope};
use xxhash_rust::xxh3::xxh3_64;

pub(super) use self::image::{FRAME_PREFIX, ProducerFrame};
use self::wire::{
    Form, Generation, NamedAppend, Place, ProducerAnswer, ProducerRequest, ProducerState, Refusal,
    is_valid_name,
};
use super::append_keys::REPLY_BYTES_MAX;
use super::state_machine::Context;
use crate::types::ClientId;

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
    len: usize,
}

#[derive(Debug, Default)]
struct ClientNames {
    /// Images share a producer until it changes.
    names: BTreeMap<Arc<str>, Arc<NamedProducer>>,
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

    /// The offset of the append with this sequence, while its receipt stays.
    pub fn offset_of(&self, client: ClientId, head: &NamedAppend<'_>) -> Option<u64> {
        let mut receipts = self.held(client, head)?.receipts.iter();
        receipts.find(|it| it.sequence == head.sequence)?.offset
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
    ) {
        let producer = self
            .get_mut(client, head.name)
            .expect("an absent name is fenced");
        assert_eq!(
            producer.next, receipt.sequence,
            "a sequence has no gap or overlap"
        );
        producer.next += u64::from(receipt.count);
        mark.clone_into(&mut producer.mark);
        while producer.receipts.len() >= head.form.receipts() {
            producer.receipts.pop_front();
        }
        producer.receipts.push_back(receipt);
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
            && let Some(producer) = self.get_mut(client, head.name)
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
                ProducerAnswer::Deleted { existed }
            }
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
            ProducerRequest::Show { name } => (Bound::Included(name), Bound::Included(name)),
            ProducerRequest::List { after } => (Bound::Excluded(after), Bound::Unbounded),
            _ => return ProducerAnswer::Refused(Refusal::Forbidden),
        };
        let own = self.clients.get(&client).into_iter();
        let names = own.flat_map(|own| own.names.range::<str, _>(range));
        let states = names.take(names_max).map(|(name, producer)| ProducerState {
            name: name.to_string(),
            generation: producer.generation,
            next: producer.next,
            last: producer.receipts.back().map(|last| Place {
                index: last.first.index + last.count - 1,
                ..last.first
            }),
        });
        ProducerAnswer::Names(states.collect())
    }

    /// A full table drops the names of revoked clients. Until then they stay,
    /// because admins may add such a client again.
    pub fn reclaim(&mut self, is_revoked: impl Fn(ClientId) -> bool) {
        let is_full = self.len >= ALL_NAMES_MAX;
        self.clients
            .retain(|client, own| !is_revoked(*client) || !is_full && !own.names.is_empty());
        self.len = self.clients.values().map(|own| own.names.len()).sum();
    }

    /// Fences all holders, for a restored cluster with this scope. No message to the old cluster is
    /// valid in it, so the dates are void.
    pub fn fence_all(&mut self, scope: &Scope) {
        for own in self.clients.values_mut() {
            own.deleted_in.clear();
            for producer in own.names.values_mut().map(Arc::make_mut) {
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
            .flat_map(|own| own.names.values_mut())
        {
            Arc::make_mut(producer).receipts.clear();
        }
    }

    fn open(
        &mut self,
        context: &Context,
        scope: &Scope,
        name: &str,
        seen: u64,
    ) -> ProducerAnswer<'static> {
        let Context {
            client,
            decree,
            time,
            session,
            seq,
            ..
        } = *context;
        // Two restores of one backup with the same keys differ only in their times.
        let call = [
            decree.0,
            time.0,
            session.decree.0,
            session.index.into(),
            seq.0,
        ];
        let generation = generation(scope, call.map(u64::to_le_bytes).as_flattened());
        if let Some(producer) = self.get_mut(client, name) {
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
        if own
            .deleted_in
            .get(&bucket(name))
            .is_some_and(|deleted_in| *deleted_in > seen)
        {
            return ProducerAnswer::Outdated;
        }
        if own.names.len() >= names_max {
            return ProducerAnswer::Refused(Refusal::TooManyNames);
        }
        let producer = NamedProducer {
            generation,
            opened_in: decree.0,
            next: 0,
            receipts: VecDeque::new(),
            mark: Vec::new(),
        };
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

    fn get(&self, client: ClientId, name: &str) -> Option<&NamedProducer> {
        self.clients.get(&client)?.names.get(name).map(Arc::as_ref)
    }

    fn get_mut(&mut self, client: ClientId, name: &str) -> Option<&mut NamedProducer> {
        self.clients
            .get_mut(&client)?
            .names
            .get_mut(name)
            .map(Arc::make_mut)
    }
}

fn generation(scope: &Scope, origin: &[u8]) -> Generation {
    let digest = scope.digest(DigestContext::State, origin);
    Generation(*digest.0.first_chunk().expect("a digest is longer"))
}

fn bucket(name: &str) -> u8 {
    xxh3_64(name.as_bytes()).to_le_bytes()[0]
}
