//! Accounts of ordered bytes that are no executed operations.

use std::collections::BTreeMap;

use crate::types::{ClientId, Decree};

/// What the stored order takes for a decree beside its bundles.
pub const DECREE_COST_BYTES: u64 = 256;

/// What one bundle, or a decree without bundles, has added to the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub decree: Decree,
    /// None for a decree without bundles.
    pub client: Option<ClientId>,
    pub cost_bytes: u64,
    pub earned_bytes: u64,
}

/// The debts above zero: one for each listed client, and one for empty decrees.
#[derive(Debug, Default)]
pub(super) struct Ledger(BTreeMap<Option<ClientId>, u64>);

impl Ledger {
    /// Returns the new debt of the usage's account.
    pub fn charge(&mut self, usage: Usage) -> u64 {
        if let Some(empty) = self.0.get_mut(&None) {
            *empty = empty.saturating_sub(usage.earned_bytes.saturating_sub(usage.cost_bytes));
        }
        let before = self.debt(usage.client);
        let debt = (before + usage.cost_bytes).saturating_sub(usage.earned_bytes);
        if debt != before {
            self.0.insert(usage.client, debt);
        }
        debt
    }

    pub fn debt(&self, client: Option<ClientId>) -> u64 {
        self.0.get(&client).copied().unwrap_or(0)
    }

    /// Reduces each debt by `bytes`.
    pub fn forgive(&mut self, bytes: u64) {
        self.0.retain(|_, debt| {
            *debt = debt.saturating_sub(bytes);
            *debt > 0
        });
    }
}
