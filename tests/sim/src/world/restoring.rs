//! An operator backs up a running node, the power fails, and a node of a new cluster begins with the backup.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use twostep_engine::__private::host::{self, Host, Machines, NodeExecutor, Start, Surroundings};
use twostep_engine::__private::order::{KeyLimits, limit_keys};
use twostep_engine::__private::{Heritage, Holdings, Rule, verify_backup};
use twostep_engine::disk::folder::DiskFolder;
use twostep_engine::execution::executor::Executor;
use twostep_engine::execution::state_machine::StateMachine;
use twostep_engine::node::backup::{BACKUP_FOLDER, Backup, BackupError};
use twostep_engine::node::{ClusterFile, NodeError, NodeOptions};
use twostep_engine::store::key_value::KeyValue;
use twostep_engine::types::{Digest, NodeId};

use super::World;
use super::producers::RestoredNames;
use super::records::Survey;
use crate::checkers::{Finding, Property, found};
use crate::computer::{Computer, LOOP};
use crate::disk::DiskFate;
use crate::judge::{NameAnswer, NameCall};
use crate::topology::node_identity;

/// The time between two restores of one backup.
const SECOND_RESTORE_AFTER: Duration = Duration::from_millis(20);

/// What a learner of the new cluster begins with.
struct FirstState {
    digest: Digest,
    holdings: Holdings,
    names: Vec<NameCall>,
    /// Only in a world with records.
    survey: Option<Survey>,
}

