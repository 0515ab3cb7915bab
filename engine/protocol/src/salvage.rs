//! What the votes of a few surviving acceptors say about one decree (protocol.md section 17).

use crate::quorum::{Quorums, Reported};
use crate::types::{NodeId, NodeSet, Regency, Value};

/// The values that may have been decided. None means that the decree was not decided, and several
/// mean that these votes cannot settle it.
///
/// `votes` has the newest vote of each correct survivor that has one. `witnesses` counts the
/// survivors that have forgotten no vote for this decree, whether they voted or not.
pub fn salvageable(quorums: &Quorums, witnesses: usize, votes: &[Reported]) -> Vec<Value> {
    // Anchoring: each correct vote above the regency of a decision has the decided value.
    let highest = votes.iter().map(|vote| vote.psn).max();
    let newest = || votes.iter().filter(|vote| Some(vote.psn) == highest);
    let mut values = Vec::from_iter(newest().map(|vote| vote.value));
    values.sort_unstable_by_key(|value| value.0.0);
    values.dedup();
    if values.len() > 1 {
        // Only this regency can have decided, and a decision misses at most f acceptors.
        let needed = witnesses.saturating_sub(quorums.acceptors - quorums.learn);
        values.retain(|value| newest().filter(|vote| vote.value == *value).count() >= needed);
    }
    values
}

/// What one backup says of a decree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// None if the backup does not name its node.
    pub node: Option<NodeId>,
    pub value: Value,
    /// That of a vote. None if the node says that it has learned the value.
    pub regency: Option<Regency>,
}

/// What the backups say of one decree. Up to f of them may lie.
#[derive(Clone, Debug, Default)]
pub struct Testimony {
    /// At most one of each backup.
    pub claims: Vec<Claim>,
    /// The acceptors that say they have forgotten no vote for this decree.
    pub witnesses: NodeSet,
    /// Whether each witness has proved which node it is.
    pub are_identified: bool,
    /// Mode `lean`: the regency of the newest endorsed plan in any backup, and the value that it binds.
    pub plan: Option<(Regency, Option<Value>)>,
}

impl Testimony {
    /// How many nodes say one of the claims for which `counts` holds. Two backups may be of one node.
    fn nodes(&self, counts: impl Fn(&Claim) -> bool) -> usize {
        let claims = || self.claims.iter().filter(|claim| counts(claim));
        let named: NodeSet = claims().filter_map(|claim| claim.node).collect();
        named.len() + claims().filter(|claim| claim.node.is_none()).count()
    }

    /// Whether a correct node has voted for this value, or learned it. So its requests and its time are authentic.
    pub fn confirms(&self, quorums: &Quorums, value: Value) -> bool {
        self.nodes(|claim| claim.value == value) > quorums.model.liars(quorums.f)
    }

    /// Whether some choice of liars explains these claims with a decision for `value`.
    pub fn may_be_acknowledged(
        &self,
        quorums: &Quorums,
        value: Value,
        leader: impl Fn(Regency) -> NodeId,
    ) -> bool {
        // An endorsed plan binds what a lower regency has decided.
        let least = match self.plan {
            Some((regency, bound)) if bound != Some(value) => regency,
            _ => Regency(0),
        };
        let supports = |claim: &Claim| {
            claim.value == value && claim.regency.is_none_or(|regency| regency >= least)
        };
        let support = || self.claims.iter().filter(|claim| supports(claim));
        let Some(latest) = support().map(Claim::rank).max() else {
            return false;
        };
        // By anchoring, a correct node has no vote for another value above the regency of a decision.
        let mut liars = quorums.model.liars(quorums.f);
        if self.nodes(|claim| claim.value != value && claim.rank() > latest) > liars {
            return false;
        }
        // A correct vote for another value in that regency convicts its leader.
        if self.nodes(|claim| claim.value != value && claim.rank() >= latest) > liars {
            if latest == LEARNED {
                return false;
            }
            let leader = leader(latest);
            let denies = self.witnesses.contains(leader)
                && support().all(|claim| claim.node != Some(leader));
            liars = liars.saturating_sub(usize::from(self.are_identified && !denies));
        }
        // A decision misses at most f acceptors, and the liars may hide their votes.
        let missing = quorums.acceptors - quorums.learn + liars;
        self.nodes(supports) + missing >= self.witnesses.len()
    }
}

/// A correct node that has learned a value outranks each vote.
const LEARNED: Regency = Regency(u64::MAX);

impl Claim {
    fn rank(&self) -> Regency {
        self.regency.unwrap_or(LEARNED)
    }
}
