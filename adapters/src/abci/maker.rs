//! Makes blocks when it is this learner's turn: PrepareProposal, the approvals of a quorum, the order.
//!
//! It runs on a thread of its own, and reaches the learners and the leader as a client.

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
use twostep_engine::types::NodeSet;

use super::desk::Served;
use super::direct::{Ask, Judgement, Tip, Topic};
use super::driver::Learner;
use super::envelope::{self, Approval, Room};
use super::error::AbciError;
use super::locks::lock;
use super::proposal::{Proposal, Signers};
use super::proposing::{Draft, OTHER_RESULTS, Proposer, wall_time};
use super::round::Round;
use super::shared::EMPTY_AFTER;
use super::turns::PATIENCE;

/// If a block is late by this time, a learner asks who is up. It asks again as often.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The longest wait for the approvals of a block, and for its place in the order.
const CALLS_WITHIN: Duration = Duration::from_secs(60);
/// A block that got too few approvals is offered again, unless it is older than this.
const DRAFT_HOLDS_FOR: Duration = Duration::from_secs(10);
/// The pauses between these offers. A block may overtake its transactions on the way to a learner.
const AGAIN_AFTER: [Duration; 3] = [
    Duration::from_millis(5),
    Duration::from_millis(40),
    Duration::from_millis(150),
];
/// Transactions still come if one was checked within this time.
const FLOWS_WITHIN: Duration = Duration::from_millis(30);
/// While they do, the next block waits this many times as long as the last one took, up to a bound.
const GATHER_FACTOR: u32 = 4;
const GATHER_MAX: Duration = Duration::from_secs(1);
/// A failure is logged once it has lasted so long.
const QUIET_FOR: Duration = Duration::from_secs(3);

/// The thread ends with [`end_maker`](super::shared::Shared::end_maker).
pub fn start(learner: &Arc<Learner>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?;
    let learner = Arc::clone(learner);
    let run = move || {
        let (work, end) = (pin!(run(&learner)), pin!(learner.end_maker.notified()));
        runtime.block_on(select(work, end));
    };
    let thread = thread::Builder::new().name("maker".to_owned());
    thread.spawn(run).map(drop)
}

async fn run(learner: &Learner) {
    loop {
        let Some(mut maker) = Box::pin(Maker::connect(learner)).await else {
            sleep(LOOK_EVERY).await;
            continue;
        };
        while learner
            .signers()
            .is_some_and(|now| Arc::ptr_eq(&now, &maker.signers))
        {
            let pause = Box::pin(maker.step()).await.min(LOOK_EVERY);
            if !pause.is_zero() {
                let _ = timeout(pause, learner.wake_maker.notified()).await;
            }
        }
    }
}

/// What a maker knows about the next height.
struct Effort {
    served: Served,
    /// Since then a block is due, and a quorum can make it.
    due_since: Option<Instant>,
    draft: Option<(Draft, Instant)>,
    /// How often the maker has offered this draft again, because too few learners vouched for it.
    tries: usize,
    /// The most transactions that the application gets.
    limit: usize,
    failing: Option<(Instant, String)>,
}

impl Effort {
    fn after(served: Served) -> Effort {
        Effort {
            served,
            due_since: None,
            draft: None,
            tries: 0,
            limit: usize::MAX,
            failing: None,
        }
    }

    fn on_failure(&mut self, why: String) {
        let first = || (Instant::now(), String::new());
        let (since, logged) = self.failing.get_or_insert_with(first);
        debug!("no new block: {why}");
        if since.elapsed() > QUIET_FOR && *logged != why {
            warn!("no new block: {why}");
            *logged = why;
        }
    }
}

