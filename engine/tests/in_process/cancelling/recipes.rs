//! Watches, caches, leases and locks.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join;
use twostep_engine::store::key_value::transaction::{self, Action, Expiry, Step};
use twostep_engine::store::recipes::{Change, KeyRange, Store};

use super::drops::{always_dropped, dropped_after, dropped_at_each_step, eventually};
use super::{cluster, connect, with_store};
use crate::client::{block_on, options};

/// No lease runs out during a test, so only a release ends it.
const TTL: Duration = Duration::from_secs(60);

fn prefix(text: &str) -> KeyRange {
    KeyRange::Prefix(text.into())
}

fn change(key: &str, value: &str) -> Change {
    (key.into(), Some(value.into()))
}

async fn await_keys(store: &Store, below: &str, count: usize) {
    eventually(&format!("{below} has {count} keys"), async || {
        store.keys(&prefix(below)).await.unwrap().len() == count
    })
    .await;
}

#[test]
fn a_watch_that_is_always_dropped_reports_each_change_once() {
    with_store(async |store| {
        let mut watch = store.watch(prefix("watch/"));
        for value in ["1", "2", "3"] {
            store.put(b"watch/a", value.as_bytes()).await.unwrap();
            let changes = always_dropped(async || watch.next().await.unwrap()).await;
            assert_eq!(changes, [change("watch/a", value)]);
        }
        assert!(watch.next().now_or_never().is_none());
        store.delete_all([b"watch/a".to_vec()]).await.unwrap();
        let changes = always_dropped(async || watch.next().await.unwrap()).await;
        assert_eq!(changes, [(b"watch/a".to_vec(), None)]);
        assert!(watch.next().now_or_never().is_none());
        assert_eq!(
            always_dropped(async || watch.look().await.unwrap()).await,
            []
        );
    });
}

#[test]
fn a_look_returns_what_a_dropped_next_has_collected() {
    let cluster = cluster();
    block_on(async {
        let store = connect(options(&cluster)).await;
        // A watch reads 64 values at a time.
        let all = Vec::from_iter((100..230).map(|number| change(&format!("many/{number}"), "")));
        let mut puts = transaction::begin(false);
        for (key, _) in &all {
            Step::new(key, Action::Put(b"", Expiry::Never)).encode(&mut puts);
        }
        store.call(&puts).await.unwrap();
        for steps in (1..).map(|power| 1 << power) {
            let mut watch = store.watch(prefix("many/"));
            if let Some(changes) = dropped_after(steps, watch.next()).await {
                return assert_eq!(changes.unwrap(), all);
            }
            let mut changes = watch.look().await.unwrap();
            while watch.has_more() {
                changes.extend(watch.look().await.unwrap());
            }
            assert!(
                changes == all,
                "{} changes after {steps} steps",
                changes.len()
            );
        }
    });
}

#[test]
fn a_watch_that_nobody_polls_holds_up_no_call_and_frees_its_client() {
    with_store(async |store| {
        let mut watches = Vec::from_iter((0..8).map(|_| store.watch(prefix("idle/"))));
        for watch in &mut watches {
            assert!(watch.next().now_or_never().is_none());
        }
        assert_eq!(store.get(b"idle/a").await, Ok(None));
        for watch in &mut watches {
            assert!(watch.next().now_or_never().is_none());
        }
        drop(watches);
        assert_eq!(Arc::strong_count(&store.0), 1);
    });
}

#[test]
fn a_watch_continues_on_another_runtime_and_without_one() {
    let cluster = cluster();
    let store = block_on(connect(options(&cluster)));
    let mut watch = store.watch(prefix("moved/"));
    assert!(watch.next().now_or_never().is_none());
    block_on(async { assert!(watch.next().now_or_never().is_none()) });
    block_on(store.put(b"moved/a", b"1")).unwrap();
    assert_eq!(block_on(watch.next()).unwrap(), [change("moved/a", "1")]);
}

