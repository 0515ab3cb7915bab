//! The named consumers and the usage of clients, as this learner sees them.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use super::shared::KeptOrder;
use crate::execution::members::Members;
use crate::execution::retention::erasure::FIRST_END;
use crate::execution::retention::wire::ConsumerId;
use crate::node::observe::consumers::ConsumersStatus;
use crate::node::observe::owners::Owners;
use crate::node::observe::usage::UsageStatus;
use crate::platform::wall_clock;
use crate::types::ClientId;

impl KeptOrder {
    pub fn usage(&self) -> UsageStatus {
        let table = self.recent.usage();
        let all = Vec::from_iter(table.usages_after(ClientId([0; 16])));
        let is_agreed = table.is_replicated();
        drop(table);
        UsageStatus::new(all, is_agreed).with_owners(&self.members())
    }

    pub fn owners_of_nodes(&self) -> Owners {
        Owners::of_nodes(&self.members())
    }

    fn members(&self) -> Arc<Members> {
        Arc::clone(&self.recent.members())
    }

    pub fn consumers(&self) -> ConsumersStatus {
        let floor = self.holdings().floor;
        let table = self.recent.retention();
        let setting = table.setting();
        let mut all = Vec::from_iter(table.consumers_after(&ConsumerId::default()));
        drop(table);
        // This node's own options may have deleted more than the agreed table knows, perhaps before
        // the cluster had a retention setting.
        let expired = self
            .shelf
            .as_ref()
            .map_or(0, |shelf| shelf.expiry().expired);
        for one in &mut all {
            let needed = one.place.decree + u64::from(one.place.index >= FIRST_END);
            one.is_overrun |= needed < floor || one.place.decree < expired;
        }
        ConsumersStatus::new(
            setting,
            all,
            |place| self.recent.retention().operations_after(place),
            &self.members(),
            wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default(),
        )
    }
}
