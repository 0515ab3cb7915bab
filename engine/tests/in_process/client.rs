//! The async client against real nodes.

use std::sync::Arc;
use std::time::Duration;

use twostep_engine::client::{
    CallError, CallRefused, Client, ClientOptions, ConnectError, Freshness, Session,
};
use twostep_engine::node::NodeOptions;
use twostep_engine::node::tunables::Durability;
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::{KeyValueReply, Operation};
use twostep_engine::types::{Decree, Seq};

use crate::cluster::Cluster;

pub fn options(cluster: &Cluster) -> ClientOptions {
    let mut options = cluster.client().options().unwrap();
    options.connect_timeout = Duration::from_secs(20);
    options
}

pub fn increment(key: &str) -> Vec<u8> {
    let mut operation = Vec::new();
    Operation::Increment {
        key: key.as_bytes(),
        by: 1,
        padding: &[],
    }
    .encode(&mut operation);
    operation
}

async fn number(session: &Session, key: &str) -> i64 {
    let committed = session.call(increment(key)).await.unwrap();
    match KeyValueReply::decode(&committed.reply) {
        Ok(KeyValueReply::Number(number)) => number,
        other => panic!("an increment is answered with a number, not {other:?}"),
    }
}

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    runtime.block_on(async {
        tokio::time::timeout(Duration::from_secs(60), future)
            .await
            .expect("in time")
    })
}

#[test]
fn calls_are_executed_once_in_any_number_of_sessions() {
    for (mode, lanes, durability) in [
        (FaultModel::Fab, 1, Durability::Memory),
        (FaultModel::Crash, 1, Durability::Memory),
        (FaultModel::Fab, 2, Durability::Memory),
        (FaultModel::Fab, 1, Durability::Sync),
        (FaultModel::Crash, 2, Durability::Sync),
    ] {
        let options_of_nodes = NodeOptions {
            lanes,
            durability,
            ..NodeOptions::default()
        };
        let cluster = Cluster::start_with(mode, options_of_nodes);
        block_on(async {
            let client = Client::connect(options(&cluster)).await.unwrap();
            let (one, other) = (
                client.session().await.unwrap(),
                client.session().await.unwrap(),
            );
            assert_ne!(one.id(), other.id());
            assert_eq!(number(&one, "a").await, 1);
            assert_eq!(number(&other, "a").await, 2);
            // More calls at once than a session has numbers for: the others wait.
            let one = Arc::new(one);
            let calls: Vec<_> = (0..200)
                .map(|_| Arc::clone(&one))
                .map(|one| tokio::spawn(async move { number(&one, "b").await }))
                .collect();
            let mut numbers = Vec::new();
            for call in calls {
                numbers.push(call.await.unwrap());
            }
            // In the order of the calls.
            assert_eq!(numbers, (1..=200).collect::<Vec<_>>());
            let again = one.call_again(Seq(1), increment("a")).await;
            let far = CallRefused::NotAgain(Seq(1));
            assert_eq!(again, Err(CallError::Refused(far)), "too old");
            let repeated = one.call_again(Seq(201), increment("b")).await.unwrap();
            // Not executed again.
            assert_eq!(
                KeyValueReply::decode(&repeated.reply),
                Ok(KeyValueReply::Number(200))
            );
            drop(client);
            assert_eq!(one.call(increment("a")).await, Err(CallError::Stopped));
        });
    }
}

#[test]
fn a_stopped_learner_does_no_harm_and_the_error_names_unreachable_nodes() {
    let mut cluster = Cluster::start(FaultModel::Fab);
    let mut options = options(&cluster);
    block_on(async {
        let client = Client::connect(options.clone()).await.unwrap();
        let session = client.session().await.unwrap();
        cluster.stop(3);
        for expected in 1..=10 {
            assert_eq!(number(&session, "a").await, expected);
        }
    });
    (0..3).for_each(|node| cluster.stop(node));
    options.connect_timeout = Duration::from_millis(300);
    let error = block_on(Client::connect(options)).unwrap_err();
    assert!(
        matches!(&error, ConnectError::Unreachable(missing) if missing.len() == 4),
        "{error}"
    );
    let words = error.to_string();
    assert!(
        words.contains("node 0: cannot connect to 127.0.0.1:"),
        "{words}"
    );
}

#[test]
fn reads_without_an_order_see_what_the_client_and_others_wrote() {
    let get = |key: &str| {
        let mut question = Vec::new();
        let key = key.as_bytes();
        Operation::Get { key }.encode(&mut question);
        question
    };
    for (mode, lanes) in [
        (FaultModel::Fab, 1),
        (FaultModel::Lean, 2),
        (FaultModel::Crash, 2),
    ] {
        let options_of_nodes = NodeOptions {
            lanes,
            ..NodeOptions::default()
        };
        let cluster = Cluster::start_with(mode, options_of_nodes);
        block_on(async {
            let writer = Client::connect(options(&cluster)).await.unwrap();
            let reader = Client::connect(options(&cluster)).await.unwrap();
            let session = writer.session().await.unwrap();
            for count in 1..=20_i64 {
                assert_eq!(number(&session, "k").await, count);
                let expected = count.to_string().into_bytes();
                let expected = KeyValueReply::Value(&expected);
                let own = writer.read(get("k"), Freshness::Stale).await.unwrap();
                assert_eq!(KeyValueReply::decode(&own.reply), Ok(expected));
                let newest = reader.read(get("k"), Freshness::Fresh).await.unwrap();
                assert_eq!(KeyValueReply::decode(&newest.reply), Ok(expected));
                assert!(newest.decree >= own.decree);
                let after = Freshness::After(own.decree);
                let after = reader.read(get("k"), after).await.unwrap();
                assert_eq!(KeyValueReply::decode(&after.reply), Ok(expected));
            }
            // Nobody has this decree, so the cluster orders the question.
            let far = Freshness::After(Decree(1 << 40));
            let far = reader.read(get("k"), far).await.unwrap();
            assert!(far.decree < Decree(1000));
        });
    }
}
