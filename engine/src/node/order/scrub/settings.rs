//! The scrub of `identity` and the `.toml` files, which an operator may edit or replace at any
//! time.
//!
//! Each write through the file system changes a file's stamp, and corruption does not. After a
//! change, the scrub remembers the new bytes if a start would accept them. It restores them only
//! while the stamp stays the same. An edit can be lost only if it races with the repair of that
//! file.

use std::error::Error;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tracing::warn;
use twostep_crypto::Identity;

use super::pace::Pace;
use crate::disk::file_system::{self, Access};
use crate::node::order::upkeep::Upkeep;
use crate::node::setup::cluster::ClusterFile;
use crate::node::setup::config::check_file;
use crate::node::setup::epochs::present_keys;
use crate::node::setup::machine_record::MachineRecord;

/// Two writes within this time may get the same stamp, on file systems that count in seconds.
const STAMP_RESOLUTION: Duration = Duration::from_millis(1100);

#[derive(Clone, Copy)]
enum Kind {
    Identity,
    Config,
    Cluster,
    Machine,
}

/// Identifies a version of a file. It uses ctime, because programs can set mtime.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    changed_s: i64,
    changed_ns: i64,
}

struct WatchedFile {
    kind: Kind,
    path: PathBuf,
    stamp: Option<Stamp>,
    /// The file's content at `stamp`. None if startup would reject that content.
    verified: Option<Vec<u8>>,
}

pub(super) async fn run(upkeep: &Upkeep) {
    // Simulated files have no stamps.
    if file_system::is_mounted() {
        return;
    }
    let state = &upkeep.scrub;
    let health = &upkeep.order.health;
    let paths = [
        (Kind::Identity, state.identity_path.clone()),
        (Kind::Config, state.config_path.clone()),
        (Kind::Cluster, Some(state.first_epoch.path.clone())),
        (Kind::Machine, Some(MachineRecord::path(&state.folder))),
    ];
    let guard = |(kind, path): (Kind, Option<PathBuf>)| {
        Some(WatchedFile {
            kind,
            path: path?,
            stamp: None,
            verified: None,
        })
    };
    let mut files = Vec::from_iter(paths.into_iter().filter_map(guard));
    let mut pace = Pace::new(upkeep, "settings");
    loop {
        let stamps = Vec::from_iter(files.iter().map(|file| stamp_of(&file.path)));
        if files
            .iter()
            .zip(&stamps)
            .any(|(file, now)| file.stamp != *now)
        {
            upkeep.sleep(STAMP_RESOLUTION).await;
        }
        for (file, stamp) in files.iter_mut().zip(stamps) {
            if file.stamp != stamp || file.verified.is_none() {
                file.learn(stamp, upkeep);
            }
            file.check(upkeep);
            pace.on_read(file.verified.as_ref().map_or(0, Vec::len))
                .await;
        }
        let is_urgent = |file: &WatchedFile| file.has_changed() || health.has_damage_in(&file.path);
        pace.rest(|| files.iter().any(is_urgent)).await;
    }
}

impl WatchedFile {
    fn has_changed(&self) -> bool {
        stamp_of(&self.path) != self.stamp
    }

    fn learn(&mut self, stamp: Option<Stamp>, upkeep: &Upkeep) {
        let is_new = std::mem::replace(&mut self.stamp, stamp) != stamp;
        let loaded = self.load(upkeep);
        if is_new
            && !self.has_changed()
            && let Err(why) = &loaded
        {
            let path = self.path.display();
            warn!("{path}: it has changed, and the next start may refuse it: {why}");
        }
        self.verified = loaded.ok();
    }

    fn load(&self, upkeep: &Upkeep) -> Result<Vec<u8>, Box<dyn Error>> {
        match self.kind {
            Kind::Identity => {
                let keys = Arc::new(Identity::load(&self.path)?);
                let now = upkeep.order.configuration();
                let member = present_keys(&now, &keys);
                member.ok_or("no node of the cluster has these keys")?;
            }
            Kind::Config => check_file(&self.path)?,
            Kind::Cluster => {
                let own = upkeep.scrub.first_epoch.configuration.cluster();
                if ClusterFile::load(&self.path)?.configuration.cluster() != own {
                    return Err("it describes another cluster".into());
                }
            }
            Kind::Machine => drop(MachineRecord::load(&upkeep.scrub.folder)?),
        }
        Ok(file_system::read(&self.path)?)
    }

    fn check(&self, upkeep: &Upkeep) {
        let health = &upkeep.order.health;
        let path = &self.path;
        let Some(bytes) = self.verified.as_ref().filter(|_| !self.has_changed()) else {
            return;
        };
        if !file_system::differs_on_device(file_system::open(path, Access::Read), bytes) {
            return health.on_repaired(path, "it is intact again");
        }
        // Open the file before comparing the stamp, so that old keys never overwrite a newer file.
        let file = file_system::open(path, Access::Write);
        if self.has_changed() {
            return;
        }
        let what = "the disk has changed it";
        // A write in place keeps the owner, the mode and all links.
        match file.and_then(|file| file.write_at(bytes, 0).and_then(|()| file.sync())) {
            Ok(()) => {
                health.on_damage(path, what);
                health.on_repaired(path, "the node has written it again");
            }
            Err(why) => {
                let what = format!("{what}, and the node cannot write it: {why}");
                health.advise(
                    path,
                    what,
                    "replace it with your copy before the next start",
                );
            }
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "no simulated disk is mounted")]
fn stamp_of(path: &Path) -> Option<Stamp> {
    let found = fs::metadata(path).ok()?;
    Some(Stamp {
        inode: found.ino(),
        changed_s: found.ctime(),
        changed_ns: found.ctime_nsec(),
    })
}
