//! The state that a node's loops share with the threads of its order.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use twostep_net::queue;
use twostep_protocol::__private::Rule;

use super::health::Health;
use super::history_share::HistoryShare;
use super::job::Job;
use super::peers::{PeerMessage, Peers};
use super::shelf::Shelf;
use crate::configuration::Configuration;
use crate::disk::lock;
use crate::execution::notes::Note;
use crate::execution::recent::SharedDecrees;
use crate::execution::responder::Responder;
use crate::execution::snapshot::progress::SnapshotProgress;
use crate::journal::archive::Index;
use crate::message::Certificate;
use crate::message::batch::Batch;
use crate::node::observe::gateway_links::GatewayLinks;
use crate::node::observe::watchdog::{Watchdog, Work};
use crate::node::setup::epochs::Epochs;
use crate::order::holdings::Holdings;
use crate::order::inquiry::SnapshotReport;
use crate::order::{epoch_of, write_certificate};
use crate::protocol::vote::Vote;
use crate::types::{Decree, Digest, NodeId};

/// The number of recent certificates that stay in memory.
const CERTIFICATES_MAX: usize = 256;

pub(crate) struct KeptOrder {
    /// None if the node has no disk.
    pub(super) shelf: Option<Arc<Shelf>>,
    pub(super) recent: SharedDecrees,
    pub(super) responder: Option<Arc<dyn Responder>>,
    pub(super) jobs: queue::Sender<Job>,
    pub(super) history: Arc<HistoryShare>,
    pub(super) me: NodeId,
    pub(super) started: Instant,
    /// The configurations of all epochs, oldest first.
    pub(super) configurations: Mutex<Vec<Arc<Configuration>>>,
    /// The map is copied on write, so the keeper can use it without holding the lock.
    pub(super) epochs: Mutex<Arc<BTreeMap<u32, EpochFiles>>>,
    /// The files that define the epochs, with their bytes.
    pub(super) births: Mutex<Vec<(PathBuf, Vec<u8>)>>,
    /// The newest certificates with their decrees, in ascending order.
    pub(super) certificates: Mutex<VecDeque<(u64, Vec<u8>)>>,
    /// The decree of the newest certified checkpoint.
    pub(super) low: AtomicU64,
    /// Whether startup has succeeded. A failed start must delete nothing, whatever its options are.
    pub(super) has_started: AtomicBool,
    /// Whether the keeper cannot write.
    pub(super) is_failing: AtomicBool,
    /// Backpressure: writes fail, and the queue of unsaved decrees is half full.
    pub is_overflowing: AtomicBool,
    /// Whether the scrub has asked the journal for another segment.
    pub(super) is_segment_requested: AtomicBool,
    pub(super) peers: Arc<Peers>,
    pub(super) health: Health,
    pub(super) snapshots: Mutex<SnapshotReport>,
    pub watchdog: Watchdog,
    pub gateway_links: GatewayLinks,
}

#[derive(Clone, Debug)]
pub(super) struct EpochFiles {
    pub configuration: Arc<Configuration>,
    pub journal: PathBuf,
    pub snapshots: PathBuf,
    pub index: Arc<Index>,
}

/// Identifies a segment of the journal. Each epoch has its own journal, so the epoch sorts first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SegmentId {
    pub epoch: u32,
    pub number: u64,
}

impl fmt::Debug for KeptOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let folder = self.shelf.as_ref().map(|shelf| &shelf.folder);
        f.debug_tuple("KeptOrder").field(&folder).finish()
    }
}

impl KeptOrder {
    /// The start has succeeded, so retention, repair and scrub begin.
    pub fn on_started(&self) {
        let resumed = self.recent.lock().resumed;
        if let Some(shelf) = self.shelf.as_ref().filter(|_| !self.is_promised(resumed)) {
            // Release 0.1.0 saved no order, so the decrees before its snapshot do not count as
            // lost.
            let mut contents = shelf.lock();
            if shelf.is_unsurveyed.load(Ordering::Relaxed)
                && contents.parts().range(..=resumed).next().is_none()
            {
                contents.raise_floor(resumed + 1);
            }
        }
        if self.shelf.is_some() {
            self.watchdog.feed(Work::Retention, crate::platform::now());
            self.watchdog.feed(Work::Scrub, crate::platform::now());
        }
        self.has_started.store(true, Ordering::Release);
        self.peers.wake_upkeep();
    }

    pub fn executed(&self) -> u64 {
        self.recent.lock().executed
    }

    /// The results of the last decree that was executed.
    pub(crate) fn results(&self) -> Option<Digest> {
        self.recent.lock().results
    }

    /// Updates the snapshot report. It keeps the maxima, because `progress` restarts with each
    /// epoch.
    pub fn on_snapshots(&self, progress: &SnapshotProgress) {
        let mut report = lock(&self.snapshots);
        report.certified = report.certified.max(progress.held.0);
        report.attempted = report.attempted.max(progress.attempted.0);
    }

    pub fn history_bytes(&self) -> usize {
        self.history.bytes.load(Ordering::Relaxed)
    }

    pub fn unsaved_bytes(&self) -> usize {
        self.recent.lock().unsaved_bytes
    }

    /// Whether learners had to save this decree.
    pub(super) fn is_promised(&self, decree: u64) -> bool {
        self.had_rule(Rule::OrderOnDisk, decree)
    }

