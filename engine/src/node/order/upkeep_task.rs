//! The thread that maintains a node's files. Its jobs are futures, which take turns.
//!
//! | job | what it does |
//! |---|---|
//! | `census` | tells the other nodes what this one has, and counts the copies |
//! | `space` | compares the free space with what all stores need next |
//! | `retention` | removes old decrees |
//! | `erasure` | removes their bytes from the journal |
//! | `repair` | fetches the decrees that the shelf lacks |
//! | `scrub` | reads the order, the journal and the snapshots, and repairs corruption |
//!
//! Each turn polls all jobs, so nothing here needs a waker.

use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::time::Instant;

use futures_util::future::{join, join3, join5};

use super::retention::{self, Retention};
use super::shelf::Sweep;
use super::upkeep::Upkeep;
use super::{census, erasure, repair, scrub, space};
use crate::node::setup::tunables::NodeOptions;
use crate::platform::{Next, Task};

pub(super) struct UpkeepTask {
    upkeep: Arc<Upkeep>,
    jobs: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl UpkeepTask {
    pub fn new(upkeep: Upkeep, options: &NodeOptions) -> UpkeepTask {
        let kept = Mutex::new(Retention::new(&upkeep.order, options));
        let upkeep = Arc::new(upkeep);
        let own = Arc::clone(&upkeep);
        let segment_bytes = space::segment_bytes(options);
        let jobs = Box::pin(async move {
            let own = &*own;
            own.until(|| own.order.has_started.load(Ordering::Acquire))
                .await;
            own.shelf.sweep(Sweep::AtStart);
            scrub::survey(own).await;
            let scrub = join3(scrub::order(own), scrub::suspects(own), scrub::state(own));
            let space = space::watch(own, segment_bytes);
            let census = census::run(own);
            let retention = join(retention::run(own, &kept), erasure::run(own));
            let repair = repair::run(own, &kept);
            join5(space, retention, census, repair, scrub).await;
        });
        UpkeepTask { upkeep, jobs }
    }
}

impl Task for UpkeepTask {
    fn turn(&mut self, _: Instant, is_stopping: bool) -> Next {
        self.upkeep.begin_turn();
        let context = &mut Context::from_waker(Waker::noop());
        if is_stopping || self.jobs.as_mut().poll(context).is_ready() {
            return Next::Never;
        }
        self.upkeep.take_due().map_or(Next::WhenWoken, Next::At)
    }
}
