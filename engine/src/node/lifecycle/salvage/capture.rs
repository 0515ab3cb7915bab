//! Backs up all that a node knows. The node may run, and nothing in its folder changes.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use rangemap::RangeSet;
use twostep_net::pool::Pool;
use twostep_protocol::__private::Rule;

use super::credentials::witness_body;
use super::tail::{Entry, TailWriter, Vote, Witness};
use crate::configuration::Configuration;
use crate::discovery::pages::encode_birth;
use crate::disk::folder::DiskFolder;
use crate::disk::overlay::Overlay;
use crate::journal::damage::Tolerance;
use crate::journal::record::ReadContext;
use crate::journal::{Journal, JournalError, JournalLayout};
use crate::message::EndorsedPlan;
use crate::message::batch::Batch;
use crate::message::record::Record;
use crate::node::lifecycle::backup::{Backup, BackupError, Draft};
use crate::node::order::ORDER_FOLDER;
use crate::node::order::salvaged::StoredOrder;
use crate::node::setup::backup_progress::Progress;
use crate::node::setup::cluster::JOURNAL_FOLDER;
use crate::node::setup::config::NodeConfig;
use crate::node::setup::machine_record::MachineRecord;
use crate::node::setup::tunables::Durability;
use crate::order::write_certificate;

/// Writes a backup with a tail into the new `folder`. It shares files with a `previous` backup, and
/// tells its progress. Returns why journals were not read whole.
///
/// # Errors
/// If the snapshot or the order cannot be copied. There is no such folder then.
pub fn capture(
    config: &NodeConfig,
    folder: &Path,
    previous: Option<&Path>,
    progress: Progress,
) -> Result<Vec<String>, BackupError> {
    let mut draft = match Backup::of_node(config.clone()) {
        Err(BackupError::NoSnapshot(_)) if config.options.durability == Durability::Sync => {
            without_snapshot(config)?
        }
        backup => backup?.telling(progress).into_draft(),
    };
    if let Some(previous) = previous {
        draft.share_with(previous)?;
    }
    write_with_tail(config, draft, folder)
}

/// The same for a node whose snapshot or order is corrupt, or that is no learner. The tail gets each
/// decree that is intact.
///
/// # Errors
/// Those of the disk.
pub fn capture_without_snapshot(
    config: &NodeConfig,
    folder: &Path,
) -> Result<Vec<String>, BackupError> {
    write_with_tail(config, without_snapshot(config)?, folder)
}

fn write_with_tail(
    config: &NodeConfig,
    draft: Draft,
    folder: &Path,
) -> Result<Vec<String>, BackupError> {
    let (start, first_epoch) = (draft.start().0, draft.births.len());
    draft.write(folder, || {
        let mut capture = Capture {
            config,
            out: TailWriter::create(folder)?,
            decided: std::iter::once(0..start + 1).collect(),
            votes: BTreeMap::new(),
            plan: None,
            warnings: Vec::new(),
        };
        capture.read_all(first_epoch)?;
        capture.out.finish()?;
        Ok(capture.warnings)
    })
}

fn without_snapshot(config: &NodeConfig) -> Result<Draft, BackupError> {
    let present = &config.cluster.configuration;
    let has_order =
        Rule::OrderOnDisk.holds_in(present.version()) && present.learners().contains(config.node);
    Ok(Draft {
        from: config.folder.clone(),
        first: config.clusters[0].clone(),
        births: Vec::new(),
        sealed: None,
        orders: Vec::from_iter(has_order.then(|| config.folder.join(ORDER_FOLDER))),
        previous: None,
        progress: Progress::default(),
        record: MachineRecord::load(&config.folder)?,
    })
}

struct Capture<'a> {
    config: &'a NodeConfig,
    out: TailWriter,
    /// The decrees that the snapshot or the tail has.
    decided: RangeSet<u64>,
    /// The votes that are not written yet, because their decree may still turn out to be learned.
    votes: BTreeMap<u64, (Vote, Batch)>,
    /// Mode `lean`: the newest plan in the last journal.
    plan: Option<EndorsedPlan>,
    warnings: Vec<String>,
}

