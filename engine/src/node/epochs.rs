//! What a node keeps of the epochs that it has seen (protocol.md section 9).
//!
//! ```text
//! node-0/          config.toml  identity  cluster.toml  journal/  snapshots/      the first epoch
//! node-0/epoch-1/  birth  journal/  snapshots/                                    the second one
//! ```
//!
//! A birth proves the end of one epoch and defines the next. The cluster file stays that of the first epoch: with the
//! births it gives the present cluster. A party that missed a birth gets it from any node that has it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::warn;
use twostep_crypto::{Identity, PublicIdentity};
use twostep_net::WakeUp;
use twostep_net::pool::Pool;

use super::durable::{self, Durable, JOURNAL_FOLDER, SNAPSHOTS_FOLDER};
use super::folder::{self, FolderError, cannot};
use super::links::LinkDirectory;
use super::node_discovery::NodeDiscovery;
use super::snapshots::SnapshotsThread;
use super::tunables::{Durability, NodeOptions};
use super::{ClusterFile, NodeError};
use crate::client::epochs::addresses;
use crate::clients::ClientDirectory;
use crate::configuration::Configuration;
use crate::discovery::pages::{decode_birth, encode_birth};
use crate::execution::executor::Executor;
use crate::execution::state_machine::StateMachine;
use crate::message::Birth;
use crate::node::file::FileError;
use crate::protocol::Setup;
use crate::protocol::client_auth::verifier::RequestVerifier;
use crate::quorum::FaultModel;
use crate::types::NodeId;

/// The file with the birth of an epoch, in its folder.
const BIRTH_FILE: &str = "birth";

/// What a running node needs to begin another epoch.
pub(super) struct EpochResources {
    pub identity: Arc<Identity>,
    pub identity_path: PathBuf,
    pub discovery: NodeDiscovery,
    /// As the operator set them. Each epoch fits them to its limits.
    pub options: NodeOptions,
    pub directory: Arc<LinkDirectory>,
    pub waker: WakeUp,
    /// Whether the state machine can execute decrees before they are decided.
    pub can_undo: bool,
    /// The newest release that the state machine has.
    pub release: u32,
    /// Ends with the epoch.
    pub snapshots: Option<SnapshotsThread>,
    /// Why the node ends, if it does.
    pub ended: Option<Result<(), NodeError>>,
}

#[derive(Clone, Debug)]
pub(super) struct Epochs {
    folder: PathBuf,
    /// By epoch: how it ended.
    births: Vec<Birth>,
}

