//! The scrub of an ABCI node's databases. Their checksums cannot be verified while they are open,
//! so it finds only the corruption that the device or the file system reports.

use super::pace::Pace;
use crate::disk::aside::is_read_error;
use crate::node::order::upkeep::Upkeep;

const ADVICE: [(&str, &str); 2] = [
    (
        "blocks.redb",
        "stop the node, delete this file and the data of the application, and start both",
    ),
    (
        "index.redb",
        "stop the node, delete this file, and start the node",
    ),
];

pub(super) async fn run(upkeep: &Upkeep) {
    let health = &upkeep.order.health;
    let mut pace = Pace::new(upkeep, "blocks");
    let mut has_failed = [false; ADVICE.len()];
    loop {
        for (place, (name, advice)) in ADVICE.into_iter().enumerate() {
            let path = upkeep.scrub.folder.join(name);
            let read = pace.read(&path, |_| {}).await;
            let fails = read.as_ref().is_err_and(is_read_error);
            // The advice deletes data, so the error must last for two passes.
            let failed_before = std::mem::replace(&mut has_failed[place], fails);
            match read {
                Ok(()) => health.on_repaired(&path, "it is readable again"),
                Err(error) if fails && failed_before => health.advise(&path, error, advice),
                // Nodes without ABCI have no such file, and the database may shrink during a read.
                Err(_) => {}
            }
        }
        pace.rest(|| has_failed.contains(&true)).await;
    }
}
