//! Keeps this gateway registered, and knows which gateway holds the lease (`engine/docs/groups.md`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, UNIX_EPOCH};

use kafka_protocol::ResponseError;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tracing::{info, warn};
use twostep_engine::__private::groups::{
    Gateway, GroupAnswer, GroupRefusal, GroupRequest, LeaseState, call, read,
};
use twostep_engine::__private::streams::newest_offset;
use twostep_engine::__private::{Hindrance, told_hindrance};
use twostep_engine::SessionPool;

use super::address::Address;

const RENEW_EVERY: Duration = Duration::from_secs(3);
/// Requests of clients cause no further renewal within this time.
const FRESH_FOR: Duration = Duration::from_millis(500);
/// A client gets what the gateway knew before, if a renewal takes longer.
const REFRESHED_WITHIN: Duration = Duration::from_millis(250);
const TAKEN_WITHIN: Duration = Duration::from_secs(2);
/// A read without a quorum first waits for the silent learners, so a short `--timeout` would not cover it.
pub(super) const SERVED_WITHIN: Duration = Duration::from_secs(10);
/// After this time, an orderly stop leaves its lease to lapse.
const LEFT_WITHIN: Duration = Duration::from_secs(2);

pub(super) struct Lease {
    sessions: Arc<SessionPool>,
    address: Address,
    me: Gateway,
    view: watch::Sender<View>,
    wake: Notify,
    /// Whether a request about a group waits for the lease.
    is_needed: AtomicBool,
}

#[derive(Default)]
struct View {
    holder: Holder,
    gateways: Vec<Address>,
    /// When the last attempt ended, with or without success.
    tried_at: Option<Instant>,
    refusal: Option<GroupRefusal>,
    /// Where it sends its clients while fewer than f+1 learners answer.
    substitute: Option<Address>,
}

#[derive(Default)]
enum Holder {
    #[default]
    Unknown,
    Me {
        term: u64,
    },
    Other {
        address: Address,
        until: Instant,
    },
}

/// What clients are told.
pub(super) struct Brokers {
    /// The leader of the partition, and the coordinator.
    pub leader: Address,
    /// With the leader and this gateway.
    pub all: Vec<Address>,
}

impl View {
    /// Another gateway whose lease has not lapsed.
    fn other_holder(&self) -> Option<(&Address, Instant)> {
        match &self.holder {
            Holder::Other { address, until } if Instant::now() < *until => Some((address, *until)),
            _ => None,
        }
    }
}

impl Lease {
    pub fn new(sessions: Arc<SessionPool>, address: Address) -> Lease {
        let started = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        Lease {
            sessions,
            me: Gateway {
                address: address.to_string(),
                started: u64::try_from(started).unwrap_or(u64::MAX),
            },
            address,
            view: watch::Sender::default(),
            wake: Notify::new(),
            is_needed: AtomicBool::new(false),
        }
    }

    /// Returns this gateway's term, until the gateway learns of a later one.
    pub fn term(&self) -> Option<u64> {
        match self.view.borrow().holder {
            Holder::Me { term } => Some(term),
            _ => None,
        }
    }

    /// Whether it cannot even read the order, and another gateway may be better off.
    pub fn is_cut_off(&self) -> bool {
        self.view.borrow().substitute.is_some()
    }

    /// Without a known holder, this gateway is the only one that is known to run.
    pub async fn brokers(&self) -> Brokers {
        self.refresh(REFRESHED_WITHIN).await;
        let view = self.view.borrow();
        let mut all = view.gateways.clone();
        if !all.contains(&self.address) {
            all.push(self.address.clone());
        }
        let other = view.other_holder().map(|(it, _)| it);
        let leader = other.or(view.substitute.as_ref()).unwrap_or(&self.address);
        Brokers {
            leader: leader.clone(),
            all,
        }
    }

    /// Succeeds if this gateway holds the lease, or can take it now.
    pub async fn hold(&self) -> Result<(), ResponseError> {
        if self.is_cut_off() {
            return Err(ResponseError::NotCoordinator);
        }
        if self.term().is_none() && self.view.borrow().other_holder().is_none() {
            self.is_needed.store(true, Relaxed);
            self.renewed(TAKEN_WITHIN).await;
        } else if self.term().is_none() {
            self.refresh(REFRESHED_WITHIN).await;
        }
        match self.term() {
            Some(_) => Ok(()),
            None if self.view.borrow().other_holder().is_some() => {
                Err(ResponseError::NotCoordinator)
            }
            None => Err(ResponseError::CoordinatorNotAvailable),
        }
    }

    /// The cluster has refused a ticket of this term.
    pub fn on_deposed(&self, term: u64) {
        if self.term() == Some(term) {
            self.change(|view| view.holder = Holder::Unknown);
            self.wake.notify_one();
        }
    }

