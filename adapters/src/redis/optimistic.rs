//! Executes work in the gateway, as if the store had executed it at once.
//!
//! ```text
//! fetch the keys ─► compute ─► one transaction: guards for what was read, then the writes
//!       ▲                          │ a guard fails
//!       └──────────────────────────┘
//! ```
//!
//! Jobs that begin with the same key wait for each other, and then share one round. So they do not
//! conflict, and a hot key costs two transactions for all that wait. A round that loses against other
//! writers again and again [reserves](super::reservation) the keys that they have changed.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use twostep_engine::store::key_value::transaction::{Action, Step, StepReply};

use super::lua::Worker;
use super::plan::{Plan, check_key, translate};
use super::reply::Reply;
use super::reservation::Reservation;
use super::store::{Store, decode, no_store, unknown};
use super::view::{View, too_large};
use super::work::Work;
use super::{evaluate, fetch};
use crate::budget::{Account, USED_UP};

/// The most works in one round, unless one job has more.
pub const WORKS_MAX: usize = 128;
/// After this many conflicts, a round reserves the keys that have changed. After one more, all that it reads.
const CONFLICTS_UNRESERVED: usize = 3;

/// Works that happen at once.
pub type Job = Vec<Arc<Work>>;

/// Why a job has no replies.
#[derive(Clone)]
pub enum Failure {
    /// Nothing has changed, and a part of it may succeed.
    Exceeded(Reply),
    /// A key of WATCH has changed.
    Watched,
    Other(Reply),
}

impl From<Reply> for Failure {
    fn from(reply: Reply) -> Failure {
        Failure::Other(reply)
    }
}

impl From<Failure> for Reply {
    fn from(failure: Failure) -> Reply {
        match failure {
            Failure::Exceeded(reply) | Failure::Other(reply) => reply,
            Failure::Watched => Reply::NullArray,
        }
    }
}

type Outcome = Result<Vec<Reply>, Failure>;

/// Another writer has changed a key during an attempt.
struct Conflict {
    changed: Vec<u8>,
    read: Vec<Vec<u8>>,
}

impl Conflict {
    fn over(changed: &[u8], view: &View) -> Conflict {
        Conflict {
            changed: changed.to_vec(),
            read: view.guards().map(|guard| guard.key.to_vec()).collect(),
        }
    }
}

struct Waiting {
    job: Job,
    deadline: Instant,
    outcome: oneshot::Sender<Outcome>,
}

pub struct Optimist {
    pub store: Store,
    lua: Worker,
    /// By first key. Each has a task that runs its rounds.
    queues: Mutex<HashMap<Vec<u8>, VecDeque<Waiting>>>,
}

impl Optimist {
    pub fn new(store: Store) -> Optimist {
        Optimist {
            store,
            lua: Worker::default(),
            queues: Mutex::default(),
        }
    }

    /// `watches`: the guards of WATCH.
    pub async fn execute(self: &Arc<Self>, job: Job, watches: &[Plan]) -> Outcome {
        let deadline = self.store.sessions.deadline();
        let key = job.iter().find_map(|work| work.first_key());
        let Some(key) = key.filter(|_| watches.is_empty()).cloned() else {
            return self.round(&job, watches, deadline).await;
        };
        let (outcome, ended) = oneshot::channel();
        let serve = |key: &Vec<u8>| {
            tokio::spawn(Arc::clone(self).serve(key.clone()));
            VecDeque::new()
        };
        self.queues()
            .entry(key)
            .or_insert_with_key(serve)
            .push_back(Waiting {
                job,
                deadline,
                outcome,
            });
        // The task of the queue may have failed after it sent the writes.
        ended.await.unwrap_or_else(|_| Err(unknown().into()))
    }

    fn queues(&self) -> MutexGuard<'_, HashMap<Vec<u8>, VecDeque<Waiting>>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The jobs of the next round. Without any, the queue ends.
    fn take(&self, key: &[u8]) -> Option<Vec<Waiting>> {
        let (mut queues, mut works) = (self.queues(), 0);
        let Some(queue) = queues.get_mut(key).filter(|queue| !queue.is_empty()) else {
            queues.remove(key);
            return None;
        };
        let fits = |one: &&Waiting| {
            works += one.job.len();
            works <= WORKS_MAX
        };
        let count = queue.iter().take_while(fits).count().max(1);
        Some(queue.drain(..count).collect())
    }

    async fn serve(self: Arc<Self>, key: Vec<u8>) {
        while let Some(all) = self.take(&key) {
            let works: Job = all.iter().flat_map(|one| one.job.clone()).collect();
            let (mut shared, is_alone) = (
                self.round(&works, &[], all[0].deadline).await,
                all.len() == 1,
            );
            for one in all {
                let outcome = match &mut shared {
                    Ok(replies) => Ok(replies.drain(..one.job.len()).collect()),
                    Err(Failure::Exceeded(_)) if !is_alone => {
                        self.round(&one.job, &[], self.store.sessions.deadline())
                            .await
                    }
                    Err(failure) => Err(failure.clone()),
                };
                // The client may have left.
                let _ = one.outcome.send(outcome);
            }
        }
    }

