//! Records, offsets and compression in a world.
//!
//! | file | job |
//! |---|---|
//! | `settings.rs` | an admin who changes the compression and the size limit, and their oracle |
//! | `lookups.rs` | asks learners and restored clusters for offsets, and as a reader of release 0.4.0 |

mod lookups;
mod settings;

use std::collections::BTreeSet;

use twostep_engine::__private::records::Founding;
use twostep_engine::configuration::Configuration;

use self::lookups::Branch;
pub(super) use self::lookups::Survey;
use self::settings::Settings;
use crate::judge::Lookup;
use crate::random::Random;
use crate::scenario::resources::RecordsPlan;

pub(super) struct RecordKeeping {
    random: Random,
    /// What the order has set so far.
    settings: Settings,
    changes: u32,
    /// The decrees in which a compressed batch has run.
    compressed: BTreeSet<u64>,
    /// What the learners of the world's own cluster have answered.
    pub lookups: Vec<Lookup>,
    branches: Vec<Branch>,
}

impl RecordKeeping {
    pub fn new(plan: Option<RecordsPlan>, seed: u64) -> RecordKeeping {
        RecordKeeping {
            random: Random::fork(seed, "settings of records"),
            settings: Settings {
                has_compression: plan.is_some_and(|it| it.is_founded_with_compression),
                operation_bytes_max: None,
            },
            changes: 0,
            compressed: BTreeSet::new(),
            lookups: Vec::new(),
            branches: Vec::new(),
        }
    }
}

/// The same first epoch, with the choice of its founders in its nonce.
pub(super) fn founded_with_compression(first: &Configuration) -> Configuration {
    let founding = Founding {
        has_compression: true,
        ..Founding::default()
    };
    Configuration::new(
        first.model(),
        first.f(),
        first.members().to_vec(),
        *first.limits(),
        first.admission(),
        founding.mark(first.nonce()),
    )
    .and_then(|it| it.with_clients((**first.clients()).clone(), (**first.admins()).clone()))
    .expect("no check depends on the nonce")
    .with_version(first.version())
}
