//! Makes blocks in protocol version 2: gets a proposal that f+1 learners sign, and has it ordered. One is under way at a
//! time, so it takes all that waits.
//!
//! All learners prepare a block from their mempools. Mostly f+1 of these are equal, and signed already.
//! Otherwise the gateway takes that of one learner, in turn, and asks all to sign it.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use prost::bytes::Bytes;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::warn;
use twostep_engine::__private::EqualAnswers;

use super::chain::Chain;
use super::learners::unpack;
use super::tips;
use crate::abci::direct::{Prepared, Topic};
use crate::abci::proposal::{Acceptance, SignedProposal, Signers, TAKEN};
use crate::abci::round::Round;

/// How often it looks for transactions that another gateway has left.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The same if the nodes have no mempools.
const LOOK_RARELY: Duration = Duration::from_secs(5);
const AGAIN_AFTER: Duration = Duration::from_millis(100);
/// How long it waits for a last learner, whose proposal may equal that of another one.
const GRACE: Duration = Duration::from_millis(20);
/// Senders that wait for CheckTx send again within this time.
const FLOWS_WITHIN: Duration = Duration::from_millis(3);
const GATHER_MAX: Duration = Duration::from_millis(500);
/// A failure is logged once it has lasted so long.
const QUIET_FOR: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct Demand {
    /// Transactions are on their way to the mempools.
    pub submitted: Notify,
    /// How many questions with transactions are under way.
    pub submitting: watch::Sender<usize>,
    /// The height of the newest proposal.
    pub proposed: watch::Sender<i64>,
}

pub struct BlockMaker {
    pub chain: Arc<Chain>,
    pub demand: Arc<Demand>,
    pub empty_every: Option<Duration>,
}

impl BlockMaker {
    /// Once the nodes make the blocks, it only follows them.
    pub async fn run(self) {
        let (mut failing, mut newest) = (None::<(Instant, String)>, (0, Instant::now()));
        for turn in 0.. {
            if self.chain.has_makers() {
                let chain = &self.chain;
                let heights = (|| *chain.height.borrow(), |height| chain.saw(height));
                return tips::follow(&chain.sessions, heights, self.empty_every).await;
            }
            let is_due = self
                .empty_every
                .is_some_and(|every| newest.1.elapsed() >= every);
            let begun = Instant::now();
            let pause = match self.make_block(turn, is_due).await {
                Ok(pause) => {
                    failing = None;
                    pause
                }
                Err(why) => {
                    let (since, logged) =
                        failing.get_or_insert_with(|| (Instant::now(), String::new()));
                    if since.elapsed() > QUIET_FOR && *logged != why {
                        warn!("no new block: {why}");
                        *logged = why;
                    }
                    sleep(AGAIN_AFTER).await;
                    continue;
                }
            };
            let _ = timeout(begun.elapsed().min(GATHER_MAX), self.lull()).await;
            let height = *self.chain.height.borrow();
            if newest.0 != height || is_due {
                newest = (height, Instant::now());
            }
            let empty_in = self
                .empty_every
                .map(|every| every.saturating_sub(newest.1.elapsed()));
            // A notice that came meanwhile ends the pause at once.
            let _ = timeout(
                empty_in.map_or(pause, |time| time.min(pause)),
                self.demand.submitted.notified(),
            )
            .await;
        }
    }

    /// Waits while transactions keep coming. A block holds up CheckTx, so without this pause it would
    /// have only one transaction of each sender.
    async fn lull(&self) {
        let mut submitting = self.demand.submitting.subscribe();
        while *submitting.borrow_and_update() > 0 {
            let _ = submitting.wait_for(|count| *count == 0).await;
            let _ = timeout(FLOWS_WITHIN, submitting.changed()).await;
        }
    }

