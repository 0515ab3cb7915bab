//! Finds the value of each decree after a snapshot, from all backups (protocol.md section 17).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::Arc;

use twostep_net::pool::Body;
use twostep_protocol::__private::salvageable;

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
    /// Whether votes count although fewer than f+1 acceptors have survived.
    pub trusts_votes: bool,
}

/// A lying leader has proposed several values, and each of them may have been decided.
#[derive(Clone, Debug)]
pub struct Dispute {
    pub decree: u64,
    /// Each value, by one of its voters.
    pub votes: BTreeMap<NodeId, Batch>,
}

/// The decrees that follow one snapshot.
pub struct Settlement {
    pub(super) picks: Vec<Pick>,
    pub start: Origin,
    pub end: Origin,
    /// The backups prove that all decrees up to this one were decided. It may lie beyond the end.
    pub known: u64,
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
    value: Value,
    source: usize,
    /// In the tail. None if the body is in the order.
    offset: Option<u64>,
    is_vote: bool,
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
    sources: &'a [Source],
    epochs: Vec<Arc<Configuration>>,
    /// By source, once they are needed.
    orders: BTreeMap<usize, StoredOrder>,
}

/// The source that knows the most epochs.
pub(super) fn furthest(sources: &[Source]) -> &Source {
    let furthest = sources.iter().max_by_key(|source| source.births.len());
    furthest.expect("a restore has a backup")
}

impl Evidence<'_> {
    pub fn of(sources: &[Source]) -> Evidence<'_> {
        Evidence {
            sources,
            epochs: furthest(sources).epochs(),
            orders: BTreeMap::new(),
        }
    }

    pub fn settle(&mut self, start: Origin, choices: &Choices) -> io::Result<Settlement> {
        let (certified, newest) = (self.certified(), &self.epochs[self.epochs.len() - 1]);
        let last_certified = certified.keys().next_back().copied().unwrap_or(0);
        let learned = self
            .sources
            .iter()
            .filter_map(|it| it.tail.decided.keys().next_back());
        let mut found = Settlement {
            picks: Vec::new(),
            start,
            end: start,
            known: learned.copied().fold(last_certified, u64::max),
            untrusted: 0,
            dispute: None,
            chosen: Vec::new(),
            witnesses: self.witnesses(newest, u64::MAX),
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
                    return Err(io::Error::other(format!(
                        "the decrees up to {decree} contradict a checkpoint, so one of the nodes was faulty"
                    )));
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

    /// The chains of all checkpoints, snapshots and ends of epochs.
    fn certified(&self) -> BTreeMap<u64, Digest> {
        let ends = self.epochs.iter().filter_map(|epoch| epoch.origin());
        let origins = ends.chain(self.sources.iter().map(Source::start));
        let checkpoints = self
            .sources
            .iter()
            .flat_map(|it| it.tail.checkpoints.clone());
        checkpoints
            .chain(origins.map(|it| (it.decree.0, it.chain)))
            .collect()
    }

    pub fn epoch(&self, decree: u64) -> &Arc<Configuration> {
        epoch_of(&self.epochs, Decree(decree)).expect("a tail follows the beginning of its cluster")
    }

    /// How many acceptors of this epoch would show a vote for the decree if they had cast one.
    fn witnesses(&self, epoch: &Configuration, decree: u64) -> usize {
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
        acceptors.collect::<NodeSet>().len()
    }

    /// None if the order ends here.
    fn pick_next(&mut self, found: &mut Settlement, choices: &Choices) -> io::Result<Option<Pick>> {
        let decree = found.end.decree.0 + 1;
        if let Some(pick) = self.decided(decree)? {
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
        let mut votes = BTreeMap::new();
        for (node, pick) in contenders {
            votes.insert(node, self.batch(decree, pick)?);
        }
        found.dispute = Some(Dispute { decree, votes });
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
                "{one} and {other} differ in decree {decree}, so one of their nodes was faulty"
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
        let mut values = salvageable(epoch.quorums(), self.witnesses(epoch, decree), &reported);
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
        batch.ok_or_else(|| corrupt(decree))
    }

    fn in_order(&mut self, source: usize, decree: u64) -> io::Result<Batch> {
        let limits = *self.epoch(decree).limits();
        let order = match self.orders.entry(source) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(place) => place.insert(StoredOrder::open(
                &self.sources[source].folder.join(ORDER_FOLDER),
            )?),
        };
        let found = order.decree(decree, &limits)?;
        found.map(|it| it.batch).ok_or_else(|| corrupt(decree))
    }
}

fn corrupt(decree: u64) -> io::Error {
    let what = format!("the body of decree {decree} is corrupt");
    io::Error::new(io::ErrorKind::InvalidData, what)
}
