//! Keeps the debts of each client within their limits (`engine/docs/gate.md`, "Usage", rules 1 to 4).
//!
//! ```text
//! headroom   the leader                        another proposer
//! ample      bounds what is in flight by it    tracks retries as usual
//! low        the same                          tracks one retry that the leader must order
//! used up    looks up one bundle at a time     the same
//! ```
//!
//! *Cost.* A few lookups in maps of the clients for each bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::debts::{Allowances, Debts};
use super::held_bundles::HeldBundles;
use super::usage::{Forecast, Usage, Waste};
use crate::machine::{Question, Refusal};
use crate::marks::mark;
use crate::message::batch::Bundle;
use crate::protocol::ordering::proposer::Proposer;
use crate::protocol::regency_change::waiting_requests::WaitingRequests;
use crate::protocol::turn::Turn;
use crate::types::{ClientId, NodeId, Time, earlier};

/// The host passes forecasts on only before a tick, so the leader ticks this often while it awaits one.
const POLL_EVERY: Duration = Duration::from_millis(1);
/// A lookup is repeated after this part of T0, because a busy executor drops questions.
const LOOKUPS_PER_T0: u32 = 8;

/// It lasts for one regency.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    pub allowances: Allowances,
    /// Only listed clients get an entry.
    debts: BTreeMap<ClientId, Debts>,
    /// As leader: the clients whose headroom is used up.
    held: BTreeMap<ClientId, HeldBundles>,
    held_bytes: usize,
    /// As another proposer: the clients whose headroom is low.
    watched: BTreeSet<ClientId>,
    review_at: Time,
    pub wake_at: Option<Time>,
    /// As leader: the clients whose bundles it has dropped or delayed. The gate empties this list.
    pub slowed: BTreeSet<ClientId>,
    /// As leader: the relayed retries of clients that have headroom again. The same tick takes them.
    pub released: Vec<(NodeId, Bundle)>,
}

impl Throttle {
    pub fn new(allowances: Allowances) -> Throttle {
        Throttle {
            allowances,
            ..Throttle::default()
        }
    }

    /// Returns the client's largest debt before and after.
    pub fn charge(
        &mut self,
        client: ClientId,
        usage: &Usage,
        is_late: bool,
        now: Time,
    ) -> (u64, u64) {
        let debts = self.debts.entry(client).or_default();
        let before = debts.at(&self.allowances, now).largest();
        debts.charge(usage, is_late, &self.allowances, now);
        (before, debts.at(&self.allowances, now).largest())
    }

    pub fn keep_clients(&mut self, is_listed: impl Fn(ClientId) -> bool) {
        let held = &self.held;
        self.debts
            .retain(|client, _| is_listed(*client) || held.contains_key(client));
    }

    pub fn holds(&self, client: ClientId) -> bool {
        self.held.contains_key(&client)
    }

    /// Takes a verified bundle of a client that it [holds](Self::holds).
    pub fn hold(
        &mut self,
        relayer: Option<NodeId>,
        bundle: Bundle,
        turn: &Turn<'_>,
    ) -> Result<(), Refusal> {
        let (client, length) = (bundle.view().client, bundle.len());
        let held = self.held.get_mut(&client).expect("the client is held");
        let free_bytes = (turn.member.tuning.waiting_bytes_max / 2).saturating_sub(self.held_bytes);
        let before = held.bytes;
        if !held.add(
            relayer,
            bundle,
            free_bytes.max(length * usize::from(before == 0)),
        ) {
            self.slowed.insert(client);
            return Err(Refusal::Share);
        }
        self.held_bytes += held.bytes - before;
        Ok(())
    }

    /// As leader: a bundle of this client was charged.
    pub fn limit_flight(
        &mut self,
        client: ClientId,
        proposer: &mut Proposer,
        waiting: &mut WaitingRequests,
        turn: &Turn<'_>,
    ) {
        let headroom = self.headroom(client, turn.now);
        proposer.set_credit(client, headroom.max(0).cast_unsigned());
        if headroom >= self.allowances.lookups_below() || self.holds(client) {
            return;
        }
        mark("gate.headroom_used_up");
        self.held.insert(client, HeldBundles::default());
        // Other proposers may track the retries, so those go first.
        let relayer = |bundle| waiting.only_relayed_by(bundle, turn.member.me);
        let tracked = waiting.bundles_of(client);
        let mut bundles = Vec::from_iter(tracked.map(|bundle| (relayer(bundle), bundle.clone())));
        waiting.keep_clients(|other| other != client);
        proposer.drop_waiting(client, |bundle| {
            bundles.push((None, bundle.clone()));
            true
        });
        for (relayer, bundle) in bundles {
            // The client or the relayer repeats what finds no room.
            let _: Result<_, _> = self.hold(relayer, bundle, turn);
        }
    }