impl Epochs {
    /// Reads the births in a node's folder. Returns the clusters of all epochs, the present one last.
    pub fn load(
        folder: &Path,
        first: ClusterFile,
    ) -> Result<(Epochs, Vec<ClusterFile>), FileError> {
        let mut epochs = Epochs {
            folder: folder.to_owned(),
            births: Vec::new(),
        };
        let mut clusters = vec![first];
        loop {
            let path = epochs.folder_of(epochs.births.len() + 1).join(BIRTH_FILE);
            let bytes = match fs::read(&path) {
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    return Ok((epochs, clusters));
                }
                Err(error) => {
                    return Err(FileError::whole(&path, format!("cannot read it: {error}")));
                }
            };
            let present = clusters.last().expect("there is the first one");
            let Some(birth) = decode_birth(&bytes, &present.configuration) else {
                let what = "this is no birth of an epoch; restore the folder from its backup";
                return Err(FileError::whole(&path, what));
            };
            let clients = Arc::clone(present.configuration.clients());
            let next = present.succeed(&birth, clients);
            clusters.push(next.map_err(|why| FileError::whole(&path, why))?);
            epochs.births.push(birth);
        }
    }

    /// The folder of the present epoch.
    pub fn newest(&self) -> PathBuf {
        self.folder_of(self.births.len())
    }

    pub fn folder_of(&self, epoch: usize) -> PathBuf {
        match epoch {
            0 => self.folder.clone(),
            epoch => self.folder.join(format!("epoch-{epoch}")),
        }
    }

    /// Makes the folder of the next epoch, for its journal. It counts once it has a birth: without one, it is left from an
    /// attempt that a power cut ended, and removed.
    fn prepare(&self) -> Result<PathBuf, FolderError> {
        let folder = self.folder_of(self.births.len() + 1);
        let make = || {
            if folder.exists() {
                fs::remove_dir_all(&folder)?;
            }
            fs::create_dir_all(&folder)
        };
        make().map_err(cannot(&folder, "make"))?;
        Ok(folder)
    }

    /// Makes the folder of the next epoch, in which this is `node`, and then keeps the birth: with a birth and nothing
    /// else, the node would have lost its disk. `born`: it has promised nothing there.
    pub fn begin(
        &mut self,
        birth: Birth,
        next: &ClusterFile,
        node: NodeId,
        options: &NodeOptions,
        born: bool,
    ) -> Result<PathBuf, NodeError> {
        let (folder, configuration) = (self.prepare()?, &next.configuration);
        match options.durability {
            Durability::Sync => {
                durable::create_journal(&folder, configuration, node, options, born)?;
            }
            Durability::Memory => {
                let words = format!("node {node} of cluster {} has run", configuration.cluster());
                folder::disk_history(&folder, true, &words)?;
            }
        }
        self.add(birth)?;
        Ok(folder)
    }

    /// Removes the journals and snapshots from before this epoch, whose snapshots include them.
    pub fn drop_before(&self, epoch: usize) {
        for old in 0..epoch {
            for part in [JOURNAL_FOLDER, SNAPSHOTS_FOLDER] {
                let folder = self.folder_of(old).join(part);
                let removed = fs::remove_dir_all(&folder);
                if let Err(error) = removed
                    && error.kind() != io::ErrorKind::NotFound
                {
                    warn!("{}: cannot remove it: {error}", folder.display());
                }
            }
        }
    }

    /// Keeps the end of the present epoch. It is on disk when this returns.
    pub fn add(&mut self, birth: Birth) -> Result<(), FolderError> {
        let folder = self.folder_of(self.births.len() + 1);
        let made = fs::create_dir_all(&folder).and_then(|()| File::open(&self.folder)?.sync_all());
        made.map_err(cannot(&folder, "make"))?;
        folder::write_atomically(&folder, BIRTH_FILE, &encode_birth(&birth))?;
        self.births.push(birth);
        Ok(())
    }

    /// Looks at the epoch before. The files stay.
    pub fn forget_newest(&mut self) {
        self.births.pop();
    }

    /// Whether this is the first epoch.
    pub fn is_first(&self) -> bool {
        self.births.is_empty()
    }

    /// Whether this node begins at decree 1: it has been a learner from there on, and has no snapshot.
    pub fn executes_from_start(
        &self,
        clusters: &[ClusterFile],
        node: NodeId,
        durability: Durability,
    ) -> Result<bool, NodeError> {
        for (epoch, ClusterFile { configuration, .. }) in clusters.iter().enumerate().rev() {
            let begins_later = match durability {
                Durability::Sync => durable::has_snapshot(&self.folder_of(epoch), configuration)?,
                Durability::Memory => epoch > 0,
            };
            if begins_later || epoch > 0 && !configuration.stayed().contains(node) {
                return Ok(false);
            }
        }
        Ok(clusters[0].configuration.learners().contains(node))
    }

    /// Brings an executor to the beginning of the present epoch: it executes the journals of earlier ones again,
    /// unless a snapshot includes them.
    pub fn replay<S: StateMachine>(
        &self,
        clusters: &[ClusterFile],
        identity: &Arc<Identity>,
        options: &NodeOptions,
        executor: &mut Executor<S>,
    ) -> Result<(), NodeError> {
        let present = self.births.len();
        // The keys of earlier epochs are gone. Their replicas send nothing, so any keys will do.
        let node = clusters[present].find(&identity.public())?;
        let open = |epoch: usize| {
            Durable::open(
                &self.folder_of(epoch),
                &clusters[epoch].configuration,
                node,
                options,
            )
        };
        // The epoch with the newest snapshot. A node that joined later has no journals from before.
        let mut first = present;
        while first > 0 {
            let durable = open(first)?;
            let mut manager = durable.snapshot_manager(&clusters[first].configuration);
            if manager.newest().is_some() {
                self.drop_before(first);
                break;
            }
            if !clusters[first].configuration.stayed().contains(node) {
                first = present;
                break;
            }
            first -= 1;
        }
        for (epoch, cluster) in clusters.iter().enumerate().take(present).skip(first) {
            let configuration = &cluster.configuration;
            if epoch > 0 {
                executor.enter(configuration, None);
            }
            let durable = open(epoch)?;
            let mut manager = durable.snapshot_manager(configuration);
            let verifier = RequestVerifier::new(configuration, node, Arc::clone(identity));
            let setup = Setup {
                configuration: Arc::clone(configuration),
                me: node,
                identity: Arc::clone(identity),
                verifier: Arc::new(verifier.map_err(|source| NodeError::Client {
                    cluster: cluster.path.clone(),
                    source,
                })?),
                tuning: options.fitted(configuration).tuning(),
                pool: Pool::new(options.pool_bytes),
                disk_history: durable.disk_history,
            };
            durable.restore(setup, executor, &mut manager, &cluster.path)?;
        }
        if present > 0 {
            executor.enter(&clusters[present].configuration, None);
        }
        Ok(())
    }

    /// How the epochs from this one on ended.
    pub fn since(&self, epoch: u32) -> &[Birth] {
        self.births.get(epoch as usize..).unwrap_or_default()
    }
}

