//! Compares the birth files with the copies in memory. The node has verified these copies at
//! startup, or when the epoch ended.

use super::pace::Pace;
use crate::disk::{file_system, lock};
use crate::node::order::upkeep::Upkeep;
use crate::node::setup::epochs::BIRTH_FILE;

pub(super) async fn run(upkeep: &Upkeep) {
    let health = &upkeep.order.health;
    let mut pace = Pace::new(upkeep, "births");
    loop {
        let births = lock(&upkeep.order.births).clone();
        for (path, bytes) in &births {
            pace.on_read(bytes.len()).await;
            let file = file_system::open(path, file_system::Access::Read);
            if !file_system::differs_on_device(file, bytes) {
                health.on_repaired(path, "it is intact again");
                continue;
            }
            health.on_damage(path, "it is not the birth that the node has verified");
            if file_system::replace_shared(file_system::parent_of(path), BIRTH_FILE, bytes).is_ok()
            {
                health.on_repaired(path, "the node has written it again");
            }
        }
        pace.rest(|| births.iter().any(|it| health.has_damage_in(&it.0)))
            .await;
    }
}
