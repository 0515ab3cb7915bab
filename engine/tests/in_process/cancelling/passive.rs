//! Logs and locks without nodes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio::task::yield_now;
use twostep_engine::passive::{Leader, Memory, SystemClock, Versioned, in_time};

use super::PATIENCE;
use super::drops::{dropped_after, dropped_at_each_step};
use crate::client::block_on;

/// Each call waits after its effect, so a drop can hide that effect from the leader.
#[derive(Default)]
struct Map(RefCell<BTreeMap<String, Versioned>>);

impl Memory for Map {
    async fn read(&self, key: &str) -> io::Result<Option<Versioned>> {
        let found = self.0.borrow().get(key).cloned();
        later(found).await
    }

    async fn swap(&self, key: &str, expected: Option<String>, bytes: Vec<u8>) -> io::Result<bool> {
        let fits = self.0.borrow().get(key).map(|found| &found.version) == expected.as_ref();
        if fits {
            let version = expected.unwrap_or_default() + "+";
            self.0
                .borrow_mut()
                .insert(key.into(), Versioned { bytes, version });
        }
        later(fits).await
    }
}

async fn later<T>(answer: T) -> io::Result<T> {
    in_time(async {
        yield_now().await;
        Ok(answer)
    })
    .await
}

async fn leader() -> Leader<Map, SystemClock> {
    let leader = Leader::new(<[Map; 3]>::default().into(), SystemClock).unwrap();
    dropped_at_each_step(async || leader.initialize().await.unwrap()).await;
    assert!(
        dropped_at_each_step(async || leader.lost_stores(PATIENCE).await)
            .await
            .is_empty()
    );
    leader
}

#[test]
fn a_log_has_each_dropped_entry_at_most_once() {
    block_on(async {
        let leader = leader().await;
        let decided =
            dropped_at_each_step(async || leader.decide("key", Some(b"1")).await.unwrap()).await;
        assert_eq!(decided.unwrap(), b"1");
        let mut log = leader.log("log").unwrap();
        dropped_at_each_step(async || log.append_after(0, &[0]).await.unwrap()).await;
        assert_eq!(
            dropped_at_each_step(async || log.last().await.unwrap()).await,
            (1, vec![0])
        );
        let mut calls = 0;
        let last = dropped_at_each_step(async || {
            calls += 1;
            log.append(&[calls]).await.unwrap()
        })
        .await;
        let mut entries = Vec::new();
        for number in 1..=last {
            entries.extend(
                dropped_at_each_step(async || log.get(number).await.unwrap())
                    .await
                    .unwrap(),
            );
        }
        assert!(
            entries.is_sorted_by(|a, b| a < b) && entries.ends_with(&[calls]),
            "{entries:?}"
        );
    });
}

#[test]
fn a_lock_outlives_dropped_renewals_and_runs_out_after_other_drops() {
    block_on(async {
        let (leader, ttl) = (leader().await, Duration::ZERO);
        let mut lock = dropped_at_each_step(async || leader.lock("lock", ttl).await.unwrap()).await;
        let until = lock.valid_until();
        dropped_at_each_step(async || {
            assert_eq!(lock.valid_until(), until);
            lock.renew().await.unwrap();
        })
        .await;
        assert!(lock.valid_until() > until);
        for steps in 1.. {
            let fence = lock.fence();
            if dropped_after(steps, lock.release()).await.is_some() {
                break;
            }
            lock = leader.lock("lock", ttl).await.unwrap();
            assert!(lock.fence() > fence);
        }
    });
}
