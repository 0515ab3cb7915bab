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
mod port;
mod retention;
mod server;
mod shared;
mod shelf;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::thread::{Builder, JoinHandle};

use self::keeper::Keeper;
pub(crate) use self::port::OrderPort;
use self::retention::Retention;
pub(crate) use self::shared::KeptOrder;
use super::setup::tunables::{Durability, NodeOptions};
use crate::execution::recent::SharedDecrees;
use crate::execution::responder::Responder;

/// The folder of the order in a node's folder.
pub const ORDER_FOLDER: &str = "order";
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
        folder: &Path,
        recent: &SharedDecrees,
        responder: Option<Arc<dyn Responder>>,
        options: &NodeOptions,
    ) -> io::Result<OrderThreads> {
        let (jobs, waiting) = sync_channel(QUESTIONS_MAX);
        let has_disk = options.durability == Durability::Sync;
        let folder = has_disk.then(|| folder.join(ORDER_FOLDER));
        let order = Arc::new(KeptOrder::new(
            folder.clone(),
            recent.clone(),
            responder,
            jobs,
        ));
        let served = Arc::downgrade(&order);
        Builder::new()
            .name("followers".to_owned())
            .spawn(move || server::run(&served, &waiting))?;
        let keeper = folder.map(|folder| {
            recent.lock().begin_saving();
            let keeper = Keeper::open(folder, Arc::clone(&order), Retention::of(options));
            Builder::new()
                .name("keeper".to_owned())
                .spawn(move || keeper.run())
        });
        Ok(OrderThreads {
            keeper: keeper.transpose()?,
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
