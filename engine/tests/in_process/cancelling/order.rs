//! Followers, producers, appends, consumers, proofs and snapshots.

use twostep_engine::configuration::Limits;
use twostep_engine::message::admin::AdminRequest;
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::{Client, Follower, NodeOptions, SessionPool, StreamStart, proof};

use super::drops::{always_dropped, dropped_at_each_step, eventually};
use super::{cluster, connect};
use crate::client::{block_on, options};
use crate::cluster::{Cluster, in_memory};

type Operations = Vec<Vec<u8>>;

fn with_pool(cluster: &Cluster, test: impl AsyncFnOnce(&SessionPool)) {
    block_on(async { test(&connect(options(cluster)).await.0).await });
}

/// Each operation begins with `tag`, and gets a decree of its own.
async fn write(pool: &SessionPool, tag: &str, count: usize, bytes: usize) -> Operations {
    let mut operations = Vec::new();
    for number in 0..count {
        let mut operation = format!("{tag} {number}").into_bytes();
        operation.resize(bytes, 0);
        pool.call(&operation).await.unwrap();
        operations.push(operation);
    }
    operations
}

/// The operations that begin with `tag`, up to `last`.
async fn collect(tag: &str, last: &[u8], mut next: impl AsyncFnMut() -> Operations) -> Operations {
    let mut all = Operations::new();
    while all.last().is_none_or(|one| one != last) {
        all.extend(next().await);
        all.retain(|one| one.starts_with(tag.as_bytes()));
    }
    all
}

async fn next(follower: &mut Follower<'_>) -> Operations {
    let operations = follower.next().await.unwrap();
    operations.into_iter().map(|one| one.operation).collect()
}

async fn next_decrees(follower: &mut Follower<'_>) -> Operations {
    let decrees = follower.next_decrees().await.unwrap();
    let operations = decrees.into_iter().flat_map(|one| one.operations);
    operations.map(|one| one.operation).collect()
}

async fn follow(client: &Client, start: StreamStart) -> Follower<'_> {
    dropped_at_each_step(async || client.follow(start).await.unwrap()).await
}

#[test]
fn a_follower_that_is_always_dropped_gets_each_operation_once() {
    with_pool(&cluster(), async |pool| {
        let client = pool.client();
        let cursor = pool.append(b"", None).await.unwrap().cursor;
        let mut first = follow(client, StreamStart::Newest).await;
        let mut second =
            dropped_at_each_step(async || client.follow_after(cursor).await.unwrap()).await;
        // The followers are far behind, then current, then a little behind.
        for (count, bytes) in [(40, 200_000), (1, 20), (1, 30), (12, 20)] {
            let written = write(pool, "follow", count, bytes).await;
            let last = &written[count - 1];
            let by_operation = async || always_dropped(async || next(&mut first).await).await;
            assert!(collect("follow", last, by_operation).await == written);
            let by_decree = async || always_dropped(async || next_decrees(&mut second).await).await;
            assert!(collect("follow", last, by_decree).await == written);
        }
    });
}

#[test]
fn a_follower_of_version_1_that_is_always_dropped_finds_the_oldest_page_and_all_others() {
    let options = NodeOptions {
        stream_bytes: 1 << 20,
        ..in_memory()
    };
    let cluster = Cluster::start_at(
        1,
        FaultModel::Lean,
        options,
        Limits::default(),
        KeyValue::new,
    );
    with_pool(&cluster, async |pool| {
        // An operation is longer than a page.
        let written = write(pool, "old", 24, 100_000).await;
        let mut follower = follow(pool.client(), StreamStart::Oldest).await;
        let mut dropped = async || always_dropped(async || next(&mut follower).await).await;
        let kept = collect("", &written[23], &mut dropped).await;
        assert!(
            (2..24).contains(&kept.len()) && written.ends_with(&kept),
            "{} are kept",
            kept.len()
        );
        let written = write(pool, "new", 3, 20).await;
        assert_eq!(collect("", &written[2], dropped).await, written);
    });
}

