//! Keeps a learner from running another state machine than its folder and its cluster have.
//!
//! | the folder | the learner |
//! |---|---|
//! | records its state machine | refuses another one, before it opens anything |
//! | records none | refuses if f+1 learners run another one, or if its files do not fit |
//!
//! A good start writes the record. If nothing has shown yet that the program is the right one, the
//! record binds only once the node has executed a new request. So a start by mistake binds nobody.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use twostep_protocol::__private::Rule;

use super::backup::BACKUP_FOLDER;
use crate::discovery::profile::Profile;
use crate::execution::executor::image_digest;
use crate::execution::kind::MachineKind;
use crate::execution::state_machine::StateMachine;
use crate::node::setup::cluster::ClusterFile;
use crate::node::setup::file::FileError;
use crate::node::setup::machine_record::MachineRecord;
use crate::node::setup::tunables::Durability;
use crate::node::{NodeConfig, NodeError, order};
use crate::types::Decree;

/// How long a start waits for the profiles of other learners.
const PATIENCE: Duration = Duration::from_millis(500);

/// What is known about the state machine of a node before it starts.
pub(crate) struct Expected {
    folder: PathBuf,
    /// Whether the node has a state, and keeps it.
    records: bool,
    own: Option<MachineRecord>,
    /// The state machine, and the file that has the claim. None if the cluster has it.
    kind: Option<(MachineKind, Option<PathBuf>)>,
}

impl Expected {
    /// It writes nothing. Call it before the node listens: other nodes that start would wait for it.
    pub fn asking(
        config: &NodeConfig,
        ask_cluster: impl FnOnce(&NodeConfig) -> Option<MachineKind>,
    ) -> Result<Expected, FileError> {
        let (folder, cluster) = (&config.folder, &config.cluster);
        let learns = cluster.configuration.learners().contains(config.node);
        let own = MachineRecord::load(folder)?;
        let binds = |own: &MachineRecord| {
            own.binds_after
                .is_none_or(|decree| order::has_requests_after(folder, decree))
        };
        let in_file = |record: MachineRecord, folder: &Path| {
            (record.state_machine, Some(MachineRecord::path(folder)))
        };
        let mut kind = own.filter(binds).map(|own| in_file(own, folder));
        if kind.is_none() {
            let backup = folder.join(BACKUP_FOLDER);
            kind = MachineRecord::load(&backup)?.map(|record| in_file(record, &backup));
        }
        if kind.is_none() && learns {
            kind = ask_cluster(config).map(|kind| (kind, None));
        }
        Ok(Expected {
            folder: folder.clone(),
            records: learns && config.options.durability == Durability::Sync,
            own,
            kind: kind.filter(|_| learns),
        })
    }

    /// Whether anything names the state machine.
    pub fn is_known(&self) -> bool {
        self.kind.is_some()
    }

    pub fn check(&self, own: MachineKind) -> Result<(), FileError> {
        let Some((kind, file)) = self.kind.as_ref().filter(|(kind, _)| *kind != own) else {
            return Ok(());
        };
        let what = misfit(*kind, own);
        Err(match file {
            Some(file) => FileError::whole(
                file,
                format!("{what}. Nothing was changed. If this file is wrong, remove it"),
            ),
            None => FileError::whole(&self.folder, format!("{what}. Nothing was changed")),
        })
    }

    /// The node has read its files, and executed them up to this decree. `has_diverged`: with other
    /// results than it had signed. `has_read_state`: it began with a snapshot or a database.
    pub fn on_restored(
        &self,
        profile: Profile,
        executed: Decree,
        (has_read_state, has_diverged): (bool, bool),
    ) -> Result<(), NodeError> {
        let is_own = |own: &MachineRecord| own.state_machine == profile.state_machine;
        let own = self.own.filter(is_own);
        if has_diverged && !self.is_known() && own.is_none() {
            let what = format!(
                "{} gives other results than this node had: start the program, and the `state_machine`, that ran here. If this is \
                 the right one, write `state_machine = \"{}\"` into {}",
                profile.state_machine,
                profile.state_machine.name(),
                MachineRecord::path(&self.folder).display()
            );
            return Err(FileError::whole(&self.folder, what).into());
        }
        // Learners that start together may all have the wrong program, so their word proves nothing.
        let is_proved = has_read_state || matches!(self.kind, Some((_, Some(_))));
        let record = MachineRecord::new(profile, (!is_proved).then_some(executed.0));
        if self.records && self.own != Some(record) {
            let saved = record.save(&self.folder);
            // A full disk must not keep a node from serving what it has.
            saved.unwrap_or_else(|error| tracing::warn!("{error}; the next start tries again"));
        }
        Ok(())
    }
}

/// The state machine that f+1 other learners run.
pub(crate) fn ask_cluster(config: &NodeConfig) -> Option<MachineKind> {
    let (cluster, mut others) = (&config.cluster, config.cluster.nodes());
    others.retain(|(node, _)| *node != config.node);
    let told = Profile::ask(
        &cluster.configuration,
        &others,
        cluster.carrier.transport,
        PATIENCE,
    );
    told.map(|profile| profile.state_machine)
}

/// Refuses an application whose types could not be read again. It only warns if the cluster may have
/// served with them before. Returns whether the state machine has such types.
pub(crate) fn check_types(
    machine: &dyn StateMachine,
    first: &ClusterFile,
) -> Result<bool, FileError> {
    // A program that is still being written may have no snapshots yet.
    let checked = catch_unwind(AssertUnwindSafe(|| machine.snapshot().check_types()));
    let Ok(Some(checked)) = checked else {
        return Ok(false);
    };
    if let Err(why) = checked {
        if Rule::ReadableState.holds_in(first.configuration.version()) && first.backup.is_none() {
            return Err(FileError::whole(
                &first.path,
                format!("this program cannot serve the cluster: {why}"),
            ));
        }
        tracing::warn!("{why}");
    }
    Ok(true)
}

/// Whether a program adds to the images of the key-value store in memory.
pub(crate) fn extends_store(machine: &mut dyn StateMachine, kind: MachineKind) -> bool {
    kind == MachineKind::KeyValue
        && machine.keeper().is_none()
        && !has_image_of_empty_store(machine)
}

#[cfg(feature = "store")]
fn has_image_of_empty_store(machine: &dyn StateMachine) -> bool {
    let chunks = |machine: &dyn StateMachine| {
        let mut image = machine.snapshot();
        std::iter::from_fn(move || {
            let mut chunk = Vec::new();
            image.next(&mut chunk).ok()?.then_some(chunk)
        })
    };
    chunks(machine).eq(chunks(&crate::store::key_value::KeyValue::new()))
}

/// Without the store, the program's own code writes every image.
#[cfg(not(feature = "store"))]
fn has_image_of_empty_store(_: &dyn StateMachine) -> bool {
    false
}

/// Whether this key-value store has the digest of its image. A program that extends it may have another.
pub(crate) fn digests_image(machine: &mut dyn StateMachine) -> bool {
    // A database is ours, and may be large already.
    machine.keeper().is_some()
        || image_digest(&mut *machine.snapshot()).is_ok_and(|digest| digest == machine.digest())
}

/// Says that a node with the state machine `own` does not fit its cluster.
pub(crate) fn misfit(cluster: MachineKind, own: MachineKind) -> String {
    format!(
        "the cluster runs {cluster}, but this program would run {own}; {}",
        cluster.advice()
    )
}