/// The keys of a member of this epoch, if they are these or follow from them.
pub(super) fn present_keys(now: &Configuration, identity: &Arc<Identity>) -> Option<Arc<Identity>> {
    let renew = |keys: &Arc<Identity>| Some(Arc::new(keys.renewed()));
    let renewed = std::iter::successors(Some(Arc::clone(identity)), renew);
    // A node renews its keys at most once in each epoch.
    let mut possible = renewed.take(now.epoch().0 as usize + 1);
    possible.find(|keys| now.find(&keys.public()).is_some())
}

/// Puts the present keys in the place of those of an epoch that is over. With enough old keys, a
/// thief could show another history to a client that was away.
pub(super) fn destroy_old_keys(path: &Path, present: &Identity) {
    let is_present = Identity::load(path).is_ok_and(|kept| kept.public() == present.public());
    if !is_present && let Err(error) = present.replace(path) {
        warn!(
            "cannot destroy the keys of earlier epochs: {error}; let the node write there, and start it again"
        );
    }
}

impl ClusterFile {
    /// The member with these keys.
    pub(super) fn find(&self, public: &PublicIdentity) -> Result<NodeId, FileError> {
        self.configuration.find(public).ok_or_else(|| {
            let epoch = self.configuration.epoch();
            let what = format!(
                "epoch {epoch} of the cluster has no node with the keys {public}: it was removed, or no admin has added it yet"
            );
            FileError::whole(&self.path, what)
        })
    }

    /// The member whose keys are these or follow from them, and its present keys.
    pub(super) fn find_renewed(
        &self,
        identity: &Arc<Identity>,
    ) -> Result<(NodeId, Arc<Identity>), FileError> {
        let keys = present_keys(&self.configuration, identity);
        let keys = keys.unwrap_or_else(|| Arc::clone(identity));
        Ok((self.find(&keys.public())?, keys))
    }

    /// The cluster after this birth. `clients`: those of that moment. The error says what is wrong.
    pub(super) fn succeed(
        &self,
        birth: &Birth,
        clients: Arc<ClientDirectory>,
    ) -> Result<ClusterFile, String> {
        let next = self
            .configuration
            .succeed(&birth.successor, birth.origin(), clients);
        let configuration = Arc::new(next.map_err(|error| error.to_string())?);
        let mode = configuration.model();
        Ok(ClusterFile {
            addresses: addresses(&birth.successor)?,
            tentative: self.tentative && mode == FaultModel::Lean,
            read_lease: self.read_lease && mode == FaultModel::Crash,
            configuration,
            ..self.clone()
        })
    }
}
