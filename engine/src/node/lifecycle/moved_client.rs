//! Moves the folder of a client to the cluster that was restored from its own.

use std::path::{Path, PathBuf};

use twostep_protocol::__private::Ancestry;

use super::backup::BackupError;
use crate::disk::file_system;
use crate::node::setup::cluster::{CLUSTER_FILE, ClusterFile, JOURNAL_FOLDER};
use crate::node::setup::config::CONFIG_FILE;
use crate::node::setup::file::FileError;
use crate::node::setup::folder::{cannot, write_atomically};

/// Gives the client in `folder` the file of a `restored` cluster, and returns where its old files are.
/// None if that cluster is not restored, or the folder is not that of another cluster's client.
///
/// # Errors
/// If the cluster continues the order of a third one. After other errors the call can be repeated.
pub fn move_client(folder: &Path, restored: &ClusterFile) -> Result<Option<PathBuf>, BackupError> {
    let has = |name: &str| file_system::exists(&folder.join(name));
    if restored.backup.is_none() || !has(CLUSTER_FILE) || has(CONFIG_FILE) || has(JOURNAL_FOLDER) {
        return Ok(None);
    }
    let old = ClusterFile::load(&folder.join(CLUSTER_FILE))?;
    if old.configuration.cluster() == restored.configuration.cluster() {
        return Ok(None);
    }
    let id = Ancestry::short_id(&old.configuration);
    // A client that has moved to an earlier restore of the same backup has kept its old files.
    let was_client_of = |cluster: u32| cluster == id || has(&aside_name(cluster));
    let is_foreign = |it: &Ancestry| !it.ancestors.iter().any(|one| was_client_of(one.cluster));
    if Ancestry::of(&restored.configuration).is_some_and(is_foreign) {
        let what = format!(
            "this cluster was not restored from that of {}; nothing was changed",
            folder.display()
        );
        return Err(FileError::whole(&restored.path, what).into());
    }
    let aside = folder.join(aside_name(id));
    let set_births_aside = || {
        file_system::create_folder_all(&aside)?;
        let names = file_system::list(folder)?;
        for name in names.iter().filter(|name| name.starts_with("epoch-")) {
            file_system::rename_durably(&folder.join(name), &aside.join(name))?;
        }
        file_system::sync_folder(folder)
    };
    set_births_aside().map_err(cannot(&aside, "move the old files there"))?;
    write_atomically(&aside, CLUSTER_FILE, old.text().as_bytes())?;
    write_atomically(folder, CLUSTER_FILE, restored.text().as_bytes())?;
    Ok(Some(aside))
}

fn aside_name(short_id: u32) -> String {
    format!("cluster-{short_id:08x}")
}
