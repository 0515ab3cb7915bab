//! Each public future does what its section "Cancel safety" says, wherever it is dropped.

mod calls;
mod drops;
mod order;
mod passive;
mod recipes;

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use twostep_engine::configuration::Limits;
use twostep_engine::quorum::FaultModel;
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::store::recipes::Store;
use twostep_engine::{Client, ClientOptions, NodeOptions};

use crate::client::{block_on, options};
use crate::cluster::Cluster;

const PATIENCE: Duration = Duration::from_secs(20);

/// Tests that run at the same time share it, so each uses keys of its own.
fn cluster() -> Arc<Cluster> {
    static SHARED: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());
    let mut shared = SHARED.lock().unwrap();
    shared.upgrade().unwrap_or_else(|| {
        // A proof or a snapshot waits for a checkpoint.
        let limits = Limits {
            checkpoint_every: 8,
            ..Limits::default()
        };
        let cluster = Arc::new(Cluster::start_as(
            FaultModel::Lean,
            NodeOptions::default(),
            limits,
            KeyValue::new,
        ));
        *shared = Arc::downgrade(&cluster);
        cluster
    })
}

async fn connect(options: ClientOptions) -> Store {
    Store::new(Client::connect(options).await.unwrap(), PATIENCE)
}

/// The client has a single permit for calls, so it hangs if a dropped future keeps that one.
fn with_store(test: impl AsyncFnOnce(Store)) {
    let cluster = cluster();
    let mut options = options(&cluster);
    options.calls_max = 1;
    block_on(async { test(connect(options).await).await });
}
