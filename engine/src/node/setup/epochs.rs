//! What a node keeps of the epochs that it has seen (protocol.md section 9).
//!
//! ```text
//! node-0/          config.toml  identity  cluster.toml  journal/  snapshots/      the first epoch
//! node-0/state/    the database of `state = "disk"`                               all epochs
//! node-0/epoch-1/  birth  journal/  snapshots/                                    the second one
//! ```
//!
//! A birth proves the end of one epoch and defines the next. The cluster file stays that of the first epoch: with the
//! births it gives the present cluster. A party that missed a birth gets it from any node that has it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::warn;
use twostep_crypto::{Identity, PublicIdentity};
use twostep_protocol::certificates::prove_birth;

use super::cluster::ClusterFile;
use super::file::FileError;
use super::folder::{FolderError, cannot};
use crate::client::epochs::addresses;
use crate::clients::ClientDirectory;
use crate::configuration::{Configuration, Successor};
use crate::discovery::pages::{decode_birth, encode_birth};
use crate::disk::file_system;
use crate::disk::newer::NEWER_FILE;
use crate::message::Birth;
use crate::quorum::FaultModel;
use crate::types::NodeId;

/// The file with the birth of an epoch, in its folder.
pub(crate) const BIRTH_FILE: &str = "birth";

#[derive(Clone, Debug)]
pub(crate) struct Epochs {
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
            let bytes = match file_system::read(&path) {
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
                let what = "this release finds no birth of an epoch here. If a newer release wrote this file, use that release; otherwise copy the file from another node, or from a backup";
                return Err(FileError::whole(&path, what));
            };
            let clients = Arc::clone(present.configuration.clients());
            let next = present.succeed(&birth, clients);
            clusters.push(next.map_err(|why| FileError::whole(&path, why))?);
            epochs.births.push(birth);
        }
    }

    /// Verifies the certificate of each birth. `clusters` are those that [`load`](Self::load) returned.
    pub fn verify(&self, clusters: &[ClusterFile]) -> Result<(), FileError> {
        for (ended, (birth, cluster)) in self.births.iter().zip(clusters).enumerate() {
            // The oldest clusters in mode `crash` have births that no learner has signed.
            let is_unsigned = cluster.configuration.model() == FaultModel::Crash
                && birth.is_consistent()
                && birth
                    .certificate
                    .claims()
                    .all(|claim| claim.signature.0 == [0; 64]);
            if !is_unsigned && prove_birth(&cluster.configuration, birth).is_none() {
                let what = "its certificate does not verify; copy the file from another node, or from a backup";
                return Err(FileError::whole(
                    &self.folder_of(ended + 1).join(BIRTH_FILE),
                    what,
                ));
            }
        }
        Ok(())
    }

    /// The folder of the present epoch.
    pub fn newest(&self) -> PathBuf {
        self.folder_of(self.births.len())
    }

    pub fn folder_of(&self, epoch: usize) -> PathBuf {
        epoch_folder(&self.folder, epoch)
    }

    /// Keeps the end of the present epoch. It is on disk when this returns.
    pub fn add(&mut self, birth: Birth) -> Result<(), FolderError> {
        self.add_with(birth, file_system::replace_shared)
    }

    /// The same in a client's folder, which several processes may use at once.
    pub fn add_concurrently(&mut self, birth: Birth) -> Result<(), FolderError> {
        self.add_with(birth, file_system::replace_concurrently)
    }

    fn add_with(
        &mut self,
        birth: Birth,
        replace: fn(&Path, &str, &[u8]) -> io::Result<()>,
    ) -> Result<(), FolderError> {
        let folder = self.folder_of(self.births.len() + 1);
        let made = file_system::create_folder_all(&folder)
            .and_then(|()| file_system::sync_folder(&self.folder));
        made.map_err(cannot(&folder, "make"))?;
        replace(&folder, BIRTH_FILE, &encode_birth(&birth))
            .map_err(cannot(&folder.join(BIRTH_FILE), "write"))?;
        self.births.push(birth);
        Ok(())
    }

    /// The files of the births, with their bytes.
    pub fn files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let file = |(epoch, birth)| (self.folder_of(epoch).join(BIRTH_FILE), encode_birth(birth));
        (1..).zip(&self.births).map(file).collect()
    }

    /// Looks at the epoch before. The files stay.
    pub fn forget_newest(&mut self) {
        self.births.pop();
    }

    /// Whether this is the first epoch.
    pub fn is_first(&self) -> bool {
        self.births.is_empty()
    }

    /// How the epochs from this one on ended.
    pub fn since(&self, epoch: u32) -> &[Birth] {
        self.births.get(epoch as usize..).unwrap_or_default()
    }
}

