//! Keeps the order on disk, and serves it to followers, beside the node's loops.
//!
//! ```text
//! executor ── notes ──► keeper ──► shelf ◄── server ◄── questions ── port, on a loop with links
//!    └──────── recent decrees in memory ──────┘    └──── answers ────►
//! ```
//!
//! *Cost.* About a hundred bytes on disk for each decree, and one sync a second. The loops only pass
//! messages on. [`crate::order`] has the questions and the side of the clients.

#![expect(
    clippy::disallowed_types,
    reason = "this is a part of the host, with threads and clocks"
)]

mod exchanges;
mod keeper;
mod opening;
mod port;
mod retention;
mod server;
mod shared;
mod shelf;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::thread::{Builder, JoinHandle};

use self::keeper::Keeper;
pub(crate) use self::opening::has_requests_after;
use self::opening::{Found, ORDER_FOLDER};
pub(crate) use self::port::OrderPort;
use self::retention::Retention;
pub(crate) use self::shared::KeptOrder;
use super::NodeError;
use super::setup::cluster::ClusterFile;
use super::setup::tunables::{Durability, NodeOptions};
use crate::execution::recent::SharedDecrees;
use crate::execution::responder::Responder;

/// Questions that may wait for the server.
const QUESTIONS_MAX: usize = 256;

/// Dropping it saves the last notes.
#[derive(Debug)]
pub(crate) struct OrderThreads {
    pub order: Arc<KeptOrder>,
    keeper: Option<JoinHandle<()>>,
}

impl OrderThreads {
    /// Must run before the executor of `recent` executes anything.
    pub fn start(
        (folder, clusters): (&Path, &[ClusterFile]),
        recent: &SharedDecrees,
        responder: Option<Arc<dyn Responder>>,
        options: &NodeOptions,
    ) -> Result<OrderThreads, NodeError> {
        let (jobs, waiting) = sync_channel(QUESTIONS_MAX);
        let has_disk = options.durability == Durability::Sync;
        let folder = has_disk.then(|| folder.join(ORDER_FOLDER));
        let found = folder.as_ref().map(|folder| Found::open(folder, clusters));
        let found = found.transpose()?;
        let order = Arc::new(KeptOrder::new(
            folder.clone(),
            recent.clone(),
            responder,
            jobs,
        ));
        let served = Arc::downgrade(&order);
        Builder::new()
            .name("followers".to_owned())
            .spawn(move || server::run(&served, &waiting))
            .map_err(NodeError::Thread)?;
        let keeper = folder.zip(found).map(|(folder, found)| {
            recent.lock().begin_saving();
            let keeper = Keeper::open(folder, found, Arc::clone(&order), Retention::of(options));
            Builder::new()
                .name("keeper".to_owned())
                .spawn(move || keeper.run())
        });
        Ok(OrderThreads {
            keeper: keeper.transpose().map_err(NodeError::Thread)?,
            order,
        })
    }
}

impl Drop for OrderThreads {
    fn drop(&mut self) {
        self.order.stopping.store(true, Ordering::Release);
        self.order.recent.wake();
        // If it panicked, the panic was logged.
        let _ = self.keeper.take().map(JoinHandle::join);
    }
}
