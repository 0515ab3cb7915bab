//! WATCH, MULTI and EXEC.

use std::sync::Arc;

use twostep_engine::store::key_value::transaction::{Action, Step};

use super::optimistic::Optimist;
use super::plan::{Plan, Shape};
use super::reply::Reply;
use super::store::{self, Store, TRANSACTION_BYTES_MAX};
use super::view::too_large;
use super::work::Work;
use crate::budget::{Account, USED_UP};

/// The most commands after MULTI, and the most watched keys.
const QUEUED_MAX: usize = 4096;
/// So many fingerprints fit a short reply.
const WATCHED_AT_ONCE: usize = 1024;

#[derive(Default)]
pub struct Transaction {
    /// One for each watched key.
    guards: Vec<Plan>,
    /// The commands since MULTI.
    queued: Option<Vec<Arc<Work>>>,
    bytes: usize,
    account: Account,
    is_aborted: bool,
}

impl Transaction {
    pub fn is_open(&self) -> bool {
        self.queued.is_some()
    }

    pub fn open(&mut self) {
        self.queued = Some(Vec::new());
    }

    /// EXEC will fail, so nothing needs to be kept.
    pub fn abort(&mut self) {
        let queued = self.is_open().then(Vec::new);
        *self = Transaction {
            queued,
            is_aborted: true,
            ..Transaction::default()
        };
    }

    pub fn queue(&mut self, work: Work) -> Result<Reply, Reply> {
        if !self.is_aborted {
            let count = self.queued.as_ref().map_or(0, Vec::len);
            self.make_room(count + 1, work.bytes())?;
            self.queued.get_or_insert_default().push(Arc::new(work));
        }
        Ok(Reply::status("QUEUED"))
    }

    fn make_room(&mut self, count: usize, bytes: usize) -> Result<(), Reply> {
        self.bytes += bytes;
        // The bytes include what each command takes besides its arguments.
        let refusal =
            if count > QUEUED_MAX || self.bytes > TRANSACTION_BYTES_MAX + (QUEUED_MAX << 10) {
                too_large()
            } else if self.account.hold(self.bytes) {
                return Ok(());
            } else {
                Reply::coded("OOM", USED_UP)
            };
        self.abort();
        Err(refusal)
    }

    pub async fn watch(&mut self, store: &Store, keys: &[Vec<u8>]) -> Result<(), Reply> {
        let bytes = keys
            .iter()
            .map(|key| key.len() + 2 * size_of::<Plan>())
            .sum();
        self.make_room(self.guards.len() + keys.len(), bytes)?;
        for keys in keys.chunks(WATCHED_AT_ONCE.min(store.rules().steps_max / 4).max(1)) {
            // The client may have sent EXEC already.
            let fingerprints = fingerprints(store, keys)
                .await
                .inspect_err(|_| self.abort())?;
            let guard = |(key, fingerprint): (&Vec<u8>, Vec<u8>)| {
                Plan::new(Shape::First, [Step::new(key, Action::Guard(&fingerprint))])
            };
            self.guards.extend(keys.iter().zip(fingerprints).map(guard));
        }
        Ok(())
    }

    pub async fn execute(mut self, optimist: &Arc<Optimist>) -> Result<Reply, Reply> {
        if self.is_aborted {
            return Err(Reply::coded(
                "EXECABORT",
                "Transaction discarded because of previous errors.",
            ));
        }
        let (works, guards) = (self.queued.take().unwrap_or_default(), self.guards.len());
        let plans: Option<Vec<_>> = works.iter().map(|work| work.plan()).collect();
        // Only the gateway can count twice, or read more than one reply holds.
        let is_for_store = |plans: &Vec<&Plan>| {
            let sum = |count: fn(&Plan) -> usize| plans.iter().copied().map(count).sum::<usize>();
            let writes = plans.iter().any(|plan| plan.writes);
            sum(|plan| plan.scans) <= 1 && sum(|plan| plan.values) <= writes.into()
        };
        let Some(plans) = plans.filter(is_for_store) else {
            return Ok(Reply::Array(optimist.execute(works, &self.guards).await?));
        };
        let mut replies = optimist
            .store
            .execute_all(&Vec::from_iter(self.guards.iter().chain(plans)))
            .await?;
        let held = replies
            .iter()
            .take(guards)
            .filter(|reply| **reply == Reply::OK);
        Ok(if held.count() == guards {
            Reply::Array(replies.split_off(guards))
        } else {
            Reply::NullArray
        })
    }
}

/// In protocol version 1, and for a read-only client, the store does not watch the keys.
async fn fingerprints(store: &Store, keys: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, Reply> {
    let plan = Plan::new(
        Shape::All,
        keys.iter().map(|key| Step::new(key, Action::Fingerprint)),
    );
    if store.rules().is_second_version {
        let mut options = store.options(false);
        options.watches = true;
        match store.execute(options, &[&plan]).await {
            Err(Reply::Error(why)) if why.starts_with("NOPERM") => {}
            replies => return store::strings(replies?),
        }
    }
    store.strings(&plan).await
}