/// The keys of a member of this epoch, if they are these or follow from them.
pub(crate) fn present_keys(now: &Configuration, identity: &Arc<Identity>) -> Option<Arc<Identity>> {
    let renew = |keys: &Arc<Identity>| Some(Arc::new(keys.renewed()));
    let renewed = std::iter::successors(Some(Arc::clone(identity)), renew);
    // A node renews its keys at most once in each epoch.
    let mut possible = renewed.take(now.epoch().0 as usize + 1);
    possible.find(|keys| now.find(&keys.public()).is_some())
}

/// Puts the present keys in the place of those of an epoch that is over. With enough old keys, a
/// thief could show another history to a client that was away.
pub(crate) fn destroy_old_keys(path: Option<&Path>, present: &Identity) {
    let Some(path) = path else { return };
    let is_present = Identity::load(path).is_ok_and(|kept| kept.public() == present.public());
    if !is_present && let Err(error) = present.replace(path) {
        warn!(
            "cannot destroy the keys of earlier epochs: {error}; let the node write there, and start it again"
        );
    }
}

/// Whether a birth has the very definition that its certificate names, but this release cannot read it.
pub(crate) fn is_newer_birth(birth: &Birth) -> bool {
    birth.is_consistent() && Successor::parse(&birth.successor).is_err()
}

/// Where the node with this folder has the files of an epoch.
pub(crate) fn epoch_folder(node: &Path, epoch: usize) -> PathBuf {
    match epoch {
        0 => node.to_owned(),
        epoch => node.join(format!("epoch-{epoch}")),
    }
}

impl ClusterFile {
    /// The member with these keys.
    pub(crate) fn find(&self, public: &PublicIdentity) -> Result<NodeId, FileError> {
        self.configuration.find(public).ok_or_else(|| {
            let epoch = self.configuration.epoch();
            let what = format!(
                "epoch {epoch} of the cluster has no node with the keys {public}: it was removed, or no admin has added it yet, or it has not entered its first epoch"
            );
            FileError::whole(&self.path, what)
        })
    }

    /// The member whose keys are these or follow from them, and its present keys.
    pub(crate) fn find_renewed(
        &self,
        identity: &Arc<Identity>,
    ) -> Result<(NodeId, Arc<Identity>), FileError> {
        let keys = present_keys(&self.configuration, identity);
        let keys = keys.unwrap_or_else(|| Arc::clone(identity));
        Ok((self.find(&keys.public())?, keys))
    }

