//! What the executor tells the node's gate (`engine/docs/gate.md`).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use twostep_protocol::__private::{Allowances, DECREE_COST_BYTES, Forecast, Usage, Waste};

use super::Executor;
use super::senders::Sent;
use crate::execution::meter::{Metered, Shares};
use crate::execution::state_machine::StateMachine;
use crate::message::batch::{Batch, Bundle};
use crate::types::{Decree, Timestamp};

/// A bundle between its judgement and the end of its execution.
pub(super) struct Metering {
    shares: Shares,
    executed_before: u64,
}

impl<S: StateMachine> Executor<S> {
    /// Keeps `shared` up to date from now on.
    pub(crate) fn meter_into(&mut self, shared: Arc<Metered>) {
        self.meter.shared = Some(shared);
        self.publish_readings();
    }

    pub(crate) fn allowances(&self) -> Allowances {
        self.meter.allowances
    }

    pub(crate) fn set_allowances(&mut self, allowances: Allowances) {
        self.meter.allowances = allowances;
    }

    /// Moves what clients have used since the last call to the end of `usages`.
    pub(crate) fn take_usages(&mut self, usages: &mut Vec<Usage>) {
        usages.append(&mut self.meter.usages);
    }

    /// Ends a decree. Its requests must be executed, and the retention table must have seen it.
    pub(super) fn meter_decree(&mut self, decree: Decree, batch: &Batch) {
        if batch.is_empty()
            && decree.0.is_multiple_of(self.limits.checkpoint_every)
            && self.stream().retention().take_snapshot_wish(decree)
        {
            self.schedule.request(decree);
        }
        self.publish_readings();
        if batch.is_empty() && self.meter.is_on() {
            let mut usage = Usage {
                decree,
                ..Usage::default()
            };
            usage.wasted_bytes[Waste::Replayed] = DECREE_COST_BYTES;
            self.meter.add(usage);
        }
    }

    /// Judges a bundle just before its execution. None unless a gate wants usages.
    #[inline]
    pub(super) fn begin_metering(
        &self,
        sent: &Sent<'_>,
        decree: Decree,
        time: Timestamp,
    ) -> Option<Metering> {
        self.meter.is_on().then(|| Metering {
            shares: self.shares_of(sent, decree..=decree, time),
            executed_before: self.executed_weight(),
        })
    }

    /// The bundle is executed. `bundles`: how many its decree has.
    pub(super) fn end_metering(
        &mut self,
        mut metering: Metering,
        sent: &Sent<'_>,
        decree: Decree,
        bundles: u32,
    ) {
        let executed = self.executed_weight() - metering.executed_before;
        metering.shares.limit_appended(executed);
        self.add_usage(metering.shares, sent, decree, bundles);
    }

    /// Tells the gate what a bundle would cost if it were ordered now.
    pub(super) fn forecast_usage(&mut self, bundle: &Bundle) {
        if !self.meter.is_on() {
            return;
        }
        let sent = self.sender_of(bundle.view());
        // A leader takes a bundle only once its least time has come.
        let decrees = self.executed.next()..=self.executed.plus(self.limits.window);
        let shares = self.shares_of(&sent, decrees, Timestamp(u64::MAX));
        self.meter.usages.push(Usage {
            forecast: Some(Forecast {
                bundle: bundle.digest(),
                is_settled: !shares.has_new_request,
            }),
            ..shares.usage(self.executed, &sent.signed, 1)
        });
    }

    fn add_usage(&mut self, shares: Shares, sent: &Sent<'_>, decree: Decree, bundles: u32) {
        let usage = shares.usage(decree, &sent.signed, bundles);
        let assembled_bytes = std::mem::take(&mut self.meter.assembled_bytes);
        self.meter.add(Usage {
            room_bytes: self.room_to_append(sent.own.client),
            appended_bytes: usage.appended_bytes + assembled_bytes,
            ..usage
        });
    }

    fn executed_weight(&self) -> u64 {
        self.recent.tally.bytes + self.meter.untallied
    }

    pub(super) fn publish_readings(&self) {
        let Some(shared) = &self.meter.shared else {
            return;
        };
        let table = self.stream().retention();
        if table.setting().is_some() {
            shared.wants_snapshot.store(table.wants_snapshot(), Relaxed);
            drop(table);
            shared
                .state_bytes
                .store(self.machine.snapshot_bytes(), Relaxed);
            shared.is_agreed.store(true, Relaxed);
        }
    }
}
