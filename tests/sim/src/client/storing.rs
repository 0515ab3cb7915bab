//! The calls of a simulated client that use the whole store ([`crate::workload::store`]). Some of them
//! travel in parts, and some are appends or batches of them.

use std::collections::{BTreeMap, VecDeque};

use twostep_engine::__private::Rule;
use twostep_engine::__private::records::{Details, Flaw};
use twostep_engine::client::{ClientCore, SessionHandle, call_history};
use twostep_engine::message::part::{AppendFate, PART_HEADER_BYTES, Part};
use twostep_engine::store::key_value::lease::{LeaseId, LeaseReply};
use twostep_engine::types::{Seq, SessionId, Time};

use super::record_user::{Encoding, RecordUser};
use super::recording::{Appended, Intent};
use super::{Call, SimClient};
use crate::random::Random;
use crate::workload::VALUE_BYTES_MAX;
use crate::workload::store::StoreCall;

/// The most operations in parts of one client, so that abandoned ones never reach the limit of the learners.
const IN_PARTS_MAX: usize = 12;
/// How many of its leases a client goes on using.
const LEASES_MAX: usize = 3;
/// Of the seeds that use the store.
const BATCHES_PER_MILLE: u64 = 400;
/// The most bytes that a defect adds to a batch.
const SPOILING_BYTES: usize = 400;

#[derive(Debug)]
pub struct StoreUser {
    random: Random,
    pub(super) records: RecordUser,
    /// What the bytes of its operations and questions mean.
    pub meanings: BTreeMap<Vec<u8>, StoreCall>,
    /// The calls and reads that have ended.
    pub history: Vec<call_history::Call>,
    /// The replies to its appends.
    pub(crate) appended: Vec<((SessionId, Seq), Vec<u8>)>,
    /// The operations that it has appended under the keys 0, 1, and so on.
    keyed: Vec<Vec<u8>>,
    /// The batches that it has sent, if the seed has any.
    batches: Option<Vec<Appended>>,
    /// Keyed appends that have not committed. The next new session repeats them.
    pub(super) unsettled: VecDeque<Appended>,
    leases: Vec<LeaseId>,
    in_parts: usize,
    has_flooded: bool,
}

/// The operation in parts of one session.
#[derive(Debug, Default)]
pub(super) struct Parts {
    whole: Vec<u8>,
    unsent: VecDeque<Vec<u8>>,
    /// The token of the part that is under way.
    sent: Option<u64>,
}

impl StoreUser {
    pub(super) fn new(seed: u64, place: usize) -> StoreUser {
        let has_batches = Random::fork(seed, "batches").chance(BATCHES_PER_MILLE);
        StoreUser {
            random: Random::fork(seed, &format!("store of client {place}")),
            records: RecordUser::of_old_release(),
            batches: has_batches.then(Vec::new),
            meanings: BTreeMap::new(),
            history: Vec::new(),
            appended: Vec::new(),
            keyed: Vec::new(),
            unsettled: VecDeque::new(),
            leases: Vec::new(),
            in_parts: 0,
            has_flooded: false,
        }
    }

    pub(super) fn send_records(&mut self, records: RecordUser) {
        self.records = records;
        self.batches.get_or_insert_default();
    }

    /// A repeat may have another encoding than the first try.
    fn draw_encoding(&mut self, append: &Appended) -> Encoding {
        let may_spoil = matches!(append, Appended::Batch { key: None, .. });
        match self.records.draw_defect(if may_spoil { 400 } else { 0 }) {
            Some(defect) => Encoding::Spoiled(defect),
            None => self.records.draw_encoding(),
        }
    }

    pub(super) fn draw_question(&mut self, per_mille: u64) -> Option<Vec<u8>> {
        if !self.random.chance(per_mille) {
            return None;
        }
        let question = StoreCall::draw_question(&mut self.random, &self.leases);
        Some(self.encode(question))
    }

    /// An append under a new key, under none, or under an old one. Processes with one identity have
    /// the same numbered keys. A random key is used again only in a repeat after a failure.
    fn draw_append(&mut self, operation: &[u8]) -> Appended {
        let old = self.random.count(0, self.keyed.len());
        let (number, operation) = match (self.random.below(9), self.keyed.get(old)) {
            (0, _) => (None, operation),
            (1, Some(_)) => (Some(old as u128), operation),
            (2 | 3, Some(first)) => (Some(old as u128), &first[..]),
            (6.., _) => (Some(self.random.word().into()), operation),
            _ => {
                self.keyed.push(operation.to_vec());
                (Some(self.keyed.len() as u128 - 1), operation)
            }
        };
        Appended::One {
            key: number.map(u128::to_le_bytes),
            operation: operation.to_vec(),
        }
    }

    /// A batch that begins with this operation, or an earlier one again. Its key may be that of a single append.
    fn draw_batch(&mut self, first: &[u8], ttl_ms_max: u32, bytes_max: usize) -> Option<Appended> {
        let (longest, bytes_max) = if self.records.is_active() {
            (Encoding::Annexed, bytes_max - SPOILING_BYTES)
        } else {
            (Encoding::Bare, bytes_max)
        };
        let fits = |batch: &Appended| batch.to_bytes(longest).len() <= bytes_max;
        let sent = self.batches.as_ref().filter(|_| self.random.chance(200))?;
        let old = self.random.count(0, 2 * sent.len());
        if let Some(again) = sent.get(old).filter(|again| fits(again)) {
            return Some(again.clone());
        }
        let mut operations = vec![first.to_vec()];
        for _ in 0..self.random.below(5) {
            let call = StoreCall::draw(&mut self.random, ttl_ms_max, &self.leases);
            operations.push(self.encode(call));
        }
        let key = self
            .random
            .chance(800)
            .then(|| u128::from(self.random.below(100)).to_le_bytes());
        let records = self.records.draw_batch(&operations);
        let call = Some(Appended::Batch { key, records }).filter(fits)?;
        self.batches.as_mut()?.push(call.clone());
        Some(call)
    }