    async fn round(&self, works: &Job, watches: &[Plan], deadline: Instant) -> Outcome {
        let (mut conflicts, mut contended, mut took) = (0, Vec::new(), Duration::ZERO);
        while Instant::now() < deadline {
            let wanted = match conflicts {
                CONFLICTS_UNRESERVED.. => &contended[..],
                _ => &[],
            };
            let reserved = Reservation::of(&self.store.sessions, wanted, took).await;
            let begun = Instant::now();
            let Conflict { changed, read } =
                match self.attempt(works, watches, reserved, deadline).await? {
                    Ok(replies) => return Ok(replies),
                    Err(conflict) => conflict,
                };
            (conflicts, took) = (conflicts + 1, took.max(begun.elapsed()));
            if conflicts > CONFLICTS_UNRESERVED && !read.is_empty() {
                contended = read;
            }
            if !contended.contains(&changed) {
                contended.push(changed);
            }
        }
        let why = "not executed: its keys kept changing, or the cluster was too slow";
        Err(Reply::coded("TRYAGAIN", why).into())
    }

    async fn attempt(
        &self,
        works: &Job,
        watches: &[Plan],
        reserved: Reservation,
        deadline: Instant,
    ) -> Result<Result<Vec<Reply>, Conflict>, Failure> {
        let (mut view, mut account, mut fetches) =
            (View::new(self.store.rules()), Account::default(), 0);
        let mut hold = |view: &View| match view.is_too_large() {
            true => Err(Failure::Exceeded(too_large())),
            false if account.hold(2 * view.bytes()) => Ok(()),
            false => Err(Failure::Exceeded(Reply::coded("OOM", USED_UP))),
        };
        let may_write = works.iter().any(|work| work.may_write());
        let calls = || {
            works.iter().filter_map(|work| {
                if let Work::Script(call) = &**work {
                    Some(call)
                } else {
                    None
                }
            })
        };
        view.missing.extend(
            calls()
                .flat_map(|call| &call.keys)
                .filter(|key| check_key(key).is_ok())
                .cloned(),
        );
        let mut replies = loop {
            hold(&view)?;
            while !view.is_complete() {
                if Instant::now() > deadline
                    || !fetch::some(&self.store, &mut view, may_write).await?
                {
                    let changed = view.missing.pop_first().unwrap_or_default();
                    return Ok(Err(Conflict::over(&changed, &view)));
                }
                fetches += 1;
                hold(&view)?;
            }
            let replies;
            (view, replies) = match calls().next() {
                Some(_) => self.lua.evaluate(works.clone(), view).await?,
                None => evaluate::all(works, view, |_, _| unreachable!("no work is a script")),
            };
            if view.is_complete() {
                break replies.map_err(Failure::Exceeded)?;
            }
        };
        hold(&view)?;
        // One fetch saw all keys at the same time.
        if view.writes().next().is_none() && watches.is_empty() && !view.counts && fetches <= 1 {
            return Ok(Ok(replies));
        }
        let keys_before = match self.commit(&view, watches, reserved).await? {
            Ok(count) => count,
            Err(conflict) => return Ok(Err(conflict)),
        };
        for (work, reply) in works.iter().zip(&mut replies) {
            if let (Some(Plan { scans: 1, .. }), Reply::Integer(added)) = (work.plan(), reply) {
                *added += keys_before;
            }
        }
        Ok(Ok(replies))
    }

    /// Returns the number of keys before the writes if the view needs it, else 0.
    async fn commit(
        &self,
        view: &View,
        watches: &[Plan],
        reserved: Reservation,
    ) -> Result<Result<i64, Conflict>, Failure> {
        let mut operation = self.store.options(false).begin();
        operation.extend(watches.iter().flat_map(|watch| &watch.encoded));
        let count = view.counts.then(|| Step::new(b"", Action::Count));
        let steps: Vec<_> = view.guards().chain(count).chain(view.writes()).collect();
        let all = watches.len() + steps.len();
        if all > view.rules.steps_max {
            return Err(Failure::Exceeded(too_large()));
        }
        steps.iter().for_each(|step| step.encode(&mut operation));
        let writes = steps.last().is_some_and(Step::writes);
        let asked = if writes {
            None
        } else {
            self.store.ask(operation.clone()).await
        };
        let reply =
            match asked.filter(|answer| decode(answer).is_ok_and(|replies| replies.len() == all)) {
                Some(answer) => answer,
                None if writes => {
                    let releases = reserved.into_releases();
                    self.store.order_behind(&releases, &operation).await?
                }
                None => self.store.order(&operation, false, false).await?,
            };
        let replies = decode(&reply)?;
        let mut keys_before = 0;
        for (place, reply) in replies.iter().enumerate() {
            match reply {
                StepReply::Skipped if place < watches.len() => return Err(Failure::Watched),
                StepReply::Skipped => {
                    let step = steps.get(place - watches.len()).ok_or_else(no_store)?;
                    return Ok(Err(Conflict::over(step.key, view)));
                }
                StepReply::Number(count) => keys_before = *count,
                StepReply::Done => {}
                other => return Err(translate(other).into()),
            }
        }
        if replies.len() < all {
            return Err(no_store().into());
        }
        Ok(Ok(keys_before))
    }
}
