//! The content of the leader change: votes, proofs, reports and promises (protocol.md sections 3
//! and 4).

use twostep_crypto::{Context, Digest, Signable, Signature, Signed};

use super::checkpoint::Certificate;
use super::seal::Seal;
use crate::types::{Decree, NodeId, Regency, Value};

/// A proposer's vote for a regency: it will follow this one or a higher one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegencyVote {
    pub regency: Regency,
}

impl Signable for RegencyVote {
    const CONTEXT: Context = Context::Vote;
    fn write_signable(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.regency.0.to_le_bytes());
    }
}

/// The leader of `from` lets the leader of `to` lead in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandOver {
    pub from: Regency,
    pub to: Regency,
}

impl Signable for HandOver {
    const CONTEXT: Context = Context::HandOver;
    fn write_signable(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.from.0.to_le_bytes());
        out.extend_from_slice(&self.to.0.to_le_bytes());
    }
}

/// `Pol(r)`: 2f+1 signed votes of distinct proposers for r or higher ones. Empty for regency 0 and
/// in mode `crash`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProofOfLeadership {
    /// Ascending by signer.
    pub votes: Vec<Signed<RegencyVote>>,
}

/// An acceptor's votes when it enters a regency, and its promise never to vote in a lower one. Each
/// acceptor signs only one report for each regency.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    pub regency: Regency,
    /// The newest checkpoint certificate; none before the first.
    pub low: Option<Certificate>,
    /// Mode `lean`: the newest plan that the acceptor adopted, of the regency of all its votes.
    /// None means regency 0, which has no plan.
    pub plan: Option<Box<EndorsedPlan>>,
    /// The votes for decrees in `(low, low + W]`, strictly ascending.
    pub votes: Vec<ReportedVote>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedVote {
    pub decree: Decree,
    /// The regency of the vote.
    pub psn: Regency,
    pub value: Value,
    /// Mode `lean` with f = 1: the tags of that regency's leader.
    pub seal: Option<Seal>,
}

/// What the leader of a regency is bound to (mode `lean`). It follows from the leader's voucher.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BoundPlan {
    pub regency: Regency,
    /// Everything up to this decree is decided.
    pub low: Decree,
    /// The decrees that are bound, strictly ascending. All others are free.
    pub bound: Vec<(Decree, Value)>,
}

/// An acceptor has seen a voucher from which the plan with this digest follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endorsement {
    pub regency: Regency,
    pub plan: Digest,
}

impl Signable for Endorsement {
    const CONTEXT: Context = Context::Endorsement;
    fn write_signable(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.regency.0.to_le_bytes());
        out.extend_from_slice(&self.plan.0);
    }
}

/// A plan that f+1 acceptors endorsed. It proves itself, so anybody may send it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndorsedPlan {
    pub plan: BoundPlan,
    /// Ascending by signer.
    pub endorsements: Vec<(NodeId, Signature)>,
}

/// A new leader's proof of leadership and voucher.
#[derive(Clone, Debug, PartialEq)]
pub struct NewRegency {
    pub regency: Regency,
    pub proof: ProofOfLeadership,
    /// n − f reports of distinct acceptors, ascending by signer.
    pub voucher: Vec<Signed<Report>>,
    /// Mode `lean`: what acceptors said of disputed values, ascending by signer. Mostly none.
    pub verdicts: Vec<Signed<Verdict>>,
}

/// An acceptor says which values are genuine, of those that two others dispute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The digest of the voucher that shows the dispute.
    pub voucher: Digest,
    /// The values for which the acceptor found a good tag of their leader, strictly ascending.
    pub genuine: Vec<(Decree, Value)>,
}

/// Up to where a node has voted, as far as another one knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeenVotes {
    /// The highest regency of a vote.
    pub regency: Regency,
    /// The highest decree of a vote.
    pub decree: Decree,
}

impl SeenVotes {
    /// Whether these votes include one that `other` lacks.
    pub fn exceeds(self, other: SeenVotes) -> bool {
        self.regency > other.regency || self.decree > other.decree
    }

    /// The highest of both.
    #[must_use]
    pub fn max(self, other: SeenVotes) -> SeenVotes {
        SeenVotes {
            regency: self.regency.max(other.regency),
            decree: self.decree.max(other.decree),
        }
    }
}

/// A node sends this to one that lost its disk. The receiver ignores claims without a proof.
#[derive(Clone, Debug, PartialEq)]
pub struct Promises {
    pub regency: Regency,
    /// The proof of that regency; empty in regency 0 and in mode `crash`.
    pub proof: ProofOfLeadership,
    /// The highest regency that the node voted for, or its own regency if that is higher.
    pub voted: Regency,
    /// f+1 votes for `voted` or higher ones, ascending by signer, if it is more than one above
    /// `regency`.
    pub support: Vec<Signed<RegencyVote>>,
    pub low: Option<Certificate>,
}
