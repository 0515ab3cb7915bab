//! Carries out the rules of the maker, with a clock, the application and a client.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{future, io, thread};

use futures_util::future::{Either, select};
use prost::Message;
use prost::bytes::Bytes;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};
use twostep_engine::__private::is_running;
use twostep_engine::NodeId;
use twostep_engine::client::{Client, SessionPool};

use super::census::Census;
use super::pacing::Pacing;
use super::retries::{Next, Retries, Tally};
use super::schedule::{LOOK_EVERY, Schedule, Step, View};
use crate::abci::block::hex;
use crate::abci::desk::Served;
use crate::abci::direct::{Ask, Judgement, Topic};
use crate::abci::driver::Learner;
use crate::abci::envelope::{self, Approval};
use crate::abci::error::AbciError;
use crate::abci::locks::lock;
use crate::abci::proposal::{Making, Proposal, Signers};
use crate::abci::proposing::{Draft, OTHER_RESULTS, Proposer, wall_time};
use crate::abci::room::Room;
use crate::abci::round::Round;
use crate::abci::turns::PATIENCE_MIN;

/// The longest wait for the approvals of a block, and for its place in the order.
const CALLS_WITHIN: Duration = Duration::from_secs(60);
/// A block that got too few approvals is offered again, unless it is older than this.
const DRAFT_HOLDS_FOR: Duration = Duration::from_secs(10);
/// A failure is logged once it has lasted so long.
const QUIET_FOR: Duration = Duration::from_secs(3);
/// The first pause between two attempts to connect.
const CONNECT_AFTER: Duration = Duration::from_millis(10);

/// The thread ends with [`end_maker`](crate::abci::shared::Shared::end_maker).
pub fn start(learner: &Arc<Learner>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?;
    let learner = Arc::clone(learner);
    let run = move || {
        let work = async {
            loop {
                // No call and no approval of an epoch counts in the next one.
                let ended = pin!(learner.new_epoch.notified());
                select(ended, Box::pin(run_epoch(&learner))).await;
            }
        };
        runtime.block_on(select(pin!(work), pin!(learner.end_maker.notified())));
    };
    let thread = thread::Builder::new().name("maker".to_owned());
    thread.spawn(run).map(drop)
}

async fn run_epoch(learner: &Learner) {
    let mut pause = CONNECT_AFTER;
    let mut maker = loop {
        if let Some(maker) = Box::pin(Maker::connect(learner)).await {
            break maker;
        }
        sleep(pause).await;
        pause = LOOK_EVERY.min(pause * 2);
    };
    lock(&learner.turns).on_epoch();
    loop {
        let pause = Box::pin(maker.step()).await.min(LOOK_EVERY);
        if !pause.is_zero() {
            let _ = timeout(pause, learner.wake_maker.notified()).await;
        }
    }
}

/// The maker of one epoch.
struct Maker<'a> {
    learner: &'a Learner,
    signers: Arc<Signers>,
    me: NodeId,
    sessions: Arc<SessionPool>,
    schedule: Schedule,
    pacing: Pacing,
    /// The leader of the order, if it has approved the last block of this maker.
    leader: Option<NodeId>,
    /// The block on which it builds.
    newest: Served,
    draft: Option<Draft>,
    /// Since when it fails at this height, and the last reason in the log.
    failing: Option<(Instant, String)>,
}

