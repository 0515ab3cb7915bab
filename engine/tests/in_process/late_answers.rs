//! A client whose every answer comes after its longest time-out, and after it has dialled again.

use std::time::Duration;

use twostep_engine::__private::order::newest_decree;
use twostep_engine::client::Client;
use twostep_engine::node::NodeOptions;
use twostep_engine::node::control::{self, Fault, FaultDirection, Request};
use twostep_engine::quorum::FaultModel;

use crate::client::{block_on, increment, options};
use crate::cluster::{Cluster, in_memory};

/// Nodes take in the messages of clients this much later, and still greet a new link at once.
fn delay_questions(cluster: &Cluster, delay_us: u64) {
    let folders = cluster.node_folders();
    let nodes = (0..).take(folders.len()).map(|node| (Some(node), 0));
    for (peer, delay_min_us) in nodes.chain([(None, delay_us)]) {
        let request = Request::Fault(Fault {
            peer,
            direction: Some(FaultDirection::In),
            delay_min_us,
            ..Fault::default()
        });
        for folder in &folders {
            control::ask(folder, &request, Duration::from_secs(20)).unwrap();
        }
    }
}

/// A follower begins with this read.
#[test]
#[ignore = "in .ci/run"]
fn a_client_finds_the_newest_decree_although_each_question_waits_for_three_seconds() {
    let with_faults = NodeOptions {
        faults: true,
        ..in_memory()
    };
    let cluster = Cluster::start_with(FaultModel::Lean, with_faults);
    block_on(async {
        let client = Client::connect(options(&cluster)).await.unwrap();
        let session = client.session().await.unwrap();
        let committed = session.call(increment("a")).await.unwrap();
        delay_questions(&cluster, 3_000_000);
        let newest = newest_decree(&client).await.unwrap();
        assert!(newest >= committed.decree);
    });
}
