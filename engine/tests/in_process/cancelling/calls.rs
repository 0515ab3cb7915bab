//! Clients, sessions, pools and transactions.

use std::sync::Arc;

use futures_util::future::join_all;
use twostep_engine::message::admin::AdminRequest;
use twostep_engine::store::key_value::{KeyValueReply, Operation};
use twostep_engine::{CallError, Client, Freshness, Seq};

use super::drops::{always_dropped, dropped_after, dropped_at_each_step, eventually};
use super::{cluster, connect, with_store};
use crate::client::{block_on, increment, options};

fn encoded(operation: Operation<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    operation.encode(&mut bytes);
    bytes
}

#[test]
fn a_dropped_connect_ends_its_thread() {
    let cluster = cluster();
    let options = options(&cluster);
    let holders = || Arc::strong_count(&options.setup.configuration);
    let before = holders();
    block_on(async {
        let client =
            dropped_at_each_step(async || Client::connect(options.clone()).await.unwrap()).await;
        assert!(
            always_dropped(async || client.wait_for_cluster(|_| true).await)
                .await
                .is_some()
        );
        drop(client);
        eventually("no thread has the options", async || holders() == before).await;
    });
}

#[test]
fn dropped_futures_close_their_sessions() {
    const SESSIONS_MAX: u32 = 32;
    let cluster = cluster();
    let mut options = options(&cluster);
    options.setup.tuning.sessions_max = SESSIONS_MAX;
    block_on(async {
        let pool = connect(options).await.0;
        let client = pool.client();
        dropped_at_each_step(async || client.session().await.unwrap()).await;
        dropped_at_each_step(async || client.transaction().await.unwrap()).await;
        dropped_at_each_step(async || client.producer("unused").await.unwrap()).await;
        dropped_at_each_step(async || pool.call(b"").await.unwrap()).await;
        eventually("only the pool has a session", async || {
            let others = join_all((1..SESSIONS_MAX).map(|_| client.session())).await;
            others.iter().all(Result::is_ok)
        })
        .await;
    });
}

#[test]
fn a_session_outlives_dropped_calls_and_executes_each_at_most_once() {
    with_store(async |store| {
        let session = store.0.client().session().await.unwrap();
        let first = session.call(increment("calls")).await.unwrap();
        let again =
            dropped_at_each_step(async || session.call_again(Seq(1), increment("calls")).await)
                .await;
        assert_eq!(again, Ok(first));
        dropped_at_each_step(async || session.administer(&AdminRequest::ShowNext).await.unwrap())
            .await;
        let mut calls = 1;
        let last = dropped_at_each_step(async || {
            calls += 1;
            session.call(increment("calls")).await.unwrap()
        })
        .await;
        let reply = KeyValueReply::decode(&last.reply).unwrap();
        assert!(
            matches!(reply, KeyValueReply::Number(count) if (2..=calls).contains(&count)),
            "{reply:?} after {calls} calls"
        );
    });
}

#[test]
fn a_read_after_dropped_ones_is_fresh() {
    with_store(async |store| {
        let (client, get) = (store.0.client(), encoded(Operation::Get { key: b"read" }));
        for value in [b"1", b"2"] {
            store.put(b"read", value).await.unwrap();
            dropped_at_each_step(async || {
                client
                    .try_read(get.clone(), Freshness::Fresh)
                    .await
                    .unwrap()
            })
            .await;
            let answer = dropped_at_each_step(async || {
                client.read(get.clone(), Freshness::Fresh).await.unwrap()
            })
            .await;
            assert_eq!(
                KeyValueReply::decode(&answer.reply),
                Ok(KeyValueReply::Value(value))
            );
        }
    });
}

#[test]
fn a_transaction_with_a_dropped_write_or_commit_is_whole_or_absent() {
    with_store(async |store| {
        let (key, value) = (b"parts", vec![7; 40 << 10]);
        let put = encoded(Operation::Put { key, value: &value });
        for steps in 1.. {
            let mut transaction = store.0.client().transaction().await.unwrap();
            let written = dropped_after(steps, transaction.write(&put)).await;
            if written.is_some() {
                break;
            }
            assert!(matches!(
                transaction.commit().await,
                Err(CallError::Rejected(_))
            ));
            assert_eq!(store.get(key).await, Ok(None));
        }
        for steps in 1.. {
            let mut transaction = store.0.client().transaction().await.unwrap();
            transaction.write(&put).await.unwrap();
            let committed = dropped_after(steps, transaction.commit()).await;
            let found = store.get(key).await.unwrap();
            assert!(found.map_or(committed.is_none(), |found| found == value));
            if committed.is_some() {
                break;
            }
        }
    });
}
