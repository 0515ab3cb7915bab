//! Lets a mirror run the state machine of its cluster, and no other one.

use std::io;
use std::path::Path;
use std::time::Duration;

use tracing::{error, warn};

use super::{Mirror, MirrorError};
use crate::client::Client;
use crate::discovery::profile::Profile;
use crate::execution::executor::Executor;
use crate::execution::kind::MachineKind;
use crate::execution::state_machine::StateMachine;
use crate::node::client_folder::ClientFolderError;
use crate::node::machine_record::MachineRecord;
use crate::order::replay::{Replay, ReplayError};
use crate::types::Decree;

const PATIENCE: Duration = Duration::from_secs(3);

impl<S: StateMachine> Mirror<S> {
    fn folder(&self) -> &Path {
        self.file.parent().expect("the file is in the folder")
    }

    /// Compares the state machine with the one that has run in this folder.
    pub(super) fn fit_folder(&mut self) -> Result<(), MirrorError> {
        let record = MachineRecord::load(self.folder()).map_err(ClientFolderError::from)?;
        match record.map(|record| record.state_machine) {
            Some(kind) if !self.switch_to(kind) => Err(MirrorError::File {
                path: MachineRecord::path(self.folder()),
                why: self.misfit("this directory has the state of", kind),
            }),
            _ => Ok(()),
        }
    }

    /// Compares it with that of the learners, if they tell. An embedded one may run on any order: only
    /// its results show whether it fits.
    pub(super) fn fit_cluster(
        &mut self,
        client: &Client,
        newest: Decree,
    ) -> Result<(), MirrorError> {
        let (now, transport) = (client.cluster(), self.client.cluster.carrier.transport);
        let Some(told) = Profile::ask(&now.configuration, &now.nodes, transport, PATIENCE) else {
            return Ok(());
        };
        if self.kind != MachineKind::Embedded && !self.switch_to(told.state_machine) {
            let why = self.misfit("the cluster runs", told.state_machine);
            if self.others.is_some() {
                return Err(MirrorError::file(self.folder())(why));
            }
            error!("{why}");
            return Err(ReplayError::Diverged(newest).into());
        }
        let own = Profile {
            state_machine: self.kind,
            ..told
        };
        if let Err(error) = MachineRecord::new(own, None).save(self.folder()) {
            warn!("{error}; the next start tries again");
        }
        Ok(())
    }

    /// Returns whether the mirror now has a state machine of this kind.
    fn switch_to(&mut self, kind: MachineKind) -> bool {
        let mut replay = self.handle.replay();
        if kind != self.kind
            && replay.executor.executed() == Decree::NONE
            && let Some(machine) = self.others.and_then(|make| make(kind))
        {
            let first = &self.epochs[0];
            *replay = Replay::new(first, Executor::new(first, machine));
            self.kind = kind;
        }
        kind == self.kind
    }

    fn misfit(&self, whose: &str, kind: MachineKind) -> io::Error {
        let advice = match kind {
            MachineKind::Abci => "name its address with --abci",
            MachineKind::Embedded => "give that state machine to `Mirror` in Rust",
            _ => "give `twostep mirror` an empty directory, and no --abci",
        };
        io::Error::other(format!(
            "{whose} {kind}, but this mirror would run {}; {advice}",
            self.kind
        ))
    }
}