impl Capture<'_> {
    fn read_all(&mut self, first_epoch: usize) -> io::Result<()> {
        for birth in &self.config.epochs.since(0)[first_epoch..] {
            self.out.add(Entry::Birth, &encode_birth(birth))?;
        }
        let mut witness = None;
        for cluster in &self.config.clusters[first_epoch..] {
            witness = self.read_journal(&cluster.configuration)?;
            self.write_votes(u64::MAX)?;
        }
        // The order comes second: it has what a running node drops from its journal meanwhile.
        let mut order = StoredOrder::open(&self.config.folder.join(ORDER_FOLDER))?;
        let (span, limits) = (order.span(), self.config.cluster.configuration.limits());
        for decree in self.decided.gaps(&span).flatten() {
            if let Some(found) = order.decree(decree, limits)? {
                self.out.add_decided(decree, &found.batch)?;
            }
        }
        let Some(witness) = witness else {
            return Ok(());
        };
        let config = self.config;
        let plan = self.plan.take();
        let signer = (
            &*config.cluster.configuration,
            config.node,
            &*config.identity,
        );
        self.out
            .add_witness(witness, |entries| witness_body(signer, entries, plan))
    }

    /// Returns None if the node may have cast votes in this epoch that the tail lacks.
    fn read_journal(&mut self, configuration: &Configuration) -> io::Result<Option<Witness>> {
        let warnings = self.warnings.len();
        self.plan = None;
        let Some(journal) = self.open_journal(configuration) else {
            return Ok(None);
        };
        let (node, epoch) = (self.config.node.0, configuration.epoch().0);
        let (mut knows_votes, mut checkpoint, mut low) =
            (journal.born(), None, configuration.base().0);
        for record in journal.records(ReadContext::new(configuration, Pool::new(0))) {
            match record {
                Ok(Record::Learned { decree, batch }) if !self.decided.contains(&decree.0) => {
                    self.out.add_decided(decree.0, &batch)?;
                    self.decided.insert(decree.0..decree.0 + 1);
                    self.votes.remove(&decree.0);
                }
                Ok(Record::Vote {
                    regency,
                    decree,
                    batch,
                    ..
                }) if !self.decided.contains(&decree.0) => {
                    let vote = Vote {
                        node,
                        epoch,
                        regency: regency.0,
                        value: batch.value().0.0,
                    };
                    self.votes.insert(decree.0, (vote, batch));
                }
                Ok(Record::Low(certificate)) => {
                    low = certificate.decree.0;
                    checkpoint = Some(certificate);
                    self.write_votes(low)?;
                }
                Ok(Record::Plan(plan)) => self.plan = Some(*plan),
                Ok(Record::WentBack) => knows_votes = false,
                Ok(Record::Rejoined { .. }) => knows_votes = true,
                Ok(_) => {}
                Err(error) => {
                    self.warn(&error);
                    break;
                }
            }
        }
        if let Some(certificate) = checkpoint {
            let chain = certificate.chain.0;
            let entry = Entry::Checkpoint { decree: low, chain };
            self.out.add(entry, &write_certificate(&certificate))?;
        }
        let is_whole = knows_votes && self.warnings.len() == warnings;
        Ok(is_whole.then_some(Witness { node, epoch, low }))
    }

    /// Opens it as a start would. A journal that a start refuses still gives its learned decrees.
    fn open_journal(&mut self, epoch: &Configuration) -> Option<Journal> {
        let folder = self.config.epochs.folder_of(epoch.epoch().0 as usize);
        let path = folder.join(JOURNAL_FOLDER);
        let files = match DiskFolder::open_to_read(&path) {
            Ok(files) => files,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => {
                self.warnings.push(format!("{}: {error}", path.display()));
                return None;
            }
        };
        let layout = JournalLayout::of(epoch, self.config.node);
        let open = |tolerance: &Tolerance| {
            Journal::open_for(
                Overlay::over(files.clone()),
                layout,
                (None, Some(tolerance)),
            )
        };
        let mut tolerance = Tolerance {
            reading: ReadContext::new(epoch, Pool::new(0)),
            window: epoch.limits().window,
            base: epoch.base(),
            is_ended: false,
        };
        open(&tolerance).unwrap_or_else(|error| {
            self.warn(&error);
            tolerance.is_ended = true;
            open(&tolerance).ok().flatten()
        })
    }

    /// The errors of a journal advise a start to drop it, which would destroy what is left.
    fn warn(&mut self, error: &JournalError) {
        self.warnings.push(match error {
            JournalError::Damaged { path, offset, .. } => {
                format!(
                    "{}: corrupt at byte {offset}, or being written",
                    path.display()
                )
            }
            JournalError::Missing { path } => format!("{}: missing", path.display()),
            error => error.to_string(),
        });
    }

    fn write_votes(&mut self, up_to: u64) -> io::Result<()> {
        for (decree, (vote, batch)) in self.votes.extract_if(..=up_to, |_, _| true) {
            self.out.add(Entry::Vote { decree, vote }, batch.body())?;
        }
        Ok(())
    }
}
