//! Ids: named producers that expire (protocol.md section 22).
//!
//! *Memory.* An id takes less than 1 KiB: a name and five receipts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use twostep_crypto::Scope;

use super::wire::{Join, ProducerAnswer, Refusal, is_valid_name};
use super::{ClientNames, NamedProducer, ProducerTable, RESERVED_NAMES, bucket};
use crate::execution::state_machine::Context;
use crate::types::{ClientId, Timestamp};

pub(super) const RECEIPTS: usize = 5;
const CLIENT_IDS_MAX: usize = 16_384;
/// From this many ids of all clients on, a client gets no more than its reserve.
const ALL_IDS_MAX: usize = 262_144;
const MINUTE_NS: u64 = 60_000_000_000;
const EXPIRES_AFTER_MINUTES: u64 = 24 * 60;
const YIELDS_AFTER_MINUTES: u64 = 15;
/// Bounds the work of one join.
const EXPIRIES_MAX: usize = 256;

/// The ids of one client.
#[derive(Debug, Default)]
pub(super) struct Ids {
    all: BTreeMap<Arc<str>, Id>,
    /// An index of `all`.
    by_use: BTreeSet<(u64, Arc<str>)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Id {
    producer: Arc<NamedProducer>,
    epoch: u16,
    /// The agreed time of its last use in minutes, rounded up. So most appends leave the index alone.
    used: u64,
}

/// An id in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IdFrame {
    client: [u8; 16],
    name: Arc<str>,
    id: Id,
    /// The offset and the time of each receipt.
    stamps: Vec<(Option<u64>, Option<u64>)>,
}

impl Ids {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn get(&self, name: &str) -> Option<&NamedProducer> {
        self.all.get(name).map(|id| &*id.producer)
    }

    pub fn producers_mut(&mut self) -> impl Iterator<Item = &mut Arc<NamedProducer>> {
        self.all.values_mut().map(|id| &mut id.producer)
    }

    /// Returns the id's producer, and keeps it from expiring.
    pub fn use_at(&mut self, name: &str, time: Timestamp) -> Option<&mut NamedProducer> {
        let used = time.0.div_ceil(MINUTE_NS);
        if self.all.get(name)?.used != used {
            let (name, id) = self.remove(name)?;
            self.insert(name, Id { used, ..id });
        }
        Some(Arc::make_mut(&mut self.all.get_mut(name)?.producer))
    }

    /// Returns whether the id existed.
    pub fn delete(&mut self, name: &str) -> bool {
        self.remove(name).is_some()
    }

    fn insert(&mut self, name: Arc<str>, id: Id) {
        self.remove(&name);
        self.by_use.insert((id.used, Arc::clone(&name)));
        self.all.insert(name, id);
    }

    fn remove(&mut self, name: &str) -> Option<(Arc<str>, Id)> {
        let (name, id) = self.all.remove_entry(name)?;
        let was_indexed = self.by_use.remove(&(id.used, Arc::clone(&name)));
        assert!(was_indexed, "the index has each id");
        Some((name, id))
    }

    /// The minute in which the id that has been idle longest was used.
    fn oldest_use(&self) -> Option<u64> {
        self.by_use.first().map(|(used, _)| *used)
    }

    /// After admins have set the agreed time back, ids with a later time count as used now.
    fn set_back(&mut self, now: Timestamp) {
        let is_later = |(used, _): &&(u64, Arc<str>)| *used > now.0.div_ceil(MINUTE_NS);
        while let Some((_, name)) = self.by_use.last().filter(is_later).cloned() {
            self.use_at(&name, now);
        }
    }
}

impl ClientNames {
    /// Deletes the id that has been idle longest, if that is at least this long.
    fn drop_idle_id(&mut self, context: &Context, minutes: u64) -> bool {
        let is_idle = |(used, _): &&(u64, Arc<str>)| used + minutes <= context.time.0 / MINUTE_NS;
        let Some((_, name)) = self.ids.by_use.first().filter(is_idle).cloned() else {
            return false;
        };
        self.deleted_in.insert(bucket(&name), context.decree.0);
        self.ids.delete(&name)
    }
}

impl ProducerTable {
    pub(super) fn join(
        &mut self,
        context: &Context,
        scope: &Scope,
        join: Join<'_>,
    ) -> ProducerAnswer<'static> {
        let Join { name, epoch, .. } = join;
        // No sequence may overflow, however long its producer runs.
        if !is_valid_name(name) || join.sequence > u32::MAX.into() {
            return ProducerAnswer::Refused(Refusal::Malformed);
        }
        let own = self.clients.entry(context.client).or_default();
        if own.names.contains_key(name) {
            return ProducerAnswer::Refused(Refusal::Forbidden);
        }
        let first_sequence = match own.ids.all.get(name).map(|id| id.epoch) {
            Some(known) if known > epoch => return ProducerAnswer::Refused(Refusal::Fenced),
            Some(known) if known == epoch => None,
            Some(_) => Some(0),
            None if own.may_be_deleted_after(name, join.seen) => return ProducerAnswer::Outdated,
            None if !self.make_room_for_id(context) => {
                return ProducerAnswer::Refused(Refusal::TooManyNames);
            }
            None => Some(join.sequence),
        };
        let ids = &mut self.clients.entry(context.client).or_default().ids;
        if let Some(next) = first_sequence {
            let id = Id {
                producer: Arc::new(NamedProducer::new(context, scope, next)),
                epoch,
                used: 0,
            };
            ids.insert(name.into(), id);
        }
        let producer = ids.use_at(name, context.time).expect("the id exists now");
        let answer = ProducerAnswer::Opened {
            generation: producer.generation,
            next: producer.next,
        };
        self.expire_ids(context);
        answer
    }

    fn make_room_for_id(&mut self, context: &Context) -> bool {
        let own = self.clients.entry(context.client).or_default();
        let count = own.ids.len();
        if count >= CLIENT_IDS_MAX {
            return own.drop_idle_id(context, YIELDS_AFTER_MINUTES);
        }
        if self.clients.values().map(|it| it.ids.len()).sum::<usize>() < ALL_IDS_MAX {
            return true;
        }
        let holders = self.clients.values_mut().filter(|it| !it.ids.is_empty());
        let idlest = holders.min_by_key(|it| it.ids.oldest_use());
        idlest.is_some_and(|it| it.drop_idle_id(context, YIELDS_AFTER_MINUTES))
            || count < RESERVED_NAMES
    }

    fn expire_ids(&mut self, context: &Context) {
        let mut left = EXPIRIES_MAX;
        for own in self.clients.values_mut() {
            own.ids.set_back(context.time);
            while left > 0 && own.drop_idle_id(context, EXPIRES_AFTER_MINUTES) {
                left -= 1;
            }
        }
    }

    pub fn id_frames(&self) -> impl Iterator<Item = IdFrame> {
        self.clients.iter().flat_map(|(client, own)| {
            own.ids.all.iter().map(|(name, id)| IdFrame {
                client: client.0,
                name: Arc::clone(name),
                id: id.clone(),
                stamps: Vec::from_iter(id.producer.receipts.iter().map(|it| (it.offset, it.time))),
            })
        })
    }

    pub fn feed_id(&mut self, mut frame: IdFrame) {
        let receipts = &mut Arc::make_mut(&mut frame.id.producer).receipts;
        for (receipt, (offset, time)) in receipts.iter_mut().zip(frame.stamps) {
            receipt.offset = offset;
            receipt.time = time;
        }
        let own = self.clients.entry(ClientId(frame.client)).or_default();
        own.ids.insert(frame.name, frame.id);
    }
}
