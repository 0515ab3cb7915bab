//! The quotas that the admin sets, lowers and raises, and the oracles that judge them by the order.
//!
//! | by the judge's own sums, before a decree | that decree |
//! |---|---|
//! | the quota is full | appends nothing of the client. So only one decree takes it above its quota |
//! | the client has room | refuses no producer because of the quota |
//!
//! The witness must agree with these sums after each decree, because other refusals name no reason.

use std::collections::BTreeMap;
use std::time::Duration;

use twostep_engine::__private::Rule;
use twostep_engine::__private::producers::{ProducerAnswer, Refusal};
use twostep_engine::__private::quotas::{ClusterAnswer, ClusterRequest, Edit};
use twostep_engine::message::batch::RequestKind;
use twostep_engine::types::{ClientId, Time};

use crate::checkers::history::Execution;
use crate::checkers::{Finding, Property, found};
use crate::judge::kept::{Account, Outside, QuotaState};
use crate::random::Random;
use crate::requests::{OrderedRequest, requests_of};
use crate::world::World;

/// The most changes of the quota in a mixed world.
const CHANGES_MAX: u32 = 5;
/// A client withdraws its appends when a read says that its quota is full. Room may have returned meanwhile.
const READ_MAX: Duration = Duration::from_millis(250);

pub(super) struct Quotas {
    random: Random,
    changes: u32,
    outside: Outside,
    accounts: BTreeMap<ClientId, Account>,
    /// The last time at which each quota may have been full.
    full_at: BTreeMap<ClientId, Time>,
}

impl Quotas {
    pub fn new(seed: u64) -> Quotas {
        Quotas {
            random: Random::fork(seed, "quotas"),
            changes: 0,
            outside: Outside::default(),
            accounts: BTreeMap::new(),
            full_at: BTreeMap::new(),
        }
    }
}

