//! What a new cluster takes from one or several backups: a state, the order, and the settled tail.

use std::cmp::Reverse;
use std::ops::Range;
use std::path::{Path, PathBuf};

use rangemap::RangeSet;
use twostep_crypto::{Context, digest_unscoped};
use twostep_protocol::__private::Ancestry;

use super::audit::audit;
use super::hearing::names;
use super::settlement::{Choices, Evidence, Settlement, furthest};
use super::source::Source;
use super::tail::{Entry, TailWriter};
use crate::discovery::pages::encode_birth;
use crate::disk::file_system;
use crate::execution::kind::MachineKind;
use crate::execution::null::Null;
use crate::node::lifecycle::backup::{BackupError, Draft};
use crate::node::lifecycle::durable::SNAPSHOTS_FOLDER;
use crate::node::lifecycle::heritage::Heritage;
use crate::node::lifecycle::testnet::TestnetPlan;
use crate::node::order::salvaged::{StoredOrder, common_floor};
use crate::node::order::{ORDER_FOLDER, backed_up};
use crate::node::setup::backup_progress::Progress;
use crate::node::setup::cluster::ClusterFile;
use crate::node::setup::file::FileError;
use crate::node::setup::machine_record::MachineRecord;
use crate::node::setup::tunables::NodeOptions;
use crate::types::{Decree, Digest};

/// What becomes of the clients of the old cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldClients {
    Dropped = 0,
    Kept = 1,
}

pub struct Salvage {
    pub sources: Vec<Source>,
    /// The source of the state.
    base: usize,
    /// It leaves out each order that ends before this decree.
    expired_gap: u64,
    pub tail: Settlement,
    record: Option<MachineRecord>,
}

impl Salvage {
    /// Settles the tail of these backups, of which there is at least one.
    ///
    /// # Errors
    /// If they are of different clusters, contradict each other, or have no state. Also if a lie in them could forge an
    /// operation or displace one.
    pub fn settle(sources: Vec<Source>, choices: &Choices) -> Result<Salvage, BackupError> {
        let mut salvage = Salvage::believe(sources, choices)?;
        check_one_machine(&salvage.sources)?;
        let mut evidence = Evidence::of(&salvage.sources);
        audit(&mut evidence, &mut salvage.tail, choices)?;
        Ok(salvage)
    }

    /// The same for backups that need no audit.
    pub(super) fn believe(sources: Vec<Source>, choices: &Choices) -> Result<Salvage, BackupError> {
        check_one_cluster(&sources)?;
        let mut bases = Vec::from_iter((0..sources.len()).filter(|it| sources[*it].has_state()));
        bases.sort_by_key(|base| Reverse(sources[*base].start().decree));
        let (mut evidence, held) = (Evidence::of(&sources), held_by(&sources));
        let mut best: Option<(usize, Settlement)> = None;
        for base in bases {
            let (source, start) = (&sources[base], sources[base].start());
            // An older state is worth its longer replay only if that fills a gap in the order.
            let is_useful = |(_, newer): &(usize, Settlement)| {
                let between = start.decree.0 + 1..newer.start.decree.0 + 1;
                !between.is_empty() && held.gaps(&between).next().is_some()
            };
            if best.as_ref().is_none_or(is_useful) {
                let tail = evidence.settle(start, choices);
                let tail =
                    tail.map_err(|why| BackupError::Unreadable(source.folder.clone(), why))?;
                if best
                    .as_ref()
                    .is_none_or(|(_, it)| it.end.decree <= tail.end.decree)
                {
                    best = Some((base, tail));
                }
            }
        }
        let has_any =
            |(_, tail): &(usize, Settlement)| tail.end.decree.0 > 0 || tail.dispute.is_some();
        if let Some((_, tail)) = best.as_ref().filter(|it| !has_any(it) && sources.len() > 1)
            && let [claimant, ..] = &tail.known_from[..]
        {
            let what = format!(
                "no backup has a certified snapshot or the first decrees. Only the word of {} says that decrees up to {} were \
                 decided; if you distrust such a backup, leave it out",
                names(&tail.known_from),
                tail.known
            );
            return Err(FileError::whole(claimant, what).into());
        }
        let Some((base, tail)) = best.filter(has_any) else {
            return Err(BackupError::NoSnapshot(
                sources[0].folder.join(SNAPSHOTS_FOLDER),
            ));
        };
        let record = longest_retention(&sources);
        Ok(Salvage {
            expired_gap: expired_gap(&sources[base], &held),
            sources,
            base,
            tail,
            record,
        })
    }

    pub(super) fn base(&self) -> &Source {
        &self.sources[self.base]
    }