/// The maker of one epoch.
struct Maker<'a> {
    learner: &'a Learner,
    signers: Arc<Signers>,
    me: NodeId,
    sessions: Arc<SessionPool>,
    effort: Effort,
    asked_at: Option<Instant>,
    /// The leader of the order, if it has approved the last block of this maker.
    leader: Option<NodeId>,
    /// Until then, the block after this height waits for more transactions.
    gathers: Option<(i64, Instant)>,
    /// When the application last left out all that waited.
    spurned_at: Option<Instant>,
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
            effort: Effort::after(learner.desk.served()),
            learner,
            signers,
            me,
            asked_at: None,
            leader: None,
            gathers: None,
            spurned_at: None,
        })
    }

    /// Returns the time until the next step.
    async fn step(&mut self) -> Duration {
        let (learner, served, now) = (self.learner, self.learner.desk.served(), Instant::now());
        if !Arc::ptr_eq(&served.header, &self.effort.served.header) {
            self.effort = Effort::after(served.clone());
        }
        let is_ready = learner.health.is_up() && Arc::ptr_eq(&served.header, &learner.latest());
        let due_at = self.due_at().filter(|_| is_ready);
        if due_at.is_none_or(|at| at > now) {
            self.effort.due_since = None;
            return due_at.map_or(LOOK_EVERY, |at| at - now);
        }
        let waits_since = learner.waits_since();
        let (is_named, is_current, starves, heard_at) = {
            let turns = lock(&learner.turns);
            let learners = self.signers.configuration.learners();
            (
                turns.rank(self.me, learners) == 0,
                // Otherwise this learner may lag.
                !served.header.is_genesis() && turns.seen == served.header.hash,
                turns.starves(waits_since, now),
                turns.heard_at,
            )
        };
        if is_named && is_current {
            return self.make().await;
        }
        let late_at = heard_at.max(*self.effort.due_since.get_or_insert(now)) + LOOK_EVERY;
        let wants = starves || learner.health.is_cold.get();
        let first = if wants || is_named { now } else { late_at };
        let ask_at = self.asked_at.map_or(first, |at| first.max(at + LOOK_EVERY));
        if ask_at > now {
            return ask_at - now;
        }
        self.asked_at = Some(now);
        let (height, turn) = (served.header.height, starves);
        let topic = if wants {
            Topic::Want { height, turn }
        } else {
            Topic::Tip
        };
        let Some(able) = self.who_is_able(topic).await else {
            self.effort.due_since = None;
            return LOOK_EVERY;
        };
        let (rank, heard_at) = {
            let turns = lock(&learner.turns);
            (turns.rank(self.me, able), turns.heard_at)
        };
        let turn_at = late_at.max(heard_at + LOOK_EVERY) + PATIENCE * rank;
        if (is_named || turn_at <= Instant::now()) && learner.desk.height() == height {
            return self.make().await;
        }
        Duration::ZERO
    }

    fn due_at(&self) -> Option<Instant> {
        let (header, since) = (&self.effort.served.header, self.effort.served.since);
        if header.is_genesis() {
            return (header.time <= wall_time(Instant::now())).then_some(since);
        }
        let empty_at = self.learner.empty_block_at();
        let mempool = lock(&self.learner.mempool);
        if mempool.waits_since().is_none() {
            return empty_at;
        }
        if self.spurned_at > mempool.grown_at {
            let again_at = since + EMPTY_AFTER;
            return Some(empty_at.map_or(again_at, |at| at.min(again_at)));
        }
        let gathers = self.gathers.filter(|(height, _)| *height == header.height);
        let Some((_, until)) = gathers else {
            return Some(since);
        };
        // A block holds up CheckTx, so without a pause it would have one transaction of each sender.
        let entries = mempool.entries();
        let fitting = Room::of(&self.signers, 0).fitting(entries.iter().map(|entry| &entry.tx));
        let is_checking = entries.back().is_some_and(|entry| entry.gas.is_none());
        let grown_at = mempool.grown_at.filter(|_| !is_checking);
        let lull = since.max(grown_at.unwrap_or_else(Instant::now)) + FLOWS_WITHIN;
        Some(if fitting < entries.len() {
            since
        } else {
            until.min(lull)
        })
    }

    /// The learners that can make the next block, or will soon. None unless a quorum can approve one of this learner.
    async fn who_is_able(&mut self, topic: Topic) -> Option<NodeSet> {
        let (own, quorums) = (&self.effort.served, self.signers.configuration.quorums());
        let height = own.header.height;
        let mut round = Round::new(&self.sessions, &Ask { floor: 0, topic }).within(PATIENCE);
        let (mut able, mut sharing, mut differing, mut ahead) = (NodeSet::EMPTY, 0, 0, 0);
        while let Some((node, answer)) = round.next().await {
            let Ok(tip) = postcard::from_bytes::<Tip>(&answer) else {
                continue;
            };
            let differs = tip.height == height && tip.outcome != own.outcome;
            if tip.is_up && !differs && tip.height >= height - 1 {
                able.insert(node);
                sharing += usize::from(tip.height == height);
            }
            differing += usize::from(differs);
            ahead += usize::from(tip.height > height);
        }
        drop(round);
        if sharing >= quorums.checkpoint {
            if !own.header.is_genesis() {
                self.set_divergence(false);
            }
            return Some(able);
        }
        if ahead == 0 {
            if differing >= quorums.reply {
                self.set_divergence(true);
            }
            let why = "too few learners are up with equal results; see `twostep status --dir NODE-FOLDER`";
            self.effort.on_failure(why.to_owned());
        }
        None
    }

    fn set_divergence(&self, has_diverged: bool) {
        let (learner, height) = (self.learner, self.effort.served.header.height);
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

    /// Returns the time until the next step.
    async fn make(&mut self) -> Duration {
        let begun = Instant::now();
        let draft = self.effort.draft.take();
        // The transactions of a draft may be why the application has started anew.
        let is_cold = self.learner.health.is_cold.get();
        let draft = draft.filter(|(draft, at)| {
            at.elapsed() < DRAFT_HOLDS_FOR && (!is_cold || draft.offered == 0)
        });
        let (draft, at) = match draft.map_or_else(|| self.draft().map(|it| (it, begun)), Ok) {
            Ok(draft) => draft,
            Err(why) => return self.give_way(why),
        };
        let (sessions, proposal) = (Arc::clone(&self.sessions), &draft.proposal);
        let (height, hash) = (proposal.height, proposal.hash());
        let ask = Ask {
            floor: height - 1,
            topic: Topic::Approve(proposal.encode_to_vec().into()),
        };
        let mut round = Round::new(&sessions, &ask);
        round.grace = PATIENCE;
        let (mut approvals, mut rejections) = (Vec::new(), 0);
        self.leader = None;
        while !envelope::suffice(&self.signers, &approvals) {
            let Some((node, answer)) = round.next().await else {
                let answered = (approvals.len(), rejections, round.refusal());
                return self.on_too_few((draft, at), answered).await;
            };
            match self.judgement(node, &answer) {
                Some(Some(one)) if one.is_of(&self.signers, node, &hash) => approvals.push(one),
                Some(None) => rejections += 1,
                _ => {}
            }
        }
        lock(&self.learner.turns).seen = Bytes::from_owner(hash);
        let (learner, call) = (self.learner, order(&sessions, proposal.clone(), approvals));
        let executed = async {
            while learner.desk.height() < height {
                learner.wake_maker.notified().await;
            }
        };
        let failed = async {
            let why = tokio::spawn(call).await.ok().and_then(Result::err);
            sleep(why.as_ref().map_or(PATIENCE, |_| LOOK_EVERY)).await;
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
            self.effort.draft = Some((draft, at));
            return self.give_way(why.unwrap_or_else(|| "the order did not take it".to_owned()));
        }
        let is_spurned = draft.offered > 0 && draft.taken == 0;
        self.spurned_at = is_spurned.then_some(at);
        if is_spurned {
            lock(&learner.turns).rest(Instant::now());
        }
        let pause = (begun.elapsed() * GATHER_FACTOR).min(GATHER_MAX);
        let is_loaded = learner.waits_since().is_some() && !is_spurned;
        self.gathers = is_loaded.then(|| (height, Instant::now() + pause));
        Duration::ZERO
    }

    fn draft(&mut self) -> Result<Draft, String> {
        let (learner, asked_at) = (self.learner, Instant::now());
        let next_maker = lock(&learner.turns).next_maker(self.me, self.leader, asked_at);
        self.effort.tries = 0;
        let height = self.effort.served.header.height;
        learner.drive(|application, state| {
            if learner.latest().height != height {
                return Ok(Err("another block has come".to_owned()));
            }
            let mut proposer = Proposer {
                shared: learner,
                application,
                state,
                asked_at,
            };
            proposer.make(&self.signers, (self.me, next_maker), self.effort.limit)
        })?
    }

    fn judgement(&mut self, node: NodeId, answer: &[u8]) -> Option<Judgement> {
        let judgement = postcard::from_bytes::<Judgement>(answer).ok()?;
        if judgement.is_some() && node == self.sessions.client().cluster().leader {
            self.leader = Some(node);
        }
        Some(judgement)
    }

    /// The same draft goes out again, unless it is at fault. Then halving brings the transaction that spoils
    /// it to the front.
    async fn on_too_few(
        &mut self,
        (draft, at): (Draft, Instant),
        (approvals, rejections, refusal): (usize, usize, Option<String>),
    ) -> Duration {
        let quorums = self.signers.configuration.quorums();
        let is_rejected = rejections >= quorums.reply;
        if !is_rejected && approvals < quorums.checkpoint {
            if refusal.as_deref() == Some(OTHER_RESULTS) {
                self.set_divergence(true);
            }
            self.effort.draft = Some((draft, at));
            return self.give_way(refusal.unwrap_or_else(|| "too few learners answer".to_owned()));
        }
        if let Some(pause) = AGAIN_AFTER.get(self.effort.tries).filter(|_| !is_rejected) {
            (self.effort.draft, self.effort.tries) = (Some((draft, at)), self.effort.tries + 1);
            sleep(*pause).await;
            return Duration::ZERO;
        }
        let why = if is_rejected {
            "ProcessProposal rejects the block"
        } else {
            "the block has transactions that the other learners did not get"
        };
        if draft.offered > 1 {
            self.effort.limit = draft.offered / 2;
            return Duration::ZERO;
        }
        let is_old = |since: Instant| is_rejected || since.elapsed() > PATIENCE;
        if draft.offered == 1 && draft.taken == 1 && self.learner.waits_since().is_some_and(is_old)
        {
            Proposer::drop_oldest(self.learner, why);
        }
        self.effort.limit = usize::MAX;
        self.give_way(why.to_owned())
    }

    /// Asks who is up before the next attempt, and lets the learners before it in the ring try first.
    fn give_way(&mut self, why: String) -> Duration {
        lock(&self.learner.turns).seen.clear();
        (self.effort.due_since, self.asked_at) = (None, Some(Instant::now()));
        self.effort.on_failure(why);
        Duration::ZERO
    }
}

fn order(
    sessions: &Arc<SessionPool>,
    proposal: Proposal,
    approvals: Vec<Approval>,
) -> impl Future<Output = Result<(), String>> + use<> {
    let is_large = proposal.making.as_ref().is_some_and(|one| one.is_large);
    let (sessions, operations) = (
        Arc::clone(sessions),
        envelope::operations(proposal, approvals),
    );
    async move {
        if is_large {
            let called = sessions.call(&operations[0]).await;
            return called.map(drop).map_err(|why| why.to_string());
        }
        let appended = sessions.append_batch(&operations, None).await;
        appended.map(drop).map_err(|why| why.to_string())
    }
}
