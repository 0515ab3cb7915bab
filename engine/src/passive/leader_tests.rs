use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;

use super::clock::SystemClock;
use super::leader::{Leader, PassiveError};
use super::memory::{Memory, Versioned};

/// A bucket whose version of a key is its content.
#[derive(Default)]
struct Bucket {
    objects: RefCell<BTreeMap<String, Vec<u8>>>,
    refuses_all: Cell<bool>,
    /// As if the answer was lost, and the repeated write was refused.
    denies_own: Cell<bool>,
    fails_at: Cell<&'static str>,
}

impl Memory for &Bucket {
    async fn read(&self, key: &str) -> io::Result<Option<Versioned>> {
        let bytes = self.objects.borrow().get(key).cloned();
        Ok(bytes.map(|bytes| Versioned {
            version: hex::encode(&bytes),
            bytes,
        }))
    }

    async fn swap(&self, key: &str, expected: Option<String>, bytes: Vec<u8>) -> io::Result<bool> {
        if key == self.fails_at.get() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let holds =
            self.read(key).await?.map(|found| found.version) == expected && !self.refuses_all.get();
        if holds {
            self.objects.borrow_mut().insert(key.to_owned(), bytes);
        }
        Ok(holds && !self.denies_own.get())
    }
}

fn with_three(test: impl AsyncFnOnce(&[Bucket; 3], Leader<&Bucket, SystemClock>)) {
    let buckets: [Bucket; 3] = Default::default();
    let leader = Leader::new(buckets.iter().collect(), SystemClock).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime.unwrap().block_on(test(&buckets, leader));
}

#[test]
fn a_store_that_refuses_all_writes_stops_nothing() {
    with_three(async |buckets, leader| {
        leader.initialize().await.unwrap();
        buckets[0].refuses_all.set(true);
        assert_eq!(
            leader.log("log").unwrap().append(b"entry").await.unwrap(),
            1
        );
    });
}

#[test]
fn init_is_repeated_but_takes_no_store_back_that_has_left() {
    with_three(async |buckets, leader| {
        buckets[1].denies_own.set(true);
        buckets[2].fails_at.set("member");
        assert!(matches!(
            leader.initialize().await,
            Err(PassiveError::Store(3, _))
        ));
        buckets[2].fails_at.set("");
        for _ in 0..2 {
            leader.initialize().await.unwrap();
        }
        buckets[2].objects.borrow_mut().remove("member");
        assert!(matches!(
            leader.initialize().await,
            Err(PassiveError::InUse(1))
        ));
        let lost = leader.lost_stores(std::time::Duration::from_secs(1)).await;
        assert!(matches!(lost[..], [(3, _)]));
    });
}
