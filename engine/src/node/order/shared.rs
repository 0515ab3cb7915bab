//! What the loops, the keeper and the server of the order share.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use twostep_net::queue;

use crate::configuration::Configuration;
use crate::disk::lock;
use crate::execution::recent::SharedDecrees;
use crate::execution::responder::Responder;
use crate::journal::archive::Index;
use crate::message::Certificate;
use crate::order::messages::{Answer, Question};
use crate::order::write_certificate;
use crate::types::ClientId;

/// The newest certificates in memory.
const CERTIFICATES_MAX: usize = 256;

pub(crate) struct KeptOrder {
    /// None without a disk.
    pub(super) folder: Option<PathBuf>,
    pub(super) recent: SharedDecrees,
    pub(super) responder: Option<Arc<dyn Responder>>,
    pub(super) jobs: queue::Sender<Job>,
    /// The first decrees of the parts.
    pub(super) parts: Mutex<BTreeSet<u64>>,
    /// The keeper has written, or given up, the decrees up to this one.
    pub(super) written: AtomicU64,
    /// A change replaces the map, so the keeper reads it without the lock.
    pub(super) epochs: Mutex<Arc<BTreeMap<u32, EpochFiles>>>,
    /// Ascending by decree.
    pub(super) certificates: Mutex<VecDeque<(u64, Vec<u8>)>>,
    /// Whether the retention applies.
    pub(super) expires: AtomicBool,
}

#[derive(Clone, Debug)]
pub(super) struct EpochFiles {
    pub journal: PathBuf,
    pub snapshots: PathBuf,
    pub index: Arc<Index>,
}

/// A question of a follower.
pub(super) struct Job {
    pub client: ClientId,
    pub question: Question,
    pub reply: Box<dyn FnOnce(Answer) + Send>,
}

impl fmt::Debug for KeptOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeptOrder").field(&self.folder).finish()
    }
}

impl KeptOrder {
    pub(super) fn new(
        folder: Option<PathBuf>,
        recent: SharedDecrees,
        responder: Option<Arc<dyn Responder>>,
        jobs: queue::Sender<Job>,
    ) -> KeptOrder {
        KeptOrder {
            folder,
            recent,
            responder,
            jobs,
            parts: Mutex::default(),
            written: AtomicU64::new(0),
            epochs: Mutex::default(),
            certificates: Mutex::default(),
            expires: AtomicBool::new(false),
        }
    }

    /// The start has succeeded. One that fails must remove nothing, whatever its options are.
    pub fn begin_retention(&self) {
        self.expires
            .store(true, std::sync::atomic::Ordering::Release);
    }

    /// The node has opened the journal and the snapshots of an epoch. The journal before is closed.
    pub fn attach(
        &self,
        epoch: &Configuration,
        [journal, snapshots]: [PathBuf; 2],
        index: Arc<Index>,
    ) {
        Arc::make_mut(&mut lock(&self.epochs)).insert(
            epoch.epoch().0,
            EpochFiles {
                journal,
                snapshots,
                index,
            },
        );
    }

    pub(super) fn forget_epochs_before(&self, oldest: u32) {
        let mut epochs = lock(&self.epochs);
        if epochs.range(..oldest).next().is_some() {
            Arc::make_mut(&mut epochs).retain(|epoch, _| *epoch >= oldest);
        }
    }

    pub fn on_certificate(&self, certificate: &Certificate) {
        let (mut all, decree) = (lock(&self.certificates), certificate.decree.0);
        if all.back().is_none_or(|(newest, _)| *newest < decree)
            && !certificate.signatures.is_empty()
        {
            if all.len() == CERTIFICATES_MAX {
                all.pop_front();
            }
            all.push_back((decree, write_certificate(certificate)));
        }
    }

    /// The oldest decree that the node serves.
    pub fn oldest(&self) -> Option<u64> {
        let saved = lock(&self.parts).first().copied();
        saved.into_iter().chain(self.recent.lock().oldest()).min()
    }

    /// The folder with the snapshots of the present epoch.
    pub(super) fn snapshots(&self) -> Option<PathBuf> {
        Some(lock(&self.epochs).last_key_value()?.1.snapshots.clone())
    }
}