    /// Waits for a renewal, unless there was one just now.
    pub async fn refresh(&self, patience: Duration) {
        let tried_at = self.view.borrow().tried_at;
        if tried_at.is_none_or(|at| at.elapsed() >= FRESH_FOR) {
            self.renewed(patience).await;
        }
    }

    /// Runs until it is dropped.
    pub async fn keep(&self) {
        loop {
            let began = Instant::now();
            let is_needed = self.is_needed.swap(false, Relaxed);
            let is_full = told_hindrance(self.sessions.client()) == Some(Hindrance::NoSpace);
            // A gateway that is cut off asks only the learners, because they may return without a quorum.
            let is_answered = !self.is_cut_off()
                && match is_needed || !is_full {
                    true => self.renew().await,
                    false => self.check_term().await,
                };
            if !is_answered {
                self.check_learners().await;
            }
            self.view
                .send_modify(|it| it.tried_at = Some(Instant::now()));
            sleep_until(began + FRESH_FOR).await;
            let lapses_at = self.view.borrow().other_holder().map(|(_, until)| until);
            let next = lapses_at
                .into_iter()
                .fold(began + RENEW_EVERY, Instant::min);
            let _ = timeout_at(next, self.wake.notified()).await;
        }
    }

    /// Lets another gateway take over at once. [`keep`](Self::keep) must have ended.
    pub async fn leave(&self) {
        let request = GroupRequest::Leave(self.me.clone());
        let _ = timeout(LEFT_WITHIN, call(&self.sessions, &request)).await;
    }

    async fn renewed(&self, patience: Duration) {
        let mut view = self.view.subscribe();
        self.wake.notify_one();
        let _ = timeout(patience, view.changed()).await;
    }

    /// Returns whether the cluster has answered.
    async fn renew(&self) -> bool {
        match call(&self.sessions, &GroupRequest::Renew(self.me.clone())).await {
            Ok(GroupAnswer::Lease(state)) => self.change(|view| self.take(view, &state)),
            Ok(GroupAnswer::Refused(refusal)) => self.change(|view| {
                view.holder = Holder::Unknown;
                if view.refusal.replace(refusal) != Some(refusal) {
                    self.warn_of(refusal);
                }
            }),
            _ => return false,
        }
        true
    }

    /// Returns whether the cluster has answered.
    async fn check_term(&self) -> bool {
        let term = self.term();
        let answer = read(&self.sessions, &GroupRequest::ShowTerm).await;
        if let (Some(term), Ok(GroupAnswer::Term(present))) = (term, &answer)
            && *present > term
        {
            self.on_deposed(term);
        }
        answer.is_ok()
    }

    async fn check_learners(&self) {
        let read = Box::pin(newest_offset(self.sessions.client(), false));
        let is_served = timeout(SERVED_WITHIN, read).await.is_ok();
        let was_cut_off = self.is_cut_off();
        self.view.send_modify(|view| {
            let other = match &view.holder {
                Holder::Other { address, .. } => Some(address),
                _ => view.gateways.iter().find(|it| **it != self.address),
            };
            view.substitute = other.filter(|_| !is_served).cloned();
        });
        match &self.view.borrow().substitute {
            Some(other) if !was_cut_off => {
                warn!(
                    "this gateway cannot reach the cluster, so it sends Kafka's clients to {other}"
                );
            }
            None if was_cut_off => {
                info!("this gateway reaches the cluster again");
                self.wake.notify_one();
            }
            _ => {}
        }
    }

    /// Any process of the client may have registered an address, so some may be malformed.
    fn take(&self, view: &mut View, state: &LeaseState) {
        let addresses = state.gateways.iter();
        view.gateways = addresses.filter_map(|it| it.parse().ok()).collect();
        view.refusal = None;
        view.holder = match state.holder.parse() {
            _ if state.holder == self.me.address => Holder::Me { term: state.term },
            Ok(address) => Holder::Other {
                address,
                until: Instant::now() + Duration::from_nanos(state.left_ns),
            },
            Err(_) => Holder::Unknown,
        };
    }

    fn change(&self, change: impl FnOnce(&mut View)) {
        let before = self.term();
        self.view.send_modify(change);
        match self.term() {
            now if now == before => {}
            Some(term) => info!("this gateway now coordinates Kafka's groups, in term {term}"),
            None => info!("this gateway no longer coordinates Kafka's groups"),
        }
    }

    fn warn_of(&self, refusal: GroupRefusal) {
        let address = &self.address;
        match refusal {
            GroupRefusal::Replaced => warn!(
                "this gateway cannot coordinate groups, because a later one of its client advertises {address}, too; give each its own --kafka-advertise"
            ),
            _ => warn!(
                "this gateway cannot coordinate groups, because its client has 16 others for Kafka; stop one of them"
            ),
        }
    }
}