    /// Returns how long to wait for the next attempt.
    async fn make_block(&self, turn: usize, even_empty: bool) -> Result<Duration, String> {
        let chain = &self.chain;
        if chain.is_first_version() || chain.has_file().await.is_err() {
            return Ok(if chain.is_first_version() {
                LOOK_RARELY
            } else {
                LOOK_EVERY
            });
        }
        let now = SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let time = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let signers = Signers::of(&chain.sessions.client().cluster().configuration);
        let mut round = Round::new(
            &chain.sessions,
            &chain.ask(Topic::Prepare { time, even_empty }),
        );
        let (quorum, mut heights, mut offers) =
            (round.quorum, Vec::new(), EqualAnswers::<Offer>::default());
        round.grace = GRACE;
        while offers.agreed(quorum, |one| Some(&one.proposal)).is_none()
            && let Some((node, answer)) = round.next().await
        {
            let Ok(prepared) = unpack::<Prepared>(&answer) else {
                continue;
            };
            heights.push(prepared.height);
            if let Some((proposal, acceptance)) = prepared.proposal.clone()
                && signers.verifies(node, &acceptance, &proposal)
            {
                offers.add(
                    node,
                    Offer {
                        proposal,
                        acceptance,
                        prepared,
                    },
                );
            }
        }
        heights.sort_unstable();
        let Some(height) = heights.iter().rev().nth(quorum - 1).copied() else {
            let why = round.refusal().unwrap_or_else(|| {
                "too few learners answer; see `twostep status --dir NODE-DIR`".to_owned()
            });
            return if round.is_no_chain() {
                Ok(LOOK_RARELY)
            } else {
                Err(why)
            };
        };
        chain.saw(height);
        if offers.count() < quorum {
            let is_idle = heights.len() - offers.count() >= quorum;
            return round
                .refusal()
                .map_or(Ok(if is_idle { LOOK_EVERY } else { AGAIN_AFTER }), Err);
        }
        let (offer, acceptances) = match offers.agreed(quorum, |one| Some(&one.proposal)) {
            Some((_, senders)) => {
                let equal = Vec::from_iter(offers.of(senders));
                (
                    equal[0],
                    equal.iter().map(|one| one.acceptance.clone()).collect(),
                )
            }
            None => {
                let mut offers = Vec::from_iter(offers.iter());
                offers.sort_by_key(|one| one.acceptance.node);
                let offer = offers[turn % offers.len()];
                (offer, self.signatures(&offer.proposal, &signers).await?)
            }
        };
        self.demand.proposed.send_replace(height + 1);
        let operation = SignedProposal {
            proposal: offer.proposal.clone(),
            acceptances,
        }
        .into_operation();
        let done = chain
            .sessions
            .call(&operation)
            .await
            .map_err(|error| error.to_string())?;
        if done.reply != TAKEN {
            return Ok(Duration::ZERO);
        }
        chain.saw(height + 1);
        let says = |what: fn(&Prepared) -> bool| offers.iter().any(|one| what(&one.prepared));
        Ok(
            match says(|one| one.leaves_some) || offers.count() > quorum {
                true if says(|one| one.takes_some) => Duration::ZERO,
                _ => LOOK_EVERY,
            },
        )
    }

    async fn signatures(
        &self,
        proposal: &Bytes,
        signers: &Signers,
    ) -> Result<Vec<Acceptance>, String> {
        let mut round = Round::new(
            &self.chain.sessions,
            &self.chain.ask(Topic::Process(proposal.clone())),
        );
        let mut all = Vec::new();
        round.grace = GRACE;
        while let Some((node, answer)) = round.next().await {
            all.extend(
                unpack(&answer)
                    .ok()
                    .filter(|one| signers.verifies(node, one, proposal)),
            );
            if all.len() == round.quorum {
                return Ok(all);
            }
        }
        Err(round
            .refusal()
            .unwrap_or_else(|| "too few learners accept the proposal".to_owned()))
    }
}

struct Offer {
    proposal: Bytes,
    acceptance: Acceptance,
    prepared: Prepared,
}
