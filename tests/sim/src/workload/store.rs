//! The calls with which simulated clients use the rest of the store: keys that run out, scans,
//! leases and caches. [`crate::checkers::store`] knows their replies.

use std::time::Duration;

use twostep_engine::store::key_value::Operation;
use twostep_engine::store::key_value::lease::{KeyRange, LeaseId, LeaseRequest};
use twostep_engine::store::key_value::transaction::{self, Action, Expiry, Step};

use crate::random::Random;

/// Keys sort by their numbers, behind the counters. 16 of them share their first byte.
pub type Key = [u8; 2];

/// What a put writes.
pub const VALUE: &[u8] = b"41";
/// The most keys that a scan asks for.
pub const SCANNED: u16 = 3;

const KEYS: usize = 1600;
/// Most calls concern the last keys. Of keys with one deadline, the store removes those last.
const HOT_KEYS: usize = 6;
/// Clients cache the first keys.
const CACHED_KEYS: usize = 2;

/// Times to live are milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreCall {
    Get(Key),
    Put(Key, Option<u32>),
    /// Puts the key if it is absent.
    Create(Key, u32),
    Delete(Key),
    Increment(Key),
    Steps(Vec<(Key, StoreStep)>),
    /// A lease, and the key that it caches.
    Grant(u32, Option<Key>),
    Lease(LeaseId, LeaseAction),
    Show(LeaseId),
    /// The keys with this first byte.
    List(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreStep {
    Look,
    Put(u32),
    Increment,
    Expire(u32),
    TimeToLive,
    Count,
    Scan,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseAction {
    Renew,
    Release,
    Revoke,
    Put(Key),
}

impl StoreCall {
    /// An operation. `leases` are those that the client got.
    pub fn draw(random: &mut Random, ttl_ms_max: u32, leases: &[LeaseId]) -> StoreCall {
        let (key, ttl_ms) = (draw_key(random), draw_ttl(random, ttl_ms_max));
        match random.below(16) {
            0 | 1 => StoreCall::Get(key),
            2 | 3 => StoreCall::Put(key, random.chance(800).then_some(ttl_ms)),
            4 => StoreCall::Create(key, ttl_ms),
            5 => StoreCall::Delete(key),
            6 | 7 => StoreCall::Increment(key),
            8..=11 => {
                use StoreStep::{Expire, Increment, Look, Put, TimeToLive};
                let steps = [Look, Put(ttl_ms), Increment, Expire(ttl_ms), TimeToLive];
                let mut drawn = vec![(key, draw_scan(random))];
                for _ in 0..random.below(3) {
                    drawn.insert(0, (draw_key(random), *random.pick(&steps)));
                }
                StoreCall::Steps(drawn)
            }
            13.. if !leases.is_empty() => {
                use LeaseAction::{Put, Release, Renew, Revoke};
                let actions = [Renew, Renew, Put(key), Put(key), Release, Revoke];
                StoreCall::Lease(*random.pick(leases), *random.pick(&actions))
            }
            _ => {
                let cached = numbered(random.count(0, CACHED_KEYS - 1));
                StoreCall::Grant(ttl_ms, random.chance(300).then_some(cached))
            }
        }
    }

    pub fn draw_question(random: &mut Random, leases: &[LeaseId]) -> StoreCall {
        let key = draw_key(random);
        match random.below(5) {
            // A question may stop at a key with a deadline, so it names one that nobody writes.
            0 => StoreCall::Steps(vec![([key[0] - 1, u8::MAX], draw_scan(random))]),
            1 => StoreCall::List(key[0]),
            2 if !leases.is_empty() => StoreCall::Show(*random.pick(leases)),
            _ => StoreCall::Get(key),
        }
    }

    /// Puts more keys with one deadline than a decree removes. It is too large for one request.
    pub fn draw_flood(random: &mut Random, ttl_ms_max: u32) -> StoreCall {
        let put = StoreStep::Put(draw_ttl(random, ttl_ms_max));
        let keys = KEYS - random.count(1050, 1500)..KEYS;
        StoreCall::Steps(keys.map(|key| (numbered(key), put)).collect())
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let (value, expected, by, padding) = (VALUE, None, 1, &[][..]);
        let (operation, ttl_ms) = match self {
            StoreCall::Get(key) => (Operation::Get { key }, None),
            StoreCall::Put(key, ttl_ms) => (Operation::Put { key, value }, *ttl_ms),
            StoreCall::Create(key, ttl_ms) => (
                Operation::CompareAndSwap {
                    key,
                    expected,
                    value,
                },
                Some(*ttl_ms),
            ),
            StoreCall::Delete(key) => (Operation::Delete { key }, None),
            StoreCall::Increment(key) => (Operation::Increment { key, by, padding }, None),
            StoreCall::Steps(steps) => {
                let mut bytes = transaction::begin(false);
                for (key, step) in steps {
                    step.on(key).encode(&mut bytes);
                }
                return bytes;
            }
            &StoreCall::Grant(ttl_ms, cached) => {
                let cached = cached.map(|key| KeyRange::Key(key.to_vec()));
                return LeaseRequest::Grant { ttl_ms, cached }.to_bytes();
            }
            StoreCall::Lease(lease, action) => return action.on(*lease).to_bytes(),
            StoreCall::Show(lease) => return LeaseRequest::Show(*lease).to_bytes(),
            StoreCall::List(first) => {
                let range = KeyRange::Prefix(vec![*first]);
                return LeaseRequest::List { range, after: &[] }.to_bytes();
            }
        };
        let mut bytes = Vec::new();
        match ttl_ms {
            Some(ttl_ms) => operation.encode_for(Duration::from_millis(ttl_ms.into()), &mut bytes),
            None => operation.encode(&mut bytes),
        }
        bytes
    }
}

impl StoreStep {
    fn on(self, key: &[u8]) -> Step<'_> {
        let step = |action| Step::new(key, action);
        match self {
            StoreStep::Look => step(Action::Look).returning_value(),
            StoreStep::Put(ttl_ms) => step(Action::Put(VALUE, Expiry::After(ttl_ms.into()))),
            StoreStep::Increment => step(Action::Increment(1)),
            StoreStep::Expire(ttl_ms) => step(Action::Expire(Expiry::After(ttl_ms.into()))),
            StoreStep::TimeToLive => step(Action::TimeToLive),
            StoreStep::Count => step(Action::Count),
            StoreStep::Scan => Step::scan(key, SCANNED),
        }
    }
}

impl LeaseAction {
    fn on(&self, lease: LeaseId) -> LeaseRequest<'_> {
        let value = VALUE;
        match self {
            LeaseAction::Renew => LeaseRequest::Renew(lease),
            LeaseAction::Release => LeaseRequest::Release(lease),
            LeaseAction::Revoke => LeaseRequest::Revoke(lease),
            LeaseAction::Put(key) => LeaseRequest::Put { lease, key, value },
        }
    }
}

/// The keys that share their first byte with those that most calls concern.
pub(crate) fn hot_keys() -> impl Iterator<Item = Key> {
    (KEYS - 16..KEYS).map(numbered)
}

fn numbered(key: usize) -> Key {
    [0x80 + key / 16, key % 16].map(|byte| u8::try_from(byte).expect("few keys"))
}

fn draw_key(random: &mut Random) -> Key {
    numbered(match random.below(10) {
        0..6 => random.count(KEYS - HOT_KEYS, KEYS - 1),
        6 | 7 => random.count(0, CACHED_KEYS - 1),
        _ => random.count(0, KEYS - 1),
    })
}

fn draw_ttl(random: &mut Random, ttl_ms_max: u32) -> u32 {
    u32::try_from(random.between(1, ttl_ms_max.into())).expect("at most the maximum")
}

fn draw_scan(random: &mut Random) -> StoreStep {
    *random.pick(&[StoreStep::Count, StoreStep::Scan])
}
