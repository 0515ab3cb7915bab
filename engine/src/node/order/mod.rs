//! Stores, serves and repairs the order, on threads beside the node's loops.
//!
//! ```text
//! executor ── notes ──► keeper ──► shelf ◄── history ◄── server ◄── followers, other nodes
//!    │                               ▲          ▲  ▲
//!    └──── recent decrees in memory ─│──────────┘  └──── members that catch up, a start
//!                                 upkeep: retention, repair, scrub, census, space
//! ```
//!
//! *Cost.* About 280 bytes on disk for each decree, a copy of each small body, and two syncs a
//! second. The loops pass messages on, and hold questions (`held`). [`crate::order`] has the
//! questions and the side of the clients.

#![expect(
    clippy::disallowed_types,
    reason = "this is a part of the host, with tasks and clocks"
)]

pub(crate) mod backed_up;
pub(crate) mod backup_copy;
mod census;
mod client_links;
mod consumers;
mod contents;
mod erasure;
mod erasure_pace;
mod exchanges;
mod forecast;
mod health;
mod held;
mod history;
mod history_share;
mod in_memory;
mod job;
mod keeper;
mod notes_index;
mod offsets;
mod opening;
mod part;
mod part_writer;
mod peer_reports;
mod peers;
mod port;
mod repair;
mod repair_progress;
mod repair_rate;
mod repair_watch;
mod reserve;
mod retention;
pub(crate) mod salvaged;
mod scrub;
mod scrub_state;
mod server;
mod shared;
mod shelf;
mod shelf_reader;
mod space;
mod space_signals;
#[cfg(test)]
mod tests;
mod upkeep;
mod upkeep_task;

use std::sync::{Arc, Mutex};

use twostep_net::{WakeUp, queue};

pub(crate) use self::history::{EpochHistory, History};
pub use self::in_memory::{FollowerLink, OrderView};
use self::keeper::Keeper;
use self::opening::Found;
pub(crate) use self::opening::has_requests_after;
use self::peers::Peers;
pub use self::peers::{Bulletin, PeerMessage};
pub(crate) use self::port::OrderPort;
pub(crate) use self::reserve::spare_for_start;
use self::retention::OwnLimits;
use self::scrub_state::ScrubState;
use self::server::Server;
pub(crate) use self::shared::KeptOrder;
pub(crate) use self::shelf::ORDER_FOLDER;
use self::shelf::Shelf;
use self::upkeep::Upkeep;
use self::upkeep_task::UpkeepTask;
use super::NodeError;
use super::setup::config::NodeConfig;
use super::setup::tunables::{Durability, NodeOptions};
use crate::execution::recent::SharedDecrees;
use crate::execution::responder::Responder;
use crate::platform::{Background, Worker};

/// Questions that may wait for the server.
const QUESTIONS_MAX: usize = 256;
/// The server and the upkeep run at a lower priority than the node's loops.
const NICENESS: i32 = 5;

/// The threads of the order. Dropping this value saves the last notes.
#[derive(Debug)]
pub(crate) struct OrderThreads {
    pub order: Arc<KeptOrder>,
    _workers: Vec<Worker>,
}

impl OrderThreads {
    /// Must run before the executor of `recent` executes anything. `waker` wakes the node's loop.
    pub fn start(
        config: &NodeConfig,
        options: &NodeOptions,
        recent: &SharedDecrees,
        responder: Option<Arc<dyn Responder>>,
        is_state_kept: bool,
        waker: WakeUp,
    ) -> Result<OrderThreads, NodeError> {
        let folder = config.folder.join(ORDER_FOLDER);
        let clusters = &config.clusters;
        let has_disk = options.durability == Durability::Sync;
        let found = has_disk
            .then(|| Found::open(&folder, clusters))
            .transpose()?;
        let disk = found.map(|found| {
            let shelf = Shelf::open(&folder, found.parts, found.last + 1);
            (
                Arc::new(shelf),
                found.holes,
                Background::new("upkeep").nice(NICENESS),
            )
        });
        let serving = Background::new("followers").nice(NICENESS);
        let (jobs, waiting) = queue::bounded(QUESTIONS_MAX, serving.waker());
        let configurations = clusters.iter().map(|one| Arc::clone(&one.configuration));
        let order = Arc::new(KeptOrder {
            shelf: disk.as_ref().map(|(shelf, ..)| Arc::clone(shelf)),
            recent: recent.clone(),
            responder,
            jobs,
            history: Arc::new(history_share::HistoryShare {
                bytes: 0.into(),
                bytes_max: config.memory.history_bytes(),
            }),
            me: config.node,
            started: crate::platform::now(),
            configurations: Mutex::new(configurations.collect()),
            epochs: Mutex::default(),
            births: Mutex::new(config.epochs.files()),
            certificates: Mutex::default(),
            low: 0.into(),
            has_started: false.into(),
            is_failing: false.into(),
            is_overflowing: false.into(),
            is_segment_requested: false.into(),
            peers: Arc::new(Peers::new(
                waker,
                disk.as_ref().map(|(.., upkeep)| upkeep.waker()),
            )),
            health: health::Health::default(),
            snapshots: Mutex::default(),
            watchdog: Default::default(),
            gateway_links: Default::default(),
        });
        let mut workers = vec![serving.start(Server::new(&order, waiting))];
        if let Some((shelf, holes, upkeep)) = disk {
            let scrub = ScrubState::new(config, shelf.lock().end());
            let keeping = Background::new("keeper");
            recent.begin_saving_in(keeping.waker());
            let limits = OwnLimits::of(options);
            let keeper = Keeper::new(
                Arc::clone(&order),
                Arc::clone(&shelf),
                holes,
                limits,
                is_state_kept,
            );
            workers.push(keeping.start(keeper));
            let task = UpkeepTask::new(Upkeep::new(Arc::clone(&order), shelf, scrub), options);
            workers.push(upkeep.start(task));
        }
        let workers = workers.into_iter().collect::<Result<_, _>>();
        Ok(OrderThreads {
            _workers: workers.map_err(NodeError::Thread)?,
            order,
        })
    }
}