impl World<'_> {
    /// The new cluster has its folder on the disk of `node`.
    pub(super) fn back_up(
        &mut self,
        node: NodeId,
        folder: &str,
        after: Duration,
    ) -> Result<(), Finding> {
        let restored = self.restore(node, Path::new(folder), after);
        let Err(why) = restored.map_err(|why| why.to_string()) else {
            return Ok(());
        };
        // Such a node is faulty, and its order has the digests of its wrong results.
        if self.corrupted.contains(node) && why.contains("its node had diverged") {
            self.reached.note("backup of a diverged node refused");
            return Ok(());
        }
        found(
            Property::Durability,
            format!("the backup of n{}: {why}", node.0),
        )
    }

    fn restore(
        &mut self,
        node: NodeId,
        folder: &Path,
        after: Duration,
    ) -> Result<(), Box<dyn Error>> {
        let (_entered, copy) = (self.enter(node), folder.join(BACKUP_FOLDER));
        let backup = match Backup::of_node(self.config_of(node)?) {
            Err(BackupError::NoSnapshot(_)) => return Ok(()),
            Err(BackupError::External) if self.is_external => return Ok(()),
            backup => backup?,
        };
        let (snapshot, holdings) = (backup.snapshot(), self.nodes[node].holdings());
        DiskFolder::create(folder)?;
        backup.write(&copy)?;
        self.crash_and_restart(node, DiskFate::TailLost, Some(after));
        let backup = Backup::open(&copy)?;
        let mut heritage = Heritage::of(&backup, backup.cluster().configuration.version());
        heritage.founding.restored_at = Some(self.restore_time(node));
        let is_same = backup.snapshot() == snapshot;
        let saved = verify_backup(backup)?.1.ok_or("it has no order")?;
        let lacks = |decree: &u64| {
            !saved.decrees.contains(decree) || saved.gaps.iter().any(|gap| gap.contains(decree))
        };
        let kept = Vec::from_iter((1..=snapshot.decree.0).filter(|decree| holdings.has(*decree)));
        if let Some(decree) = kept.iter().find(|decree| lacks(decree)) {
            return Err(format!("it lacks decree {decree}").into());
        }
        self.reached.note("backup");
        if !is_same {
            return Err("it opens as another snapshot".into());
        }
        if self.is_external {
            return Ok(());
        }
        // The world sees no state of a decree that all learners first executed during a start.
        // Then both starts must at least agree.
        let mut expected = self.backed_up.get(&snapshot.decree).copied();
        let cluster = self.found_from_backup(folder, &heritage, snapshot.root)?;
        let again = &folder.with_extension("again");
        if self.surveys(&cluster) {
            // A first start takes the files of the order out of its backup.
            DiskFolder::create(again)?;
            Backup::open(&copy)?.write(&again.join(BACKUP_FOLDER))?;
        }
        let mut first_survey = None;
        // Its second start has no snapshot of its own either.
        for _ in 0..2 {
            let FirstState {
                digest,
                holdings,
                names,
                survey,
            } = self.first_state(node, folder, &cluster)?;
            first_survey = survey;
            self.nodes[node].computer.disk.crash(DiskFate::TailLost);
            if !names.is_empty() {
                let is_held = names.iter().any(|read| read.answer != NameAnswer::Absent);
                self.reached.note_times("producer restored", is_held.into());
                self.producers.restored = Some(RestoredNames {
                    backup: snapshot.decree,
                    reads: names,
                });
            }
            if heritage.continues_order()
                && saved
                    .decrees
                    .clone()
                    .any(|it| !lacks(&it) && !holdings.has(it))
            {
                return Err(format!("a new cluster has {holdings:?} of {saved:?}").into());
            }
            if *expected.get_or_insert(digest) != digest {
                return Err(format!(
                    "a new cluster begins with another state than that of decree {}",
                    snapshot.decree
                )
                .into());
            }
        }
        self.reached.note("backup restored");
        if let Some(first) = first_survey {
            heritage.founding.restored_at = Some(self.restore_time(node) + SECOND_RESTORE_AFTER);
            let cluster = self.found_from_backup(again, &heritage, snapshot.root)?;
            let second = self.first_state(node, again, &cluster)?.survey;
            self.nodes[node].computer.disk.crash(DiskFate::TailLost);
            self.add_restores(&[first, second.expect("both clusters have one version")]);
        }
        Ok(())
    }

    fn surveys(&self, restored: &ClusterFile) -> bool {
        self.resources.records.is_some() && Rule::Records.holds_in(restored.configuration.version())
    }

    /// Makes the folder of the first learner of a new cluster.
    fn found_from_backup(
        &self,
        folder: &Path,
        heritage: &Heritage,
        root: Digest,
    ) -> Result<ClusterFile, NodeError> {
        let cluster = heritage.given_to(ClusterFile {
            backup: Some(root),
            ..self.epochs.first.clone()
        });
        let learner = cluster.configuration.learners().iter().next();
        let (learner, options) = (learner.expect("there are learners"), NodeOptions::default());
        host::found(folder, (&cluster, &[]), learner, Some(&options))?;
        Ok(cluster)
    }

    /// Starts a learner of the new cluster on the machine of `node`, which is down.
    fn first_state(
        &self,
        node: NodeId,
        folder: &Path,
        cluster: &ClusterFile,
    ) -> Result<FirstState, Box<dyn Error>> {
        let computer = &self.nodes[node].computer;
        let host = start_learner(computer, folder, cluster, self.key_limits)?;
        let digest = host.with_executor(|executor| executor.machine().digest());
        let holdings = host.order().holdings();
        let names = if Rule::NamedProducers.holds_in(cluster.configuration.version()) {
            host.with_executor(|executor| self.read_restored_names(executor))
        } else {
            Vec::new()
        };
        let survey = self.surveys(cluster).then(|| self.survey(&host, computer));
        computer.kill(host);
        Ok(FirstState {
            digest,
            holdings,
            names,
            survey: survey.transpose()?,
        })
    }
}

/// Starts the first learner of a restored cluster on this machine, which the caller has entered.
pub(super) fn start_learner(
    computer: &Computer,
    folder: &Path,
    cluster: &ClusterFile,
    key_limits: KeyLimits,
) -> Result<Host, NodeError> {
    let learner = cluster.configuration.learners().iter().next();
    let identity = node_identity(usize::from(learner.expect("there are learners").0));
    let config = host::config(folder, cluster.clone(), &identity, NodeOptions::default())?;
    let (start, mut store) = (Start::new(config, None, |_| None)?, KeyValue::new());
    let checked = start.check(&mut store)?;
    let mut executor: NodeExecutor = Executor::new(&cluster.configuration, Box::new(store));
    limit_keys(&mut executor, key_limits);
    let around = Surroundings {
        waker: computer.waker(LOOP),
        listen: ([127, 0, 0, 1], 1).into(),
        started: None,
        first_start: false,
        machines: Machines::Real(Box::new(|replica| Box::new(replica))),
    };
    start.host(executor, &checked, around)
}
