//! The protocol version of a new cluster, and the order that it continues.

use std::sync::Arc;

use twostep_protocol::__private::{Ancestry, Rule};

use super::backup::Backup;
use crate::configuration::Configuration;
use crate::execution::founding::Founding;
use crate::execution::retention::setting::nonce_for_order;
use crate::node::setup::cluster::ClusterFile;

/// What a new cluster takes over from an earlier one, besides the state.
#[derive(Clone, Debug)]
pub struct Heritage {
    pub version: u32,
    /// Whether it is made with `--order`.
    pub only_orders: bool,
    pub founding: Founding,
    ancestry: Option<Ancestry>,
}

impl Heritage {
    /// That of a cluster which begins with decree 1.
    pub fn at_version(version: u32) -> Heritage {
        let ancestry = None;
        Heritage {
            version,
            only_orders: false,
            founding: Founding::default(),
            ancestry,
        }
    }

    /// That of a cluster of this version which begins with a backup.
    pub fn of(backup: &Backup, version: u32) -> Heritage {
        Heritage::after(backup.ancestry(), version)
    }

    /// The same for the `ancestry` of a backup. That is None if the backup has no order.
    pub(super) fn after(ancestry: Option<Ancestry>, version: u32) -> Heritage {
        let ancestry = ancestry.filter(|_| Rule::ContinuedOrder.holds_in(version));
        Heritage {
            version,
            only_orders: false,
            founding: Founding::default(),
            ancestry,
        }
    }

    pub fn continues_order(&self) -> bool {
        self.ancestry.is_some()
    }

    /// The file of a new cluster, which has this heritage.
    pub fn given_to(&self, file: ClusterFile) -> ClusterFile {
        let mut first = (*file.configuration).clone().with_version(self.version);
        let mut nonce = self.founding.mark(first.nonce());
        if self.only_orders {
            nonce = nonce_for_order(nonce);
        }
        if nonce != first.nonce() {
            first = with_nonce(&first, nonce);
        }
        if let Some(ancestry) = self.ancestry.clone() {
            first = ancestry.continued_by(first);
        }
        ClusterFile {
            configuration: Arc::new(first),
            ..file
        }
    }
}

fn with_nonce(first: &Configuration, nonce: [u8; 16]) -> Configuration {
    Configuration::new(
        first.model(),
        first.f(),
        first.members().to_vec(),
        *first.limits(),
        first.admission(),
        nonce,
    )
    .and_then(|it| it.with_clients((**first.clients()).clone(), (**first.admins()).clone()))
    .expect("no check depends on the nonce")
    .with_version(first.version())
}
