//! Finds the value of each decree after a snapshot, from all backups (protocol.md section 17).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use twostep_net::pool::Body;
use twostep_protocol::__private::{AuthenticatorBound, Claim, salvageable};

use super::hearing::{Hearing, names};
use super::source::Source;
use super::tail::Located;
use crate::configuration::{Configuration, Origin};
use crate::message::batch::{Batch, Malformed};
use crate::node::order::ORDER_FOLDER;
use crate::node::order::salvaged::StoredOrder;
use crate::order::epoch_of;
use crate::protocol::ordering::learner::chain;
use crate::quorum::Reported;
use crate::types::{Decree, Digest, NodeId, NodeSet, Regency, Value};

/// What the operator has decided where the backups prove too little.
#[derive(Clone, Debug, Default)]
pub struct Choices {
    /// The node whose vote counts for a disputed decree. With None the order ends before it.
    pub disputed: BTreeMap<u64, Option<NodeId>>,
    /// Whether votes count although fewer than f+1 acceptors have survived, and decrees although nobody can check them.
    pub trusts_votes: bool,
}

/// A lying leader has proposed several values, and each of them may have been decided.
#[derive(Clone, Debug)]
pub struct Dispute {
    pub decree: u64,
    /// Each value, by one of its voters.
    pub votes: BTreeMap<NodeId, Batch>,
    /// The backup of each of these voters.
    pub backups: BTreeMap<NodeId, PathBuf>,
}

/// Restored decrees for which at most f nodes vouch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unconfirmed {
    pub decrees: Range<u64>,
    pub backups: Vec<PathBuf>,
    /// What would have stopped the restore without `--trust-votes`.
    pub doubt: Option<&'static str>,
}

/// The decrees that follow one snapshot.
pub struct Settlement {
    pub(super) picks: Vec<Pick>,
    pub start: Origin,
    pub end: Origin,
    /// The backups prove that all decrees up to this one were decided. It may lie beyond the end.
    pub known: u64,
    /// The backups that say so, unless a certificate does.
    pub known_from: Vec<PathBuf>,
    pub unconfirmed: Vec<Unconfirmed>,
    /// How many more decrees there would be with [`Choices::trusts_votes`].
    pub untrusted: u64,
    /// The dispute that ends the order, for want of a choice.
    pub dispute: Option<Dispute>,
    /// The disputed decrees for which a choice has counted.
    pub chosen: Vec<u64>,
    /// How many acceptors of the newest epoch have shown all their votes.
    pub witnesses: usize,
}

impl Settlement {
    /// For how many of its decrees the backups have only votes.
    pub fn voted(&self) -> usize {
        self.picks.iter().filter(|pick| pick.is_vote).count()
    }
}

/// The value of a decree, and the place of its body.
#[derive(Clone, Copy)]
pub(super) struct Pick {
    pub value: Value,
    pub source: usize,
    /// In the tail. None if the body is in the order.
    offset: Option<u64>,
    pub is_vote: bool,
}

impl Pick {
    fn in_tail(source: usize, Located { value, offset }: Located) -> Pick {
        Pick {
            value,
            source,
            offset: Some(offset),
            is_vote: false,
        }
    }
}

/// Reads the backups of one cluster together.
pub(super) struct Evidence<'a> {
    pub sources: &'a [Source],
    epochs: Vec<Arc<Configuration>>,
    /// By source, once they are needed.
    orders: BTreeMap<usize, StoredOrder>,
}

/// The source that knows the most epochs.
pub(super) fn furthest(sources: &[Source]) -> &Source {
    let furthest = sources.iter().max_by_key(|source| source.births.len());
    furthest.expect("a restore has a backup")
}

