//! What the execution thread reports to the loop.

use std::time::Duration;

use twostep_protocol::__private::Usage;

use crate::machine::{Input, Replies, SnapshotOutcome};
use crate::message::{EpochDecision, RequestNames};
use crate::types::{ClientId, Decree, Digest, NodeId};

#[derive(Debug)]
pub(super) enum ExecutionOutcome {
    Executed {
        decree: Decree,
        replies: Replies,
        /// What the gate needs to know of the decree.
        usages: Vec<Usage>,
        /// The running digest of all results.
        results: Digest,
        imaged: bool,
        epoch: Option<EpochDecision>,
        took: Duration,
    },
    /// The outcome of a lookup for a retry.
    Found(Replies),
    /// The replies to a decree that is not decided yet.
    Tentative {
        decree: Decree,
        replies: Replies,
    },
    /// The answer to a proposer's question.
    Settled {
        asker: NodeId,
        client: ClientId,
        /// The settled requests, as [`RequestNames`] encodes them.
        names: Vec<u8>,
    },
    /// The answer to a client's query.
    Answered {
        client: ClientId,
        number: u64,
        decree: Decree,
        reply: Option<Vec<u8>>,
    },
    /// A question without an answer.
    Unanswered,
    /// A task that has nothing for the replica.
    Done,
    Snapshot(SnapshotOutcome, Option<EpochDecision>),
}

/// The buffers of an outcome that the loop has used.
#[derive(Default)]
pub(super) struct Spare {
    pub replies: Replies,
    pub usages: Vec<Usage>,
}

impl ExecutionOutcome {
    /// Copies the executor's borrowed answer, so that it can move to the loop's thread.
    pub fn of(answer: Option<&Input<'_>>) -> ExecutionOutcome {
        match answer {
            Some(&Input::Found(replies)) => ExecutionOutcome::Found(replies.clone()),
            Some(&Input::Tentative { decree, replies }) => ExecutionOutcome::Tentative {
                decree,
                replies: replies.clone(),
            },
            Some(&Input::Settled { asker, names }) => ExecutionOutcome::Settled {
                asker,
                client: names.client,
                names: names.bytes().to_vec(),
            },
            Some(&Input::Answered {
                client,
                number,
                decree,
                reply,
            }) => ExecutionOutcome::Answered {
                client,
                number,
                decree,
                reply: reply.map(<[u8]>::to_vec),
            },
            _ => ExecutionOutcome::Unanswered,
        }
    }

    /// Whether the task of this outcome counted towards the limit of open questions.
    pub fn answers_question(&self) -> bool {
        use ExecutionOutcome::{Found, Settled, Tentative, Unanswered};
        matches!(
            self,
            Found(_) | Tentative { .. } | Settled { .. } | Unanswered
        )
    }

    /// Takes the decision about the end of the epoch, if any. The replica must get it before the
    /// input.
    pub fn epoch(&mut self) -> Option<EpochDecision> {
        match self {
            ExecutionOutcome::Executed { epoch, .. } | ExecutionOutcome::Snapshot(_, epoch) => {
                epoch.take()
            }
            _ => None,
        }
    }

    /// The input for the replica, if there is one.
    pub fn input(&self) -> Option<Input<'_>> {
        match self {
            ExecutionOutcome::Executed {
                decree,
                replies,
                results,
                imaged,
                ..
            } => Some(Input::Executed {
                decree: *decree,
                replies,
                results: *results,
                imaged: *imaged,
            }),
            ExecutionOutcome::Found(replies) => Some(Input::Found(replies)),
            ExecutionOutcome::Tentative { decree, replies } => Some(Input::Tentative {
                decree: *decree,
                replies,
            }),
            ExecutionOutcome::Settled {
                asker,
                client,
                names,
            } => Some(Input::Settled {
                asker: *asker,
                names: RequestNames::new(*client, names)?,
            }),
            ExecutionOutcome::Answered {
                client,
                number,
                decree,
                reply,
            } => Some(Input::Answered {
                client: *client,
                number: *number,
                decree: *decree,
                reply: reply.as_deref(),
            }),
            ExecutionOutcome::Snapshot(outcome, _) => Some(Input::Snapshot(outcome.clone())),
            ExecutionOutcome::Unanswered | ExecutionOutcome::Done => None,
        }
    }
}