impl<'a> Maker<'a> {
    async fn connect(learner: &'a Learner) -> Option<Maker<'a>> {
        let signers = learner.signers().filter(|one| one.has_makers())?;
        let (me, identity) = learner.me().filter(|_| is_running(&learner.stall))?;
        let own = learner.options.client.as_ref()?;
        let options = own.options(&signers.configuration, (me, identity))?;
        let client = Client::connect(options).await;
        let client = client.inspect_err(|why| debug!("the maker waits: {why}"));
        Some(Maker {
            sessions: Arc::new(SessionPool::new(client.ok()?, CALLS_WITHIN)),
            schedule: Schedule::new(me, signers.configuration.learners()),
            pacing: Pacing::default(),
            newest: learner.desk.served(),
            learner,
            signers,
            me,
            leader: None,
            draft: None,
            failing: None,
        })
    }

    /// Returns the time until the next step.
    async fn step(&mut self) -> Duration {
        let (learner, served, now) = (self.learner, self.learner.desk.served(), Instant::now());
        if !Arc::ptr_eq(&served.header, &self.newest.header) {
            (self.newest, self.draft, self.failing) = (served.clone(), None, None);
            self.schedule.on_block(&mut lock(&learner.turns), now);
        }
        lock(&learner.mempool).end_skips(now);
        let is_ready = learner.health.is_up() && Arc::ptr_eq(&served.header, &learner.latest());
        let view = View {
            newest: &served.header,
            due_at: self.due_at(now).filter(|_| is_ready),
            waits_since: learner.waits_since(),
            is_cold: learner.health.is_cold.get(),
        };
        let step = self.schedule.step(&view, &lock(&learner.turns), now);
        let has_turn = match step {
            Step::Wait(pause) => return pause,
            Step::Make => true,
            Step::Ask {
                wants_block,
                wants_turn: turn,
            } => {
                let height = served.header.height;
                let topic = if wants_block {
                    Topic::Want { height, turn }
                } else {
                    Topic::Tip
                };
                let able = self.take_census(topic).await.able();
                learner.desk.height() == height
                    && self
                        .schedule
                        .on_census(able, &lock(&learner.turns), Instant::now())
            }
        };
        if has_turn && let Err(why) = self.make().await {
            self.schedule
                .on_failure(&mut lock(&learner.turns), Instant::now());
            self.log_failure(why);
        }
        Duration::ZERO
    }

    fn due_at(&self, now: Instant) -> Option<Instant> {
        let newest = &self.newest;
        if newest.header.is_genesis() {
            return (newest.header.time <= wall_time(now)).then_some(newest.since);
        }
        let (empty_at, room) = (self.learner.empty_block_at(), Room::of(&self.signers, 0));
        self.pacing.due_at(
            (newest, empty_at),
            (&lock(&self.learner.mempool), room),
            now,
        )
    }

    async fn take_census(&mut self, topic: Topic) -> Census {
        let mut round = Round::new(&self.sessions, &Ask { floor: 0, topic }).within(PATIENCE_MIN);
        let mut tips = Vec::new();
        while let Some((node, answer)) = round.next().await {
            tips.extend(postcard::from_bytes(&answer).map(|tip| (node, tip)));
        }
        drop(round);
        let own = (self.newest.header.height, self.newest.outcome);
        let census = Census::of(&tips, own, self.signers.configuration.quorums());
        match census {
            Census::Quorum(_) if !self.newest.header.is_genesis() => self.set_divergence(false),
            Census::Diverged => self.set_divergence(true),
            _ => {}
        }
        if matches!(census, Census::Diverged | Census::TooFew) {
            let why =
                "too few learners are up with equal results; see `twostep status --dir NODE-DIR`";
            self.log_failure(why.to_owned());
        }
        census
    }

    fn set_divergence(&self, has_diverged: bool) {
        let (learner, height) = (self.learner, self.newest.header.height);
        let why = has_diverged.then(|| {
            let why = format!(
                "no quorum shares the results of this node after block {height}, so no block follows. \
                 This release or that of other nodes is wrong"
            );
            AbciError::Diverged(why).to_string()
        });
        if learner.desk.height() == height {
            learner.health.set_divergence(&learner.stall, why);
        }
    }

    /// One turn. It succeeds once the learner has the next block.
    async fn make(&mut self) -> Result<(), String> {
        let (learner, sessions) = (self.learner, Arc::clone(&self.sessions));
        let mut retries = Retries::default();
        loop {
            let begun = Instant::now();
            let draft = self.draft(retries.limit)?;
            let ask = Ask {
                floor: draft.proposal.height - 1,
                topic: Topic::Approve(draft.proposal.encode_to_vec().into()),
            };
            let mut round = Round::new(&sessions, &ask);
            let tally = match self.collect(&mut round, &draft.proposal).await {
                Ok(approvals) => return self.finish((draft, begun), approvals, round).await,
                Err(tally) => tally,
            };
            if let Some(at) = round.mostly_answered_at {
                lock(&learner.turns).on_own_attempt(at - begun);
            }
            let age = learner.waits_since().unwrap_or(begun).elapsed();
            match retries.next(
                tally,
                (draft.offered, age),
                self.signers.configuration.quorums(),
            ) {
                Next::Repeat(pause) => {
                    self.draft = Some(draft);
                    sleep(pause).await;
                }
                Next::Shorten => {}
                Next::SkipOldest => {
                    let key = draft.oldest.unwrap_or_default();
                    warn!(
                        "this node skips the transaction {} for a while: too few learners vouch for a block with it",
                        hex(key.0)
                    );
                    lock(&learner.mempool).skip(key, Instant::now());
                }
                Next::Discard(why) => return Err(why.to_owned()),
                Next::AwaitQuorum => {
                    if draft.proposal.is_large() && begun.elapsed() > DRAFT_HOLDS_FOR {
                        self.pacing.on_large_block_failed();
                    }
                    self.draft = Some(draft);
                    let refusal = round.refusal();
                    if refusal.as_deref() == Some(OTHER_RESULTS) {
                        self.set_divergence(true);
                    }
                    return Err(refusal.unwrap_or_else(|| "too few learners answer".to_owned()));
                }
            }
        }
    }

    /// The kept draft, or else a new one of at most `limit` offered transactions.
    fn draft(&mut self, limit: Option<usize>) -> Result<Draft, String> {
        let (learner, asked_at) = (self.learner, Instant::now());
        // A transaction of the kept draft may have crashed the application.
        let is_cold = learner.health.is_cold.get();
        let learners = self.signers.configuration.learners().len();
        let is_fair = |making: &Making| lock(&learner.turns).permits(making, learners, asked_at);
        let holds = |draft: &Draft| {
            asked_at < draft.made_at + DRAFT_HOLDS_FOR
                && (!is_cold || draft.offered == 0)
                && draft.proposal.making.iter().all(is_fair)
        };
        if let Some(draft) = self.draft.take().filter(holds) {
            return Ok(draft);
        }
        let room = Room::of(&self.signers, 0);
        let limit = limit.or_else(|| self.pacing.offer_max(&lock(&learner.mempool), room));
        let next_maker =
            lock(&learner.turns).next_maker((self.me, learners), self.leader, asked_at);
        learner.drive(|application, state| {
            if learner.latest().height != self.newest.header.height {
                return Ok(Err("another block has come".to_owned()));
            }
            let mut proposer = Proposer {
                shared: learner,
                application,
                state,
                asked_at,
            };
            proposer.make(&self.signers, (self.me, next_maker), limit)
        })?
    }

    /// Waits until the approvals suffice, or no more answers come.
    async fn collect(
        &mut self,
        round: &mut Round<'_>,
        proposal: &Proposal,
    ) -> Result<Vec<Approval>, Tally> {
        let (hash, mut approvals, mut rejections) = (proposal.hash(), Vec::new(), 0);
        (round.grace, self.leader) = (lock(&self.learner.turns).patience(), None);
        while !envelope::suffice(&self.signers, &approvals) {
            let tally = Tally {
                approvals: approvals.len(),
                rejections,
            };
            let (node, answer) = round.next().await.ok_or(tally)?;
            match self.judgement(node, &answer) {
                Some(Some(one)) if one.is_of(&self.signers, node, &hash) => approvals.push(one),
                Some(None) => rejections += 1,
                _ => {}
            }
        }
        lock(&self.learner.turns).seen = Bytes::from_owner(hash);
        Ok(approvals)
    }

    /// Has an approved block ordered, and waits for its execution.
    async fn finish(
        &mut self,
        (draft, begun): (Draft, Instant),
        approvals: Vec<Approval>,
        mut round: Round<'_>,
    ) -> Result<(), String> {
        let (learner, height) = (self.learner, draft.proposal.height);
        let (sessions, room) = (Arc::clone(&self.sessions), Room::of(&self.signers, 0));
        let call = order(sessions, room, draft.proposal.clone(), approvals);
        let executed = async {
            while learner.desk.height() < height {
                learner.wake_maker.notified().await;
            }
        };
        let failed = async {
            let why = tokio::spawn(call).await.ok().and_then(Result::err);
            let patience = lock(&learner.turns).patience();
            sleep(why.as_ref().map_or(patience, |_| LOOK_EVERY)).await;
            why
        };
        let late_answers = async {
            while let Some((node, answer)) = round.next().await {
                self.judgement(node, &answer);
            }
            future::pending::<()>().await;
        };
        let (executed, failed, late_answers) =
            (pin!(executed), pin!(failed), Box::pin(late_answers));
        let why = match select(failed, select(executed, late_answers)).await {
            Either::Left((why, _)) => why,
            Either::Right(_) => None,
        };
        if learner.desk.height() < height {
            if draft.proposal.is_large() && why.is_some() {
                self.pacing.on_large_block_failed();
            } else {
                self.draft = Some(draft);
            }
            return Err(why.unwrap_or_else(|| "the order did not take it".to_owned()));
        }
        let (is_loaded, now) = (learner.waits_since().is_some(), Instant::now());
        let mut turns = lock(&learner.turns);
        turns.on_own_attempt(now - begun);
        if draft.offered > 0 && draft.taken == 0 {
            self.pacing.on_all_omitted(draft.made_at);
            turns.rest(now);
        } else {
            self.pacing.on_made(height, now - begun, is_loaded, now);
        }
        Ok(())
    }

    fn judgement(&mut self, node: NodeId, answer: &[u8]) -> Option<Judgement> {
        let judgement = postcard::from_bytes::<Judgement>(answer).ok()?;
        if judgement.is_some() && node == self.sessions.client().cluster().leader {
            self.leader = Some(node);
        }
        Some(judgement)
    }

    fn log_failure(&mut self, why: String) {
        let first = || (Instant::now(), String::new());
        let (since, logged) = self.failing.get_or_insert_with(first);
        debug!("no new block: {why}");
        if since.elapsed() > QUIET_FOR && *logged != why {
            warn!("no new block: {why}");
            *logged = why;
        }
    }
}

async fn order(
    sessions: Arc<SessionPool>,
    room: Room,
    proposal: Proposal,
    approvals: Vec<Approval>,
) -> Result<(), String> {
    let making = proposal.making.clone().unwrap_or_default();
    let operations = envelope::operations(proposal, approvals);
    if !making.is_large {
        let appended = sessions.append_batch(&operations, None).await;
        return appended.map(drop).map_err(|why| why.to_string());
    }
    for delivery in envelope::deliveries(making.owed, room.places()) {
        let appended = sessions.append_batch(&delivery, None).await;
        appended.map_err(|why| why.to_string())?;
    }
    let called = sessions.call(&operations[0]).await;
    called.map(drop).map_err(|why| why.to_string())
}