    /// The cluster after this birth. `clients`: those of that moment. The error says what is wrong.
    pub(crate) fn succeed(
        &self,
        birth: &Birth,
        clients: Arc<ClientDirectory>,
    ) -> Result<ClusterFile, String> {
        if is_newer_birth(birth) {
            return Err(format!("cannot read the next epoch: {NEWER_FILE}"));
        }
        let next = self
            .configuration
            .succeed(&birth.successor, birth.origin(), clients);
        let configuration = Arc::new(next.map_err(|error| error.to_string())?);
        let mode = configuration.model();
        Ok(ClusterFile {
            addresses: addresses(&birth.successor)?,
            tentative: self.tentative && mode != FaultModel::Crash,
            read_lease: self.read_lease && mode == FaultModel::Crash,
            configuration,
            ..self.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use twostep_crypto::Signature;
    use twostep_net::Carrier;

    use super::*;
    use crate::configuration::testing::cluster;
    use crate::configuration::{Admission, Limits};
    use crate::disk::folder::DiskFolder;
    use crate::message::{Certificate, CheckpointSignature, NextEpoch};
    use crate::types::{Decree, Digest, Epoch};

    /// A first epoch, and its end without signatures.
    fn unsigned_end(model: FaultModel) -> (ClusterFile, Birth) {
        let configuration = cluster(model, 1, Admission::Signed, Limits::default());
        let nodes = configuration.members().len();
        let addresses = Vec::from_iter((1..=nodes).map(|port| format!("127.0.0.1:{port}")));
        let successor = Successor::of(&configuration, addresses, NodeId(0));
        let end = Decree(configuration.limits().checkpoint_every);
        let next = NextEpoch::new(end, successor.to_bytes().into(), Decree(1));
        let unsigned = |learner| CheckpointSignature {
            learner,
            results: Digest::ZERO,
            signature: Signature([0; 64]),
        };
        let birth = Birth {
            epoch: Epoch(0),
            certificate: Certificate {
                decree: end,
                chain: Digest::ZERO,
                ending: next.ending,
                signatures: configuration.learners().iter().map(unsigned).collect(),
            },
            successor: next.successor,
        };
        let first = ClusterFile {
            path: PathBuf::new(),
            configuration: Arc::new(configuration),
            addresses: Vec::new(),
            carrier: Carrier::default(),
            tentative: false,
            read_lease: false,
            misbehaviour: false,
            backup: None,
        };
        (first, birth)
    }

    /// Whether a start accepts a birth without signatures, after `change` has altered it.
    fn accepts_unsigned(model: FaultModel, change: fn(&mut Birth)) -> bool {
        let (first, mut birth) = unsigned_end(model);
        change(&mut birth);
        let epochs = Epochs {
            folder: PathBuf::new(),
            births: vec![birth],
        };
        epochs.verify(&[first]).is_ok()
    }

    #[test]
    fn clients_that_share_a_directory_store_the_same_births_at_once() {
        let (folder, (_, birth)) = (tempfile::tempdir().unwrap(), unsigned_end(FaultModel::Fab));
        let start = std::sync::Barrier::new(4);
        let client = || {
            let mut epochs = Epochs {
                folder: folder.path().to_owned(),
                births: Vec::new(),
            };
            start.wait();
            for _ in 0..20 {
                epochs.add_concurrently(birth.clone()).unwrap();
                let stored = file_system::read(&epochs.newest().join(BIRTH_FILE));
                assert_eq!(stored.unwrap(), encode_birth(&birth));
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(client);
            }
        });
        let files = DiskFolder::open(&folder.path().join("epoch-20")).unwrap();
        assert_eq!(files.list().unwrap(), [BIRTH_FILE]);
    }

    #[test]
    fn only_mode_crash_opens_a_birth_without_signatures() {
        assert!(accepts_unsigned(FaultModel::Crash, |_| {}));
        assert!(!accepts_unsigned(FaultModel::Lean, |_| {}));
        assert!(!accepts_unsigned(FaultModel::Fab, |_| {}));
    }

    #[test]
    fn a_corrupt_birth_does_not_pass_as_an_unsigned_one() {
        assert!(!accepts_unsigned(FaultModel::Crash, |birth| {
            birth.certificate.ending.next.0[0] ^= 1;
        }));
        assert!(!accepts_unsigned(FaultModel::Crash, |birth| {
            birth.certificate.signatures[1].signature.0[0] ^= 1;
        }));
    }
}