impl<'a> Evidence<'a> {
    pub fn of(sources: &'a [Source]) -> Evidence<'a> {
        Evidence {
            sources,
            epochs: furthest(sources).epochs(),
            orders: BTreeMap::new(),
        }
    }

    pub fn settle(&mut self, start: Origin, choices: &Choices) -> io::Result<Settlement> {
        let certified = self.certified();
        let newest = self.newest_epoch();
        let last_certified = certified.keys().next_back().copied().unwrap_or(0);
        let learned = self
            .sources
            .iter()
            .filter_map(|it| it.tail.decided.keys().next_back());
        let known = learned.copied().fold(last_certified, u64::max);
        let mut found = Settlement {
            picks: Vec::new(),
            start,
            end: start,
            known,
            known_from: self.claiming(known),
            unconfirmed: Vec::new(),
            untrusted: 0,
            dispute: None,
            chosen: Vec::new(),
            witnesses: self.witnesses(newest, u64::MAX).len(),
        };
        let votes_count = found.witnesses > newest.f() || choices.trusts_votes;
        // Up to here the order does not depend on the rule for votes.
        let mut proved = start;
        while let Some(pick) = self.pick_next(&mut found, choices)? {
            let decree = found.end.decree.next();
            let chain = chain(
                &self.epoch(decree.0).scope(),
                found.end.chain,
                decree,
                pick.value,
            );
            let expected = certified.get(&decree.0);
            let is_learned = !pick.is_vote && proved.decree == found.end.decree;
            if expected.is_some_and(|expected| *expected != chain) {
                if is_learned {
                    return Err(self.contradiction(decree.0, &found.picks, pick));
                }
                break;
            }
            if expected.is_some() || is_learned {
                proved = Origin { decree, chain };
            }
            found.end = Origin { decree, chain };
            found.picks.push(pick);
        }
        if proved.decree.0 < last_certified {
            // Acceptors drop their votes below a checkpoint, so only its chain can confirm the rest.
            found.end = proved;
        } else if !votes_count {
            found.untrusted = found.end.decree.0 - proved.decree.0;
            (found.end, found.dispute) = (proved, None);
        }
        let count = usize::try_from(found.end.decree.0 - start.decree.0);
        found.picks.truncate(count.map_err(io::Error::other)?);
        Ok(found)
    }

    /// The chains of all checkpoints, snapshots and ends of epochs, also of those that lack their certificates.
    fn certified(&self) -> BTreeMap<u64, Digest> {
        let claimed = self
            .sources
            .iter()
            .flat_map(|it| it.tail.checkpoints.clone());
        claimed.chain(self.proved()).collect()
    }

    /// Those of them that prove themselves.
    pub fn proved(&self) -> BTreeMap<u64, Digest> {
        let ends = self.epochs.iter().filter_map(|epoch| epoch.origin());
        let origins = ends.chain(self.sources.iter().map(Source::start));
        let checkpoints = self
            .sources
            .iter()
            .flat_map(|it| &it.credentials.checkpoints);
        checkpoints
            .copied()
            .chain(origins.map(|it| (it.decree.0, it.chain)))
            .collect()
    }

    /// The backups that name this decree as learned or certified. None if a certificate proves it.
    fn claiming(&self, decree: u64) -> Vec<PathBuf> {
        if self.proved().contains_key(&decree) {
            return Vec::new();
        }
        let names = |it: &&Source| {
            it.tail.decided.contains_key(&decree) || it.tail.checkpoints.contains_key(&decree)
        };
        let sources = self.sources.iter().filter(names);
        sources.map(|it| it.folder.clone()).collect()
    }

    fn contradiction(&self, decree: u64, before: &[Pick], last: Pick) -> io::Error {
        let has_pick = |place| before.iter().chain([&last]).any(|it| it.source == place);
        let sources = self.sources.iter().enumerate();
        let involved = sources
            .filter(|(place, it)| has_pick(*place) || it.tail.checkpoints.contains_key(&decree));
        let names = names(&Vec::from_iter(involved.map(|(_, it)| it.folder.clone())));
        io::Error::other(format!(
            "the decrees up to {decree} contradict a checkpoint, so one of the nodes was faulty. They come from {names}; \
             leave out the backup that you distrust"
        ))
    }

    pub fn newest_epoch(&self) -> &Arc<Configuration> {
        &self.epochs[self.epochs.len() - 1]
    }

    pub fn epoch(&self, decree: u64) -> &Arc<Configuration> {
        epoch_of(&self.epochs, Decree(decree)).expect("a tail follows the beginning of its cluster")
    }

    /// The acceptors of this epoch that would show a vote for the decree if they had cast one.
    fn witnesses(&self, epoch: &Configuration, decree: u64) -> NodeSet {
        let claims = self.sources.iter().filter_map(|source| source.tail.witness);
        let valid = claims.filter(|claim| {
            // A node that has not entered the epoch has not voted there, unless another took its number.
            let missed = self
                .epochs
                .get(claim.epoch as usize + 1..=epoch.epoch().0 as usize);
            let stayed = |later: &Arc<Configuration>| later.stayed().contains(NodeId(claim.node));
            claim.low < decree && missed.is_some_and(|missed| missed.iter().all(stayed))
        });
        let nodes = valid.map(|claim| NodeId(claim.node));
        let acceptors = nodes.filter(|node| epoch.acceptors().contains(*node));
        acceptors.collect()
    }

    /// Whether there are n − f backups, so that a correct one has each acknowledged decree although f lie.
    pub fn has_quorum(&self) -> bool {
        let newest = self.newest_epoch();
        // A liar could name another node to lower this count, so only signed names are compared.
        let signer = |it: &Source| it.tail.witness.filter(|_| it.credentials.is_signed);
        let signers = Vec::from_iter(self.sources.iter().filter_map(signer));
        let distinct = BTreeSet::from_iter(signers.iter().map(|it| (it.epoch, it.node)));
        let nodes = self.sources.len() - signers.len() + distinct.len();
        newest.model().liars(newest.f()) > 0 && nodes >= newest.quorums().report
    }

    pub fn hear(&mut self, decree: u64) -> io::Result<Hearing<'a>> {
        let epoch = Arc::clone(self.epoch(decree));
        let witnesses = self.witnesses(&epoch, decree);
        Hearing::of(self.sources, (epoch, decree), witnesses, |place| {
            self.claim(place, decree)
        })
    }

