//! `Producer` against real nodes.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, try_join_all};
use twostep_engine::quorum::FaultModel;
use twostep_engine::{Client, Cursor, NodeOptions, ProducerError, StreamStart};

use crate::client::{block_on, options};
use crate::cluster::Cluster;

/// All operations up to the one at `last`.
async fn order(client: &Client, last: Cursor) -> Vec<(Cursor, String)> {
    let mut follower = client.follow(StreamStart::Oldest).await.unwrap();
    let mut all = Vec::new();
    while all.last().is_none_or(|(cursor, _)| *cursor != last) {
        for one in follower.next().await.unwrap() {
            all.push((
                client.cursor(one.decree, one.index),
                String::from_utf8(one.operation).unwrap(),
            ));
        }
    }
    all
}

#[test]
fn operations_keep_the_order_of_their_calls_and_a_new_holder_fences_the_old_one() {
    let cluster = Cluster::start(FaultModel::Lean);
    block_on(async {
        let client = Client::connect(options(&cluster)).await.unwrap();
        assert_eq!(
            client.producer("").await.unwrap_err(),
            ProducerError::BadName
        );
        let old = client.producer("tea").await.unwrap();
        let bytes_max = old.operation_bytes_max();
        assert_eq!(
            old.send(vec![0; bytes_max + 1]).await.unwrap_err(),
            ProducerError::TooLarge(bytes_max)
        );
        let mut lines = Vec::from_iter((0..20_000).map(|number| number.to_string()));
        lines.extend([String::new(), "x".repeat(bytes_max)]);
        let mut deliveries = try_join_all(lines.iter().map(|line| old.send(line.clone())))
            .await
            .unwrap();
        old.flush().await.unwrap();

        let new = client.producer("tea").await.unwrap();
        assert_eq!(new.next_sequence(), 20_002);
        assert_eq!(
            old.send("zombie").await.unwrap().await,
            Err(ProducerError::Fenced)
        );
        assert_eq!(old.send("zombie").await.unwrap_err(), ProducerError::Fenced);
        assert_eq!(old.flush().await, Err(ProducerError::Fenced));
        lines.push("last".to_owned());
        deliveries.push(new.send("last").await.unwrap());
        let cursors = try_join_all(deliveries).await.unwrap();
        let order = order(&client, cursors[20_002]).await;
        assert!(order.into_iter().eq(cursors.into_iter().zip(lines)));
    });
}

#[test]
fn a_producer_outlasts_the_deadline_of_its_calls() {
    let mut cluster = Cluster::start_with(FaultModel::Crash, NodeOptions::default());
    block_on(async {
        let mut options = options(&cluster);
        options.setup.tuning.deadline = Duration::from_millis(500);
        let client = Client::connect(options).await.unwrap();
        let producer = loop {
            if let Ok(producer) = client.producer("tea").await {
                break producer;
            }
        };
        cluster.stop(1);
        cluster.stop(2);
        let mut deliveries = Vec::new();
        for number in 0..100 {
            deliveries.push(producer.send(number.to_string()).await.unwrap());
            tokio::time::sleep(Duration::from_millis(12)).await;
        }
        cluster.start_stopped();
        let cursors = try_join_all(deliveries).await.unwrap();
        let order = order(&client, cursors[99]).await;
        assert_eq!(
            order,
            Vec::from_iter(
                cursors
                    .into_iter()
                    .zip((0..).map(|number| number.to_string()))
            )
        );
    });
}

#[test]
fn send_waits_for_capacity_and_no_future_outlasts_the_client() {
    let mut cluster = Cluster::start(FaultModel::Crash);
    block_on(tokio::task::coop::unconstrained(async {
        let client = Client::connect(options(&cluster)).await.unwrap();
        let producer = client.producer("tea").await.unwrap();
        (0..3).for_each(|node| cluster.stop(node));
        let send = || producer.send(vec![0; 128 << 10]);
        let deliveries = Vec::from_iter(
            (0..1000)
                .map_while(|_| send().now_or_never())
                .map(Result::unwrap),
        );
        assert_eq!((deliveries.len(), producer.next_sequence()), (255, 255));
        let mut waiting = Box::pin(send());
        assert!((&mut waiting).now_or_never().is_none());
        drop(client);
        assert!(matches!(waiting.await, Err(ProducerError::Unavailable(_))));
        assert_eq!(
            join_all(deliveries).await,
            vec![Err(ProducerError::Unknown); 255]
        );
        assert_eq!(producer.flush().await, Err(ProducerError::Unknown));
    }));
}

#[test]
fn the_futures_of_a_producer_can_move_between_threads() {
    let cluster = Cluster::start(FaultModel::Crash);
    let options = options(&cluster);
    let task = async {
        let client = Client::connect(options).await.unwrap();
        let producer = client.producer("tea").await?;
        let delivery = producer.send("one").await?;
        producer.flush().await?;
        delivery.await
    };
    assert!(
        block_on(async { tokio::spawn(task).await })
            .unwrap()
            .is_ok()
    );
}