#[test]
fn a_cache_that_is_always_dropped_fills_and_is_never_stale() {
    with_store(async |store| {
        let mut cache = store.cache(prefix("cache/"), TTL);
        for value in [b"1", b"2", b"3"] {
            // This read may stay in flight while the write ends the lease.
            drop(cache.get(b"cache/b").now_or_never());
            store.put(b"cache/b", value).await.unwrap();
            let found = always_dropped(async || cache.get(b"cache/b").await.unwrap()).await;
            assert_eq!(found.as_deref(), Some(&value[..]));
            drop(cache.get(b"cache/a").now_or_never());
            store.put(b"cache/a", value).await.unwrap();
            let found = always_dropped(async || cache.get(b"cache/a").await.unwrap()).await;
            assert_eq!(found.as_deref(), Some(&value[..]));
        }
        drop(cache.get(b"cache/b").now_or_never());
        assert_eq!(cache.get(b"cache/absent").await, Ok(None));
        cache.release().await.unwrap();
    });
}

#[test]
fn a_dropped_cache_leaves_no_lease_for_writers_to_wait_for() {
    with_store(async |store| {
        dropped_at_each_step(async || {
            let mut cache = store.cache(prefix("left/"), TTL);
            cache.get(b"left/a").await.unwrap();
            cache.release().await.unwrap();
        })
        .await;
        assert_eq!(store.put(b"left/a", b"").await, Ok(()));
    });
}

#[test]
fn a_dropped_release_still_frees_the_lock() {
    with_store(async |store| {
        for _ in 0..3 {
            let lock = store.lock("released", TTL).await.unwrap();
            // This takes the session of the pool, so the release must first open another one.
            let _ = store.put(b"released", b"").now_or_never();
            let _ = lock.release().now_or_never();
            await_keys(&store, "locks/released/", 0).await;
        }
    });
}

#[test]
fn dropped_contenders_leave_no_ticket() {
    with_store(async |store| {
        let lock = dropped_at_each_step(async || store.lock("c/lock", TTL).await.unwrap()).await;
        let permit =
            dropped_at_each_step(async || store.semaphore("c/permit", 2, TTL).await.unwrap()).await;
        let won =
            dropped_at_each_step(async || store.elect("c/vote", b"me", TTL).await.unwrap()).await;
        let leader = dropped_at_each_step(async || store.leader("c/vote").await.unwrap()).await;
        assert_eq!(leader.unwrap(), b"me");
        let now = Some(std::time::Instant::now());
        let second = dropped_at_each_step(async || {
            store.acquire_by("c/lock", b"", 1, TTL, now).await.unwrap()
        })
        .await;
        assert!(second.is_none());
        await_keys(&store, "locks/c/", 3).await;
        drop((lock, permit, won));
        await_keys(&store, "locks/c/", 0).await;
        dropped_at_each_step(async || store.barrier("c", 1, TTL).await.unwrap()).await;
        await_keys(&store, "barriers/c/", 1).await;
    });
}

#[test]
fn a_holder_that_always_drops_its_wait_learns_of_a_revocation() {
    with_store(async |store| {
        let lease = dropped_at_each_step(async || store.lease(TTL).await.unwrap()).await;
        dropped_at_each_step(async || lease.put(b"leased", b"").await.unwrap()).await;
        await_keys(&store, "leased", 1).await;
        let id = lease.id();
        let revoked = dropped_at_each_step(async || store.revoke(id).await.unwrap());
        join(revoked, async {
            always_dropped(async || lease.lost().await).await;
            let _ = lease.release().now_or_never();
        })
        .await;
        assert_eq!(store.get(b"leased").await, Ok(None));
    });
}

#[test]
fn the_store_works_after_dropped_calls() {
    with_store(async |store| {
        dropped_at_each_step(async || store.put(b"plain", b"1").await.unwrap()).await;
        let value = dropped_at_each_step(async || store.get(b"plain").await.unwrap()).await;
        assert_eq!(value.unwrap(), b"1");
        let keys = dropped_at_each_step(async || store.keys(&prefix("plain")).await.unwrap()).await;
        assert_eq!(keys, [b"plain"]);
        dropped_at_each_step(async || store.delete_all(keys.clone()).await.unwrap()).await;
        assert_eq!(store.get(b"plain").await, Ok(None));
    });
}

#[test]
fn handles_that_keep_work_and_their_futures_are_send_and_sync() {
    fn check(_: impl Send + Sync) {}
    let _ = |store: Store| {
        let (mut watch, mut cache) = (store.watch(prefix("")), store.cache(prefix(""), TTL));
        check((watch.next(), cache.get(b""), store.lock("", TTL)));
        check((watch, cache));
    };
}