#[test]
fn dropped_appends_with_one_key_append_once() {
    with_pool(&cluster(), async |pool| {
        let mut follower = pool.client().follow(StreamStart::Newest).await.unwrap();
        let all = [b"key 1", b"key 2", b"key 3", b"key 4"];
        dropped_at_each_step(async || pool.append(all[0], Some(b"one")).await.unwrap()).await;
        dropped_at_each_step(async || pool.append_batch(&all[1..3], Some(b"two")).await.unwrap())
            .await;
        pool.call(all[3]).await.unwrap();
        assert_eq!(
            collect("key", all[3], async || next(&mut follower).await).await,
            all
        );
    });
}

#[test]
fn a_producer_whose_futures_are_always_dropped_appends_each_operation_once() {
    with_pool(&cluster(), async |pool| {
        let client = pool.client();
        let mut follower = client.follow(StreamStart::Newest).await.unwrap();
        let producer = client.producer("dropped").await.unwrap();
        let all = [b"sent 1", b"sent 2"];
        drop(
            always_dropped(async || producer.send(all[0]).await)
                .await
                .unwrap(),
        );
        always_dropped(async || producer.flush().await.unwrap()).await;
        let mut delivery = always_dropped(async || producer.send(all[1]).await)
            .await
            .unwrap();
        always_dropped(async || (&mut delivery).await.unwrap()).await;
        assert_eq!(
            collect("sent", all[1], async || next(&mut follower).await).await,
            all
        );
    });
}

#[test]
fn a_consumer_outlives_dropped_requests() {
    with_pool(&cluster(), async |pool| {
        let cursor = pool.append(b"", None).await.unwrap().cursor;
        let ends = dropped_at_each_step(async || pool.order_ends().await.unwrap()).await;
        assert!((ends.oldest().decree..=ends.newest().decree).contains(&cursor.decree));
        pool.commit_consumer("deleted", cursor, None).await.unwrap();
        dropped_at_each_step(async || pool.delete_consumer("deleted", None).await.unwrap()).await;
        dropped_at_each_step(async || pool.commit_consumer("kept", cursor, None).await.unwrap())
            .await;
        let all = dropped_at_each_step(async || pool.consumers().await.unwrap()).await;
        assert_eq!(
            Vec::from_iter(all.iter().map(|one| (one.name(), one.cursor()))),
            [("kept", cursor)]
        );
    });
}

#[test]
fn a_proof_after_dropped_ones_is_whole() {
    let cluster = cluster();
    with_pool(&cluster, async |pool| {
        let (client, folder) = (pool.client(), cluster.client());
        let decree = pool.call(b"proven").await.unwrap().decree;
        let id = client.configuration().cluster();
        let mut out = Vec::new();
        dropped_at_each_step(async || {
            assert!(proof::check(&out[..], id, |_| ()).is_err());
            out.clear();
            proof::write(
                (client, &folder),
                StreamStart::At(decree),
                Some(decree),
                &mut out,
            )
            .await
            .unwrap();
        })
        .await;
        let mut count = 0;
        proof::check(&out[..], id, |one| {
            count += u32::from(one.operation == b"proven");
        })
        .unwrap();
        assert_eq!(count, 1);
    });
}

#[test]
fn a_dropped_fetch_of_a_snapshot_leaves_no_file() {
    let cluster = cluster();
    with_pool(&cluster, async |pool| {
        let (client, folder) = (pool.client(), tempfile::tempdir().unwrap());
        let file = folder.path().join("state");
        let admin = Client::connect(cluster.admin().options().unwrap())
            .await
            .unwrap();
        let session = admin.session().await.unwrap();
        session.administer(&AdminRequest::Snapshot).await.unwrap();
        write(pool, "", 8, 8).await;
        eventually("the learners have a snapshot", async || {
            let fetched = dropped_at_each_step(async || {
                assert_eq!(folder.path().read_dir().unwrap().count(), 0);
                client.fetch_snapshot(&file).await.unwrap()
            });
            fetched.await.is_some()
        })
        .await;
    });
}
