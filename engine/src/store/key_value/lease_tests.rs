//! Leases. Each operation is first undone, and then also runs on a store on disk that was restored
//! from a snapshot.

use super::lease::LeaseReply::{Ended, Lasts, Revoked, Ticket};
use super::lease::LeaseRequest::{Enqueue, Grant, Put, Release, Renew, Revoke};
use super::lease::{KeyRange, LeaseId, LeaseReply, LeaseRequest, ticket_key};
use super::tests::{CONTEXT, Chunks};
use super::transaction::{Action, Step, begin};
use super::*;
use crate::disk::memory::MemoryFolder;
use crate::types::ClientId;

#[derive(Default)]
struct Store {
    memory: KeyValue,
    now_ms: u64,
    client: u8,
}

impl Store {
    fn run(&mut self, operation: &[u8]) -> Result<Vec<u8>, KeyValueError> {
        let context = Context {
            time: Timestamp(self.now_ms * 1_000_000),
            client: ClientId([self.client; 16]),
            ..CONTEXT
        };
        let run = |store: &mut dyn StateMachine| {
            let mut reply = Vec::new();
            store.begin(context.time);
            store.execute(&context, operation, &mut reply);
            (reply, store.digest(), store.wake_at())
        };
        let (mut disk, mut image) = (
            DiskKeyValue::create(&MemoryFolder::default(), 1 << 20).unwrap(),
            Vec::new(),
        );
        self.memory.snapshot().next(&mut image).unwrap();
        disk.enter_version(if self.memory.deadlines.is_strict {
            2
        } else {
            1
        });
        disk.restore(&mut Chunks([image].into())).unwrap();
        self.memory.savepoint();
        run(&mut self.memory);
        self.memory.roll_back();
        let outcome = run(&mut self.memory);
        assert_eq!(outcome, run(&mut disk));
        match KeyValueReply::decode(&outcome.0) {
            Ok(KeyValueReply::Error(error)) => Err(error),
            _ => Ok(outcome.0),
        }
    }

    fn lease(&mut self, request: &LeaseRequest<'_>) -> Result<LeaseReply, KeyValueError> {
        Ok(LeaseReply::decode(&self.run(&request.to_bytes())?).unwrap())
    }

    fn grant(&mut self, prefix: Option<&str>) -> Result<LeaseId, KeyValueError> {
        let cached = prefix.map(|prefix| KeyRange::Prefix(prefix.into()));
        match self.lease(&Grant {
            ttl_ms: 100,
            cached,
        })? {
            Lasts { lease, .. } => Ok(lease),
            other => panic!("{other:?}"),
        }
    }

    fn write(&mut self, key: &[u8]) -> Result<(), KeyValueError> {
        let mut put = Vec::new();
        Operation::Put { key, value: b"" }.encode(&mut put);
        self.run(&put).map(drop)
    }
}

#[test]
fn the_bytes_are_pinned() {
    let cached = Some(KeyRange::Prefix(b"p".to_vec()));
    let (mut store, grant) = (Store::default(), Grant { ttl_ms: 0, cached }.to_bytes());
    assert_eq!(grant, [8, 0, 0, 1, 1, 1, b'p']);
    assert_eq!(store.run(&grant).unwrap(), [8, 0, 1, 0xe9, 7]);
    let (lease, key, value) = (LeaseId(9), &b"k"[..], &b""[..]);
    let others = [
        Renew(lease),
        Release(lease),
        Revoke(lease),
        Put { lease, key, value },
        Enqueue {
            lease,
            queue: key,
            value,
        },
    ];
    assert_eq!(
        hex::encode(others.map(|one| one.to_bytes()).concat()),
        "080109080209080309080409016b00080509016b00"
    );
}

