//! Tells the node the height and the mempool, and notices a chain that stands still.
//!
//! It has a thread of its own, because each other one may wait for the application.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{io, thread};

use twostep_engine::__private::{ChainProgress, is_running, report_chain};

use super::driver::Learner;
use super::locks::lock;
use super::proposing::wall_time;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The chain stands still if a block is due for as long as this number of makers may take.
const TURNS_MAX: u32 = 5;
/// It does so after this time at the latest.
const DUE_FOR_MAX: Duration = Duration::from_secs(60);

/// The thread ends with the state machine.
pub fn start(learner: &Arc<Learner>) -> io::Result<()> {
    let (learner, name) = (Arc::downgrade(learner), "chain-progress".to_owned());
    thread::Builder::new()
        .name(name)
        .spawn(move || watch(&learner))
        .map(drop)
}

fn watch(learner: &Weak<Learner>) {
    let mut due: Option<Due> = None;
    while let Some(learner) = learner.upgrade() {
        let (height, now) = (learner.desk.height(), Instant::now());
        let begin = || Due {
            height,
            since: now,
            allowed: DUE_FOR_MAX.min(lock(&learner.turns).patience() * TURNS_MAX),
        };
        due = is_block_due(&learner, now)
            .then(|| due.filter(|due| due.height == height).unwrap_or_else(begin));
        let overdue = due.filter(|due| now - due.since >= due.allowed);
        learner.health.stands_still.set(overdue.is_some());
        let mempool = lock(&learner.mempool);
        let progress = ChainProgress {
            height: height.cast_unsigned(),
            mempool_txs: mempool.entries().len() as u64,
            mempool_bytes: mempool.bytes() as u64,
        };
        drop(mempool);
        report_chain(&learner.stall, progress, overdue.map(|due| now - due.since));
        drop(learner);
        thread::sleep(LOOK_EVERY);
    }
}

/// The block after this height.
#[derive(Clone, Copy)]
struct Due {
    height: i64,
    since: Instant,
    allowed: Duration,
}

fn is_block_due(learner: &Learner, now: Instant) -> bool {
    let newest = learner.desk.served().header;
    let has_begun = !newest.is_genesis() || newest.time <= wall_time(now);
    // In protocol version 2 only a gateway wants empty blocks.
    let empty_at = learner.empty_block_at().filter(|_| learner.has_makers());
    let is_needed = learner.waits_since().is_some() || empty_at.is_some_and(|at| at <= now);
    let takes_part = learner.health.is_up() && learner.me().is_some() && is_running(&learner.stall);
    takes_part && has_begun && is_needed
}
