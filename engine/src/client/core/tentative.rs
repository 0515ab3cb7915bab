//! Replies that come before their decree is decided
//! ([`crate::protocol::ordering::tentative`]).
//!
//! | event | the client |
//! |---|---|
//! | n − f acceptors sent `Tentative` with the same (r, d, v) | knows that all values of the chain v are decided, up to d |
//! | f+1 learners sent it with the same replies | knows the replies, if these are decided |
//! | both | ends the calls |
//! | `Replies` to the same decree | finds the calls ended, or ends them as always |

use std::borrow::Cow;
use std::collections::VecDeque;

use twostep_crypto::Context;

use super::{ClientCore, KEPT_MESSAGES};
use crate::client::ClientEffects;
use crate::client::matching::Matching;
use crate::configuration::Configuration;
use crate::message::{Outcome, ReplyEntries, TENTATIVE_BYTES_MAX};
use crate::protocol::vote::Vote;
use crate::types::{Decree, NodeId, NodeSet, Time, Value};

/// How many decisions, and how many agreed replies, wait for each other. A call that finds no
/// room takes four delays.
const WAITING_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct TentativeAnswers {
    votes: Matching,
    replies: Matching,
    decided: VecDeque<(Decree, Value)>,
    agreed: VecDeque<((Decree, Value), Vec<u8>)>,
}

impl TentativeAnswers {
    pub fn new(configuration: &Configuration) -> TentativeAnswers {
        let (quorums, kept) = (configuration.quorums(), KEPT_MESSAGES * TENTATIVE_BYTES_MAX);
        TentativeAnswers {
            votes: Matching::new(configuration.acceptors(), quorums.learn, 0),
            replies: Matching::new(configuration.learners(), quorums.reply, kept),
            decided: VecDeque::new(),
            agreed: VecDeque::new(),
        }
    }
}

impl ClientCore {
    /// The nodes that the host should dial: the [contacts](Self::contacts), enough acceptors for fresh
    /// reads, and all acceptors once learners have answered tentatively.
    pub fn wanted_links(&self) -> NodeSet {
        let voters = self.sender.configuration.acceptors();
        let voters = if self.counts_votes {
            voters
        } else {
            NodeSet::EMPTY
        };
        self.needed_links.union(voters)
    }

    /// A follower asks this node. It asks one that is no learner only for votes.
    pub(in crate::client) fn want_link(&mut self, node: NodeId) {
        self.counts_votes |= !self.learners.contains(node);
    }

    /// Takes the vote of an acceptor, with its replies if it is a learner. If enough nodes sent the
    /// same, ends the calls.
    pub(super) fn on_tentative(
        &mut self,
        now: Time,
        from: NodeId,
        vote: Vote,
        entries: ReplyEntries<'_>,
        fx: &mut dyn ClientEffects,
    ) {
        let (answers, outcome) = (&mut self.tentative, (vote.decree, vote.value));
        let digest = self.scope.digest(Context::Tentative, &vote.to_bytes());
        if answers.votes.add(from, digest, Some(&[])).is_some() {
            if answers.decided.len() == WAITING_MAX {
                answers.decided.pop_front();
            }
            answers.decided.push_back(outcome);
        }
        if self.learners.contains(from) {
            let mut hasher = self.scope.hasher(Context::Tentative);
            hasher.update(&digest.0).update(entries.bytes());
            let full = Some(entries.bytes());
            if let Some(agreed) = answers.replies.add(from, hasher.finish(), full) {
                self.counts_votes = true;
                if answers.agreed.len() == WAITING_MAX
                    && let Some((_, oldest)) = answers.agreed.pop_front()
                {
                    answers.replies.give_back(Cow::Owned(oldest));
                }
                answers
                    .agreed
                    .push_back((outcome, agreed.content.into_owned()));
            }
        }
        if answers.decided.contains(&outcome) {
            self.end_calls(outcome, now, fx);
        }
    }

    /// Ends the calls with agreed replies to a decided value.
    fn end_calls(&mut self, outcome: (Decree, Value), now: Time, fx: &mut dyn ClientEffects) {
        while let Some(place) = self
            .tentative
            .agreed
            .iter()
            .position(|(of, _)| *of == outcome)
            && let Some((_, replies)) = self.tentative.agreed.remove(place)
        {
            self.each_entry(ReplyEntries::new(&replies), |core, reply| {
                if let Outcome::Executed(_) = reply.outcome
                    && let Some(at) = core.call_of(reply)
                {
                    core.conclude(now, at, reply, fx);
                }
            });
            self.tentative.replies.give_back(Cow::Owned(replies));
        }
    }
}
