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
    reason = "this is a part of the host, with tasks and clocks"
)]

mod exchanges;
mod in_memory;
mod keeper;
mod opening;
mod port;
mod retention;
mod server;
mod shared;
mod shelf;

use std::path::Path;
use std::sync::Arc;

use twostep_net::queue;

pub use self::in_memory::FollowerLink;
use self::keeper::Keeper;
pub(crate) use self::opening::has_requests_after;
use self::opening::{Found, ORDER_FOLDER};
pub(crate) use self::port::OrderPort;
use self::retention::Retention;
use self::server::Server;
pub(crate) use self::shared::KeptOrder;
use super::NodeError;
use super::setup::cluster::ClusterFile;
use super::setup::tunables::{Durability, NodeOptions};
use crate::execution::recent::SharedDecrees;
use crate::execution::responder::Responder;
use crate::platform::{Background, Worker};

/// Questions that may wait for the server.
const QUESTIONS_MAX: usize = 256;
/// The server gives way to the node's loops.
const SERVER_NICENESS: i32 = 5;

/// Dropping it saves the last notes.
#[derive(Debug)]
pub(crate) struct OrderThreads {
    pub order: Arc<KeptOrder>,
    _keeper: Option<Worker>,
    _server: Worker,
}

impl OrderThreads {
    /// Must run before the executor of `recent` executes anything.
    pub fn start(
        (folder, clusters): (&Path, &[ClusterFile]),
        recent: &SharedDecrees,
        responder: Option<Arc<dyn Responder>>,
        options: &NodeOptions,
    ) -> Result<OrderThreads, NodeError> {
        let has_disk = options.durability == Durability::Sync;
        let folder = has_disk.then(|| folder.join(ORDER_FOLDER));
        let found = folder.as_ref().map(|folder| Found::open(folder, clusters));
        let found = found.transpose()?;
        let serving = Background::new("followers").nice(SERVER_NICENESS);
        let (jobs, waiting) = queue::bounded(QUESTIONS_MAX, serving.waker());
        let order = Arc::new(KeptOrder::new(
            folder.clone(),
            recent.clone(),
            responder,
            jobs,
        ));
        let server = serving.start(Server::new(Arc::clone(&order), waiting));
        let server = server.map_err(NodeError::Thread)?;
        let keeper = folder.zip(found).map(|(folder, found)| {
            let keeping = Background::new("keeper");
            recent.begin_saving_in(keeping.waker());
            keeping.start(Keeper::open(
                folder,
                found,
                Arc::clone(&order),
                Retention::of(options),
            ))
        });
        Ok(OrderThreads {
            _keeper: keeper.transpose().map_err(NodeError::Thread)?,
            _server: server,
            order,
        })
    }
}
