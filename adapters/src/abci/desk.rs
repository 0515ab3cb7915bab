//! Where direct questions wait: for a height, and then for a thread. None waits for the execution loop.

use std::sync::mpsc::{SyncSender, TrySendError};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use twostep_engine::NodeId;
use twostep_engine::execution::responder::Reply;

use super::block::{Header, Outcome};
use super::direct::{Ask, Topic, encode};
use super::locks::lock;

/// A question waits this long for the height that it needs.
const FLOOR_WITHIN: Duration = Duration::from_secs(3);
/// A question is dropped if the node lacks more blocks than this.
const BEHIND_MAX: i64 = 8;
/// The questions that wait for a height. Of those that may have megabytes, fewer wait here and in each queue.
pub const PARKED_MAX: usize = 96;
pub const LARGE_MAX: usize = 24;

/// A job that is dropped tells its asker that the node is busy.
pub struct Job {
    pub ask: Ask,
    /// The node whose client asks. A node has one of these for all its questions.
    pub node: Option<Arc<NodeId>>,
    pub asked_at: Instant,
    pub reply: Reply,
}

impl Job {
    /// A client also hears "busy" if an answer is lost. So a gateway needs a refusal to know that this
    /// learner does not hold its transactions.
    fn refuse(self) {
        if matches!(self.ask.topic, Topic::Submit(_)) {
            self.reply
                .send(encode(&Err::<(), _>("the learners are busy, or lag")));
        }
    }
}

/// None wakes a thread.
pub type Queue = SyncSender<Option<Job>>;

/// A question of one kind never waits behind those of another: an application may ask the RPC while it
/// answers a query.
pub struct Queues {
    pub consensus: Queue,
    pub mempool: Queue,
    pub queries: Queue,
    pub searches: Queue,
    pub store: Queue,
}

/// The newest block that is stored, and that went to Commit.
#[derive(Clone)]
pub struct Served {
    pub header: Arc<Header>,
    pub outcome: Outcome,
    pub since: Instant,
}

pub struct Desk {
    state: Mutex<(Served, Vec<Job>)>,
    /// A mirror has none.
    pub queues: OnceLock<Queues>,
}

fn is_small(topic: &Topic) -> bool {
    matches!(
        topic,
        Topic::Block(_)
            | Topic::Response(_)
            | Topic::Tip
            | Topic::Status
            | Topic::Want { .. }
            | Topic::Unconfirmed(_)
    )
}

impl Desk {
    pub fn new(genesis: Header) -> Desk {
        let served = Served {
            header: Arc::new(genesis),
            outcome: Outcome::default(),
            since: Instant::now(),
        };
        Desk {
            state: Mutex::new((served, Vec::new())),
            queues: OnceLock::new(),
        }
    }

    pub fn served(&self) -> Served {
        lock(&self.state).0.clone()
    }

    pub fn height(&self) -> i64 {
        lock(&self.state).0.header.height
    }

    pub fn serve(&self, header: Arc<Header>, outcome: Outcome) {
        let (served, parked) = &mut *lock(&self.state);
        *served = Served {
            header,
            outcome,
            since: Instant::now(),
        };
        for job in parked.extract_if(.., |job| job.ask.floor <= served.header.height) {
            self.pass_on(job);
        }
    }

    /// Questions that need the same height keep their order.
    pub fn take(&self, mut job: Job) {
        job.ask.floor = job.ask.floor.max(0);
        let (served, parked) = &mut *lock(&self.state);
        parked
            .extract_if(.., |one| one.asked_at.elapsed() >= FLOOR_WITHIN)
            .for_each(Job::refuse);
        let behind = job.ask.floor.saturating_sub(served.header.height);
        if behind <= 0 {
            return self.pass_on(job);
        }
        let large = parked.iter().filter(|one| !is_small(&one.ask.topic));
        let has_room = is_small(&job.ask.topic) || large.count() < LARGE_MAX;
        if behind <= BEHIND_MAX && has_room && parked.len() < PARKED_MAX {
            parked.push(job);
        } else {
            job.refuse();
        }
    }

    fn pass_on(&self, job: Job) {
        let Some(queues) = self.queues.get() else {
            return;
        };
        let queue = match job.ask.topic {
            Topic::Approve(_) => &queues.consensus,
            Topic::Info | Topic::Query(_) => &queues.queries,
            Topic::Search(_) | Topic::Genesis => &queues.searches,
            ref topic if is_small(topic) => &queues.store,
            _ => &queues.mempool,
        };
        if let Err(TrySendError::Full(Some(job))) = queue.try_send(Some(job)) {
            job.refuse();
        }
    }

    /// Lets another thread store and commit the newest block. False if there is no such thread.
    pub fn wake_committer(&self) -> bool {
        // A thread whose queue is full commits before its next job.
        let woken = self.queues.get().map(|it| it.consensus.try_send(None));
        woken.is_some()
    }
}