    /// A vote for the only value that may have been acknowledged, if there is one. No regency outranks it.
    fn only_candidate(&mut self, decree: u64) -> io::Result<Option<Pick>> {
        let [value] = self.hear(decree)?.candidates()[..] else {
            return Ok(None);
        };
        let mut sources = self.sources.iter().enumerate();
        Ok(sources.find_map(|(place, source)| {
            let (_, located) = source.tail.votes.get(&decree)?;
            (located.value == value).then(|| Pick {
                is_vote: true,
                ..Pick::in_tail(place, *located)
            })
        }))
    }

    /// What one source says of a decree.
    fn claim(&mut self, place: usize, decree: u64) -> io::Result<Option<Claim>> {
        let source = &self.sources[place];
        let epoch = self.epoch(decree).epoch().0;
        let tail = &source.tail;
        let vote = tail
            .votes
            .get(&decree)
            .filter(|(vote, _)| vote.epoch == epoch);
        let node = tail
            .witness
            .map(|it| it.node)
            .or(vote.map(|(it, _)| it.node));
        let (value, regency) = match (tail.decided.get(&decree), vote) {
            (Some(located), _) => (located.value, None),
            _ if source.held.contains(&decree) => (self.in_order(place, decree)?.value(), None),
            (_, Some((vote, located))) => (located.value, Some(Regency(vote.regency))),
            (None, None) => return Ok(None),
        };
        Ok(Some(Claim {
            node: node.map(NodeId),
            value,
            regency,
        }))
    }

    /// None if the order ends here.
    fn pick_next(&mut self, found: &mut Settlement, choices: &Choices) -> io::Result<Option<Pick>> {
        let decree = found.end.decree.0 + 1;
        if let Some(pick) = self.decided(decree)? {
            return Ok(Some(pick));
        }
        if self.has_quorum()
            && let Some(pick) = self.only_candidate(decree)?
        {
            return Ok(Some(pick));
        }
        let mut contenders = self.contenders(decree);
        if contenders.len() <= 1 {
            return Ok(contenders.into_values().next());
        }
        let is_possible =
            |choice: &&Option<NodeId>| choice.is_none_or(|node| contenders.contains_key(&node));
        if let Some(choice) = choices.disputed.get(&decree).filter(is_possible) {
            found.chosen.push(decree);
            return Ok(choice.and_then(|node| contenders.remove(&node)));
        }
        let mut dispute = Dispute {
            decree,
            votes: BTreeMap::new(),
            backups: BTreeMap::new(),
        };
        for (node, pick) in contenders {
            dispute.votes.insert(node, self.batch(decree, pick)?);
            dispute
                .backups
                .insert(node, self.sources[pick.source].folder.clone());
        }
        found.dispute = Some(dispute);
        Ok(None)
    }

