//! All but f+1 nodes are lost amid the calls, and an operator salvages the survivors.
//!
//! A backup only reads its node's disk, and the new cluster has a machine of its own. So the disaster
//! is a branch of the run: the world continues as if it had not happened.

mod forgery;
mod lying;
mod producer;
mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use twostep_engine::__private::host::{self, Host};
use twostep_engine::__private::mount;
use twostep_engine::__private::salvage::{
    Choices, OldClients, Progress, Salvage, Source, StoredOrder, capture,
};
use twostep_engine::clients::{Admins, ClientDirectory};
use twostep_engine::configuration::PROTOCOL_VERSION;
use twostep_engine::disk::folder::DiskFolder;
use twostep_engine::execution::notes::ExecutedDecree;
use twostep_engine::node::backup::BACKUP_FOLDER;
use twostep_engine::node::{ClusterFile, NodeOptions};
use twostep_engine::protocol::DiskHistory;
use twostep_engine::types::{Decree, NodeId};

use self::site::TwoDisks;
use super::World;
use super::restoring::start_learner;
use crate::checkers::{Finding, Property, found};
use crate::computer::Computer;
use crate::disk::DiskFate;
use crate::file_system::SimFileSystem;
use crate::random::Random;
use crate::requests::{client_name, requests_of};
use crate::scenario::OPERATIONS_MIN;

/// How many of 1000 seeds have a disaster.
const PER_MILLE: u64 = 500;
const RESTORED: &str = "/restored";

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

pub(super) struct Disaster {
    random: Random,
    seed: u64,
    /// It comes right after this many calls have their answers.
    at: u64,
    /// For how many more answers it waits for one of which the survivors have only votes.
    patience: u64,
    /// It comes sooner if an epoch with this number decides its first decree.
    epoch: Option<u32>,
}

impl Disaster {
    pub fn draw(seed: u64) -> Option<Disaster> {
        let mut random = Random::fork(seed, "disaster");
        let latest = *random.pick(&[
            OPERATIONS_MIN / 10,
            OPERATIONS_MIN,
            OPERATIONS_MIN,
            2 * OPERATIONS_MIN,
        ]);
        random.chance(PER_MILLE).then(|| Disaster {
            at: random.between(1, latest),
            patience: *random.pick(&[0, 50]),
            epoch: *random.pick(&[None, Some(1), Some(2)]),
            random,
            seed,
        })
    }
}