    /// The old cluster in its newest epoch.
    pub fn cluster(&self) -> &ClusterFile {
        furthest(&self.sources).newest()
    }

    /// The decrees that the restored order lacks, although the state includes them.
    pub fn gaps(&self) -> Vec<Range<u64>> {
        let orders = Vec::from_iter(self.orders().iter().flat_map(|it| StoredOrder::open(it)));
        let end = self.tail.start.decree.0 + 1;
        let floor = common_floor(&orders).min(end);
        held_by(&self.sources).gaps(&(floor..end)).collect()
    }

    fn orders(&self) -> Vec<PathBuf> {
        let mut sources = Vec::from_iter(self.sources.iter().filter(|it| it.had_order));
        sources.retain(|it| {
            it.held
                .last()
                .is_none_or(|last| last.end > self.expired_gap)
        });
        // A copy prefers the first one. A backup with a gap verifies, whatever it has before that gap.
        sources.sort_by_cached_key(|source| {
            let has_gaps = source.order.as_ref().map(|it| !it.gaps.is_empty());
            (!source.has_proved_order(), has_gaps.is_none(), has_gaps)
        });
        sources
            .iter()
            .map(|it| it.folder.join(ORDER_FOLDER))
            .collect()
    }

    /// The name of the first state in the cluster file. That of a mere snapshot is its root, as all
    /// releases expect.
    pub fn root(&self, clients: OldClients) -> Digest {
        let root = self.base().snapshot.map(|snapshot| snapshot.root);
        if let Some(root) =
            root.filter(|_| self.tail.picks.is_empty() && clients == OldClients::Dropped)
        {
            return root;
        }
        let parts: [&[u8]; 6] = [
            b"salvage",
            &self.base().clusters[0].configuration.cluster().0,
            &root.unwrap_or(Digest::ZERO).0,
            &self.tail.end.decree.0.to_le_bytes(),
            &self.tail.end.chain.0,
            &[clients as u8],
        ];
        digest_unscoped(Context::State, &parts.concat())
    }

    /// Lets the cluster of `plan` begin with this state.
    pub fn begin(&self, plan: &mut TestnetPlan, clients: OldClients) {
        plan.begin_after(self.cluster(), self.root(clients));
        // No certificate covers this setting, so one backup must not switch it off.
        plan.carrier.encryption |= self.sources.iter().any(|it| it.newest().carrier.encryption);
    }

    /// That of a new cluster of this version.
    pub fn heritage(&self, version: u32) -> Heritage {
        let ancestry = Ancestry::after(&self.cluster().configuration, self.tail.end);
        let has_order = self.sources.iter().any(|source| source.had_order)
            || self.base().snapshot.is_none() && self.tail.start.decree.0 == 0;
        Heritage::after(has_order.then_some(ancestry), version)
    }

    /// Whether the file with the state machine and the retention is lost in all backups.
    pub fn has_lost_record(&self) -> bool {
        self.record.is_none() && self.sources.iter().any(|it| it.has_lost_record)
    }

    /// Gives `options` the state machine and the retention of the old cluster, except those in
    /// `chosen`. Copies name the resulting retention from then on.
    ///
    /// # Errors
    /// If they name another state machine.
    pub fn bequeath(&mut self, options: &mut NodeOptions, chosen: &[&str]) -> Result<(), String> {
        if self.has_lost_record() && !chosen.contains(&"order_bytes") {
            options.order_bytes = 0;
        }
        let is_empty = || {
            self.base()
                .sealed()
                .is_ok_and(|it| it.load_state(&mut Null).is_ok())
        };
        let profile = match self.record {
            Some(record) => record.profile(),
            // Of an old backup it is only known that one without a state is of `null`.
            None if is_empty() => options.profile(MachineKind::Null),
            None => return Ok(()),
        };
        options.inherit(profile, chosen);
        let (ran, own) = (profile.state_machine, options.machine_kind());
        if ran != own && ran != MachineKind::Embedded {
            return Err(format!(
                "this is a backup of {ran}, not of {own}; leave `state_machine` out"
            ));
        }
        self.record = self
            .record
            .map(|_| MachineRecord::new(options.profile(ran), None));
        Ok(())
    }