impl World<'_> {
    /// Lets the admin set or remove a quota. No other change may be under way.
    pub(crate) fn set_quota(&mut self, place: usize, bytes: Option<u64>) {
        let client = self.clients[place].id();
        let is_old = self.scenario.clients.mix.old.has_clients();
        for process in self.clients.iter_mut().filter(|one| one.id() == client) {
            process.expect_quota(is_old);
        }
        self.trace
            .line(|| format!("the admin sets the quota of c{place} to {bytes:?}"));
        let mut edits = vec![Edit::SetQuota { client, bytes }];
        if self.retaining.is_agreed && self.retaining.of_version_5.chance(300) {
            let rates = [None, Some(100_000), Some(1_000_000)];
            let bytes_per_s = *self.retaining.of_version_5.pick(&rates);
            edits.push(Edit::SetRepairRate { bytes_per_s });
            self.reached.note("repair rate set");
        }
        self.send_edits(edits);
    }

    /// Whether the order explains a refusal of this client since that time.
    pub(in crate::world) fn may_have_been_full(&self, place: usize, since: Time) -> bool {
        let full_at = self.retaining.quotas.full_at.get(&self.clients[place].id());
        self.quota_state(place) != QuotaState::HasRoom
            || full_at.is_some_and(|at| *at + READ_MAX >= since)
    }

    pub(in crate::world) fn quota_state(&self, place: usize) -> QuotaState {
        let accounts = &self.retaining.quotas.accounts;
        let account = accounts.get(&self.clients[place].id());
        account.map(|one| one.state).unwrap_or_default()
    }

    /// A decree of a mixed world was ordered. The admin's own client gets no quota, because the bounds
    /// on progress count on it.
    pub(super) fn draw_quota(&mut self) {
        let (load, changes) = (self.scenario.clients, self.retaining.quotas.changes);
        if !self.resources.has_quotas
            || changes == CHANGES_MAX
            || self.retaining.ledger.setting().is_none()
            || !Rule::Quotas.holds_in(self.configuration.version())
            || self.changes()
        {
            return;
        }
        let may_limit = |place: &usize| {
            let owner = load.mix.identity_of(*place);
            owner != 0
                && !self.clients[*place].revoked
                && load.mix.revoked.is_none_or(|(revoked, _)| revoked != owner)
        };
        let places = (1..load.count).filter(may_limit);
        let place = places.min_by_key(|place| self.clients[*place].produced().is_none());
        let own = &mut self.retaining.quotas;
        let per_mille = if changes == 0 { 300 } else { 30 };
        if let Some(place) = place.filter(|_| own.random.chance(per_mille)) {
            own.changes += 1;
            let bytes = *own.random.pick(&[1, 100, 300, 1000, 3000, 10_000]);
            let is_removed = changes > 0 && own.random.chance(150);
            self.set_quota(place, (!is_removed).then_some(bytes));
        }
    }

    /// The ledger must have the decree.
    pub(super) fn judge_quotas(&mut self, execution: &Execution) -> Result<(), Finding> {
        self.retaining.quotas.outside.follow(&self.retaining.ledger);
        if !Rule::Quotas.holds_in(self.configuration.version()) {
            return Ok(());
        }
        let (decree, requests) = (execution.decree.note.decree, requests_of(&execution.decree));
        let mut has_changed = false;
        for one in &requests {
            has_changed |= self.follow_change(one, execution);
            if !has_changed {
                self.judge_append(one, execution)?;
            }
            let name = (one.request.session, one.request.seq);
            let is_part = one.request.kind == RequestKind::Part;
            let stored = one.stored_bytes();
            if stored.is_some() || is_part && execution.committed.contains(&name) {
                let sent = one.request.operation.len() + one.annex_bytes;
                let whole = stored.filter(|bytes| *bytes <= sent);
                let account = self.retaining.quotas.accounts.entry(one.client);
                account.or_default().add(decree, whole, sent);
            }
        }
        let own = &mut self.retaining.quotas;
        for (client, account) in &mut own.accounts {
            let before = account.state;
            account.settle(&own.outside);
            if (before, account.state) != (QuotaState::HasRoom, QuotaState::HasRoom) {
                own.full_at.insert(*client, self.now);
            }
            let is_full = self.judging.is_quota_full(*client);
            match account.state {
                QuotaState::Full if is_full => self.reached.note("quota full"),
                QuotaState::HasRoom if !is_full && before != QuotaState::HasRoom => {
                    self.reached.note(if has_changed {
                        "quota raised"
                    } else {
                        "quota freed by the retention"
                    });
                }
                QuotaState::HasRoom if !is_full => {}
                QuotaState::Open => {}
                state => {
                    let what = format!(
                        "after decree {decree} the order says {state:?} for the quota of {client:?}, and learners do not"
                    );
                    return found(Property::Conduct, what);
                }
            }
        }
        Ok(())
    }

    /// Whether a quota may count this request although followers do not get it, or begins with it.
    pub(super) fn concerns_quota(&self, one: &OrderedRequest<'_>) -> bool {
        let account = self.retaining.quotas.accounts.get(&one.client);
        match one.request.kind {
            RequestKind::Part => account.is_some_and(|it| it.quota.is_some()),
            RequestKind::Admin => matches!(
                ClusterRequest::parse(one.request.operation),
                Some(ClusterRequest::Change { .. })
            ),
            _ => false,
        }
    }

    /// Returns whether the request has changed a quota.
    fn follow_change(&mut self, one: &OrderedRequest<'_>, execution: &Execution) -> bool {
        let request = Some(one.request).filter(|it| it.kind == RequestKind::Admin);
        let Some(ClusterRequest::Change { change, .. }) =
            request.and_then(|it| ClusterRequest::parse(it.operation))
        else {
            return false;
        };
        if reply_to(one, execution).and_then(ClusterAnswer::parse) != Some(ClusterAnswer::Done) {
            return false;
        }
        for client in self.members.expelled() {
            self.retaining.quotas.accounts.remove(client);
        }
        for edit in change.edits {
            if let Edit::SetQuota { client, bytes } = edit {
                let account = self.retaining.quotas.accounts.entry(client);
                let before = std::mem::replace(&mut account.or_default().quota, bytes);
                let is_lower = before.zip(bytes).is_some_and(|(old, new)| new < old);
                self.reached.note_times("quota lowered", is_lower.into());
            }
        }
        true
    }

    fn judge_append(
        &mut self,
        one: &OrderedRequest<'_>,
        execution: &Execution,
    ) -> Result<(), Finding> {
        let account = self.retaining.quotas.accounts.get(&one.client);
        let state = account.map(|it| it.state).unwrap_or_default();
        let answer = reply_to(one, execution).filter(|_| one.is_named);
        let is_refused =
            answer.and_then(ProducerAnswer::parse) == Some(ProducerAnswer::Refused(Refusal::Quota));
        self.reached
            .note_times("producer refused at its quota", is_refused.into());
        let wrong = match state {
            QuotaState::Full if one.streamed.is_some() => "appends above the quota",
            QuotaState::HasRoom if is_refused => "refuses an append below the quota",
            _ => return Ok(()),
        };
        let (decree, client) = (execution.decree.note.decree, one.client);
        found(
            Property::Conduct,
            format!("decree {decree} {wrong} of {client:?}"),
        )
    }
}

fn reply_to<'e>(one: &OrderedRequest<'_>, execution: &'e Execution) -> Option<&'e [u8]> {
    let name = (one.request.session, one.request.seq);
    execution.replies.get(&name).map(Vec::as_slice)
}