    pub(super) fn had_rule(&self, rule: Rule, decree: u64) -> bool {
        epoch_of(&lock(&self.configurations), Decree(decree))
            .is_none_or(|epoch| rule.holds_in(epoch.version()))
    }

    /// Registers the journal and the snapshots of an epoch. The previous journal must be closed.
    pub fn attach(
        &self,
        configuration: &Arc<Configuration>,
        journal: PathBuf,
        snapshots: PathBuf,
        index: Arc<Index>,
    ) {
        let epoch = configuration.epoch().0;
        let mut known = lock(&self.configurations);
        if known.len() == epoch as usize {
            known.push(Arc::clone(configuration));
        }
        let files = EpochFiles {
            configuration: Arc::clone(configuration),
            journal,
            snapshots,
            index,
        };
        Arc::make_mut(&mut lock(&self.epochs)).insert(epoch, files);
    }

    /// Tells the scrub which birth files to check from now on.
    pub fn track_births(&self, epochs: &Epochs) {
        *lock(&self.births) = epochs.files();
    }

    pub(super) fn forget_epochs_before(&self, oldest: u32) {
        let mut epochs = lock(&self.epochs);
        if epochs.range(..oldest).next().is_some() {
            Arc::make_mut(&mut epochs).retain(|epoch, _| *epoch >= oldest);
        }
    }

    /// The files of the present epoch.
    pub(super) fn files(&self) -> Option<EpochFiles> {
        Some(lock(&self.epochs).last_key_value()?.1.clone())
    }

    pub(super) fn configuration(&self) -> Arc<Configuration> {
        Arc::clone(
            lock(&self.configurations)
                .last()
                .expect("there is a first epoch"),
        )
    }

    /// The epoch and the decree up to which the journals are durable.
    pub(super) fn durable(&self) -> (u32, u64) {
        let epochs = lock(&self.epochs);
        let newest = epochs.last_key_value();
        newest.map_or((0, 0), |(epoch, files)| (*epoch, files.index.durable().0))
    }

    /// The batch of this note, if it is still in memory.
    pub(super) fn batch(&self, note: &Note) -> Option<Batch> {
        let recent = self.recent.lock();
        let (one, _) = recent.get(note.decree)?;
        (one.note.value == note.value).then(|| one.batch.clone())
    }

    pub fn on_bare_vote(&self, epoch: u32, vote: Vote) {
        self.recent.on_bare_vote(epoch, vote);
    }

    pub fn on_tentative_answer(&self, vote: Vote) {
        self.recent.on_tentative_answer(vote);
    }

    pub fn on_certificate(&self, certificate: &Certificate) {
        let mut all = lock(&self.certificates);
        let decree = certificate.decree.0;
        if all.back().is_none_or(|(newest, _)| *newest < decree)
            && !certificate.signatures.is_empty()
        {
            if all.len() == CERTIFICATES_MAX {
                all.pop_front();
            }
            all.push_back((decree, write_certificate(certificate)));
        }
    }

    pub fn on_low(&self, low: Decree) {
        self.low.store(low.0, Ordering::Relaxed);
    }

    pub fn take_segment_request(&self) -> bool {
        take(&self.is_segment_requested)
    }

    /// Takes a message about the order from another node. None if it is malformed.
    pub fn on_peer_message(&self, from: NodeId, message: &[u8]) -> Option<()> {
        self.peers.on_message(from, message, &self.jobs)
    }

    /// Takes the messages that the host must send to other nodes.
    pub fn take_peer_messages(&self) -> Vec<PeerMessage> {
        self.peers.take_messages()
    }

    /// Whether a node has asked for a window of NOOPs since the last call.
    pub fn take_noop_fill_request(&self) -> bool {
        take(&self.peers.is_noop_fill_requested)
    }

    /// The decree up to which the keeper no longer needs the journal.
    pub fn saved(&self) -> Decree {
        Decree(self.recent.saved())
    }

    /// The oldest decree that the node serves.
    pub fn oldest(&self) -> Option<u64> {
        let in_memory = self.recent.lock().oldest();
        let Some(shelf) = &self.shelf else {
            return in_memory;
        };
        let contents = shelf.lock();
        let saved = Some(contents.next_held(1)).filter(|oldest| *oldest < contents.end());
        let oldest = saved.into_iter().chain(in_memory).min()?;
        Some(oldest.max(contents.floor().min(shelf.expiry().wanted_from)))
    }

    pub fn holdings(&self) -> Holdings {
        let recent = self.recent.lock();
        let resumed = recent.resumed;
        let end = recent.executed + 1;
        let oldest = recent.oldest();
        drop(recent);
        let Some(shelf) = &self.shelf else {
            return Holdings::new(oldest.unwrap_or(end)..end, &Default::default());
        };
        let contents = shelf.lock();
        let mut gaps = contents.gaps().clone();
        // An installed snapshot leaves a gap, which the keeper may not have recorded yet.
        let unseen = contents.end()..resumed + 1;
        gaps.extend(Some(unseen).filter(|gap| !gap.is_empty()));
        Holdings {
            has_room: shelf.expiry().has_room,
            ..Holdings::new(contents.floor()..end, &gaps)
        }
    }
}

fn take(flag: &AtomicBool) -> bool {
    flag.load(Ordering::Relaxed) && flag.swap(false, Ordering::AcqRel)
}
