//! What a world knows of one node.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use twostep_engine::__private::Holdings;
use twostep_engine::__private::host::{FollowerLink, Host};
use twostep_engine::execution::recent::SharedDecrees;
use twostep_engine::machine::JournalState;
use twostep_engine::message::batch::Batch;
use twostep_engine::node::NodeOptions;
use twostep_engine::protocol::DiskHistory;
use twostep_engine::types::{Decree, Time};
use twostep_net::WakeUp;

use super::external::Application;
use crate::computer::{Computer, LOOP};
use crate::disk::SyncProfile;
use crate::random::Random;

pub(super) struct Node {
    /// None while the node is down, and during a call of the host.
    pub host: Option<Box<Host>>,
    pub is_up: bool,
    /// Whether its next start is the first one.
    pub is_new: bool,
    pub computer: Rc<Computer>,
    pub options: NodeOptions,
    /// It has the state, in a world with external ones.
    pub application: Application,
    /// Wakes the loop of this run.
    pub waker: WakeUp,
    pub random: Random,
    pub syncs: SyncProfile,
    /// When the last sync ends that hangs.
    pub settled_at: Time,
    /// Whether its disk fails or hangs for a while.
    pub has_disk_fault: bool,
    /// What it had executed when that ended. Only the next execution notices a failed write of the database.
    pub failed_at: Option<Decree>,
    /// Whether its disk has ever lost what was synced.
    pub has_old_disk: bool,
    /// Whether a bit of its disk has ever flipped.
    pub has_rot: bool,
    /// What it had of the order when it ended.
    pub last_holdings: Holdings,
    /// The records that it has stored in this epoch.
    pub records: usize,
    /// The decree of its state, and the changes of the clients up to there.
    pub executed: Decree,
    pub changes: u64,
    /// The decrees that it has executed tentatively and not learned yet, with their batches.
    pub tentative: BTreeMap<Decree, Batch>,
    pub stream: Option<SharedDecrees>,
    pub followers: Option<RefCell<FollowerLink>>,
    /// The links with held questions: of the mirror, the watch and the current follower.
    pub held: [Option<FollowerLink>; 3],
    /// Whether its state was corrupted, and it has not installed a snapshot since.
    pub corrupt: bool,
    /// The requests of each delivered decree that is not executed yet.
    pub backlog: VecDeque<u32>,
    pub tick_at: Option<Time>,
    /// When its core has done what waits for it.
    pub busy_until: Time,
    /// What its newest signatures cost, until the world adds that to `busy_until`.
    pub unpaid_ns: Rc<Cell<u64>>,
    /// How long its core has worked.
    pub worked: Duration,
    /// Counts restarts. Events for an earlier run are void.
    pub run: u32,
    pub epoch: usize,
    /// Whether it entered its epoch without a state, and has installed none since.
    pub lacks_state: bool,
    /// The newest certified checkpoint that the node knows.
    pub low: Decree,
    /// The last epoch in which it has held a certified snapshot.
    pub held_snapshot_in: usize,
    /// How long the node waits for its leader, if it is a proposer.
    pub timeout: Duration,
    /// What its journal reports.
    pub journal: JournalState,
    /// Whether it lost its disk in this epoch.
    pub disk_history: DiskHistory,
    /// Whether it counts among the f: it is down, corrupt, or lost its disk and has not rejoined.
    pub faulty: bool,
}

impl Node {
    pub fn new(
        computer: Rc<Computer>,
        options: NodeOptions,
        (syncs, random): (SyncProfile, Random),
        timeout: Duration,
    ) -> Node {
        Node {
            host: None,
            is_up: false,
            is_new: true,
            waker: computer.waker(LOOP),
            computer,
            options,
            application: Application::default(),
            random,
            syncs,
            settled_at: Time(0),
            has_disk_fault: false,
            failed_at: None,
            has_old_disk: false,
            has_rot: false,
            last_holdings: Holdings::default(),
            records: 0,
            executed: Decree::NONE,
            changes: 0,
            tentative: BTreeMap::new(),
            stream: None,
            followers: None,
            held: [None, None, None],
            corrupt: false,
            backlog: VecDeque::new(),
            tick_at: None,
            busy_until: Time(0),
            unpaid_ns: Rc::default(),
            worked: Duration::ZERO,
            run: 0,
            epoch: 0,
            lacks_state: false,
            low: Decree::NONE,
            held_snapshot_in: 0,
            timeout,
            journal: JournalState::Ok,
            disk_history: DiskHistory::Fresh,
            faulty: false,
        }
    }

    /// When a sync ends that begins now.
    pub fn synced_at(&mut self, now: Time) -> Time {
        let syncs = self.syncs;
        if self.random.chance(syncs.hang_per_mille) {
            self.settled_at = Time(now.0 + syncs.delay_max_ns * 20);
            return self.settled_at;
        }
        Time(now.0 + self.random.between(syncs.delay_min_ns, syncs.delay_max_ns))
    }

    pub fn holdings(&self) -> Holdings {
        let host = self.host.as_ref();
        host.map_or_else(
            || self.last_holdings.clone(),
            |host| host.order().holdings(),
        )
    }

    /// Ends its process at once. Events for it are void from now on.
    pub fn kill(&mut self) {
        if !std::thread::panicking() {
            self.last_holdings = self.holdings();
        }
        self.computer.kill((
            self.host.take(),
            self.followers.take(),
            std::mem::take(&mut self.held),
        ));
        self.backlog.clear();
        self.tentative.clear();
        (self.is_up, self.has_disk_fault) = (false, false);
        (self.tick_at, self.journal) = (None, JournalState::Ok);
        self.failed_at = None;
        self.run += 1;
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
