//! The members of the groups that this gateway coordinates in one term.

pub(super) mod group;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio::sync::{RwLock, oneshot};
use tokio::time::Instant;
use twostep_engine::__private::groups::Ticket;

use self::group::{Group, Reply};
use super::lease::Lease;
use crate::budget::{Account, bytes_max};

/// Members get at most this part of the budget.
const BUDGET_PARTS: usize = 8;

pub(super) type Waiter = oneshot::Sender<Reply>;

pub(super) struct Coordinator {
    pub began: Instant,
    state: Mutex<State>,
    /// Each request to the cluster holds it for reading. True once the gateway stops.
    pub is_drained: RwLock<bool>,
}

#[derive(Default)]
pub(super) struct State {
    /// The last one that it has given out. Its term is 0 without the lease.
    pub ticket: Ticket,
    pub groups: BTreeMap<String, Group<Waiter>>,
    /// What the groups took at the last tick, and all that has arrived since.
    bytes: usize,
    account: Account,
    pub warned_at: Option<Instant>,
}

impl Default for Coordinator {
    fn default() -> Coordinator {
        Coordinator {
            began: Instant::now(),
            state: Mutex::default(),
            is_drained: RwLock::new(false),
        }
    }
}

impl Coordinator {
    /// Waits for its requests to the cluster. No later one begins.
    pub async fn drain(&self) {
        *self.is_drained.write().await = true;
    }

    /// Members of an earlier term are forgotten, and their waiters end.
    pub fn state(&self, lease: &Lease) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let term = lease.term().unwrap_or(0);
        if state.ticket.term != term {
            state.groups.clear();
            state.ticket.term = term;
        }
        state
    }
}

impl State {
    pub fn apply<T>(
        &mut self,
        now: Duration,
        (name, bytes): (&str, usize),
        rule: impl FnOnce(&mut Group<Waiter>, Duration) -> T,
    ) -> Result<T, ResponseError> {
        if self.ticket.term == 0 {
            return Err(ResponseError::NotCoordinator);
        }
        let all = self.bytes + bytes;
        if bytes > 0 && (all > bytes_max() / BUDGET_PARTS || !self.account.hold(all)) {
            return Err(ResponseError::CoordinatorLoadInProgress);
        }
        self.bytes = all;
        let group = self.groups.entry(name.to_owned()).or_default();
        let result = rule(group, now);
        send_answers(group);
        if group.is_unused() {
            self.groups.remove(name);
        }
        Ok(result)
    }

    /// Returns the number of members.
    pub fn on_tick(&mut self, now: Duration) -> usize {
        self.groups.retain(|_, group| {
            group.on_tick(now);
            send_answers(group);
            !group.is_unused()
        });
        self.bytes = self.groups.values().map(Group::bytes).sum();
        self.account.shrink_to(self.bytes);
        self.groups.values().map(|it| it.members.len()).sum()
    }
}

fn send_answers(group: &mut Group<Waiter>) {
    for (waiter, reply) in group.answers.drain(..) {
        let _ = waiter.send(reply);
    }
}
