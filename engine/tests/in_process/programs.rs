//! State machines that fail: one that panics at an operation, and one that answers differently on each
//! node.

use std::sync::atomic::{AtomicU8, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use twostep_engine::client::Client;
use twostep_engine::configuration::Limits;
use twostep_engine::execution::null::Null;
use twostep_engine::execution::state_machine::{
    ChunkSource, Context, SnapshotReader, StateMachine,
};
use twostep_engine::node::status::NodeStatus;
use twostep_engine::node::{NodeOptions, control};
use twostep_engine::quorum::FaultModel;
use twostep_engine::types::Digest;

const PATIENCE: Duration = Duration::from_secs(20);

/// Answers each operation with the same byte. The old program panics at "bad".
struct Program {
    old: bool,
    answer: u8,
}

impl StateMachine for Program {
    fn execute(&mut self, _context: &Context, operation: &[u8], reply: &mut Vec<u8>) {
        assert!(!self.old || operation != b"bad", "nobody thought of this");
        reply.push(self.answer);
    }
    fn digest(&self) -> Digest {
        Digest::ZERO
    }
    fn snapshot(&self) -> Box<dyn SnapshotReader> {
        Box::new(Null)
    }
    fn restore(&mut self, _chunks: &mut dyn ChunkSource) -> std::io::Result<()> {
        Ok(())
    }
}

/// Makes a call in a session of its own. Returns the answer, or none if there is none in a second.
fn call(cluster: &Cluster, operation: &[u8]) -> Option<Vec<u8>> {
    let mut options = cluster.client().options().unwrap();
    options.connect_timeout = PATIENCE;
    options.setup.tuning.deadline = Duration::from_secs(1);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    runtime.block_on(async {
        let client = Client::connect(options).await.unwrap();
        let session = client.session().await.ok()?;
        let committed = session.call(operation.to_vec()).await;
        committed.ok().map(|committed| committed.reply.to_vec())
    })
}

/// What "An operation that panics" in docs/state.md says.
#[test]
fn a_corrected_program_continues_where_an_operation_stopped_all_learners() {
    for lanes in [1, 2] {
        let options = NodeOptions {
            lanes,
            ..NodeOptions::default()
        };
        let old = || Program {
            old: true,
            answer: 1,
        };
        let corrected = || Program {
            old: false,
            answer: 1,
        };
        let mut cluster = Cluster::start_as(FaultModel::Crash, options, Limits::default(), old);
        assert_eq!(call(&cluster, b"good"), Some(vec![1]));
        assert_eq!(call(&cluster, b"bad"), None);
        let client = cluster.client().identity.public().client_id();
        for _ in 0..2 {
            for why in cluster.ended() {
                let named = format!("panicked at an operation of client {client} in decree ");
                assert!(why.contains(&named), "{why}");
                assert!(why.contains("nobody thought of this"), "{why}");
                assert!(why.contains("\"An operation that panics\" in docs/state.md"));
            }
            cluster.restart_as(old);
        }
        cluster.ended();
        cluster.restart_as(corrected);
        assert_eq!(call(&cluster, b"good"), Some(vec![1]));
    }
}

/// The order goes on, and no client gets an answer.
#[test]
fn learners_that_all_answer_differently_are_not_ready_and_say_why() {
    static ANSWER: AtomicU8 = AtomicU8::new(0);
    let different = || Program {
        old: false,
        answer: ANSWER.fetch_add(1, Ordering::Relaxed),
    };
    let limits = Limits {
        window: 16,
        checkpoint_every: 4,
        snapshot_every: 8,
        ..Limits::default()
    };
    let cluster = Cluster::start_as(
        FaultModel::Fab,
        crate::cluster::in_memory(),
        limits,
        different,
    );
    let learners = &cluster.node_folders()[..4];
    let status = |folder| control::status(folder, false, PATIENCE).unwrap();
    let all = |holds: fn(&NodeStatus) -> bool| learners.iter().all(|folder| holds(&status(folder)));
    let begun = Instant::now();
    while !all(|status| status.ready && status.orders) {
        assert!(begun.elapsed() < PATIENCE, "{:?}", status(&learners[0]));
        thread::sleep(Duration::from_millis(20));
    }
    // They compare their results every four decrees.
    while !all(|status| !status.ready && !status.orders && status.diverged.is_some()) {
        assert!(begun.elapsed() < PATIENCE, "{:?}", status(&learners[0]));
        assert_eq!(call(&cluster, b"good"), None);
    }
    let missing = &status(&learners[0]).missing;
    let diverged = |node| {
        missing
            .iter()
            .any(|one| one.node == node && one.why.starts_with("diverged"))
    };
    assert!((0..4).all(diverged), "{missing:?}");
}