impl World<'_> {
    pub(super) fn salvage_if_due(&mut self) -> Result<(), Finding> {
        if let Some(disaster) = &mut self.disaster
            && disaster.epoch == Some(self.configuration.epoch().0)
            && self.order.top() > self.configuration.base()
        {
            (disaster.at, disaster.patience, disaster.epoch) = (0, 0, None);
        }
        let is_due = |it: &mut Disaster| it.at <= self.committed && !self.is_external;
        let Some(mut disaster) = self.disaster.take_if(is_due) else {
            return Ok(());
        };
        let survivors = self.draw_survivors(&mut disaster.random).filter(|nodes| {
            disaster.patience == 0
                || nodes
                    .iter()
                    .all(|it| self.delivered_by(*it) < self.answered)
        });
        let Some(survivors) = survivors else {
            disaster.at = self.committed + 1;
            disaster.patience = disaster.patience.saturating_sub(1);
            self.disaster = Some(disaster);
            return Ok(());
        };
        self.salvage_beside_a_liar(disaster.seed)
            .or_else(|why| found(Property::Durability, why))?;
        self.salvage(&survivors, disaster.random).or_else(|why| {
            found(
                Property::Durability,
                format!("the salvage of {survivors:?}: {why}"),
            )
        })
    }

    /// A learner with the state, and acceptors up to f+1. None if too few nodes are correct.
    fn draw_survivors(&self, random: &mut Random) -> Option<Vec<NodeId>> {
        let cluster = &self.configuration;
        let mut nodes = self.draw_sound_nodes(random)?;
        let learner = nodes.remove(0);
        nodes.retain(|node| cluster.acceptors().contains(*node));
        let others = cluster.f() + usize::from(!cluster.acceptors().contains(learner));
        Some([nodes.get(..others)?, &[learner]].concat())
    }

    /// All correct nodes with sound disks. The first is a learner with the state. None if there is no such learner.
    fn draw_sound_nodes(&self, random: &mut Random) -> Option<Vec<NodeId>> {
        let cluster = &self.configuration;
        let has_sound_disk = |node: &NodeId| {
            let own = &self.nodes[*node];
            let is_faulty = own.is_up && own.faulty || self.byzantine.contains(*node);
            !(is_faulty || own.is_new || own.has_old_disk || own.has_rot)
                && own.disk_history == DiskHistory::Fresh
                && !self.corrupted.contains(*node)
                && own.epoch >= self.epochs.first_of(*node)
                && !self.epochs.waiting.contains(*node)
        };
        let mut nodes = Vec::from_iter(cluster.nodes().iter().filter(has_sound_disk));
        let count = nodes.len();
        let mut nodes = random.draw(&mut nodes, count);
        let learner = nodes.remove(nodes.iter().position(|node| {
            let own = &self.nodes[*node];
            cluster.learners().contains(*node)
                && !own.lacks_state
                && own.epoch == cluster.epoch().0 as usize
        })?);
        nodes.insert(0, learner);
        Some(nodes)
    }

    /// The machine that restores has the latest time of these nodes.
    fn set_clock_of(&self, site: &Computer, nodes: &[NodeId]) {
        let clocks = nodes.iter().map(|node| self.wall_clock(*node).0);
        site.clock_ahead
            .set(clocks.max().expect("a restore has backups"));
    }

    /// Makes their backups on the disk of `site`.
    fn back_up_all(&self, survivors: &[NodeId], site: &Computer) -> Outcome<Vec<PathBuf>> {
        let backups = Vec::from_iter(
            survivors
                .iter()
                .map(|it| PathBuf::from(format!("/saved-{it}"))),
        );
        for (node, backup) in survivors.iter().zip(&backups) {
            let _mounted = mount(Arc::new(TwoDisks {
                survivor: self.nodes[*node].computer.disk.clone(),
                site: site.disk.clone(),
            }));
            capture(&self.config_of(*node)?, backup, None, Progress::default())?;
        }
        Ok(backups)
    }

    fn salvage(&mut self, survivors: &[NodeId], mut random: Random) -> Outcome {
        let site = Computer::new(SimFileSystem::new(Random::new(random.word())), random);
        self.set_clock_of(&site, survivors);
        let _entered = site.enter();
        let backups = self.back_up_all(survivors, &site)?;
        site.disk.crash(DiskFate::TailLost);
        let Some(salvage) = self.settle(&backups, survivors)? else {
            return Ok(());
        };
        let cluster = self.found_restored(&salvage, survivors)?;
        let mut states = Vec::new();
        // The second start executes the tail again, and finds its order in place.
        for _ in 0..2 {
            let host = start_learner(&site, Path::new(RESTORED), &cluster, self.key_limits)?;
            states.push(host.with_executor(|it| (it.results(), it.state_digest())));
            let judged = match states.len() {
                1 => Ok(()),
                _ => self.judge_salvage((&host, &site), &cluster, &salvage, survivors),
            };
            site.kill(host);
            site.disk.crash(DiskFate::TailLost);
            judged?;
        }
        if states[0] != states[1] {
            return Err("two starts of a new node give different states".into());
        }
        self.reached.note("salvage");
        let (start, base) = (salvage.tail.start.decree, self.configuration.base());
        self.reached
            .note_times("salvage without a snapshot", (start == Decree::NONE).into());
        self.reached
            .note_times("salvage across epochs", (start < base).into());
        Ok(())
    }

    /// In a dispute the operator asks the consumers. None if only a producer knows the answer, or if
    /// there is no order to restore.
    fn settle(&mut self, backups: &[PathBuf], survivors: &[NodeId]) -> Outcome<Option<Salvage>> {
        let mut choices = Choices::default();
        loop {
            let sources = backups
                .iter()
                .map(|backup| Source::check(backup, &Progress::default()));
            let sources = sources.collect::<Result<Vec<_>, _>>()?;
            if let Some(fault) = sources.iter().find_map(|it| it.faults.first()) {
                return Err(fault.to_string().into());
            }
            let salvage = match Salvage::settle(sources, &choices) {
                Err(why)
                    if why.to_string().contains("certified snapshot")
                        && self.were_behind(survivors, Decree::NONE) =>
                {
                    return Ok(None);
                }
                Err(why) if !choices.trusts_votes && self.may_trust(&why.to_string()) => {
                    choices.trusts_votes = true;
                    continue;
                }
                // Protocol version 1 promises no order on disk.
                Ok(it)
                    if self.scenario.version == 1
                        && !it.heritage(PROTOCOL_VERSION).continues_order() =>
                {
                    return Ok(None);
                }
                salvage => salvage?,
            };
            let Some(dispute) = &salvage.tail.dispute else {
                return Ok(Some(salvage));
            };
            let decree = Decree(dispute.decree);
            if self.byzantine.is_empty() {
                return Err(format!("decree {decree} is disputed, though nobody lies").into());
            }
            self.reached.note("salvage with a choice");
            if self.decrees() < decree && decree <= self.answered {
                return Ok(None);
            }
            let right = dispute
                .votes
                .iter()
                .find(|(_, it)| self.order.has(decree, it.value()));
            choices
                .disputed
                .insert(decree.0, right.map(|(node, _)| *node));
        }
    }

    /// The manual's advice after a liar has spoilt a signature, or the clocks have gone back since a vote.
    fn may_trust(&self, why: &str) -> bool {
        let has_liar = self.had_liars() || !self.scenario.byzantine_clients.is_empty();
        why.contains("wrong signature") && has_liar
            || why.contains("clock") && self.scenario.sets_clocks()
    }

    /// Makes the folder of one learner. The file of its cluster lists no client.
    fn found_restored(&self, salvage: &Salvage, survivors: &[NodeId]) -> Outcome<ClusterFile> {
        let (first, folder) = (&self.epochs.first, Path::new(RESTORED));
        let configuration = (*first.configuration).clone();
        let configuration =
            configuration.with_clients(ClientDirectory::default(), Admins::default())?;
        let learner = configuration
            .learners()
            .iter()
            .next()
            .expect("there are learners");
        let mut heritage = salvage.heritage(PROTOCOL_VERSION);
        heritage.founding.restored_at = survivors.iter().map(|it| self.restore_time(*it)).max();
        let cluster = heritage.given_to(ClusterFile {
            backup: Some(salvage.root(OldClients::Kept)),
            configuration: Arc::new(configuration),
            ..first.clone()
        });
        DiskFolder::create(folder)?;
        salvage.write(&folder.join(BACKUP_FOLDER), &heritage, &Progress::default())?;
        host::found(
            folder,
            (&cluster, &[]),
            learner,
            Some(&NodeOptions::default()),
        )?;
        Ok(cluster)
    }

    /// Up to here the order of a running node is on its disk. Of one that is down, the world does not know.
    fn saved_by(&self, node: NodeId) -> u64 {
        self.nodes[node]
            .host
            .as_ref()
            .map_or(0, |it| it.order().saved())
    }

    /// The exception in the manual: no survivor has saved the decree after `end`, and a certificate covers it.
    fn were_behind(&self, survivors: &[NodeId], end: Decree) -> bool {
        end < self.certified.max(self.configuration.base())
            && survivors.iter().all(|node| self.saved_by(*node) <= end.0)
    }

    /// The decrees before the restored snapshot that a survivor must contribute: those before its own
    /// snapshot, and the later ones if they reach the restored one.
    fn owed_decrees(&self, salvage: &Salvage, survivors: &[NodeId]) -> BTreeSet<u64> {
        let (start, mut owed) = (salvage.tail.start.decree.0, BTreeSet::new());
        for (node, source) in survivors.iter().zip(&salvage.sources) {
            let (holdings, own) = (self.nodes[*node].holdings(), source.start().decree.0);
            let has = |decree: &u64| *decree <= self.saved_by(*node) && holdings.has(*decree);
            let reaches = (own + 1..=start).all(|decree| has(&decree));
            owed.extend((1..=if reaches { start } else { own }).filter(has));
        }
        owed
    }

    fn judge_salvage(
        &mut self,
        (host, site): (&Host, &Computer),
        cluster: &ClusterFile,
        salvage: &Salvage,
        survivors: &[NodeId],
    ) -> Outcome {
        let (end, results) = host.with_executor(|it| (it.executed(), it.results()));
        let learned = survivors
            .iter()
            .map(|it| self.delivered_by(*it))
            .max()
            .expect("some survive");
        if end < self.answered {
            if !self.were_behind(survivors, end) || end.0 >= salvage.tail.known {
                return Err(format!(
                    "it ends at decree {end}, but clients know of {}",
                    self.answered
                )
                .into());
            }
            self.reached
                .note("salvage of survivors behind a checkpoint");
        } else {
            self.reached.note_times(
                "answer salvaged from votes",
                (learned < self.answered).into(),
            );
        }
        let (mut stored, mut order) = (
            StoredOrder::open(&Path::new(RESTORED).join("order"))?,
            BTreeMap::new(),
        );
        let owed = self.owed_decrees(salvage, survivors);
        let served = host.order().holdings();
        for decree in 1..=end.0 {
            let one = stored.decree(decree, self.configuration.limits())?;
            let Some(one) = one.filter(|_| served.has(decree)) else {
                if decree > salvage.tail.start.decree.0 || owed.contains(&decree) {
                    return Err(format!("its order lacks decree {decree}").into());
                }
                continue;
            };
            if decree <= self.decrees().0 && !self.order.has(Decree(decree), one.batch.value()) {
                return Err(format!("it has another value in decree {decree}").into());
            }
            order.insert(decree, one);
        }
        if end <= self.decrees() {
            self.history
                .executed(survivors[0], end, results)
                .map_err(|(_, what)| what)?;
        }
        self.check_places(&order)?;
        if self.resources.records.is_some() {
            let survey = self.survey(host, site)?;
            self.add_restores(&[survey]);
        }
        let continued = host.with_executor(|it| {
            producer::continue_all(it, &cluster.configuration, &order, &self.members.keyring)
        })?;
        self.reached
            .note_times("producer continued after a salvage", continued);
        Ok(())
    }

    /// Each acknowledged operation of these decrees must be at the place that its client was told.
    fn check_places(&self, order: &BTreeMap<u64, ExecutedDecree>) -> Outcome {
        let streamed = BTreeMap::from_iter(order.iter().map(|(decree, one)| {
            let requests = requests_of(one).into_iter();
            let entries =
                requests.filter_map(|it| Some((it.index, client_name(it.client), it.label()?)));
            (*decree, Vec::from_iter(entries))
        }));
        let correct = self.clients.iter().filter(|client| !client.is_byzantine());
        let named = self.producer_records().flat_map(|records| &records.appends);
        for call in correct
            .flat_map(crate::client::SimClient::recorded_calls)
            .chain(named)
        {
            let places = call.receipts.iter().flat_map(|receipt| {
                (0..)
                    .take(receipt.count)
                    .map(|nth| (receipt.decree, receipt.index.map(|first| first + nth)))
            });
            for ((decree, told), operation) in places.zip(&call.operations) {
                let is_it = |(index, client, label): &(u32, String, Vec<u8>)| {
                    told.is_none_or(|told| told == *index)
                        && *client == call.client
                        && label == operation
                };
                if streamed
                    .get(&decree)
                    .is_some_and(|it| !it.iter().any(is_it))
                {
                    return Err(
                        format!("{} is not at its place in decree {decree}", call.name).into(),
                    );
                }
            }
        }
        Ok(())
    }
}
