//! The scrub of an ABCI node's databases. Their checksums cannot be verified while they are open, so it
//! finds only the corruption that the device or the file system reports.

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
    let (health, mut pace) = (&upkeep.order.health, Pace::new(upkeep));
    loop {
        for (name, advice) in ADVICE {
            let path = upkeep.scrub.folder.join(name);
            match pace.read(&path, |_| {}).await {
                Ok(()) => health.on_mended(&path, "it is readable again"),
                Err(error) if is_read_error(&error) => health.advise(&path, error, advice),
                // Other nodes have no such file, and the database may have shortened it.
                Err(_) => {}
            }
        }
        pace.rest(|| false).await;
    }
}
