//! The records that must be durable before a message is sent (protocol.md section 5.5).
//!
//! | record | stored before | kept until |
//! |---|---|---|
//! | `Lead` | the first proposal of a leader in its regency | a higher regency |
//! | `Proposal` | nothing: only earlier releases store it | low ≥ d |
//! | `Vote` | `Accepted` | low ≥ d |
//! | `Plan` | `Accepted` for what the plan binds (mode `lean`) | a higher one |
//! | `Promise` | `Report` | a higher one |
//! | `Entered` | a proposer's messages in the regency, if its node is no acceptor | a higher regency |
//! | `NewRegency` | `NewRegency`, and the first proposal | a higher regency |
//! | `RegencyVote` | `RegencyVote` | a higher one |
//! | `Low` | votes that need the new window, and pruning | a higher one |
//! | `Learned` | `Checkpoint` at or above it | a certified snapshot includes it |
//! | `Checkpoint` | `Checkpoint`, so that a learner never signs two different ones | a certificate ≥ c |
//! | `Rejoined` | the first vote, report or proposal after a lost disk | for ever |
//! | `WentBack` | anything else: the node learned that its journal is an old copy | `Rejoined` |
//! | `SeenVotes` | nothing: a learner stores it at each interval, if it saw later votes | a newer one |
//!
//! A journal returns the records in the order in which they were stored.

use twostep_crypto::Signed;

use crate::message::batch::Batch;
use crate::message::{
    Certificate, EndorsedPlan, NewRegency, ProofOfLeadership, RegencyVote, Report, Seal, SeenVotes,
    SignedCheckpoint,
};
use crate::types::{Decree, Regency};

#[derive(Clone, Debug, PartialEq)]
pub enum Record {
    /// The proposer leads this regency. In protocol version 1 it also names its next regency, once it proposes.
    Lead(Regency),
    /// The leader proposes this batch.
    Proposal {
        regency: Regency,
        decree: Decree,
        batch: Batch,
    },
    /// The acceptor votes for this batch. The body is needed after a power cut.
    Vote {
        regency: Regency,
        decree: Decree,
        /// Mode `lean` with f = 1: the leader's tags of the proposal.
        seal: Option<Seal>,
        batch: Batch,
    },
    /// The acceptor adopted the plan of its regency, with the votes for all that it binds. These
    /// stand before it, and do not count without it.
    Plan(Box<EndorsedPlan>),
    /// The learner learned this batch.
    Learned {
        decree: Decree,
        batch: Batch,
    },
    /// The acceptor enters a regency with this report, its only one for the regency.
    Promise {
        proof: ProofOfLeadership,
        report: Box<Signed<Report>>,
    },
    /// A proposer whose node is no acceptor enters a regency.
    Entered {
        regency: Regency,
        proof: ProofOfLeadership,
    },
    /// The new leader publishes its voucher.
    NewRegency(Box<NewRegency>),
    RegencyVote(Signed<RegencyVote>),
    Low(Certificate),
    Checkpoint(SignedCheckpoint),
    /// The node had lost its disk and takes part again, as if it were new.
    Rejoined {
        /// The regency in which the node may vote again. It reports only in higher ones.
        regency: Regency,
        proof: ProofOfLeadership,
    },
    /// Others saw later votes of this node than its journal has, so it has lost its disk.
    WentBack,
    /// Up to where each node has voted, as this learner saw it. By node id.
    SeenVotes(Vec<SeenVotes>),
}
