//! A client with a quota. It hosts the engine's watch over the quota, as the loop of a real one does.

use twostep_engine::__private::quotas::QuotaWatch;
use twostep_engine::types::Time;

use super::SimClient;

impl SimClient {
    /// The admin gives it a quota. A client of an old release never asks about that.
    pub(crate) fn expect_quota(&mut self, is_old: bool) {
        self.has_quota = true;
        if !is_old {
            self.fx.quota.get_or_insert_default();
        }
    }

    pub(super) fn watch_quota(&mut self, now: Time) {
        let Some(watch) = &mut self.fx.quota else {
            return;
        };
        if watch.turn(&mut self.core, now) {
            self.reached.note("client learned of its full quota");
            if let Some(producing) = &mut self.producing {
                producing.on_quota_full();
            }
        }
    }

    pub(super) fn quota_deadline(&self) -> Option<Time> {
        self.fx.quota.as_ref().and_then(QuotaWatch::deadline)
    }
}