    fn decided(&mut self, decree: u64) -> io::Result<Option<Pick>> {
        let sources = self.sources;
        let mut learned = sources.iter().enumerate().filter_map(|(place, source)| {
            Some(Pick::in_tail(place, *source.tail.decided.get(&decree)?))
        });
        if let Some(pick) = learned.next() {
            let Some(other) = learned.find(|other| other.value != pick.value) else {
                return Ok(Some(pick));
            };
            let [one, other] = [pick, other].map(|it| sources[it.source].folder.display());
            return Err(io::Error::other(format!(
                "{one} and {other} differ in decree {decree}, so one of their nodes was faulty; leave out the backup that you distrust"
            )));
        }
        let Some(source) = sources.iter().position(|it| it.held.contains(&decree)) else {
            return Ok(None);
        };
        let value = self.in_order(source, decree)?.value();
        Ok(Some(Pick {
            value,
            source,
            offset: None,
            is_vote: false,
        }))
    }

    /// The values that may have been decided, each by its first voter.
    fn contenders(&self, decree: u64) -> BTreeMap<NodeId, Pick> {
        let (epoch, mut votes) = (
            self.epoch(decree),
            BTreeMap::<NodeId, (Reported, Pick)>::new(),
        );
        for (place, source) in self.sources.iter().enumerate() {
            let own = source.tail.votes.get(&decree);
            if let Some((vote, located)) = own.filter(|(vote, _)| vote.epoch == epoch.epoch().0) {
                let (node, psn) = (NodeId(vote.node), Regency(vote.regency));
                let pick = Pick {
                    is_vote: true,
                    ..Pick::in_tail(place, *located)
                };
                // Two backups may be of one node.
                if votes.get(&node).is_none_or(|(other, _)| other.psn < psn) {
                    votes.insert(
                        node,
                        (
                            Reported {
                                psn,
                                value: pick.value,
                            },
                            pick,
                        ),
                    );
                }
            }
        }
        let reported = Vec::from_iter(votes.values().map(|(vote, _)| *vote));
        let witnesses = self.witnesses(epoch, decree).len();
        let mut values = salvageable(epoch.quorums(), witnesses, &reported);
        if values.is_empty() {
            // An outdated backup looks like a witness without a vote, so silence must not end the order.
            values = salvageable(epoch.quorums(), 0, &reported);
        }
        let voter = |value| {
            let mut picks = votes.iter().map(|(node, (_, pick))| (*node, *pick));
            picks.find(|(_, pick)| pick.value == value)
        };
        values.into_iter().filter_map(voter).collect()
    }

    pub fn batch(&mut self, decree: u64, pick: Pick) -> io::Result<Batch> {
        let Some(offset) = pick.offset else {
            return self.in_order(pick.source, decree);
        };
        let (body, epoch) = (
            self.sources[pick.source].tail.body(offset)?,
            self.epoch(decree),
        );
        let batch = Batch::parse(
            Body::from_vec(body),
            &epoch.scope(),
            epoch.limits(),
            |_, _| Ok::<(), Malformed>(()),
        );
        let batch = batch.ok().filter(|batch| batch.value() == pick.value);
        let batch = batch.map(|batch| AuthenticatorBound::of(epoch).trim(batch));
        batch.ok_or_else(|| corrupt(decree, &self.sources[pick.source]))
    }

    pub fn in_order(&mut self, source: usize, decree: u64) -> io::Result<Batch> {
        // Limits only grow, and the decree may be older than the first epoch.
        let limits = *self.newest_epoch().limits();
        let order = match self.orders.entry(source) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(place) => place.insert(StoredOrder::open(
                &self.sources[source].folder.join(ORDER_FOLDER),
            )?),
        };
        let found = order.decree(decree, &limits)?;
        let batch = found.map(|it| it.batch);
        batch.ok_or_else(|| corrupt(decree, &self.sources[source]))
    }
}

fn corrupt(decree: u64, source: &Source) -> io::Error {
    let what = format!(
        "the body of decree {decree} in {} is corrupt",
        source.folder.display()
    );
    io::Error::new(io::ErrorKind::InvalidData, what)
}
