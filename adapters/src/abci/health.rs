//! What log, status and other learners hear about the application.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing::{info, warn};
use twostep_engine::node::Stall;

use super::locks::lock;

#[derive(Default)]
pub struct Flag(AtomicBool);

impl Flag {
    pub fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    /// Returns the value before.
    pub fn set(&self, value: bool) -> bool {
        self.0.swap(value, Ordering::AcqRel)
    }
}

#[derive(Default)]
pub struct Health {
    pub is_connected: Flag,
    /// Whether the application has committed no block since it was connected.
    pub is_cold: Flag,
    /// Whether the connection for CheckTx has failed.
    pub has_lost_checks: Flag,
    /// Whether the execution loop waits for the application.
    pub is_halted: Flag,
    /// Whether the node has yet to try the application. A start takes stored blocks without it.
    pub is_unknown: Flag,
    /// Whether the next block is long overdue.
    pub stands_still: Flag,
    /// Why the application fails, and why no quorum shares its results.
    complaints: Mutex<[Option<String>; 2]>,
}

impl Health {
    pub fn is_up(&self) -> bool {
        self.is_connected.get() && !self.is_halted.get()
    }

    pub fn has_diverged(&self) -> bool {
        lock(&self.complaints)[1].is_some()
    }

    pub fn set_failure(&self, stall: &Stall, why: Option<String>) {
        self.is_unknown.set(false);
        self.complain(stall, 0, why, "the application is back");
    }

    pub fn set_divergence(&self, stall: &Stall, why: Option<String>) {
        self.complain(stall, 1, why, "a quorum shares the results of this node");
    }

    /// Ends what a slow request has said in the status.
    pub fn restate(&self, stall: &Stall) {
        let complaints = lock(&self.complaints);
        let unknown = "the node has not reached its application yet";
        let unknown = self.is_unknown.get().then(|| unknown.to_owned());
        stall.replace(complaints.iter().find_map(Clone::clone).or(unknown));
    }

    fn complain(&self, stall: &Stall, place: usize, why: Option<String>, relief: &str) {
        let before = std::mem::replace(&mut lock(&self.complaints)[place], why.clone());
        match why {
            _ if why == before => {}
            Some(why) => warn!("{why}"),
            None => info!("{relief}"),
        }
        self.restate(stall);
    }
}