    /// As leader: orders, keeps or drops the bundle that was looked up.
    pub fn on_leaders_forecast(
        &mut self,
        (client, usage, forecast): (ClientId, &Usage, Forecast),
        proposer: &mut Proposer,
        turn: &Turn<'_>,
    ) {
        let (Some(held), Some(debts)) = (self.held.get_mut(&client), self.debts.get(&client))
        else {
            return;
        };
        // The lookup of a retry may be older than the client's last bundle.
        if held.asked != Some(forecast.bundle) || usage.decree < debts.decree {
            return;
        }
        let lacking = debts.lacking(usage, 0, &self.allowances, turn.now);
        if lacking.is_some() && !forecast.is_settled {
            self.slowed.insert(client);
        }
        if lacking == Some(Waste::Control) {
            if held.postpone_asked() {
                held.ask_at = turn.now + POLL_EVERY;
            }
            return;
        }
        let (bundle, is_relayed) = held.take_asked();
        self.held_bytes -= bundle.len();
        // The lookup has answered the settled requests.
        if lacking.is_none() && !forecast.is_settled {
            mark("gate.ordered_after_lookup");
            proposer.forget(&forecast.bundle);
            // If the queue is full, the client retries.
            let _: Result<_, _> =
                proposer.submit_once(bundle, is_relayed, turn.now, &turn.member.tuning);
        }
    }

    /// As leader: starts the next lookups, and gives the bundles of clients with headroom back to the queue.
    pub fn serve_held(&mut self, proposer: &mut Proposer, turn: &mut Turn<'_>) {
        let now = turn.now;
        self.wake_at = None;
        for client in Vec::from_iter(self.held.keys().copied()) {
            if self.headroom(client, now) >= self.allowances.lookups_below() {
                self.release(client, proposer, turn);
                continue;
            }
            let held = self.held.get_mut(&client).expect("it was listed");
            let (taken, done) = proposer.progress_of(client);
            // A forecast holds only for the very next bundle of its client.
            if held.is_empty() || taken > done || proposer.unmetered_bytes(client) > 0 {
                continue;
            }
            if held.ask_at <= now {
                held.ask_at = now + turn.member.t0() / LOOKUPS_PER_T0;
                let bundle = held.ask_next().expect("a bundle is held").clone();
                turn.ask(Question::Retried(bundle));
            }
            let poll_at = held.asked.map(|_| now + POLL_EVERY);
            self.wake_at = earlier(self.wake_at, earlier(poll_at, Some(held.ask_at)));
        }
    }

    fn release(&mut self, client: ClientId, proposer: &mut Proposer, turn: &Turn<'_>) {
        let held = self.held.remove(&client).expect("the client is held");
        self.held_bytes -= held.bytes;
        let headroom = self.headroom(client, turn.now);
        proposer.set_credit(client, headroom.cast_unsigned());
        for (relayer, bundle) in held.into_bundles() {
            match relayer {
                Some(relayer) => self.released.push((relayer, bundle)),
                // If the queue is full, the client retries.
                None => drop(proposer.submit(bundle, turn.now, &turn.member.tuning)),
            }
        }
    }

    /// Drops the held bundles for which `is_unwanted` holds.
    pub fn drop_held(&mut self, is_unwanted: impl Fn(&Bundle) -> bool) {
        self.held_bytes = 0;
        for held in self.held.values_mut() {
            for (relayer, bundle) in std::mem::take(held).into_bundles() {
                if !is_unwanted(&bundle) {
                    held.add(relayer, bundle, usize::MAX);
                }
            }
            self.held_bytes += held.bytes;
        }
    }

    /// As another proposer: a bundle of this client was charged.
    pub fn watch(&mut self, client: ClientId, now: Time) {
        if self.is_low(client, now) && self.watched.insert(client) {
            self.review_at = now;
        }
    }

    /// As another proposer: a retry was looked up.
    pub fn on_proposers_forecast(
        &self,
        (client, usage, forecast): (ClientId, &Usage, Forecast),
        waiting: &mut WaitingRequests,
        now: Time,
    ) {
        let Some(debts) = self.debts.get(&client).filter(|_| self.is_low(client, now)) else {
            return;
        };
        let margin = self.allowances.margin();
        if debts
            .lacking(usage, margin, &self.allowances, now)
            .is_some()
        {
            mark("gate.retry_not_timed");
            waiting.forget_bundle(client, &forecast.bundle);
        } else {
            waiting.forget_bundles_after(client, &forecast.bundle);
        }
    }

    /// As another proposer: gives the leader time for the retries of watched clients, and looks them up.
    pub fn review(&mut self, waiting: &mut WaitingRequests, turn: &mut Turn<'_>) {
        let (now, t0) = (turn.now, turn.member.t0());
        let is_due = self.review_at <= now;
        let sources = u32::try_from(turn.member.proposers().len()).expect("nodes are few") + 1;
        self.wake_at = None;
        for client in Vec::from_iter(self.watched.iter().copied()) {
            if !self.is_low(client, now) {
                self.watched.remove(&client);
                continue;
            }
            waiting.grant_time(client, now + t0 * sources);
            for bundle in waiting.bundles_of(client) {
                if is_due {
                    self.review_at = now + t0 / LOOKUPS_PER_T0;
                    turn.ask(Question::Retried(bundle.clone()));
                }
                self.wake_at = Some(self.review_at);
            }
        }
    }

    fn is_low(&self, client: ClientId, now: Time) -> bool {
        self.headroom(client, now) < self.allowances.lookups_below() + self.allowances.margin()
    }

    fn headroom(&self, client: ClientId, now: Time) -> i64 {
        let debts = self.debts.get(&client).copied().unwrap_or_default();
        debts.headroom(&self.allowances, now)
    }
}