#[test]
fn keys_live_as_long_as_their_lease_unless_they_are_set_again() {
    let mut store = Store::default();
    let (lease, other) = (store.grant(None).unwrap(), store.grant(None).unwrap());
    for (lease, key) in [(lease, b"a"), (lease, b"b"), (lease, b"c"), (other, b"c")] {
        store
            .lease(&Put {
                lease,
                key,
                value: b"",
            })
            .unwrap();
    }
    store.write(b"b").unwrap();
    for (now_ms, expected) in [
        (90, [true; 3]),
        (180, [true, true, false]),
        (281, [false, true, false]),
    ] {
        store.now_ms = now_ms;
        assert_eq!(store.lease(&Renew(lease)) != Ok(Ended), expected[0]);
        assert_eq!(
            [b"a", b"b", b"c"].map(|key| store.memory.get(key).is_some()),
            expected
        );
    }
    assert_eq!(store.memory.wake_at(), None);
}

#[test]
fn a_revoked_ticket_stays_until_its_holder_releases_it_and_numbers_rise() {
    let (mut store, mut newest) = (Store::default(), 0);
    for _ in 0..2 {
        let lease = store.grant(None).unwrap();
        let Ok(Ticket(fence)) = store.lease(&Enqueue {
            lease,
            queue: b"q",
            value: b"",
        }) else {
            panic!()
        };
        assert!(fence > std::mem::replace(&mut newest, fence));
        store.client = 1;
        assert_eq!(store.lease(&Release(lease)), Err(KeyValueError::NotHolder));
        assert_eq!(store.lease(&Revoke(lease)), Ok(Revoked));
        store.client = 0;
        assert_eq!(store.lease(&Renew(lease)), Ok(Revoked));
        assert!(store.memory.get(&ticket_key(b"q", fence)).is_some());
        assert_eq!(store.lease(&Release(lease)), Ok(Ended));
        assert!(store.memory.is_empty());
    }
}

#[test]
fn each_kind_of_write_waits_for_all_caches_and_then_has_its_turn() {
    let mut store = Store::default();
    let lease = store.grant(None).unwrap();
    let [cache, _silent] = ["a", "ab"].map(|prefix| store.grant(Some(prefix)).unwrap());
    store.write(b"b").unwrap();
    let (key, value) = (&b"abc"[..], &b""[..]);
    let mut writes = [
        Put { lease, key, value }.to_bytes(),
        begin(false),
        vec![],
        vec![],
    ];
    Step::new(b"b", Action::Delete).encode(&mut writes[1]);
    Step::new(key, Action::Delete).encode(&mut writes[1]);
    Operation::Put { key, value }.encode_for(std::time::Duration::MAX, &mut writes[2]);
    Operation::Increment {
        key,
        by: 1,
        padding: value,
    }
    .encode(&mut writes[3]);
    for write in writes {
        assert_eq!(store.run(&write), Err(KeyValueError::Cached));
        assert_eq!(store.memory.len(), 1);
    }
    store.lease(&Release(cache)).unwrap();
    assert_eq!(store.write(key), Err(KeyValueError::Cached));
    store.now_ms = 101;
    assert_eq!(store.grant(Some("")), Err(KeyValueError::WriterWaits));
    store.write(key).unwrap();
    assert_eq!(store.grant(Some("")), Err(KeyValueError::WriterWaits));
    store.now_ms = 151;
    store.grant(Some("")).unwrap();
}

/// The lease was granted an hour ahead, and admins have set the time back.
#[test]
fn a_revoked_lease_does_not_outlast_a_time_that_was_set_back() {
    let mut store = Store {
        now_ms: 3_600_000,
        ..Store::default()
    };
    store.memory.enter_version(2);
    let lease = store.grant(None).unwrap();
    let (key, value) = (&b"lock"[..], &b""[..]);
    store.lease(&Put { lease, key, value }).unwrap();
    for (now_ms, reply) in [(1000, Revoked), (1199, Revoked), (1200, Ended)] {
        store.now_ms = now_ms;
        assert_eq!(store.lease(&Revoke(lease)), Ok(reply), "{now_ms}");
    }
    assert_eq!(store.memory.get(key), None);
}
