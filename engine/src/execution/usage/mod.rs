//! What each client has added to the order within the retention, and its quota (protocol.md
//! section 18).
//!
//! The table is replicated state from protocol version 5 on. In version 4, a learner counts what it
//! executes itself, only to show it.
//!
//! *Cost.* One lookup for each bundle. A client that has made requests within the retention takes
//! about 1 KiB.

mod charges;
mod window;

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub(crate) use self::charges::Charges;
use self::window::Window;
use crate::execution::members::roster::Roster;
use crate::types::{ClientId, Decree};

/// Unused accounts are dropped after this many decrees.
const SWEEPS_EVERY: u64 = 1024;

#[derive(Debug, Default)]
pub(crate) struct UsageTable {
    /// Whether the table began with a decree of protocol version 5.
    is_replicated: bool,
    /// The decrees up to this one count no more. It never falls.
    outside: u64,
    /// Images share an account until it changes.
    accounts: BTreeMap<ClientId, Arc<Account>>,
    /// In bytes. Only listed clients have one.
    quotas: BTreeMap<ClientId, u64>,
    /// The newest decree that counts for a client whose quota the present decree has set. It is 0
    /// between decrees.
    newly_limited: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Account {
    appended: Window,
    other: Window,
}

/// The figures of one client, within the retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientUsage {
    pub client: [u8; 16],
    /// What its operations count. The quota bounds this.
    pub appended_bytes: u64,
    /// The size of its ordered requests that have appended nothing.
    pub other_bytes: u64,
    pub quota_bytes: Option<u64>,
}

/// A piece of the table in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum UsageFrame {
    Head { outside: u64 },
    Account([u8; 16], Arc<Account>),
    Quota([u8; 16], u64),
}

impl UsageTable {
    /// Call it before each decree of protocol version 5. The first one drops the figures that this
    /// learner has counted alone.
    pub fn begin_replicating(&mut self) {
        if !self.is_replicated {
            *self = UsageTable {
                is_replicated: true,
                ..UsageTable::default()
            };
        }
    }

    /// How much the client may still append. None without a quota.
    pub fn room(&self, client: ClientId) -> Option<u64> {
        let quota = self.quotas.get(&client)?;
        let account = self.accounts.get(&client);
        let used = account.map_or(0, |it| it.appended.bytes_after(self.outside));
        Some(quota.saturating_sub(used))
    }

    pub fn set_quota(&mut self, client: ClientId, bytes: Option<u64>) {
        assert!(self.is_replicated, "quotas need protocol version 5");
        let Some(bytes) = bytes else {
            self.quotas.remove(&client);
            return;
        };
        self.quotas.insert(client, bytes);
        if let Some(account) = self.accounts.get(&client) {
            self.newly_limited = self.newly_limited.max(account.appended.newest_decree());
        }
    }

    /// The newest decree that has begun to count towards a quota with this decree, or 0.
    pub fn take_limited_decree(&mut self, decree: Decree, charges: &Charges) -> u64 {
        let earlier = std::mem::take(&mut self.newly_limited);
        let mut appended = charges.0.iter().filter(|it| it.appended_bytes > 0);
        if appended.any(|it| self.quotas.contains_key(&it.client)) {
            return decree.0;
        }
        earlier
    }

    /// A client that admins add again begins without a quota, but keeps its usage.
    pub fn drop_quotas_of_unlisted(&mut self, clients: Roster<'_>) {
        self.quotas
            .retain(|client, _| clients.get(*client).is_some());
    }

    /// Takes the charges of a decree, after which the retention begins behind `outside`.
    pub fn on_decree(
        &mut self,
        decree: Decree,
        charges: &mut Charges,
        outside: u64,
        clients: Roster<'_>,
    ) {
        self.outside = self.outside.max(outside);
        let outside = self.outside;
        for charge in charges.0.drain(..) {
            let account = Arc::make_mut(self.accounts.entry(charge.client).or_default());
            account
                .appended
                .add(decree.0, charge.appended_bytes, outside);
            account.other.add(decree.0, charge.other_bytes, outside);
        }
        if decree.0.is_multiple_of(SWEEPS_EVERY) {
            self.sweep(clients);
        }
    }

    /// The list remembers only the last revocations, so it also bounds the accounts without a
    /// retention.
    fn sweep(&mut self, clients: Roster<'_>) {
        let mut known_revoked = None;
        self.accounts.retain(|client, account| {
            let windows = [&account.appended, &account.other];
            let is_used = windows.iter().any(|it| it.bytes_after(self.outside) > 0);
            is_used
                && (clients.get(*client).is_some()
                    || known_revoked
                        .get_or_insert_with(|| clients.revoked())
                        .contains(client))
        });
    }

    /// The clients above this id that have a quota or an account, ascending.
    pub fn usages_after(&self, after: ClientId) -> impl Iterator<Item = ClientUsage> + use<'_> {
        let range = (Excluded(after), Unbounded);
        let mut accounts = self.accounts.range(range).peekable();
        let mut quotas = self.quotas.range(range).peekable();
        std::iter::from_fn(move || {
            let next = [
                accounts.peek().map(|it| *it.0),
                quotas.peek().map(|it| *it.0),
            ];
            let client = next.into_iter().flatten().min()?;
            let account = accounts.next_if(|it| *it.0 == client);
            let quota = quotas.next_if(|it| *it.0 == client);
            let bytes = |window: fn(&Account) -> &Window| {
                account.map_or(0, |(_, it)| window(it).bytes_after(self.outside))
            };
            Some(ClientUsage {
                client: client.0,
                appended_bytes: bytes(|it| &it.appended),
                other_bytes: bytes(|it| &it.other),
                quota_bytes: quota.map(|(_, bytes)| *bytes),
            })
        })
    }

    pub fn is_replicated(&self) -> bool {
        self.is_replicated
    }

    /// A restored cluster with a new order keeps only the quotas.
    pub fn forget_usage(&mut self) {
        self.outside = 0;
        self.accounts.clear();
    }

    /// Empty before protocol version 5.
    pub fn image(&self) -> Vec<UsageFrame> {
        if !self.is_replicated {
            return Vec::new();
        }
        let outside = self.outside;
        let accounts = self.accounts.iter();
        let accounts = accounts.map(|(client, it)| UsageFrame::Account(client.0, Arc::clone(it)));
        let quotas = self.quotas.iter();
        let quotas = quotas.map(|(client, bytes)| UsageFrame::Quota(client.0, *bytes));
        let head = std::iter::once(UsageFrame::Head { outside });
        head.chain(accounts).chain(quotas).collect()
    }

    pub fn feed(&mut self, frame: UsageFrame) {
        self.is_replicated = true;
        match frame {
            UsageFrame::Head { outside } => self.outside = outside,
            UsageFrame::Account(client, account) => {
                self.accounts.insert(ClientId(client), account);
            }
            UsageFrame::Quota(client, bytes) => {
                self.quotas.insert(ClientId(client), bytes);
            }
        }
    }
}
