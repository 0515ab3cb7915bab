//! Compares the nodes' answer to "can it append?" with what appends get.

use twostep_engine::__private::{Hindrance, hindrance};

use super::{SECOND, Today, Verdict};
use crate::world::World;

impl Today<'_, '_> {
    /// Nothing may change the cluster's condition meanwhile, and clients must be appending.
    pub(super) fn judge_health(&mut self) -> Verdict {
        let began = self.world.now;
        let has_appended = |world: &World<'_>| {
            let mut clients = world.clients.iter();
            clients.any(|client| client.scheduled.appended_since > began)
        };
        let Some(cause) = self.common_hindrance()? else {
            self.world.reached.note("nodes say that appends succeed");
            return self.await_that("appends succeed, as the nodes say", has_appended);
        };
        self.world.reached.note("nodes say that appends fail");
        if self.pass_until(SECOND, has_appended)? && self.common_hindrance()?.is_some() {
            return self.unfair(format!("appends succeed, although nodes say {cause:?}"));
        }
        Ok(())
    }

    /// None unless more than f nodes name one.
    fn common_hindrance(&mut self) -> Verdict<Option<Hindrance>> {
        let mut named = Vec::new();
        for node in self.world.configuration.nodes().iter() {
            let status = self.world.status_of(node, false);
            let status = status.map_err(|finding| self.world.violation(finding))?;
            named.extend(hindrance(&status));
        }
        Ok(named.get(self.world.configuration.f()).copied())
    }
}