    /// Keeps of the reply what the state machine has answered.
    pub(super) fn record_append(&mut self, append: Appended, mut call: call_history::Call) {
        if let call_history::End::Committed { reply, .. } = &mut call.end {
            if let Some(whole) = reply.take().filter(|it| Flaw::in_answer(it).is_none()) {
                let told = Details::parse_answer(&whole).map(|(told, _)| told);
                let own = told.filter(|told| told.fate == AppendFate::Appended);
                *reply = own.and_then(|told| told.reply).map(<[u8]>::to_vec);
                self.appended.push(((call.session, call.seq), whole));
            }
        } else if append.key().is_some() {
            self.unsettled.push_back(append);
        }
        self.record(call);
    }

    pub(super) fn record(&mut self, call: call_history::Call) {
        if let call_history::End::Committed {
            reply: Some(reply), ..
        } = &call.end
            && let Ok(LeaseReply::Lasts { lease, .. }) = LeaseReply::decode(reply)
            && !self.leases.contains(&lease)
        {
            self.leases.insert(0, lease);
            self.leases.truncate(LEASES_MAX);
        }
        self.history.push(call);
    }

    fn encode(&mut self, call: StoreCall) -> Vec<u8> {
        let bytes = call.to_bytes();
        self.meanings.insert(bytes.clone(), call);
        bytes
    }
}

impl Parts {
    fn split(&mut self, operation: &[u8], part_bytes: usize) {
        let pieces = (0..).step_by(part_bytes).zip(operation.chunks(part_bytes));
        let parts = pieces.map(|(offset, bytes): (usize, _)| Part {
            is_last: offset + bytes.len() == operation.len(),
            offset: offset.try_into().expect("a small operation"),
            bytes,
        });
        self.whole = operation.to_vec();
        self.unsent = parts.map(Part::to_bytes).collect();
    }

    /// A call of the session has ended. No further part follows one that may be missing.
    pub(super) fn on_end(&mut self, token: u64, end: &call_history::End) {
        let was_part = self.sent.take_if(|sent| *sent == token).is_some();
        if was_part && !matches!(end, call_history::End::Committed { .. }) {
            self.unsent.clear();
        }
    }
}

impl SimClient {
    /// Sends the next keyed append or part, or by chance begins a call. Returns whether it did.
    pub(super) fn call_store(&mut self, handle: SessionHandle, now: Time) -> bool {
        let (mix, user) = (self.load.mix, &mut self.store);
        let session = self
            .sessions
            .get_mut(&handle)
            .expect("a session of this client");
        let (parts, mut whole, mut append) = (&mut session.parts, None, None);
        let (version, limits) = (
            self.cluster.configuration.version(),
            self.cluster.configuration.limits(),
        );
        let has_appends = Rule::Appends.holds_in(version);
        if !session.appends.is_empty() {
            append = session.appends.pop_front();
        } else if parts.unsent.is_empty() || parts.sent.is_some() {
            if !user.random.chance(mix.store_per_mille) {
                return false;
            }
            let may_split = parts.sent.is_none() && user.in_parts < IN_PARTS_MAX;
            let floods = may_split && mix.floods && self.place == 0 && !user.has_flooded;
            let call = if floods {
                StoreCall::draw_flood(&mut user.random, mix.ttl_ms_max)
            } else {
                StoreCall::draw(&mut user.random, mix.ttl_ms_max, &user.leases)
            };
            let operation = user.encode(call);
            if floods || may_split && user.random.chance(100) {
                let part_bytes = operation.len().div_ceil(user.random.count(1, 3));
                parts.split(
                    &operation,
                    part_bytes.min(VALUE_BYTES_MAX - PART_HEADER_BYTES),
                );
                user.in_parts += 1;
                user.has_flooded |= floods;
                self.reached.note("operation in parts");
            } else if Rule::BatchedAppends.holds_in(version)
                && let Some(batch) = user.draw_batch(
                    &operation,
                    mix.ttl_ms_max,
                    limits.request_bytes_max as usize,
                )
            {
                append = Some(batch);
                self.reached.note("batch of appends");
            } else if has_appends && user.random.chance(250) {
                append = Some(user.draw_append(&operation));
            } else {
                whole = Some(operation);
            }
        }
        if let Some(waiting) = append.take_if(|one| one.key().is_some() && session.newest.is_some())
        {
            session.appends.push_front(waiting);
            return true;
        }
        self.token += 1;
        let send = if whole.is_some() {
            ClientCore::call
        } else {
            ClientCore::send_part
        };
        let (operation, intent) = if let Some(operation) = whole {
            (operation.clone(), Intent::Operation(operation))
        } else if let Some(append) = append {
            let encoding = user.draw_encoding(&append);
            (append.to_bytes(encoding), Intent::Append(append, encoding))
        } else {
            let part = parts.unsent.pop_front().expect("a part waits");
            parts.sent = Some(self.token);
            let whole = parts
                .unsent
                .is_empty()
                .then(|| std::mem::take(&mut parts.whole));
            (part, whole.map_or(Intent::Nothing, Intent::Operation))
        };
        let called = send(&mut self.core, handle, &operation, self.token, now);
        session.on_call(self.token);
        let call = Call {
            intent,
            counter: None,
            is_store: true,
            called: now,
            session: session.id.expect("only open sessions take calls"),
            seq: called.expect("there is room"),
            operation,
        };
        self.on_called(call);
        true
    }
}