    /// Writes the one backup that each learner of the new cluster needs.
    ///
    /// # Errors
    /// Those of the disk. There is no such folder then.
    pub fn write(
        &self,
        folder: &Path,
        heritage: &Heritage,
        progress: &Progress,
    ) -> Result<(), BackupError> {
        let base = self.base();
        let mut sealed = base.snapshot.map(|_| base.sealed()).transpose()?;
        if let Some(sealed) = &mut sealed {
            sealed.on_progress(progress.of_state());
        }
        let epoch = base.snapshot.map_or(0, |_| base.snapshot_epoch);
        let (earlier, later) = furthest(&self.sources).births.split_at(epoch);
        let mut orders = self.orders();
        if !heritage.continues_order() {
            orders.clear();
        } else if orders.is_empty() {
            // The tail has the whole order, and the learners need a folder for it.
            orders.push(base.folder.join(ORDER_FOLDER));
        }
        let draft = Draft {
            from: base.folder.clone(),
            first: base.clusters[0].clone(),
            births: earlier.to_vec(),
            sealed,
            orders,
            previous: None,
            progress: progress.clone(),
            record: self.record,
        };
        draft.write(folder, || {
            let (mut out, mut evidence) =
                (TailWriter::create(folder)?, Evidence::of(&self.sources));
            for birth in later {
                out.add(Entry::Birth, &encode_birth(birth))?;
            }
            for (decree, pick) in (self.tail.start.decree.0 + 1..).zip(&self.tail.picks) {
                out.add_decided(decree, &evidence.batch(decree, *pick)?)?;
            }
            out.finish()
        })?;
        self.verify_order(folder)
            .inspect_err(|_| drop(file_system::remove_folder_all(folder)))
    }

    /// Decrees that one backup does not prove may follow from the others.
    fn verify_order(&self, copy: &Path) -> Result<(), BackupError> {
        let unproved = self
            .sources
            .iter()
            .filter(|it| it.had_order && !it.has_proved_order());
        let unproved = Vec::from_iter(unproved.map(|it| it.folder.clone()));
        let base = self.base();
        let order = copy.join(ORDER_FOLDER);
        if unproved.is_empty() || self.sources.len() == 1 || !file_system::exists(&order) {
            return Ok(());
        }
        let epochs = furthest(&self.sources).epochs();
        let results = base.snapshot.map(|it| it.results);
        let reading = &mut backed_up::Reading::default();
        backed_up::verify(&order, &epochs, base.start(), results, reading).map(drop).map_err(|why| {
            let names = names(&unproved);
            let what = format!(
                "the merged order does not verify: {why}. Certificates cover only a part of the order in {names}; leave out \
                 the backup that you distrust"
            );
            FileError::whole(copy, what).into()
        })
    }
}

fn check_one_cluster(sources: &[Source]) -> Result<(), FileError> {
    let furthest = furthest(sources);
    for source in sources {
        let expected = &furthest.clusters[source.births.len()].configuration;
        if source.newest().configuration.cluster() != expected.cluster() {
            let other = furthest.folder.display();
            let what = format!("this is a backup of another cluster than {other}; leave one out");
            return Err(FileError::whole(&source.folder, what));
        }
    }
    Ok(())
}

fn check_one_machine(sources: &[Source]) -> Result<(), FileError> {
    let mut kinds = sources
        .iter()
        .filter_map(|it| Some((it, it.record?.profile().state_machine)));
    let Some((first, kind)) = kinds.next() else {
        return Ok(());
    };
    kinds.find(|(_, other)| *other != kind).map_or(Ok(()), |(source, other)| {
        let first = first.folder.display();
        let what = format!("this backup names the state machine {other}, and {first} names {kind}; leave out the one that you distrust");
        Err(FileError::whole(&source.folder, what))
    })
}

fn held_by(sources: &[Source]) -> RangeSet<u64> {
    sources
        .iter()
        .flat_map(|it| it.held.iter().cloned())
        .collect()
}

/// Nodes may have had different options. The new ones must delete nothing that one of them kept.
fn longest_retention(sources: &[Source]) -> Option<MachineRecord> {
    let longer = |one: u64, other: u64| {
        if one.min(other) == 0 {
            0
        } else {
            one.max(other)
        }
    };
    let profiles = sources.iter().filter_map(|it| Some(it.record?.profile()));
    let longest = profiles.reduce(|mut one, other| {
        one.order_bytes = longer(one.order_bytes, other.order_bytes);
        one.order_age_s = longer(one.order_age_s, other.order_age_s);
        one
    });
    longest.map(|profile| MachineRecord::new(profile, None))
}

/// The order of a node that lagged may end long before the others begin. Returns the first decree of the last gap,
/// if the certified snapshot says that all of it has expired. Otherwise it returns 0.
fn expired_gap(base: &Source, held: &RangeSet<u64>) -> u64 {
    let end = base.start().decree.0 + 1;
    let first = held.first().map_or(end, |it| it.start.min(end));
    let Some(gap) = held.gaps(&(first..end)).last() else {
        return 0;
    };
    let expired = base.sealed().ok().and_then(|it| it.expired_decree().ok());
    match expired {
        Some(Decree(expired)) if gap.end <= expired + 1 => gap.start,
        _ => 0,
    }
}
